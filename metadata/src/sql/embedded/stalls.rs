//! Tracks whether index lookups have recently waited for the disk.
//!
//! A lookup in cached pages takes less time than waking another thread. A lookup that waits for a
//! disk must not run on a thread that serves other requests. The two can't be told apart in
//! advance, so the timing of recent lookups decides.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// A statement's time counts as a stall beyond this, plus [`ALLOWANCE_PER_ROW`] for each of its rows.
const STALL_THRESHOLD: Duration = Duration::from_micros(500);
const ALLOWANCE_PER_ROW: Duration = Duration::from_micros(10);
/// The tolerated mean stall. Each statement drains this much from the leaky bucket.
const TOLERATED_US: u32 = 100;
/// The bucket's level above which stalls count as frequent. It exceeds one time slice of the
/// scheduler, so that a single preemption does not reach it.
const LIMIT_US: u32 = 20_000;

/// Number of times a lookup yields to other tasks before it moves to the blocking pool.
const YIELDS: usize = 8;

/// Decides whether a lookup may run on the caller's thread.
#[derive(Debug)]
pub(crate) struct Stalls {
    /// A leaky bucket of stalled time.
    level_us: AtomicU32,
    /// Permits to run a lookup on a runtime thread. A lookup that hangs is never recorded as a
    /// stall, so there is one permit fewer than threads (but at least one), to keep a thread free.
    threads: Semaphore,
}

impl Stalls {
    /// Creates a tracker for a runtime with `workers` worker threads.
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            level_us: AtomicU32::new(0),
            threads: Semaphore::new(workers.max(2) - 1),
        }
    }

    /// Tries to get a permit to run one lookup on the caller's thread. Current holders finish soon
    /// unless they hang, so this first yields a few times.
    pub(super) async fn admit_soon(&self) -> Option<SemaphorePermit<'_>> {
        for _ in 0..YIELDS {
            if self.threads.available_permits() == 0 {
                tokio::task::yield_now().await;
            }
        }
        self.admit()
    }

    fn admit(&self) -> Option<SemaphorePermit<'_>> {
        self.threads
            .try_acquire()
            .ok()
            .filter(|_| !self.are_frequent())
    }

    fn are_frequent(&self) -> bool {
        self.level_us.load(Ordering::Relaxed) > LIMIT_US
    }

    pub(super) fn record(&self, took: Duration, rows: usize) {
        let stall = took.saturating_sub(STALL_THRESHOLD + ALLOWANCE_PER_ROW * rows as u32);
        let stall_us = u32::try_from(stall.as_micros()).unwrap_or(u32::MAX);
        let _unchanged = self
            .level_us
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |level| {
                let next = level
                    .saturating_add(stall_us)
                    .saturating_sub(TOLERATED_US)
                    .min(2 * LIMIT_US);
                (next != level).then_some(next)
            });
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Stalls};

    #[test]
    fn lookups_that_hang_leave_a_thread_free() {
        let stalls = Stalls::new(3);
        let admitted = [(); 3].map(|()| stalls.admit());
        assert_eq!(admitted.map(|it| it.is_some()), [true, true, false]);
    }

    #[test]
    fn slow_disk_is_detected_and_recovery_clears_it() {
        let stalls = Stalls::new(2);
        let repeat = |count, micros, rows| {
            (0..count).for_each(|_| stalls.record(Duration::from_micros(micros), rows));
            stalls.admit().is_none()
        };
        assert!(!repeat(100, 3_000, 1_000), "pages of a listing");
        assert!(!repeat(1, 8_000, 1), "one pause");
        assert!(repeat(2, 8_000, 1));
        assert!(repeat(1, 60_000_000, 1));
        assert!(repeat(100, 20, 1));
        assert!(!repeat(100, 20, 1));
    }
}
