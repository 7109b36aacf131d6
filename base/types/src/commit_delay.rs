//! How long a group commit waits for more writers. A short wait lets more writers share one sync.

use std::time::Duration;

/// Maximum delay. With 16 clients it saves a tenth of the CPU time.
const MAX_DELAY: Duration = Duration::from_millis(1);
/// Number of waiting writers that share a sync well enough without a delay.
const WRITERS_WITHOUT_DELAY: usize = 8;

/// The delay before a group commit. While writers arrive concurrently, it is the duration of the
/// previous group, at most 1 ms. A single writer is not delayed.
#[derive(Debug, Default)]
pub struct CommitDelay(Duration);

impl CommitDelay {
    /// Returns the delay before a group begins. `waiting` is the number of writers that are queued
    /// behind the group's first writer.
    pub const fn before(&self, waiting: usize) -> Duration {
        match waiting < WRITERS_WITHOUT_DELAY {
            true => self.0,
            false => Duration::ZERO,
        }
    }

    /// Records the duration of a group of `len` writers.
    pub fn record(&mut self, len: usize, took: Duration) {
        self.0 = match len {
            0 | 1 => Duration::ZERO,
            _ => took.min(MAX_DELAY),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitDelay, Duration, MAX_DELAY, WRITERS_WITHOUT_DELAY};

    #[test]
    fn the_delay_applies_only_to_a_few_concurrent_writers() {
        let mut delay = CommitDelay::default();
        for (len, took, expected) in [
            (2, MAX_DELAY / 2, MAX_DELAY / 2),
            (1, MAX_DELAY, Duration::ZERO),
            (9, MAX_DELAY * 100, MAX_DELAY),
        ] {
            delay.record(len, took);
            assert_eq!(delay.before(0), expected);
            assert_eq!(delay.before(WRITERS_WITHOUT_DELAY), Duration::ZERO);
        }
    }
}
