//! Tracks the progress of an import's *pass* (one walk over the source bucket) within the keys that
//! are in flight, and estimates its remaining time.
//!
//! A pass counts keys in order, so its totals do not move during a large object. Its speed also
//! changes, because a second pass skips the keys that are already copied. So bytes count as they
//! are received, and the estimate uses the recent speed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_runtime::time_left;

/// The fixed cost of an object, expressed as bytes that take the same time.
const BYTES_PER_VERSION: u64 = 100_000;
/// The period over which the speed is measured.
const WINDOW_MS: u64 = 60_000;

/// The keys that a pass has begun and not counted yet, in order: the size of each, and the bytes received.
#[derive(Default)]
pub(crate) struct KeysAhead(VecDeque<(u64, Arc<AtomicU64>)>);

impl KeysAhead {
    /// Returns the counter for the key's received bytes.
    pub(crate) fn push(&mut self, bytes: u64) -> Arc<AtomicU64> {
        let received = Arc::default();
        self.0.push_back((bytes, Arc::clone(&received)));
        received
    }

    pub(crate) fn pop(&mut self) {
        self.0.pop_front();
    }

    /// Repeated transfers do not count beyond a key's size.
    pub(super) fn received_bytes(&self) -> u64 {
        let of_key = |(bytes, received): &(u64, Arc<AtomicU64>)| {
            received.load(Ordering::Relaxed).min(*bytes)
        };
        self.0.iter().map(of_key).sum()
    }
}

/// Returns the cost of `versions` versions with `bytes` in total, in the unit of [`Forecast`].
pub(super) const fn cost(versions: u64, bytes: u64) -> u64 {
    bytes.saturating_add(versions.saturating_mul(BYTES_PER_VERSION))
}

/// Recent readings of the time in milliseconds and the work done.
#[derive(Default)]
pub(crate) struct Forecast(VecDeque<(u64, u64)>);

impl Forecast {
    /// Adds a reading. Returns the seconds left, unless there was no recent progress or the total is outdated.
    pub(crate) fn update(&mut self, now_ms: u64, done: u64, total: u64) -> Option<u64> {
        self.0.retain(|(ms, _)| now_ms.abs_diff(*ms) <= WINDOW_MS);
        self.0.push_back((now_ms, done));
        let readings = self.0.iter().zip(self.0.iter().skip(1));
        let steps =
            readings.map(|(old, new)| (new.1.saturating_sub(old.1), new.0.saturating_sub(old.0)));
        // Ignore the largest step, which may be a jump over keys that were already copied.
        let jump = steps.clone().max()?;
        let (progress, ms) = steps.fold((0, 0), |sum, step| (sum.0 + step.0, sum.1 + step.1));
        let (progress, ms, left) = (progress - jump.0, ms - jump.1, total.saturating_sub(done));
        let time = time_left(Duration::from_millis(ms), progress, left)?;
        (left > 0).then(|| time.as_secs_f64().ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_ignores_a_jump_and_forgets_a_fast_start() {
        let mut forecast = Forecast::default();
        let mut left = |second: u64, done| forecast.update(second * 1000, done, 10_000);
        assert_eq!(
            [left(0, 0), left(1, 5000), left(2, 5010)],
            [None, None, Some(499)]
        );
        left(3, 7000);
        left(4, 9000);
        for second in 5..99 {
            left(second, 9000 + second);
        }
        assert_eq!(left(100, 9100), Some(900));
        assert_eq!(left(200, 9100), None, "stalled");
        assert_eq!(
            [left(201, 10_001), left(202, 10_002)],
            [None, None],
            "the source has grown"
        );
    }

    #[test]
    fn bytes_count_until_their_key_does() {
        let mut ahead = KeysAhead::default();
        ahead.push(100).store(40, Ordering::Relaxed);
        ahead.push(10).store(25, Ordering::Relaxed);
        assert_eq!(ahead.received_bytes(), 50);
        ahead.pop();
        assert_eq!(ahead.received_bytes(), 10);
    }
}
