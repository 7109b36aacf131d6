//! Decides whether a drive is on a hard disk, where writes should be arranged to save seeks.
//!
//! The kernel's `queue/rotational` alone is not enough, because many virtual disks on flash set it
//! too. So the device must also sync as slowly as a hard disk. The result affects only speed and
//! CPU time, and may change at any moment.

use std::fs;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{major, minor};

/// A sync that takes this long counts as slow. Half a rotation takes 4.2 ms at 7,200 rpm.
const SLOW_SYNC: Duration = Duration::from_millis(3);
const MAX_SCORE: u8 = 8;
const HARD_DISK_SCORE: u8 = 6;

/// Tracks whether a drive's device behaves like a hard disk.
pub(super) struct Spindle {
    is_rotational: bool,
    /// Incremented by each slow sync and decremented by each fast sync.
    score: AtomicU8,
    write_back: Mutex<()>,
}

impl Spindle {
    /// Inspects the device of a file system. ZFS, btrfs and NFS have no block device, and count as
    /// flash.
    pub(super) fn of_device(device: u64) -> Self {
        let folder = format!("/sys/dev/block/{}:{}", major(device), minor(device));
        // A partition's queue is that of its disk.
        let mut flags = ["queue", "../queue"]
            .into_iter()
            .filter_map(|queue| fs::read_to_string(format!("{folder}/{queue}/rotational")).ok());
        Self::new(flags.next().is_some_and(|flag| flag.trim() == "1"))
    }

    const fn new(is_rotational: bool) -> Self {
        Self {
            is_rotational,
            score: AtomicU8::new(HARD_DISK_SCORE - 2),
            write_back: Mutex::new(()),
        }
    }

    /// Returns a lock to hold while submitting a write-back. Concurrent write-backs would reach the
    /// disk interleaved, with a seek for each piece.
    pub(super) fn write_back_turn(&self) -> MutexGuard<'_, ()> {
        self.write_back.lock()
    }

    pub(super) fn record_sync(&self, took: Duration) {
        let next = |score: u8| match took >= SLOW_SYNC {
            true => (score < MAX_SCORE).then(|| score + 1),
            false => score.checked_sub(1),
        };
        let _saturated = self
            .score
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    pub(super) fn is_hard_disk(&self) -> bool {
        self.is_rotational && self.score.load(Ordering::Relaxed) >= HARD_DISK_SCORE
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Spindle};

    fn is_hard_disk_after(spindle: &Spindle, syncs_ms: &[u64]) -> bool {
        for ms in syncs_ms {
            spindle.record_sync(Duration::from_millis(*ms));
        }
        spindle.is_hard_disk()
    }

    #[test]
    fn a_hard_disk_is_rotational_and_syncs_slowly() {
        assert!(
            !is_hard_disk_after(&Spindle::new(false), &[20; 20]),
            "slow flash"
        );
        let spindle = Spindle::new(true);
        assert!(
            !is_hard_disk_after(&spindle, &[0, 0, 9, 1, 30, 30, 0]),
            "a virtual disk"
        );
        assert!(is_hard_disk_after(&spindle, &[12; 8]));
        assert!(
            is_hard_disk_after(&spindle, &[1, 1]),
            "syncs with nothing to write"
        );
        assert!(!is_hard_disk_after(&spindle, &[1]));
    }
}
