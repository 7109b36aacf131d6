//! Metrics on snapshots, and on the space that only history holds.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read.

use holdfast_metadata::snapshots::History;

use super::buckets::MAX_BUCKETS;
use super::page::{Page, Row, gauge, gauge_if_known, label};
use super::regions::bucket_labels;
use crate::findings::history::HistoryFacts;

pub(super) fn export(facts: &HistoryFacts, page: &mut Page) {
    let buckets: [Row<&History>; 3] = [
        gauge(
            "holdfast_history_bytes",
            "Size of the versions that only history holds, before redundancy. Copies that share bytes each count in full.",
            |history| history.kept.bytes,
        ),
        gauge_if_known(
            "holdfast_history_limit_bytes",
            "The size limit of the bucket's history, if it has one.",
            |history| history.settings.max_bytes.map(|bytes| bytes as f64),
        ),
        gauge(
            "holdfast_snapshots",
            "Snapshots of the bucket.",
            |history| history.snapshots,
        ),
    ];
    let histories = facts.histories.iter().take(MAX_BUCKETS);
    page.export_each(
        &buckets,
        histories.map(|it| (label("bucket", &it.bucket), it)),
    );
    let copies = facts.pending_copies.iter();
    let copies = copies.map(|it| (bucket_labels(&it.region, &it.bucket), it.waited_ms));
    page.export_each(&COPIES, copies);
}

const COPIES: [Row<u64>; 1] = [gauge(
    "holdfast_snapshot_copy_wait_seconds",
    "Minimum time that snapshots have waited for their copy to the `region`; absent if none of the newest 100 waits.",
    |waited_ms| waited_ms / 1000,
)];
