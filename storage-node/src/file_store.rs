//! A file store on each drive for other components, such as the metadata journal, with one folder
//! per purpose.
//!
//! The contents are opaque to this crate. The files are created like all files on a drive (written
//! under a temporary name, synced, renamed, folder synced) and may then be appended to. Failures
//! affect the drive's state as they do for fragments. The files may use the free space that a full
//! drive keeps in reserve. Deleting an object needs a write to the metadata journal, so a full
//! store could otherwise never free space.
//!
//! A [`DriveFileStore`] belongs to a drive of an open store. [`ReadOnlyFileStore`] reads a drive
//! that is not open, before a store exists. Both read with a timeout (see `limited`), so a hung
//! disk causes an error.

mod files;
mod limited;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{DriveId, FileReader, FileStore, FileWriter, StoreError};

use crate::disk::{Cache, Disk, DiskFile, RealDisk, Volume};
use crate::drive::{Core, LocalDrive};
use crate::failure::{Context, Failure, Op};
use crate::identity::{self, DriveIdentity, IdentityError};
use crate::staged::{PublishError, StagedFile};
use crate::timeouts;
use crate::zero_fill::ZeroFill;
pub use files::AsyncFileStore;
use limited::{TimeoutReader, with_timeout};

/// The folders of a drive's file store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileStoreFolder {
    /// `metadata/`: the metadata's journal.
    Metadata,
    /// `backups/`: the manifests that locate metadata backups.
    Backups,
    /// `fence/`: the drive's mark (a counter that reveals a rollback), and the generation of the
    /// newest worker lease that wrote to the drive.
    Fence,
    /// `journal/`: the journal of a PostgreSQL database.
    Journal,
}

impl FileStoreFolder {
    const fn name(self) -> &'static str {
        match self {
            Self::Metadata => "metadata",
            Self::Backups => "backups",
            Self::Fence => "fence",
            Self::Journal => "journal",
        }
    }
}

/// The files in one folder of a drive of an open store.
pub(crate) struct DriveFileStore {
    drive: Arc<LocalDrive>,
    folder: FileStoreFolder,
}

/// The files in one folder of a drive that is not open.
pub struct ReadOnlyFileStore {
    identity: DriveIdentity,
    location: String,
    volume: Arc<dyn Volume>,
    folder: FileStoreFolder,
}

/// An open file that is read without a timeout.
struct OpenFile {
    file: Arc<dyn DiskFile>,
    core: Option<Arc<Core>>,
    path: String,
}

/// A file that is being written.
struct NewFile {
    core: Arc<Core>,
    folder: FileStoreFolder,
    state: State,
    path: String,
    len: u64,
}

enum State {
    StagedFile(StagedFile),
    Published(Arc<dyn DiskFile>, ZeroFill),
    /// A write or sync failed, so the contents are unknown.
    Broken,
}

impl DriveFileStore {
    pub(crate) const fn new(drive: Arc<LocalDrive>, folder: FileStoreFolder) -> Self {
        Self { drive, folder }
    }

    /// Like [`FileStore::list`], but for a caller with its own timeout, which saves a thread.
    pub(crate) fn list_without_timeout(&self) -> io::Result<Vec<String>> {
        let core = self.drive.core_to_read().map_err(unavailable)?;
        list(&*core.tree().volume, self.folder).map_err(|failure| core.fail_io(failure))
    }

    /// Durably renames a file. Fails if the new name exists.
    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let core = self.drive.core_to_write().map_err(unavailable)?;
        let (from, to) = (path(self.folder, from)?, path(self.folder, to)?);
        let _guard = core.enter_io()?;
        let renamed = core.tree().volume.rename_no_replace(&from, &to);
        renamed
            .during(Op::Rename, &to)
            .and_then(|()| core.tree().sync_folder(self.folder.name()))
            .map_err(|failure| core.fail_io(failure))
    }
}

impl FileStore for DriveFileStore {
    fn drive(&self) -> DriveId {
        self.drive.id()
    }

    /// A full drive still accepts these files.
    fn is_writable(&self) -> bool {
        self.drive.core_to_write().is_ok()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let file_store = Self::new(Arc::clone(&self.drive), self.folder);
        with_timeout(&self.drive.location(), move || {
            file_store.list_without_timeout()
        })
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        let path = path(self.folder, name)?;
        let (drive, location) = (Arc::clone(&self.drive), self.drive.location());
        let file = with_timeout(&location, move || {
            let core = drive.core_to_read().map_err(unavailable)?;
            let file = core.tree().volume.open(&path);
            let file = file
                .during(Op::Open, &path)
                .map_err(|failure| core.fail_io(failure))?;
            Ok(OpenFile {
                file,
                core: Some(core),
                path,
            })
        })?;
        Ok(Box::new(TimeoutReader::new(file, location)))
    }

