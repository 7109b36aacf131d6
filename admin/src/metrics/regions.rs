//! Metrics on regions: their replication backlog, safe points and caches.
//!
//! A *safe point* is a bucket's newest automatic snapshot whose objects are all stored in a given
//! region. The *spool* is a node's cache of blocks that were just read from another region. A *copy
//! on demand* is a region's cached copy of an object that is often read there.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use holdfast_metadata::regions::demand::DemandUsage;
use holdfast_metadata::regions::{Lag, Lags};
use holdfast_remote::{RemoteStore, SpoolUsage};

use super::buckets::MAX_BUCKETS;
use super::page::{Page, Row, counter, gauge, label, seconds_since};
use crate::findings::safe_points::SafePointFacts;
use crate::state::Admin;

/// The input of each row is a region's backlog for one bucket, and the time at which it was
/// counted.
const LAG: [Row<(Lag, u64)>; 5] = [
    gauge(
        "holdfast_replication_missing_blobs",
        "Objects or parts that wait to be copied, by `region` and `bucket`.",
        |(lag, _)| lag.blobs,
    ),
    gauge(
        "holdfast_replication_missing_bytes",
        "Bytes that wait to be copied, by `region` and `bucket`.",
        |(lag, _)| lag.bytes,
    ),
    gauge(
        "holdfast_replication_missing_estimated",
        "1 if the backlog is too long to count, so that its blobs and bytes are estimates.",
        |(lag, _)| u64::from(lag.is_estimate),
    ),
    gauge(
        "holdfast_replication_lag_seconds",
        "Age of the oldest pending copy, not counting the backfill of older objects.",
        |(lag, as_of_ms)| {
            lag.oldest_ms
                .map_or(0, |then| seconds_since(then, *as_of_ms))
        },
    ),
    gauge(
        "holdfast_replication_overdue_seconds",
        "How long the bucket has missed its recovery point objective in the region; 0 if it meets it.",
        |(lag, as_of_ms)| {
            lag.overdue_since_ms
                .map_or(0, |then| seconds_since(then, *as_of_ms))
        },
    ),
];

const DAMAGED: [Row<()>; 1] = [gauge(
    "holdfast_replication_damage_uncounted",
    "1 for a region with too much damage to find every unreadable copy; its backlog and lag may be greater than shown.",
    |()| 1,
)];

const MISSED: [Row<u64>; 1] = [counter(
    "holdfast_replication_missed_minutes_total",
    "Minutes in which the bucket missed its recovery point objective. Every worker reports the same total.",
    |minutes| *minutes,
)];

const ON_DEMAND: [Row<DemandUsage>; 5] = [
    gauge(
        "holdfast_on_demand_budget_bytes",
        "The budget for copies on demand, by `region` and `policy`.",
        DemandUsage::budget_bytes,
    ),
    gauge(
        "holdfast_on_demand_used_bytes",
        "Bytes of copies on demand, including the pending ones.",
        |usage| usage.bytes,
    ),
    gauge(
        "holdfast_on_demand_blobs",
        "Objects or parts with a copy on demand, including the pending ones.",
        |usage| usage.blobs,
    ),
    gauge(
        "holdfast_on_demand_pending_blobs",
        "Copies on demand that are queued or being transferred.",
        |usage| usage.pending,
    ),
    counter(
        "holdfast_on_demand_dropped_blobs_total",
        "Copies on demand that were dropped to keep the budget. Every worker reports the same total.",
        |usage| usage.dropped,
    ),
];

const POINT_AGE: [Row<u64>; 1] = [gauge(
    "holdfast_safe_point_age_seconds",
    "Age of the safe point of the `bucket` in the `region`, for the 1,000 oldest. Absent while there is no point.",
    |age_ms| age_ms / 1000,
)];

const POINT_DAMAGED: [Row<()>; 1] = [gauge(
    "holdfast_safe_point_damaged",
    "1 while the `bucket` has a copy in the `region` that is damaged beyond its parity, so that its safe point may lack objects.",
    |()| 1,
)];

