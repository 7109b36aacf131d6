//! Recent S3 traffic, for charts that need no Prometheus.
//!
//! Each gateway reads its counters every ten seconds and keeps six hours of differences in memory.
//! Periods begin at multiples of their length, so the periods of several gateways line up and can
//! be added.

pub(crate) mod routes;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::status::traffic::{TrafficPeriod, TrafficView, summed};
use holdfast_gateway::metrics::{LATENCY_BUCKETS, Metrics};
use holdfast_types::Clock;
use parking_lot::Mutex;
use uuid::Uuid;

const SAMPLE_MS: u64 = 10_000;
pub(crate) const MAX_MINUTES: u64 = 360;
/// Maximum number of periods in one response.
const MAX_PERIODS: u64 = 120;

fn traffic_totals(metrics: &Metrics) -> TrafficPeriod {
    let [requests, client_errors, server_errors] = metrics.request_totals();
    TrafficPeriod {
        start_ms: 0,
        requests,
        client_errors,
        server_errors,
        received_bytes: metrics.bytes_in.get(),
        sent_bytes: metrics.bytes_out.get(),
        latency_counts: metrics.latency_totals(),
    }
}

/// The recent traffic of this process.
#[derive(Debug)]
pub struct TrafficHistory {
    id: Uuid,
    samples: Mutex<VecDeque<TrafficPeriod>>,
}

impl TrafficHistory {
    /// Samples `metrics` until the result is dropped. Needs a Tokio runtime.
    pub fn start(metrics: Metrics, clock: Arc<dyn Clock>) -> Arc<Self> {
        let history = Arc::new(Self::new());
        let weak = Arc::downgrade(&history);
        tokio::spawn(async move {
            let mut before = TrafficPeriod::default();
            loop {
                let now_ms = clock.now_ms();
                let elapsed_ms = now_ms % SAMPLE_MS;
                tokio::time::sleep(Duration::from_millis(SAMPLE_MS - elapsed_ms)).await;
                let Some(history) = weak.upgrade() else {
                    return;
                };
                let totals = traffic_totals(&metrics);
                history.record(TrafficPeriod {
                    start_ms: now_ms - elapsed_ms,
                    ..totals.combine(before, u64::saturating_sub)
                });
                before = totals;
            }
        });
        history
    }

    fn new() -> Self {
        Self {
            id: Uuid::new_v4(),
            samples: Mutex::default(),
        }
    }

    fn record(&self, sample: TrafficPeriod) {
        let mut samples = self.samples.lock();
        if samples.len() as u64 >= MAX_MINUTES * 60_000 / SAMPLE_MS {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    fn view(&self, minutes: u64, now_ms: u64) -> TrafficView {
        let span_ms = minutes * 60_000;
        let period_ms = (span_ms / MAX_PERIODS).next_multiple_of(SAMPLE_MS);
        // End a second early, so that the other gateways have also taken their sample for the last
        // period.
        let end_ms = now_ms.saturating_sub(1000) / period_ms * period_ms;
        let range = end_ms.saturating_sub(span_ms / period_ms * period_ms)..end_ms;
        let samples = self.samples.lock();
        let recent = samples.iter().filter(|it| range.contains(&it.start_ms));
        TrafficView {
            period_seconds: period_ms / 1000,
            periods: summed(recent.copied(), period_ms),
            sources: [self.id].into(),
            missing_gateways: 0,
            latency_bounds_us: LATENCY_BUCKETS
                .map(|seconds| (seconds * 1e6).round() as u64)
                .into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a history with one request in each sample of the first `seconds`.
    fn steady_history(seconds: u64) -> TrafficHistory {
        let history = TrafficHistory::new();
        for start_ms in (0..seconds * 1000).step_by(SAMPLE_MS as usize) {
            history.record(TrafficPeriod {
                start_ms,
                requests: 1,
                ..TrafficPeriod::default()
            });
        }
        history
    }

    #[test]
    fn a_long_span_uses_longer_periods_and_omits_the_unfinished_one() {
        let history = steady_history(7 * 3600 + 100);
        let view = history.view(60, (7 * 3600 + 105) * 1000);
        assert_eq!((view.period_seconds, view.periods.len()), (30, 120));
        assert!(view.periods.iter().all(|it| it.requests == 3));
        assert_eq!(history.samples.lock().len(), 6 * 360);
    }

    #[test]
    fn each_gateway_is_counted_once_in_the_sum() {
        let (mut view, other) = (
            steady_history(30).view(1, 35_000),
            steady_history(20).view(1, 35_000),
        );
        view.add(Some(other.clone()));
        view.add(Some(other));
        view.add(None);
        let requests: Vec<u64> = view.periods.iter().map(|it| it.requests).collect();
        assert_eq!(
            (requests, view.sources.len(), view.missing_gateways),
            (vec![2, 2, 1], 2, 2)
        );
    }
}