    fn create(&self) -> io::Result<Box<dyn FileWriter>> {
        let core = self.drive.core_to_write().map_err(unavailable)?;
        let staged = {
            let _guard = core.enter_io()?;
            StagedFile::create(core.tree(), self.folder.name())
                .map_err(|failure| core.fail_io(failure))?
        };
        Ok(Box::new(NewFile {
            core,
            folder: self.folder,
            state: State::StagedFile(staged),
            path: self.folder.name().to_owned(),
            len: 0,
        }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let core = self.drive.core_to_write().map_err(unavailable)?;
        path(self.folder, name)?;
        let _guard = core.enter_io()?;
        let removed = core.tree().remove(self.folder.name(), name);
        removed.map_err(|failure| core.fail_io(failure))
    }
}

impl ReadOnlyFileStore {
    /// Opens the drive at `path` for reading, with the same timeout as [`read_identity`].
    ///
    /// # Errors
    /// See [`IdentityError`].
    ///
    /// [`read_identity`]: crate::read_identity
    pub fn at(path: &Path, folder: FileStoreFolder) -> Result<Self, IdentityError> {
        let disk = RealDisk::new(path);
        let location = disk.location();
        timeouts::run_with_timeout(&location, move || Self::on(&disk, folder))
            .unwrap_or_else(|source| Err(IdentityError::Io { location, source }))
    }

    /// Like `at`, but for any `Disk` and without a timeout.
    ///
    /// # Errors
    /// See [`IdentityError`].
    pub fn on(disk: &dyn Disk, folder: FileStoreFolder) -> Result<Self, IdentityError> {
        let location = disk.location();
        let volume = identity::attach(disk, &location)?;
        let identity = identity::read_from(&*volume, &location)?;
        Ok(Self {
            identity,
            location,
            volume,
            folder,
        })
    }

    /// Returns the drive's identity.
    pub const fn identity(&self) -> DriveIdentity {
        self.identity
    }

    /// Opens each drive in the subfolders of `folder`. Also returns the subfolders that did not
    /// respond. Skips those without a readable identity.
    ///
    /// # Errors
    /// If `folder` can't be listed. A missing folder has no drives and is not an error.
    pub fn below(
        folder: &Path,
        subfolder: FileStoreFolder,
    ) -> io::Result<(Vec<Self>, Vec<PathBuf>)> {
        let entries = match std::fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
            Err(error) => return Err(error),
        };
        let paths = entries
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<Vec<PathBuf>>>()?;
        // Open all drives in parallel, so that several hung disks cost only one timeout.
        let results = std::thread::scope(|scope| {
            let threads: Vec<_> = paths
                .iter()
                .map(|path| scope.spawn(move || Self::at(path, subfolder)))
                .collect();
            threads
                .into_iter()
                .map(|thread| thread.join())
                .collect::<Vec<_>>()
        });
        let (mut file_stores, mut unresponsive) = (Vec::new(), Vec::new());
        for (path, results) in paths.into_iter().zip(results) {
            match results {
                Ok(Ok(file_store)) => file_stores.push(file_store),
                Ok(Err(IdentityError::Io { source, .. }))
                    if source.kind() == io::ErrorKind::TimedOut =>
                {
                    unresponsive.push(path);
                }
                Ok(Err(_)) => {}
                Err(_) => {
                    let message = format!("checking {} panicked", path.display());
                    return Err(io::Error::other(message));
                }
            }
        }
        Ok((file_stores, unresponsive))
    }
}

impl FileStore for ReadOnlyFileStore {
    fn drive(&self) -> DriveId {
        self.identity.drive
    }

    fn is_writable(&self) -> bool {
        false
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let (volume, folder) = (Arc::clone(&self.volume), self.folder);
        with_timeout(&self.location, move || {
            list(&*volume, folder).map_err(to_io_error)
        })
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        let path = path(self.folder, name)?;
        let volume = Arc::clone(&self.volume);
        let file = with_timeout(&self.location, move || {
            Ok(OpenFile {
                file: volume.open(&path)?,
                core: None,
                path,
            })
        })?;
        Ok(Box::new(TimeoutReader::new(file, self.location.clone())))
    }

