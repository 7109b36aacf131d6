//! Recent S3 traffic, for charts that need no Prometheus.
//!
//! Each gateway reads its counters every ten seconds and keeps six hours of differences in memory. Periods begin at
//! multiples of their length, so those of several gateways can be added up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_gateway::metrics::Metrics;
use holdfast_types::Clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Shows requests, errors and bytes of the last `minutes` (default 15, at most 360), in up to 120 periods. A
    /// gateway sums all gateways.
    GetTraffic(; minutes): GET "/admin/v1/traffic",
        () => TrafficView, show;
}

const SAMPLE_MS: u64 = 10_000;
const MAX_MINUTES: u64 = 360;
/// Periods of one response, at most.
const MAX_PERIODS: u64 = 120;

/// `GET /admin/v1/traffic`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrafficView {
    /// The length of each period.
    pub period_seconds: u64,
    /// The periods that have ended, the oldest first. Those in which no gateway ran are left out.
    pub periods: Vec<TrafficPeriod>,
    /// An id for each process that is counted. It changes with a restart, which loses the process's history.
    pub sources: BTreeSet<Uuid>,
    /// The number of running gateways that did not respond, and are not counted.
    pub missing_gateways: u64,
}

/// The traffic of one period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TrafficPeriod {
    /// When it began, in milliseconds since 1970.
    pub start_ms: u64,
    /// All S3 requests.
    pub requests: u64,
    /// Those with a 4xx status.
    pub client_errors: u64,
    /// Those with a 5xx status.
    pub server_errors: u64,
    /// Bytes of object data from clients.
    pub received_bytes: u64,
    /// Bytes of object data to clients.
    pub sent_bytes: u64,
}

impl TrafficPeriod {
    fn totals(metrics: &Metrics) -> Self {
        let [requests, client_errors, server_errors] = metrics.request_totals();
        Self {
            start_ms: 0,
            requests,
            client_errors,
            server_errors,
            received_bytes: metrics.bytes_in.get(),
            sent_bytes: metrics.bytes_out.get(),
        }
    }

    fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            start_ms: self.start_ms,
            requests: by(self.requests, other.requests),
            client_errors: by(self.client_errors, other.client_errors),
            server_errors: by(self.server_errors, other.server_errors),
            received_bytes: by(self.received_bytes, other.received_bytes),
            sent_bytes: by(self.sent_bytes, other.sent_bytes),
        }
    }
}

impl TrafficView {
    /// Adds another gateway's traffic. One that is counted already was reached under another gateway's address.
    pub(crate) fn add(&mut self, other: Option<Self>) {
        match other.filter(|it| it.sources.is_disjoint(&self.sources)) {
            Some(other) => {
                self.sources.extend(other.sources);
                let all = self.periods.iter().chain(&other.periods).copied();
                self.periods = summed(all, self.period_seconds * 1000);
            }
            None => self.missing_gateways += 1,
        }
    }
}

fn summed(periods: impl Iterator<Item = TrafficPeriod>, period_ms: u64) -> Vec<TrafficPeriod> {
    let mut sums = BTreeMap::new();
    for period in periods {
        let start_ms = period.start_ms - period.start_ms % period_ms;
        let sum = sums.entry(start_ms).or_insert(TrafficPeriod {
            start_ms,
            ..TrafficPeriod::default()
        });
        *sum = sum.combine(period, u64::saturating_add);
    }
    sums.into_values().collect()
}

/// The recent traffic of this process.
#[derive(Debug)]
pub struct TrafficHistory {
    id: Uuid,
    samples: Mutex<VecDeque<TrafficPeriod>>,
}

impl TrafficHistory {
    /// Samples `metrics` until the result is dropped. Needs a Tokio runtime.
    #[must_use]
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
                let totals = TrafficPeriod::totals(&metrics);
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
        // The other gateways must have taken their last sample too.
        let end_ms = now_ms.saturating_sub(1000) / period_ms * period_ms;
        let range = end_ms.saturating_sub(span_ms / period_ms * period_ms)..end_ms;
        let samples = self.samples.lock();
        let recent = samples.iter().filter(|it| range.contains(&it.start_ms));
        TrafficView {
            period_seconds: period_ms / 1000,
            periods: summed(recent.copied(), period_ms),
            sources: [self.id].into(),
            missing_gateways: 0,
        }
    }
}

async fn show(catalog: &Catalog, call: &Call<api::GetTraffic>) -> Reply<TrafficView> {
    let minutes = call
        .params
        .minutes
        .as_deref()
        .map_or(Some(15), |it| it.parse().ok());
    let minutes = minutes.filter(|it| (1..=MAX_MINUTES).contains(it));
    let minutes = minutes
        .ok_or_else(|| AdminError::invalid(format!("`minutes` must be 1 to {MAX_MINUTES}")))?;
    Ok(catalog.traffic.view(minutes, catalog.clock.now_ms()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One request in each sample of the first `seconds`.
    fn steady(seconds: u64) -> TrafficHistory {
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
    fn a_long_span_has_longer_periods_and_none_that_is_unfinished() {
        let history = steady(7 * 3600 + 100);
        let view = history.view(60, (7 * 3600 + 105) * 1000);
        assert_eq!((view.period_seconds, view.periods.len()), (30, 120));
        assert!(view.periods.iter().all(|it| it.requests == 3));
        assert_eq!(history.samples.lock().len(), 6 * 360);
    }

    #[test]
    fn gateways_are_added_up_and_none_twice() {
        let (mut view, other) = (steady(30).view(1, 35_000), steady(20).view(1, 35_000));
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
