//! Creates files atomically: each file on a drive is staged, synced and renamed, and then its
//! folder is synced.
//!
//! [`StagedFile::publish`] performs these steps and consumes the file, so that none can be skipped. An
//! unpublished file is removed on drop. Files that a crash leaves in `staging/` are removed when
//! the drive is opened.

use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_types::mutant::{self, Mutant};
use parking_lot::Mutex;

use crate::counters::Counters;
use crate::disk::{Cache, DiskFile, Volume};
use crate::drive::is_disk_fault;
use crate::failure::{Context, Failure, Op};

/// The folder in which files are written before they are published.
pub const STAGING: &str = "staging";

/// A drive's directory tree, and the set of folders known to be durable.
pub(crate) struct Tree {
    pub(crate) volume: Arc<dyn Volume>,
    pub(crate) counters: Arc<Counters>,
    durable_folders: Mutex<HashSet<String>>,
}

/// Why a file was not published.
#[derive(Debug)]
pub(crate) enum PublishError {
    /// The target name already exists.
    Exists,
    /// The disk failed. Before the rename, the file is removed. After it, the file may or may not
    /// remain.
    Failed(Failure),
}

impl From<Failure> for PublishError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl PublishError {
    /// Converts the error to a `Failure`, for a `name` that should have been unused.
    pub(crate) fn into_failure(self, name: &str) -> Failure {
        match self {
            Self::Failed(failure) => failure,
            Self::Exists => Failure {
                op: Op::Rename,
                path: name.to_owned(),
                source: io::ErrorKind::AlreadyExists.into(),
            },
        }
    }
}

impl Tree {
    pub(crate) fn new(volume: Arc<dyn Volume>, counters: Arc<Counters>) -> Self {
        Self {
            volume,
            counters,
            durable_folders: Mutex::default(),
        }
    }

    /// Lists a folder. A missing folder counts as empty, because a read-only drive may lack it.
    pub(crate) fn list(&self, folder: &str) -> Result<Vec<String>, Failure> {
        match self.volume.list(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            // Ignore a foreign file where a folder is expected.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(Vec::new()),
            other => other.during(Op::List, folder),
        }
    }

    /// Durably creates `folder` if necessary. Its parent must be durable.
    pub(crate) fn ensure_folder(&self, folder: &str) -> Result<(), Failure> {
        // Hold the lock during the sync, so that a second caller does not treat the folder as
        // durable too early.
        let mut durable = self.durable_folders.lock();
        if folder.is_empty() || durable.contains(folder) {
            return Ok(());
        }
        self.make_folder(folder)?;
        let parent = folder.rsplit_once('/').map_or("", |(parent, _)| parent);
        self.sync_folder(parent)?;
        durable.insert(folder.to_owned());
        Ok(())
    }

    /// [`Tree::ensure_folder`] for all `names` in `parent`, with one sync. Does nothing if `needed` is durable already.
    pub(crate) fn ensure_folders(
        &self,
        needed: &str,
        parent: &str,
        names: impl Iterator<Item = String>,
    ) -> Result<(), Failure> {
        let mut durable = self.durable_folders.lock();
        if durable.contains(needed) {
            return Ok(());
        }
        let (existing, mut folders) = (self.list(parent)?, Vec::new());
        for name in names {
            let folder = format!("{parent}/{name}");
            if !existing.contains(&name) {
                self.make_folder(&folder)?;
            }
            folders.push(folder);
        }
        self.sync_folder(parent)?;
        durable.extend(folders);
        Ok(())
    }

    fn make_folder(&self, folder: &str) -> Result<(), Failure> {
        match self.volume.make_folder(folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            made => made.during(Op::MakeFolder, folder),
        }
    }

    pub(crate) fn sync_folder(&self, folder: &str) -> Result<(), Failure> {
        if mutant::active(Mutant::NoFolderFsync) {
            return Ok(());
        }
        self.counters.folder_syncs.one();
        self.volume
            .sync_folder(folder)
            .during(Op::SyncFolder, folder)
    }

    pub(crate) fn sync_file(&self, file: &dyn DiskFile, path: &str) -> Result<(), Failure> {
        if mutant::active(Mutant::NoFileFsync) {
            return Ok(());
        }
        self.counters.file_syncs.one();
        let synced = file.sync_data();
        if synced.is_err() && mutant::active(Mutant::RetryFsync) {
            return file.sync_data().during(Op::Sync, path);
        }
        synced.during(Op::Sync, path)
    }

