//! What is at risk, what is owed, what was made anew and what was moved.

use holdfast_replication::{Owed, RepairStatus, Risk};

use super::{Page, Row, counter, gauge, gauge_if_known, label, seconds_since};
use crate::Admin;

const RISK: [Row<Risk>; 3] = [
    gauge(
        "holdfast_blobs_at_risk",
        "Blobs with fewer fragments in reach than their layout has, as of the last count.",
        Risk::at_risk,
    ),
    gauge(
        "holdfast_blobs_unreadable",
        "Blobs with too few fragments in reach to be read, as of the last count.",
        Risk::unreadable,
    ),
    gauge(
        "holdfast_blobs_misplaced",
        "Blobs that lie in fewer zones or nodes than they could, as of the last count.",
        |risk| risk.misplaced.blobs,
    ),
];

/// Read from what is owed, and the time.
const OWED: [Row<(Owed, u64)>; 4] = [
    gauge(
        "holdfast_repair_owed_blobs",
        "Blobs with owed fragments, by how many more fragments they can lose.",
        |(owed, _)| owed.blobs,
    ),
    gauge(
        "holdfast_repair_owed_fragments",
        "Fragments that are owed, by how many more fragments their blobs can lose.",
        |(owed, _)| owed.fragments,
    ),
    gauge(
        "holdfast_repair_owed_bytes",
        "Bytes of fragments that are owed, by how many more fragments their blobs can lose.",
        |(owed, _)| owed.bytes,
    ),
    gauge(
        "holdfast_repair_at_risk_seconds",
        "For how long the oldest fragment is owed, by how many more fragments its blob can lose.",
        |(owed, now_ms)| seconds_since(owed.oldest_ms, *now_ms),
    ),
];

const REPAIR: [Row<RepairStatus>; 7] = [
    counter(
        "holdfast_repair_repaired_fragments_total",
        "Fragments that were made anew.",
        |status| status.repaired_fragments,
    ),
    counter(
        "holdfast_repair_repaired_bytes_total",
        "Bytes of fragments that were made anew.",
        |status| status.repaired_bytes,
    ),
    counter(
        "holdfast_repair_found_whole_total",
        "Owed fragments that were found whole, and needed no copy.",
        |status| status.found_well,
    ),
    counter(
        "holdfast_repair_failures_total",
        "Attempts to repair a blob that something stood in the way of.",
        |status| status.failures,
    ),
    gauge(
        "holdfast_repair_blocked_fragments",
        "Fragments that could not be repaired in the last round, for want of drives or sources.",
        |status| status.blocked,
    ),
    gauge(
        "holdfast_repair_remaining_bytes",
        "Bytes that were owed by the last count and are not repaired yet.",
        |status| status.remaining_bytes,
    ),
    gauge_if_known(
        "holdfast_repair_eta_seconds",
        "Seconds until nothing is owed, at the present rate; -1: not known.",
        |status| Some(status.eta_seconds().map_or(-1.0, |eta| eta as f64)),
    ),
];

const REBALANCE: [Row<u64>; 1] = [counter(
    "holdfast_rebalance_moved_bytes_total",
    "Bytes that were moved to drives that had less than their share.",
    |moved_bytes| *moved_bytes,
)];

const SPREAD: [Row<u64>; 1] = [counter(
    "holdfast_spread_moved_bytes_total",
    "Bytes that were moved to other zones and nodes, because their blobs lay too close together.",
    |moved_bytes| *moved_bytes,
)];

pub(super) fn show(admin: &Admin, page: &mut Page) {
    let risk = admin.current_risk();
    page.show_each(&RISK, risk.map(|risk| (String::new(), risk)));
    let (status, now_ms) = (admin.upkeep.repair.status(), admin.clock.now_ms());
    let owed = status.by_spares.clone().into_iter();
    page.show_each(
        &OWED,
        owed.map(|(spares, owed)| (label("spares", spares), (owed, now_ms))),
    );
    page.show(&REPAIR, status);
    page.show(
        &REBALANCE,
        admin.metrics.rebalance.status().total_moved_bytes,
    );
    page.show(&SPREAD, admin.metrics.spread.status().moved_bytes);
}
