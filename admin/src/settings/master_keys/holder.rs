//! Reads and writes the shares of the master keys on one drive. A single server splits its master
//! keys into secret *shares*, one per drive, so that no single disk reveals them.
//!
//! The keys are needed before the store opens its drives, so this module works directly on the
//! folder. Each call checks that the folder still holds the drive, and times out on a hung disk. A
//! share is written under its final name, which is never reused. A torn share fails its checksum.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_sealing::MasterKey;
use holdfast_storage_node::disk::{Disk, RealDisk, Volume};
use holdfast_storage_node::folders::{DiskId, FoundDrive, disk_of, look};
use holdfast_types::DriveId;
use zeroize::Zeroizing;

use super::file;
use super::share::Share;

const FOLDER: &str = "keys";
/// Keeps the shares out of Git. The drives' folders may be inside a repository, where `git add
/// --all` would commit enough shares to rebuild the keys.
const GIT_IGNORE: &str = ".gitignore";
/// The file in a drive's folder that contains the drive's id.
const DRIVE_ID_FILE: &str = "holdfast-drive";
/// The name of the key file's copy, which `holdfast server` kept on each drive up to release 0.23.
const LEGACY_KEY_FILE: &str = "master-keys";
/// Maximum size of a share file: enough for 255 drives and 5,000 keys.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A drive that may hold shares.
#[derive(Clone)]
pub(super) struct ShareDrive {
    pub(super) id: DriveId,
    pub(super) path: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
}

/// The shares and keys found on one drive.
pub(super) struct DriveContents {
    pub(super) holder: ShareDrive,
    pub(super) disk: Option<DiskId>,
    /// The names of the drive's share files, including unreadable files.
    pub(super) names: Vec<String>,
    pub(super) shares: Vec<Share>,
    /// The keys in an older release's copy of the key file.
    pub(super) copy: Vec<MasterKey>,
}

impl From<FoundDrive> for ShareDrive {
    fn from(FoundDrive { id, path }: FoundDrive) -> Self {
        let disk = Arc::new(RealDisk::new(&path));
        Self { id, path, disk }
    }
}

impl ShareDrive {
    pub(super) fn read(&self) -> io::Result<DriveContents> {
        let holder = self.clone();
        self.on_volume(move |volume| {
            let mut names = ignore_error(volume.list(FOLDER), ErrorKind::NotFound)?;
            names.retain(|it| it != GIT_IGNORE);
            let share = |name: &String| {
                let share = Share::decode(&read(volume, &format!("{FOLDER}/{name}")).ok()?)?;
                (share.set.file_name() == *name).then_some(share)
            };
            Ok(DriveContents {
                disk: disk_of(&holder.path).ok(),
                shares: names.iter().filter_map(share).collect(),
                copy: file::read(&holder.path.join(LEGACY_KEY_FILE)).unwrap_or_default(),
                names,
                holder,
            })
        })
    }

    pub(super) fn write(&self, share: &Share) -> io::Result<()> {
        let (name, text) = (share.set.file_name(), share.encode());
        self.on_volume(move |volume| {
            ignore_error(volume.make_folder(FOLDER), ErrorKind::AlreadyExists)?;
            ignore_error(create(volume, GIT_IGNORE, "*\n"), ErrorKind::AlreadyExists)?;
            create(volume, &name, &text)?;
            sync_folders(volume)
        })
    }

    /// Makes a share durable. A process that was killed may have left it in the page cache.
    pub(super) fn sync(&self, name: &str) -> io::Result<()> {
        let path = format!("{FOLDER}/{name}");
        self.on_volume(move |volume| {
            volume.open(&path)?.sync_data()?;
            sync_folders(volume)
        })
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        let path = format!("{FOLDER}/{name}");
        self.on_volume(move |volume| {
            let removed = volume.unlink(&path);
            ignore_error(
                removed.and_then(|()| volume.sync_folder(FOLDER)),
                ErrorKind::NotFound,
            )
        })
    }

    pub(super) fn erase_copy(&self) -> io::Result<()> {
        let copy = self.path.join(LEGACY_KEY_FILE);
        self.on_volume(move |_| file::erase(&copy))
    }

    /// Runs `job` on the drive's folder with a timeout, after checking that the folder still holds
    /// this drive.
    fn on_volume<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn Volume) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (disk, line) = (Arc::clone(&self.disk), format!("\ndrive {}\n", self.id));
        look(&self.path, move || {
            let volume = disk.attach()?;
            if !String::from_utf8_lossy(&read(&*volume, DRIVE_ID_FILE)?).contains(&line) {
                return Err(io::Error::other("the folder holds another drive"));
            }
            job(&*volume)
        })?
    }
}

/// Runs `job` for all items in parallel, so that the delays of slow disks overlap.
pub(super) fn in_parallel<I: Sync, T: Send>(items: &[I], job: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let job = &job;
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|it| scope.spawn(move || job(it))));
        let joined = threads.into_iter().map(|it| it.join());
        joined
            .map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn read(volume: &dyn Volume, path: &str) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = volume.open(path)?;
    let mut bytes = Zeroizing::new(vec![0; file.len_bytes()?.min(MAX_FILE_BYTES) as usize]);
    let len = file.read_at(&mut bytes, 0)?;
    bytes.truncate(len);
    Ok(bytes)
}

fn create(volume: &dyn Volume, name: &str, text: &str) -> io::Result<()> {
    let file = volume.create_new(&format!("{FOLDER}/{name}"))?;
    file.write_at(text.as_bytes(), 0)?;
    file.sync_data()
}

fn sync_folders(volume: &dyn Volume) -> io::Result<()> {
    volume.sync_folder(FOLDER)?;
    volume.sync_folder("")
}

/// Treats an error of this `kind` as success.
fn ignore_error<T: Default>(result: io::Result<T>, kind: ErrorKind) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == kind => Ok(T::default()),
        other => other,
    }
}