    /// Removes a file, durably. It is no error if it is not there.
    pub(crate) fn remove(&self, folder: &str, name: &str) -> Result<(), Failure> {
        let path = format!("{folder}/{name}");
        match self.volume.unlink(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other.during(Op::Unlink, &path)?,
        }
        self.sync_folder(folder)
    }
}

/// A file in the staging folder that is not published yet.
pub(crate) struct StagedFile {
    tree: Arc<Tree>,
    file: Arc<dyn DiskFile>,
    path: String,
    published: bool,
}

impl StagedFile {
    /// Creates a staged file. `hint` is a descriptive part of its temporary name.
    pub(crate) fn create(tree: &Arc<Tree>, hint: &str) -> Result<Self, Failure> {
        // The counter is process-wide, so that a writer from before the drive was reopened cannot
        // remove a newer file of the same name.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = format!("{STAGING}/{hint}.{number}");
        let file = tree.volume.create_new(&path).during(Op::Create, &path)?;
        Ok(Self {
            tree: Arc::clone(tree),
            file,
            path,
            published: false,
        })
    }

    /// Writes `bytes` at `offset`.
    pub(crate) fn write(&self, bytes: &[u8], offset: u64) -> Result<(), Failure> {
        self.file
            .write_at(bytes, offset)
            .during(Op::Write, &self.path)?;
        self.tree.counters.written_bytes.add(bytes.len() as u64);
        Ok(())
    }

    /// See [`DiskFile::write_pieces`].
    pub(crate) fn write_pieces(
        &self,
        pieces: &[Bytes],
        offset: u64,
        cache: Cache,
    ) -> Result<(), Failure> {
        self.file
            .write_pieces(pieces, offset, cache)
            .during(Op::Write, &self.path)?;
        let len: usize = pieces.iter().map(Bytes::len).sum();
        self.tree.counters.written_bytes.add(len as u64);
        Ok(())
    }

    /// See [`DiskFile::preallocate`].
    pub(crate) fn preallocate(&self, range: Range<u64>) {
        self.file.preallocate(range);
    }

    /// See [`DiskFile::write_back`].
    pub(crate) fn write_back(&self, range: Range<u64>) {
        self.file.write_back(range);
    }

    /// Makes the bytes written so far durable.
    pub(crate) fn sync(&self) -> Result<(), Failure> {
        self.tree.sync_file(&*self.file, &self.path)
    }

    /// Makes the file durable as `folder`/`name`, which must not exist.
    pub(crate) fn publish(
        mut self,
        folder: &str,
        name: &str,
    ) -> Result<Arc<dyn DiskFile>, PublishError> {
        self.tree.ensure_folder(folder)?;
        self.tree.sync_file(&*self.file, &self.path)?;
        let target = if folder.is_empty() {
            name.to_owned()
        } else {
            format!("{folder}/{name}")
        };
        let moved = if mutant::active(Mutant::RenameAcross) {
            self.copy_to(&target)
        } else {
            self.tree.volume.rename_no_replace(&self.path, &target)
        };
        match moved {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(PublishError::Exists);
            }
            other => other.during(Op::Rename, &target)?,
        }
        self.published = true;
        if let Err(failure) = self.tree.sync_folder(folder) {
            if !is_disk_fault(&failure) {
                // The sync never reached the disk. Remove the file, so that a retry can use its
                // name.
                let _ = self.tree.volume.unlink(&target);
            }
            return Err(failure.into());
        }
        Ok(Arc::clone(&self.file))
    }

    /// Copies and unlinks, like a move across file systems. Only for [`Mutant::RenameAcross`].
    fn copy_to(&self, target: &str) -> io::Result<()> {
        let mut bytes = vec![0; usize::try_from(self.file.len_bytes()?).unwrap_or(usize::MAX)];
        let len = self.file.read_at(&mut bytes, 0)?;
        let copy = self.tree.volume.create_new(target)?;
        copy.write_at(&bytes[..len], 0)?;
        copy.sync_data()?;
        self.tree.volume.unlink(&self.path)
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if !self.published {
            // If this fails, the file is removed when the drive is next opened.
            let _ = self.tree.volume.unlink(&self.path);
        }
    }
}
