//! Estimates when the drives of this region will be full, from how their free space has changed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_admin_api::status::ForecastView;
use holdfast_types::{Drive, FragmentStore};
use parking_lot::Mutex;

const SAMPLE_EVERY: Duration = Duration::from_secs(600);
/// One week of samples.
const MAX_SAMPLES: usize = 7 * 24 * 6;

/// One reading of the drives' space. Drives that share a file system count it several times, which
/// cancels out in the estimate.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    capacity_bytes: u64,
    free_bytes: u64,
}

impl Sample {
    fn now(drives: &[Drive]) -> Self {
        let readable = drives.iter().filter(|it| it.state.readable());
        Self {
            at: Instant::now(),
            capacity_bytes: readable.clone().map(|it| it.capacity_bytes).sum(),
            free_bytes: readable.map(Drive::usable_bytes).sum(),
        }
    }

    /// Returns whether two samples are of the same set of drives, judging by their total capacity.
    /// A small difference is allowed, because the capacity that ZFS and btrfs report varies.
    fn has_same_drives(self, other: Self) -> bool {
        self.capacity_bytes.abs_diff(other.capacity_bytes) <= self.capacity_bytes / 5000
    }
}

/// Recent readings of the free space.
#[derive(Debug, Default)]
pub struct SpaceHistory(Mutex<VecDeque<Sample>>);

impl SpaceHistory {
    /// Samples the drives until the result is dropped. Needs a Tokio runtime.
    pub fn start(store: &Arc<dyn FragmentStore>) -> Arc<Self> {
        let history = Arc::new(Self::default());
        let (weak, store) = (Arc::downgrade(&history), Arc::downgrade(store));
        tokio::spawn(async move {
            while let Some(()) = weak.upgrade().zip(store.upgrade()).map(|(history, store)| {
                history.record(Sample::now(&store.drives()));
            }) {
                tokio::time::sleep(SAMPLE_EVERY).await;
            }
        });
        history
    }

    fn record(&self, sample: Sample) {
        let mut samples = self.0.lock();
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    pub(crate) fn forecast(&self, drives: &[Drive]) -> Option<ForecastView> {
        self.forecast_at(Sample::now(drives))
    }

    fn forecast_at(&self, now: Sample) -> Option<ForecastView> {
        let samples = self.0.lock();
        let first = samples.iter().find(|it| it.has_same_drives(now))?;
        let measured = now.at.duration_since(first.at);
        let used = first.free_bytes.saturating_sub(now.free_bytes);
        let full_in = measured.as_secs_f64() * now.free_bytes as f64 / used as f64;
        (measured >= SAMPLE_EVERY).then_some(ForecastView {
            measured_seconds: measured.as_secs(),
            full_in_seconds: (used > 0).then_some(full_in as u64),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_compares_only_readings_of_the_same_drives() {
        let (history, start) = (SpaceHistory::default(), Instant::now());
        let sample = |seconds, capacity_bytes, free_bytes| Sample {
            at: start + Duration::from_secs(seconds),
            capacity_bytes,
            free_bytes,
        };
        let full_in = |now| history.forecast_at(now).map(|it| it.full_in_seconds);
        history.record(sample(0, 1000, 900));
        assert_eq!(full_in(sample(60, 1000, 800)), None);
        assert_eq!(full_in(sample(1000, 1000, 800)), Some(Some(8000)));
        assert_eq!(full_in(sample(1000, 1000, 950)), Some(None));
        // A drive that goes offline does not count as data growth.
        assert_eq!(full_in(sample(1000, 500, 450)), None);
    }
}
