//! Tracks which drives share a file system or a disk, so that space is not counted twice and six
//! folders or partitions of one disk do not count as six disks.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_types::{Drive, DriveId};
use parking_lot::{Mutex, MutexGuard};

use super::disks::count_disks;
use super::{DiskId, FoundDrive, disk_of};
use crate::disk::Space;

/// The file system of each drive, as far as it is known.
#[derive(Debug, Default)]
pub struct FileSystems(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    known: Mutex<HashMap<DriveId, DiskId>>,
    /// Whether a lookup is running. Limits a hung disk to one blocked thread instead of one per
    /// second.
    is_lookup_running: AtomicBool,
}

impl FileSystems {
    /// Looks up the file systems of the drives that are present at startup.
    #[boxed]
    pub async fn of(drives: &[FoundDrive]) -> Self {
        let file_systems = Self::default();
        let paths = drives.iter().map(|drive| (drive.id, drive.path.clone()));
        file_systems.look_up(paths.collect()).await;
        file_systems
    }

    /// Looks up the readable drives whose file system is unknown, such as those added since
    /// startup. Forgets unreadable drives, because they may return on another file system.
    #[boxed]
    pub async fn sync_with_drives(&self, drives: &[Drive]) {
        let new: Vec<(DriveId, PathBuf)> = {
            let mut known = self.known();
            for drive in drives.iter().filter(|drive| !drive.state.readable()) {
                known.remove(&drive.id);
            }
            let is_new = |drive: &&Drive| drive.state.readable() && !known.contains_key(&drive.id);
            let new = drives.iter().filter(is_new);
            new.map(|drive| (drive.id, PathBuf::from(&drive.path)))
                .collect()
        };
        if !new.is_empty() {
            self.look_up(new).await;
        }
    }

    /// Looks up the drives, with a timeout. A drive without a result counts as sharing nothing.
    async fn look_up(&self, paths: Vec<(DriveId, PathBuf)>) {
        if self.0.is_lookup_running.swap(true, Ordering::SeqCst) {
            return;
        }
        let inner = Arc::clone(&self.0);
        let lookup = tokio::task::spawn_blocking(move || {
            for (drive, path) in paths {
                if let Ok(disk) = disk_of(&path) {
                    inner.known.lock().insert(drive, disk);
                }
            }
            inner.is_lookup_running.store(false, Ordering::SeqCst);
        });
        let _ignored = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    }

    /// Records the disk of a new drive. There is no timeout, so call it only for a drive that has
    /// just responded to a write.
    pub fn add(&self, drive: DriveId, path: &Path) {
        if let Ok(disk) = disk_of(path) {
            self.known().insert(drive, disk);
        }
    }

    /// The disk of a drive, unless its folder could not be reached.
    pub fn disk(&self, drive: DriveId) -> Option<DiskId> {
        self.known().get(&drive).cloned()
    }

    fn known(&self) -> MutexGuard<'_, HashMap<DriveId, DiskId>> {
        self.0.known.lock()
    }

    /// Whether any two of the known drives share a disk.
    pub fn are_shared(&self) -> bool {
        let known = self.known();
        count_disks(known.values().collect()) < known.len()
    }

    /// Returns the number of `drives` minus the number of independent disks that they are on.
    pub fn surplus_drives(&self, drives: &[Drive]) -> usize {
        let known = self.known();
        let disks = Vec::from_iter(drives.iter().filter_map(|it| known.get(&it.id)));
        disks.len() - count_disks(disks)
    }

    /// Returns the total and free space of the readable drives, counting each file system once.
    pub fn space(&self, drives: &[Drive]) -> Space {
        let mut space = Space::default();
        let known = self.known();
        let mut counted = HashSet::new();
        for drive in drives.iter().filter(|drive| drive.state.readable()) {
            let is_new = match known.get(&drive.id) {
                Some(file_system) => counted.insert(file_system),
                None => true,
            };
            if is_new {
                space.capacity_bytes += drive.capacity_bytes;
                space.free_bytes += drive.free_bytes;
            }
        }
        space
    }
}

/// How long a caller waits for a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveClass, DriveState, Region};

    use super::*;

    fn drive(number: u8, state: DriveState) -> Drive {
        Drive {
            id: DriveId::from_bytes([number; 16]),
            region: Region::parse("us-east-1").unwrap(),
            zone: "local".to_owned(),
            node: "local".to_owned(),
            class: DriveClass::DEFAULT,
            state,
            reason: String::new(),
            path: String::new(),
            capacity_bytes: 100,
            free_bytes: 40,
            reserve_bytes: 0,
        }
    }

    #[tokio::test]
    async fn sibling_folders_share_a_file_system() {
        let folder = tempfile::tempdir().unwrap();
        let found = |number: u8, name: &str| FoundDrive {
            id: DriveId::from_bytes([number; 16]),
            path: folder.path().join(name),
        };
        std::fs::create_dir(folder.path().join("a")).unwrap();
        std::fs::create_dir(folder.path().join("b")).unwrap();
        let shared = FileSystems::of(&[found(1, "a"), found(2, "b"), found(3, "absent")]).await;
        assert!(shared.are_shared());
        assert!(!FileSystems::of(&[found(1, "a")]).await.are_shared());
        let drives = [
            drive(1, DriveState::Online),
            drive(2, DriveState::ReadOnly),
            drive(3, DriveState::Online),
            drive(4, DriveState::Missing),
        ];
        let twice = Space {
            capacity_bytes: 200,
            free_bytes: 80,
        };
        assert_eq!(
            shared.space(&drives),
            twice,
            "the shared one, and the one that is not known"
        );
    }

    #[tokio::test]
    async fn a_drive_that_comes_back_is_not_counted_twice() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let at = |number: u8, name: &str, state| Drive {
            path: path(name).display().to_string(),
            ..drive(number, state)
        };
        let once = Space {
            capacity_bytes: 100,
            free_bytes: 40,
        };
        std::fs::create_dir(path("a")).unwrap();
        let found = [(1, "a"), (2, "b")].map(|(number, name)| FoundDrive {
            id: DriveId::from_bytes([number; 16]),
            path: path(name),
        });
        let file_systems = FileSystems::of(&found).await;
        let before = [
            at(1, "a", DriveState::Online),
            at(2, "b", DriveState::Missing),
        ];
        file_systems.sync_with_drives(&before).await;
        assert_eq!(file_systems.space(&before), once);
        assert!(!file_systems.are_shared());

        std::fs::create_dir(path("b")).unwrap();
        let back = [
            at(1, "a", DriveState::Online),
            at(2, "b", DriveState::ReadOnly),
        ];
        file_systems.sync_with_drives(&back).await;
        assert_eq!(file_systems.space(&back), once);
        assert!(file_systems.are_shared());

        // The drive goes offline again and returns on a separate file system, here /proc.
        file_systems.sync_with_drives(&before).await;
        let elsewhere = Drive {
            path: "/proc".to_owned(),
            ..drive(2, DriveState::Online)
        };
        let apart = [at(1, "a", DriveState::Online), elsewhere];
        file_systems.sync_with_drives(&apart).await;
        assert!(!file_systems.are_shared());
        assert_eq!(file_systems.space(&apart).capacity_bytes, 200);
    }
}
