//! Metrics on the objects and bytes in each bucket, and on quotas.

use holdfast_metadata::model::Usage;
use holdfast_metadata::usage::QuotaLevel;

use super::page::{Page, Row, gauge, label};
use crate::state::Admin;
use crate::status::sampled::QUERY_TIMEOUT;

const BUCKETS: [Row<Usage>; 2] = [
    gauge(
        "holdfast_bucket_objects",
        "Object versions in each `bucket`, without delete markers; the first 1,000 buckets by name.",
        |usage| usage.versions,
    ),
    gauge(
        "holdfast_bucket_bytes",
        "Size of the object versions in each `bucket`, before redundancy.",
        |usage| usage.bytes,
    ),
];

/// Maximum number of buckets with metrics, which are read in one query. Users create buckets, so
/// without a limit they could exhaust the collector's memory.
pub(super) const MAX_BUCKETS: usize = 1000;

pub(super) async fn export(admin: &Admin, page: &mut Page) {
    let used =
        tokio::time::timeout(QUERY_TIMEOUT, admin.metadata.usage_by_bucket(MAX_BUCKETS)).await;
    let used = used.ok().and_then(Result::ok).unwrap_or_else(|| {
        tracing::debug!("omitting the bucket metrics: the metadata query failed or timed out");
        Vec::new()
    });
    let used = used.into_iter();
    page.export_each(
        &BUCKETS,
        used.map(|(bucket, usage)| (label("bucket", bucket), usage)),
    );
}

pub(super) fn export_quotas(levels: &[QuotaLevel], page: &mut Page) {
    let rows: [Row<&QuotaLevel>; 2] = [
        gauge(
            "holdfast_quota_limit",
            "A limit of a quota, by `of` (`account`, `bucket`), `name` and `unit` (`bytes`, `objects`, or `history` in bytes); the 1,000 fullest above 0.",
            |level| level.limit,
        ),
        gauge(
            "holdfast_quota_used",
            "What counts against that limit.",
            |level| level.used,
        ),
    ];
    let labels = |it: &QuotaLevel| {
        let labels = [("of", &*it.of), ("name", &*it.name), ("unit", it.unit)];
        labels.map(|(name, value)| label(name, value)).join(",")
    };
    page.export_each(&rows, levels.iter().map(|it| (labels(it), it)));
}
