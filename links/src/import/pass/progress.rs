//! Measures the progress of an import, and estimates the time until its current *pass* ends. A pass
//! is one walk over the source bucket, which copies or compares each key.
//!
//! A pass works on many keys at once, but adds them to its totals in listing order. While a large
//! object is being copied, the totals would therefore stand still. [`KeysInFlight`] prevents that: it
//! counts the bytes that have been received for keys that are not in the totals yet.
//!
//! The speed of a pass varies, because a repeated pass quickly skips the keys that are already
//! copied. So [`Forecast`] estimates the remaining time from the recent speed only.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_runtime::time_left;

/// The overhead of copying one version, whatever its size. It is expressed as the number of bytes
/// that could be transferred in the same time.
const BYTES_PER_VERSION: u64 = 100_000;
/// The period over which the speed is measured.
const WINDOW_MS: u64 = 60_000;

/// The keys that a pass has started and not yet added to its totals, in listing order. Each entry
/// is the key's size in bytes, and a counter of the bytes received for it so far.
#[derive(Default)]
pub(crate) struct KeysInFlight(VecDeque<(u64, Arc<AtomicU64>)>);

impl KeysInFlight {
    /// Appends a key whose versions have `bytes` in total. Returns the counter to which the
    /// download adds the bytes that it receives.
    pub(crate) fn push(&mut self, bytes: u64) -> Arc<AtomicU64> {
        let received = Arc::default();
        self.0.push_back((bytes, Arc::clone(&received)));
        received
    }

    /// Removes the first key, when the pass adds it to the totals.
    pub(crate) fn pop(&mut self) {
        self.0.pop_front();
    }

    /// Returns the bytes received for all these keys. A key counts with at most its size, even if
    /// its download was repeated.
    pub(super) fn received_bytes(&self) -> u64 {
        let capped_bytes = |(bytes, received): &(u64, Arc<AtomicU64>)| {
            received.load(Ordering::Relaxed).min(*bytes)
        };
        self.0.iter().map(capped_bytes).sum()
    }
}

/// Returns the amount of work for `versions` versions with `bytes` in total: their bytes, plus the
/// overhead of each version. [`Forecast`] measures work in this unit.
pub(super) const fn cost(versions: u64, bytes: u64) -> u64 {
    bytes.saturating_add(versions.saturating_mul(BYTES_PER_VERSION))
}

/// Estimates the remaining time of a pass. It holds the samples of the last [`WINDOW_MS`], each a
/// time in milliseconds and the work done by then.
#[derive(Default)]
pub(crate) struct Forecast(VecDeque<(u64, u64)>);

impl Forecast {
    /// Records that `done` of `total` units of work are complete at `now_ms`, and returns the
    /// estimated seconds left. Returns `None` if there was no recent progress. Also returns `None`
    /// if `done` has reached `total`: the pass is still running, so `total` was too low.
    pub(crate) fn update(&mut self, now_ms: u64, done: u64, total: u64) -> Option<u64> {
        self.0.retain(|(ms, _)| now_ms.abs_diff(*ms) <= WINDOW_MS);
        self.0.push_back((now_ms, done));
        let readings = self.0.iter().zip(self.0.iter().skip(1));
        let steps =
            readings.map(|(old, new)| (new.1.saturating_sub(old.1), new.0.saturating_sub(old.0)));
        // A step is the work and the time between two samples. Ignore the step with the most work:
        // the pass may have skipped keys that were already copied, which would overstate the speed.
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
    fn the_estimate_ignores_the_largest_step_and_old_samples() {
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
    fn received_bytes_count_until_the_key_is_popped() {
        let mut ahead = KeysInFlight::default();
        ahead.push(100).store(40, Ordering::Relaxed);
        ahead.push(10).store(25, Ordering::Relaxed);
        assert_eq!(ahead.received_bytes(), 50);
        ahead.pop();
        assert_eq!(ahead.received_bytes(), 10);
    }
}
