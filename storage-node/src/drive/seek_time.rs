//! Decides whether a drive's reads wait for seeks, by timing reads of file headers that missed the
//! page cache.
//!
//! Sync times are not enough: a RAID controller's cache makes hard disk syncs fast, and a drive
//! that receives no writes has no syncs to time. A drive is assumed to seek until its reads show
//! otherwise. ZFS and NFS do not report cache misses, so they are always assumed to seek.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Core;
use crate::disk::DiskFile;

/// A cache miss that takes less than this counts as fast. No hard disk completes a seek and its
/// rotational delay in this time.
const QUICK_MISS: Duration = Duration::from_micros(1500);
/// A fast miss adds this to the score, and a slow miss subtracts 1. The drive counts as flash while
/// the score is above 0. A fast miss weighs more because it is the stronger evidence: busy flash
/// has mostly slow misses, but a hard disk has hardly any fast ones.
const QUICK_SCORE: u8 = 12;
const MAX_SCORE: u8 = 3 * QUICK_SCORE;
/// Every cache miss is timed until there have been this many. After that, a drive that seeks times
/// only one miss in `SAMPLE_EVERY`, because the separate read for the timing costs a hard disk an
/// extra seek.
const FIRST_MISSES: u64 = 8;
const SAMPLE_EVERY: u64 = 32;

#[derive(Default)]
pub(super) struct SeekTime {
    score: AtomicU8,
    misses: AtomicU64,
}

impl SeekTime {
    fn should_time_miss(&self) -> bool {
        let misses = self.misses.fetch_add(1, Ordering::Relaxed);
        self.is_flash() || misses < FIRST_MISSES || misses.is_multiple_of(SAMPLE_EVERY)
    }

    fn record_miss(&self, took: Duration) {
        let next = |score: u8| match took < QUICK_MISS {
            true => Some(MAX_SCORE.min(score + QUICK_SCORE)),
            false => score.checked_sub(1),
        };
        let _at_zero = self
            .score
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    fn is_flash(&self) -> bool {
        self.score.load(Ordering::Relaxed) > 0
    }
}

impl Core {
    /// Returns whether reads wait for seeks. The result affects only speed and CPU time, and may
    /// change at any moment.
    pub(super) fn reads_seek(&self) -> bool {
        !self.seek_time.is_flash() || self.is_hard_disk()
    }

    /// Times a read of an uncached file header, if a sample is due. May block on the disk.
    pub(super) fn time_header_miss(&self, file: &dyn DiskFile) {
        if self.is_hard_disk() || !self.seek_time.should_time_miss() {
            return;
        }
        let began = Instant::now();
        // An error is ignored here, because the caller's own read will meet it and report it.
        if file.read_at(&mut [0], 0).is_ok() {
            self.seek_time.record_miss(began.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, SeekTime};

    fn is_flash_after(misses_ms: &[u64], repeats: usize) -> bool {
        let seek_time = SeekTime::default();
        for ms in misses_ms.repeat(repeats) {
            seek_time.record_miss(Duration::from_millis(ms));
        }
        seek_time.is_flash()
    }

    #[test]
    fn fast_cache_misses_identify_flash() {
        assert!(!is_flash_after(&[], 1), "after a start");
        assert!(is_flash_after(&[0], 1));
        assert!(is_flash_after(&[0, 9, 9, 9, 9, 30], 20), "busy flash");
        for quick in [1, 100] {
            let misses_ms = [vec![0; quick], vec![9; 36]].concat();
            assert!(
                !is_flash_after(&misses_ms, 1),
                "after hits in a disk's cache"
            );
        }
    }
}