    fn create(&self) -> io::Result<Box<dyn FileWriter>> {
        Err(read_only_error())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Err(read_only_error())
    }
}

impl OpenFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = self.file.read_at(buffer, offset);
        read.during(Op::Read, &self.path)
            .map_err(|failure| match &self.core {
                Some(core) => core.fail_io(failure),
                None => to_io_error(failure),
            })
    }

    fn len_bytes(&self) -> io::Result<u64> {
        self.file.len_bytes()
    }
}

impl FileWriter for NewFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (core, path, len) = (Arc::clone(&self.core), self.path.clone(), self.len);
        let is_journal = self.folder == FileStoreFolder::Metadata;
        self.step(&core, |state| match state {
            State::StagedFile(staged) => staged.write(bytes, len),
            State::Published(file, zeros) => {
                // Bypass the page cache: appended bytes are not read soon, and a direct write with
                // its sync takes a third less CPU time.
                let cache = core.effective_cache(Cache::Bypass);
                let written = file.write_pieces(&[Bytes::copy_from_slice(bytes)], len, cache);
                written.during(Op::Write, &path)?;
                if is_journal {
                    let appended = len..len + bytes.len() as u64;
                    (zeros.extend(&core, &**file, appended, u64::MAX)).during(Op::Write, &path)?;
                }
                Ok(())
            }
            State::Broken => Err(abandoned_file_failure(&path)),
        })?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let (core, path) = (Arc::clone(&self.core), self.path.clone());
        self.step(&core, |state| match state {
            State::StagedFile(staged) => staged.sync(),
            State::Published(file, _) => core.tree().sync_file(&**file, &path),
            State::Broken => Err(abandoned_file_failure(&path)),
        })
    }

    fn publish(&mut self, name: &str) -> io::Result<()> {
        let target = path(self.folder, name)?;
        let core = Arc::clone(&self.core);
        let _guard = core.enter_io()?;
        let State::StagedFile(staged) = std::mem::replace(&mut self.state, State::Broken) else {
            return Err(to_io_error(abandoned_file_failure(&self.path)));
        };
        match staged.publish(self.folder.name(), name) {
            Ok(file) => {
                self.state = State::Published(file, ZeroFill::default());
                self.path = target;
                Ok(())
            }
            Err(PublishError::Exists) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(PublishError::Failed(failure)) => Err(core.fail_io(failure)),
        }
    }
}

impl NewFile {
    /// Runs one operation after checking that the drive is still at its path. A failure makes the
    /// file unusable.
    fn step(
        &mut self,
        core: &Core,
        step: impl FnOnce(&mut State) -> Result<(), Failure>,
    ) -> io::Result<()> {
        let _guard = core.enter_io()?;
        step(&mut self.state).map_err(|failure| {
            self.state = State::Broken;
            core.fail_io(failure)
        })
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // Closing a file or removing an unpublished one may hang with the disk, so keep it off the
        // async worker threads.
        let state = std::mem::replace(&mut self.state, State::Broken);
        let may_hang = match state {
            State::StagedFile(_) => self.core.has_slow_call(),
            State::Published(..) => true,
            State::Broken => false,
        };
        if may_hang && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || drop(state));
        }
    }
}

fn list(volume: &dyn Volume, folder: FileStoreFolder) -> Result<Vec<String>, Failure> {
    match volume.list(folder.name()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other.during(Op::List, folder.name()),
    }
}

/// Returns the path of the file `name`. Rejects names that could escape the folder.
fn path(folder: FileStoreFolder, name: &str) -> io::Result<String> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "invalid file name",
        ));
    }
    Ok(format!("{}/{name}", folder.name()))
}

fn abandoned_file_failure(path: &str) -> Failure {
    Failure {
        op: Op::Write,
        path: path.to_owned(),
        source: io::Error::other("the file was abandoned after an earlier failure"),
    }
}

/// Returns the error for a write to a drive that is not open.
fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "the drive is open read-only")
}

fn to_io_error(failure: Failure) -> io::Error {
    io::Error::new(failure.kind(), failure)
}

fn unavailable(error: StoreError) -> io::Error {
    io::Error::other(error)
}

/// Helpers that give the file store `io::Error` results.
impl Core {
    fn fail_io(&self, failure: Failure) -> io::Error {
        self.record_failure(&failure);
        to_io_error(failure)
    }

    fn enter_io(&self) -> io::Result<impl Drop + use<'_>> {
        self.enter_guard().map_err(unavailable)
    }
}