const SPOOL: [Row<SpoolUsage>; 4] = [
    gauge(
        "holdfast_spool_bytes",
        "Size of the blocks in the spool of the regional cache, by `region` and `node`. Every worker that reaches the node reports its spool.",
        |spool| spool.bytes,
    ),
    gauge(
        "holdfast_spool_limit_bytes",
        "The size above which the node's spool drops blocks.",
        |spool| spool.limit_bytes,
    ),
    counter(
        "holdfast_spool_hit_bytes_total",
        "Bytes that reads and copies got from the node's spool instead of another region.",
        |spool| spool.hit_bytes,
    ),
    counter(
        "holdfast_spool_miss_bytes_total",
        "Bytes that the node's spool lacked, so that they were fetched from another region.",
        |spool| spool.miss_bytes,
    ),
];

/// A scrape must not wait for a database that is down.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the usage of copies on demand. Empty outside a cluster, and while the database does not
/// respond.
pub(super) async fn demand_usage(admin: &Admin) -> Vec<DemandUsage> {
    if admin.nodes.is_none() {
        return Vec::new();
    }
    let usage = tokio::time::timeout(QUERY_TIMEOUT, admin.metadata.demand_usage()).await;
    usage.ok().and_then(Result::ok).unwrap_or_default()
}

pub(super) fn export_demand(usage: Vec<DemandUsage>, page: &mut Page) {
    let labelled = usage.into_iter().map(|usage| {
        let labels = [
            label("region", &usage.region),
            label("policy", &usage.policy),
        ];
        (labels.join(","), usage)
    });
    page.export_each(&ON_DEMAND, labelled);
}

pub(super) fn export_safe_points(points: &SafePointFacts, lags: &Lags, page: &mut Page) {
    let damaged = (points.ages.iter())
        .filter(|(bucket, region, _)| lags.damaged.contains(&(region.clone(), bucket.clone())))
        .map(|(bucket, region, _)| (bucket_labels(region, bucket), ()));
    page.export_each(&POINT_DAMAGED, damaged.take(MAX_BUCKETS));
    let mut ages = Vec::from_iter(&points.ages);
    ages.sort_by_key(|(_, _, age_ms)| Reverse(*age_ms));
    ages.truncate(MAX_BUCKETS);
    let labelled = ages
        .into_iter()
        .map(|(bucket, region, age_ms)| (bucket_labels(region, bucket), *age_ms));
    page.export_each(&POINT_AGE, labelled);
}

/// Exports the spool statistics from each node's last poll.
pub(super) fn export_spools(nodes: Option<&RemoteStore>, page: &mut Page) {
    let nodes = nodes.into_iter().flat_map(RemoteStore::nodes);
    let labelled = nodes.filter_map(|(node, view)| {
        let view = view.ok()?;
        let labels = [label("region", &view.region), label("node", &node.name)];
        Some((labels.join(","), view.spool?))
    });
    page.export_each(&SPOOL, labelled);
}

pub(super) fn export(lags: Lags, page: &mut Page) {
    let as_of_ms = lags.as_of_ms;
    let backlogs = lags.owed.into_iter();
    let labelled = backlogs.map(|lag| (bucket_labels(&lag.region, &lag.bucket), (lag, as_of_ms)));
    page.export_each(&LAG, labelled);
    let damaged = lags.unsearched.iter().filter(|it| it.is_damaged);
    let damaged = BTreeSet::from_iter(damaged.map(|it| label("region", &it.region)));
    page.export_each(&DAMAGED, damaged.into_iter().map(|labels| (labels, ())));
    let missed = lags.missed.into_iter();
    let missed = missed.map(|it| (bucket_labels(&it.region, &it.bucket), it.minutes));
    page.export_each(&MISSED, missed);
}

pub(super) fn bucket_labels(region: impl Display, bucket: &str) -> String {
    [label("region", region), label("bucket", bucket)].join(",")
}
