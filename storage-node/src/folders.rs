//! Inspects drive folders without an open store: finds a store's drives, detects folders that are
//! identical or share a file system, and validates new drives.
//!
//! Drives are below the data folder (`DATA/drives/07`) or at any path that an operator chose. A
//! path may be a link or a mount point, and several paths may lead to one folder. A drive is
//! identified by its identity file ([`read_identity`](crate::read_identity)). The caller supplies
//! the list of the store's drives.

mod disks;
mod file_systems;
pub(crate) mod find;
mod locator;
mod new_drive;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_types::DriveId;

use crate::timeouts::run_with_timeout;

pub use disks::{DiskId, disk_of};
pub use file_systems::FileSystems;
pub use find::{FindError, LastServed, find, identities, reject_duplicates};
pub use locator::DriveLocator;
pub use new_drive::{NewDrive, NewDriveError};

/// The subfolder of the data folder that contains the drives.
pub const DRIVES: &str = "drives";

/// A drive and its folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundDrive {
    /// The drive's id.
    pub id: DriveId,
    /// The folder.
    pub path: PathBuf,
}

/// Runs `access`, which uses files below `root`, with a timeout in case the disk hangs.
///
/// # Errors
/// `TimedOut` if the disk does not respond.
pub fn look<T: Send + 'static>(
    root: &Path,
    access: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    run_with_timeout(&root.display().to_string(), access)
}

/// Returns the paths in a folder, or an empty list if it can't be listed.
pub fn paths_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    entries.flatten().map(|entry| entry.path()).collect()
}

/// Whether two paths lead to one folder, by links or by mounts.
pub fn same_folder(one: &Path, other: &Path) -> bool {
    match (folder_id(one), folder_id(other)) {
        (Some(one), Some(other)) => one == other,
        _ => false,
    }
}

/// A folder's device and inode numbers, which are the same for every path to it.
type FolderId = (u64, u64);

/// Returns the folder's [`FolderId`], or `None` if it is inaccessible.
fn folder_id(path: &Path) -> Option<FolderId> {
    let target = path.to_owned();
    let found = look(path, move || fs::metadata(target)).ok()?.ok()?;
    Some((found.dev(), found.ino()))
}
