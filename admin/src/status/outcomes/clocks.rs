//! Finds the gateways and workers whose clocks are wrong, by comparing the times in their
//! heartbeats. The majority is the reference, because the clock of the database's own machine may
//! be wrong.

use std::collections::BTreeMap;

use holdfast_metadata::cluster::{ClusterProcess, ProcessHeartbeat};
use holdfast_s3::sigv4::MAX_CLOCK_SKEW_SECS;

use crate::http::peer::HEARTBEAT_TIMEOUT_MS;

/// Tolerated clock difference. It is longer than a failover can delay a heartbeat.
const TOLERATED_SKEW_MS: u64 = 60_000;
/// Signatures are refused beyond this difference.
pub(crate) const MAX_SIGNATURE_SKEW_MS: u64 = MAX_CLOCK_SKEW_SECS * 1000;
/// The difference at which a gateway leaves its load balancer, before it would refuse signatures.
const LEAVE_BALANCER_SKEW_MS: u64 = MAX_SIGNATURE_SKEW_MS * 2 / 3;

/// A process whose clock differs from the reference.
pub(crate) struct Skew<'a> {
    pub(crate) process: &'a ClusterProcess,
    pub(crate) offset_ms: u64,
    pub(crate) is_ahead: bool,
    /// Whether a majority of the clocks agree. If not, the reference is the database's clock, and
    /// either side may be wrong.
    pub(crate) has_majority: bool,
}

impl Skew<'_> {
    pub(crate) const fn should_leave_balancer(&self) -> bool {
        self.has_majority && self.offset_ms >= LEAVE_BALANCER_SKEW_MS
    }
}

/// Returns the time on a running process's machine at the moment its row was read.
pub(crate) fn clock_ms(row: &ProcessHeartbeat) -> Option<u64> {
    let reported_ms = row.process.service.clock_ms?;
    (row.seen_ms_ago <= HEARTBEAT_TIMEOUT_MS).then_some(reported_ms + row.seen_ms_ago)
}

pub(crate) fn skews(rows: &[ProcessHeartbeat], database_ms: u64) -> Vec<Skew<'_>> {
    // A process with two roles has two rows and one vote.
    let clocks: BTreeMap<_, _> = rows
        .iter()
        .filter_map(|it| Some((&it.process.name, (&it.process, clock_ms(it)?))))
        .collect();
    let mut times: Vec<u64> = clocks.values().map(|it| it.1).collect();
    times.sort_unstable();
    let majority_ms = times.get(times.len() / 2).copied().filter(|median| {
        let near = times
            .iter()
            .filter(|it| it.abs_diff(*median) <= TOLERATED_SKEW_MS);
        near.count() * 2 > times.len()
    });
    let reference_ms = majority_ms.unwrap_or(database_ms);
    let all = clocks.into_values().map(|(process, time_ms)| Skew {
        process,
        offset_ms: time_ms.abs_diff(reference_ms),
        is_ahead: time_ms > reference_ms,
        has_majority: majority_ms.is_some(),
    });
    all.filter(|it| it.offset_ms > TOLERATED_SKEW_MS).collect()
}
