//! Recent replication lag, for charts that need no Prometheus. Each worker keeps its own readings in memory.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use holdfast_admin_api::regions::LagReading;
use holdfast_metadata::Metadata;
use holdfast_metadata::regions::{Lag, Lags};
use holdfast_remote::RemoteStore;
use holdfast_types::FragmentStore as _;
use parking_lot::Mutex;

use crate::status::sampled::Throttle;
use crate::status::traffic::MAX_MINUTES;

const SAMPLE_EVERY: Duration = Duration::from_secs(30);
const MAX_READINGS: usize = (MAX_MINUTES * 60 / SAMPLE_EVERY.as_secs()) as usize;

/// The readings of this process, oldest first.
#[derive(Debug, Default)]
pub struct LagHistory(Mutex<VecDeque<LagReading>>);

impl LagHistory {
    /// In a cluster, starts to take readings until the result is dropped. Needs a Tokio runtime.
    pub fn start(metadata: &Metadata, nodes: Option<RemoteStore>) -> Arc<Self> {
        let history = Arc::new(Self::default());
        if let Some(nodes) = nodes {
            tokio::spawn(sample(Arc::downgrade(&history), metadata.clone(), nodes));
        }
        history
    }

    fn record(&self, lags: &Lags) {
        let at_ms = lags.as_of_ms;
        let earliest_ms = lags.owed.iter().try_fold(at_ms, |earliest, lag| {
            Some(complete_until_ms(lag)?.min(earliest))
        });
        let known_ms = earliest_ms.filter(|_| lags.unsearched.is_empty());
        let mut readings = self.0.lock();
        if readings.len() == MAX_READINGS {
            readings.pop_front();
        }
        readings.push_back(LagReading {
            at_ms,
            largest_lag_ms: known_ms.map(|it| at_ms - it),
        });
    }

    pub(crate) fn recent(&self, minutes: u64, now_ms: u64) -> Vec<LagReading> {
        let (readings, from_ms) = (self.0.lock(), now_ms.saturating_sub(minutes * 60_000));
        readings
            .iter()
            .filter(|it| it.at_ms >= from_ms)
            .copied()
            .collect()
    }
}

/// Returns the time up to which the region has all writes. Returns `None` while it still lacks
/// objects that were written before the policy included the region.
pub(crate) fn complete_until_ms(lag: &Lag) -> Option<u64> {
    lag.oldest_ms.filter(|_| lag.older == 0)
}

/// Samples the lag periodically. A cluster with one region sends no query.
async fn sample(history: Weak<LagHistory>, metadata: Metadata, nodes: RemoteStore) {
    let (mut pause, mut throttle) = (SAMPLE_EVERY, Throttle::default());
    loop {
        tokio::time::sleep(pause).await;
        let Some(history) = history.upgrade() else {
            return;
        };
        if nodes
            .drives()
            .iter()
            .all(|it| it.region == *metadata.region())
        {
            continue;
        }
        let began = Instant::now();
        match metadata.lags().await {
            Ok(lags) => {
                history.record(&lags);
                pause = SAMPLE_EVERY.max(throttle.pause_after(began.elapsed()));
            }
            Err(error) => tracing::debug!("can't read the replication lag: {error}"),
        }
    }
}
