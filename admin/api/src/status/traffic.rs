//! The API for recent S3 traffic.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::endpoint::endpoints;

endpoints! {
    /// Shows requests, errors, bytes and latency of the last `minutes` (default 15, at most 360), in up to 120 periods. A
    /// gateway sums all gateways.
    GetTraffic(; minutes): GET "/admin/v1/traffic",
        () => TrafficView;
}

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
    /// The number of gateways that did not respond, and are not counted. One that stopped cleanly is not missing.
    pub missing_gateways: u64,
    /// The upper bounds of the latency histogram, in microseconds.
    pub latency_bounds_us: Vec<u64>,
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
    /// The responses that began within each of `latency_bounds_us`, and then all.
    pub latency_counts: [u64; 15],
}

impl TrafficPeriod {
    /// Combines the corresponding counters of two periods with the function `by`.
    pub fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            start_ms: self.start_ms,
            requests: by(self.requests, other.requests),
            client_errors: by(self.client_errors, other.client_errors),
            server_errors: by(self.server_errors, other.server_errors),
            received_bytes: by(self.received_bytes, other.received_bytes),
            sent_bytes: by(self.sent_bytes, other.sent_bytes),
            latency_counts: std::array::from_fn(|at| {
                by(self.latency_counts[at], other.latency_counts[at])
            }),
        }
    }
}

impl TrafficView {
    /// Adds another gateway's traffic. The gateway counts as missing if it did not respond, or if
    /// its address led to a gateway that is already counted.
    pub fn add(&mut self, other: Option<Self>) {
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

/// Aggregates `periods` into periods of `period_ms`.
pub fn summed(periods: impl Iterator<Item = TrafficPeriod>, period_ms: u64) -> Vec<TrafficPeriod> {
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
