//! Estimates the remaining time of unfinished work.

use std::time::Duration;

/// Returns the time for `left` units of work if `done` units took `elapsed`. Returns `None` without
/// progress, or on overflow.
pub fn time_left(elapsed: Duration, done: u64, left: u64) -> Option<Duration> {
    Duration::try_from_secs_f64(elapsed.as_secs_f64() * left as f64 / done as f64).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_rate_and_needs_progress() {
        let minute = Duration::from_secs(60);
        assert_eq!(time_left(minute, 100, 200), Some(2 * minute));
        assert_eq!(time_left(minute, 100, 0), Some(Duration::ZERO));
        for (done, left) in [(0, 0), (0, 1), (1, u64::MAX)] {
            assert_eq!(time_left(minute, done, left), None);
        }
    }
}
