//! Disk space that is reserved so that deletes still work on a full disk.
//!
//! A file next to the database occupies the reserve. When the disk is nearly full, the reserve is
//! released. From then on, commands that store client data are refused, and commands that delete
//! continue. This lasts until there is free space again, on the disk or within the database, where
//! SQLite reuses the pages of deleted rows.
//!
//! A released reserve stays as an empty file until it can be allocated again, so the state survives
//! a restart. If there was never enough space for the file, there is no reserve.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use uuid::Uuid;

use super::free_space;

/// The reserve file of one database.
#[derive(Debug, Clone)]
pub(crate) struct Reserve {
    path: PathBuf,
    /// The size of the reserve, or 0 for none.
    bytes: u64,
}

/// Releases the reserve of the database at `database` if its disk is full. Called before startup,
/// which needs some space itself.
pub(crate) async fn release_if_full(database: &Path) {
    let reserve = Reserve::beside(database, 0);
    if reserve.len().is_some_and(|len| len > 0) && free_space::lack(database).await.is_some() {
        reserve.release().await;
    }
}

impl Reserve {
    /// Returns the reserve of the database at `database`, whose file is in the same folder.
    /// Allocates nothing.
    pub(crate) fn beside(database: &Path, bytes: u64) -> Self {
        let mut path = database.as_os_str().to_owned();
        path.push(".reserve");
        let path = PathBuf::from(path);
        Self { path, bytes }
    }

    /// Returns whether the reserve was released and has not been allocated again.
    pub(super) fn is_released(&self) -> bool {
        self.bytes > 0 && self.len() == Some(0)
    }

    /// The part of a released reserve that the write-ahead log may use.
    pub(super) const fn max_log_bytes(&self) -> u64 {
        self.bytes / 4
    }

    /// Releases the reserve. Returns whether any space was freed.
    pub(crate) async fn release(&self) -> bool {
        self.run_blocking(|reserve| {
            if reserve.len().unwrap_or(0) == 0 {
                return Ok(false);
            }
            File::create(&reserve.path).map(|_empty| true)
        })
        .await
        .unwrap_or(false)
    }

    /// Allocates, keeps or releases the reserve, depending on the free disk space. Returns whether
    /// writes must now be restricted to deletes. `is_low` says whether they already are, and
    /// `unused` is the free space within the database in bytes.
    pub(crate) async fn adjust(&self, is_low: bool, unused: u64) -> bool {
        let was_allocated = !self.is_released();
        let Some(free) = self.run_blocking(Self::allocate_or_release).await else {
            return is_low;
        };
        let required_bytes = if is_low || was_allocated {
            2 * self.bytes
        } else {
            self.bytes
        };
        self.is_released() && free.saturating_add(unused) < required_bytes
    }

    fn len(&self) -> Option<u64> {
        let found = std::fs::metadata(&self.path);
        found.ok().map(|found| found.len())
    }

    /// Runs `work` on the blocking pool. Returns `None` if it fails.
    async fn run_blocking<T: Send + 'static>(&self, work: fn(&Self) -> io::Result<T>) -> Option<T> {
        let reserve = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&reserve)).await;
        done.ok()?.ok()
    }

    /// Allocates or releases the reserve, and returns the free space afterwards. The reserve is
    /// released while some space is still free. Otherwise writes would first fail for the
    /// write-ahead log, or for the metadata journal, whose drives may be on the same disk.
    fn allocate_or_release(&self) -> io::Result<u64> {
        if self.bytes == 0 {
            return Ok(u64::MAX);
        }
        let free = self.free()?;
        let is_allocated = self.len() == Some(self.bytes);
        if is_allocated && free < self.bytes / 4 {
            File::create(&self.path)?;
        } else if !is_allocated && free >= 2 * self.bytes {
            self.allocate()?;
        }
        self.free()
    }

    fn free(&self) -> io::Result<u64> {
        let space = statvfs(self.path.parent().unwrap_or(Path::new("/")))?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Allocates the file under a temporary name and then renames it, because an empty file would
    /// mean a released reserve.
    fn allocate(&self) -> io::Result<()> {
        let mut staged = self.path.as_os_str().to_owned();
        staged.push(".new");
        let allocated = File::create(&staged).and_then(|mut file| {
            let fallocate_result = fallocate(&file, FallocateFlags::empty(), 0, self.bytes);
            // Some file systems do not support `fallocate`, and some report success without
            // allocating anything.
            if fallocate_result.is_err() || file.metadata()?.blocks() * 512 < self.bytes {
                let noise = std::iter::repeat_with(|| Uuid::new_v4().into_bytes());
                let noise: Vec<u8> = noise.take(1 << 16).flatten().collect();
                for _ in 0..self.bytes.div_ceil(noise.len() as u64) {
                    file.write_all(&noise)?;
                }
                file.set_len(self.bytes)?;
            }
            std::fs::rename(&staged, &self.path)
        });
        if allocated.is_err() {
            std::fs::remove_file(&staged)?;
        }
        allocated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_reserve_is_allocated_only_with_free_space_and_released_once() {
        let folder = tempfile::tempdir().unwrap();
        let database = folder.path().join("db");
        let reserve = Reserve::beside(&database, 1 << 20);
        assert!(!reserve.release().await && !reserve.is_released());
        assert!(!reserve.adjust(false, 0).await);
        assert_eq!(reserve.len(), Some(1 << 20));
        release_if_full(&database).await;
        assert!(!reserve.is_released(), "there is room enough");
        assert!(reserve.release().await && !reserve.release().await);
        assert!(reserve.is_released());
        assert!(!reserve.adjust(true, 0).await && !reserve.is_released());
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
        let huge = Reserve::beside(&folder.path().join("huge"), u64::MAX >> 2);
        assert!(!huge.adjust(false, 0).await, "there never was one");
        std::fs::write(&huge.path, "").unwrap();
        assert!(huge.adjust(true, 0).await);
        assert!(
            !huge.adjust(true, u64::MAX >> 1).await,
            "room within the database counts"
        );
        assert!(!Reserve::beside(&database, 0).adjust(false, 0).await);
    }
}
