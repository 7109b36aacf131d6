//! Metrics on blobs at risk, pending repairs, and rebuilt and moved fragments.
//!
//! A *blob* is the stored bytes of one PUT or part. A blob's *spares* are the number of further
//! fragments that it can lose and still be read. In metric names, *owed* means waiting for repair.

use holdfast_workers::{RepairBacklog, RepairStatus, Risk};

use super::page::{Page, Row, counter, gauge, gauge_if_known, label, seconds_since};
use crate::findings::facts::Facts;
use crate::state::Admin;

const RISK: [Row<Risk>; 3] = [
    gauge(
        "holdfast_blobs_at_risk",
        "Blobs with missing or unreachable fragments, at the last count.",
        Risk::at_risk,
    ),
    gauge(
        "holdfast_blobs_unreadable",
        "Blobs with too few reachable fragments to be read, at the last count.",
        Risk::unreadable,
    ),
    gauge(
        "holdfast_blobs_misplaced",
        "Blobs in fewer zones or nodes than they could be, at the last count.",
        |risk| risk.misplaced.blobs,
    ),
];

/// The input of each row is the pending repairs and the current time.
const PENDING_REPAIRS: [Row<(RepairBacklog, u64)>; 4] = [
    gauge(
        "holdfast_repair_owed_blobs",
        "Blobs that wait for repair, by `spares`.",
        |(owed, _)| owed.blobs,
    ),
    gauge(
        "holdfast_repair_owed_fragments",
        "Fragments that wait for repair, by `spares`.",
        |(owed, _)| owed.fragments,
    ),
    gauge(
        "holdfast_repair_owed_bytes",
        "Bytes of fragments that wait for repair, by `spares`.",
        |(owed, _)| owed.bytes,
    ),
    gauge(
        "holdfast_repair_at_risk_seconds",
        "Age of the oldest pending repair, by `spares`.",
        |(owed, now_ms)| seconds_since(owed.oldest_ms, *now_ms),
    ),
];

const REPAIR: [Row<RepairStatus>; 7] = [
    counter(
        "holdfast_repair_repaired_fragments_total",
        "Fragments rebuilt.",
        |status| status.repaired_fragments,
    ),
    counter(
        "holdfast_repair_repaired_bytes_total",
        "Bytes of fragments rebuilt.",
        |status| status.repaired_bytes,
    ),
    counter(
        "holdfast_repair_found_whole_total",
        "Fragments queued for repair that turned out to be intact.",
        |status| status.intact_fragments,
    ),
    counter(
        "holdfast_repair_failures_total",
        "Failed attempts to repair a blob.",
        |status| status.failures,
    ),
    gauge(
        "holdfast_repair_blocked_fragments",
        "Fragments that the last pass could not repair, for lack of a target drive or of readable fragments.",
        |status| status.blocked,
    ),
    gauge(
        "holdfast_repair_remaining_bytes",
        "Bytes still to be repaired, of those pending at the last count.",
        |status| status.remaining_bytes,
    ),
    gauge_if_known(
        "holdfast_repair_eta_seconds",
        "Estimated time until repair is complete; -1 if unknown.",
        |status| Some(status.eta_seconds().map_or(-1.0, |eta| eta as f64)),
    ),
];

const REBALANCE: [Row<u64>; 1] = [counter(
    "holdfast_rebalance_moved_bytes_total",
    "Bytes moved to drives that held less than their share.",
    |moved_bytes| *moved_bytes,
)];

const SPREAD: [Row<u64>; 1] = [counter(
    "holdfast_spread_moved_bytes_total",
    "Bytes moved to spread blobs over more zones and nodes.",
    |moved_bytes| *moved_bytes,
)];

pub(super) fn export(admin: &Admin, facts: &Facts, page: &mut Page) {
    page.export_if_known(&RISK, admin.current_risk(facts));
    let (status, now_ms) = (
        admin.maintenance_control.repair.status(),
        admin.clock.now_ms(),
    );
    let owed = status.by_spares.clone().into_iter();
    page.export_each(
        &PENDING_REPAIRS,
        owed.map(|(spares, owed)| (label("spares", spares), (owed, now_ms))),
    );
    page.export(&REPAIR, status);
    page.export(
        &REBALANCE,
        admin.metrics.rebalance.status().total_moved_bytes,
    );
    page.export(&SPREAD, admin.metrics.spread.status().moved_bytes);
}
