//! Metrics on the objects and bytes in each bucket.

use holdfast_metadata::model::Usage;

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
