//! How long a group commit waits for more writers.

use std::time::Duration;

/// With 16 clients this saves a tenth of the CPU time.
const LONGEST: Duration = Duration::from_millis(1);
/// With so many waiting, a sync is shared well enough.
const ENOUGH_WAITING: usize = 8;

/// While writers come concurrently, a group waits as long as the last one took, and at most 1 ms. A writer that is alone
/// does not wait.
#[derive(Debug, Default)]
pub struct CommitDelay(Duration);

impl CommitDelay {
    /// How long to wait before a group begins, with so many writers behind its first.
    #[must_use]
    pub const fn before(&self, waiting: usize) -> Duration {
        match waiting < ENOUGH_WAITING {
            true => self.0,
            false => Duration::ZERO,
        }
    }

    /// A group of `len` writers took so long.
    pub fn record(&mut self, len: usize, took: Duration) {
        self.0 = match len {
            0 | 1 => Duration::ZERO,
            _ => took.min(LONGEST),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitDelay, Duration, ENOUGH_WAITING, LONGEST};

    #[test]
    fn only_few_writers_that_come_concurrently_wait() {
        let mut delay = CommitDelay::default();
        for (len, took, expected) in [
            (2, LONGEST / 2, LONGEST / 2),
            (1, LONGEST, Duration::ZERO),
            (9, LONGEST * 100, LONGEST),
        ] {
            delay.record(len, took);
            assert_eq!(delay.before(0), expected);
            assert_eq!(delay.before(ENOUGH_WAITING), Duration::ZERO);
        }
    }
}
