//! Notices a leader whose commits stay slow. A COMMIT waits for no lock, so it measures the
//! network, the disk and the standby.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

pub(crate) struct CommitTimes {
    limit: Duration,
    samples: VecDeque<Duration>,
    next_sample: Instant,
}

impl CommitTimes {
    /// Commits that take longer than `limit` are slow.
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            samples: [Duration::ZERO; SAMPLES].into(),
            next_sample: Instant::now(),
        }
    }

    /// Records a commit as a sample, unless it began before the end of the pause that follows each
    /// sample. A stall therefore counts once, however many commits it delays.
    pub(crate) fn record(&mut self, began: Instant, ended: Instant) {
        if began >= self.next_sample {
            self.samples.pop_front();
            self.samples.push_back(ended - began);
            self.next_sample = ended + SAMPLE_PAUSE;
        }
    }

    /// The median, if most of the recent commits were slow.
    pub(crate) fn slow_median(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        (sorted[SAMPLES / 3] > self.limit).then(|| sorted[SAMPLES / 2])
    }
}

pub(crate) const SLOW_COMMIT: Duration = Duration::from_millis(250);
/// The limit for a store in several regions, where a commit may cross an ocean to the leader and
/// again to a standby.
pub(crate) const SLOW_COMMIT_IN_REGIONS: Duration = Duration::from_secs(1);

const SAMPLES: usize = 9;
const SAMPLE_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_delays_are_slow_and_a_stall_is_not() {
        let mut times = CommitTimes::new(SLOW_COMMIT);
        let mut now = Instant::now();
        let mut after = |rounds: u32, ms: u64| {
            for _ in 0..rounds {
                let ended = now + Duration::from_millis(ms);
                (0..32).for_each(|_| times.record(now, ended));
                now = ended + SAMPLE_PAUSE;
            }
            times.slow_median()
        };
        assert_eq!(after(1, 20_000), None);
        assert_eq!(after(5, 300), Some(Duration::from_millis(300)));
        assert_eq!(after(4, 2), None);
    }
}
