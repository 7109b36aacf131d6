//! Estimates a job's remaining time from its progress so far.

use std::time::{Duration, Instant};

use holdfast_runtime::time_left;

use crate::worker::ProgressCounts;

/// Tracks one worker's progress. The estimate is reset when the worker starts a new job.
#[derive(Debug, Default)]
pub(super) struct EtaEstimator {
    began: Option<(Instant, u64)>,
    last_done: u64,
}

impl EtaEstimator {
    /// Records progress and returns the estimated remaining time, or `None` if there is no data
    /// yet.
    pub(super) fn estimate(&mut self, advance: ProgressCounts) -> Option<Duration> {
        self.estimate_at(Instant::now(), advance)
    }

    fn estimate_at(&mut self, now: Instant, advance: ProgressCounts) -> Option<Duration> {
        let is_new_job = advance.done < self.last_done || advance.done >= advance.total;
        self.last_done = advance.done;
        if advance.done >= advance.total {
            self.began = None;
            return Some(Duration::ZERO);
        }
        let (began, from) = match self.began {
            Some(began) if !is_new_job => began,
            _ => *self.began.insert((now, advance.done)),
        };
        let left = advance.total - advance.done;
        time_left(now.duration_since(began), advance.done - from, left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_extrapolates_progress_and_resets_for_a_new_job() {
        let advance = |done| ProgressCounts {
            done,
            total: 300,
            unit: "bytes",
        };
        let mut forecast = EtaEstimator::default();
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(forecast.estimate_at(at(0), advance(0)), None);
        let minutes = |count: u64| Some(Duration::from_secs(60 * count));
        assert_eq!(forecast.estimate_at(at(60), advance(100)), minutes(2));
        assert_eq!(forecast.estimate_at(at(120), advance(200)), minutes(1));
        assert_eq!(forecast.estimate_at(at(130), advance(300)), minutes(0));
        // The next job starts with a fresh estimate. A resumed job does not count its earlier
        // progress.
        assert_eq!(forecast.estimate_at(at(500), advance(150)), None);
        assert_eq!(forecast.estimate_at(at(560), advance(200)), minutes(2));
    }
}
