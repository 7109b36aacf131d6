//! Finds the blobs that the next safe points need, so that they can be copied first in buckets with
//! a backlog.
//!
//! A *safe point* is the newest snapshot of a bucket of which a region has every object. Copying in
//! order of age would also copy the versions that were overwritten before the next snapshot, which
//! that snapshot does not need. The safe point would then lag by the entire backlog. Each query
//! takes several round trips, so the queries run in the background.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::model::BucketId;
use holdfast_metadata::regions::copying::QueuedCopy;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Minimum interval between the starts of two queries for one bucket.
const PERIOD: Duration = Duration::from_secs(1);
/// Maximum concurrent queries. Each uses a database connection.
const QUERIES_AT_ONCE: usize = 2;
const MAX_BLOBS: usize = 1000;

#[derive(Default)]
pub(super) struct PointQueries {
    running: JoinSet<Vec<QueuedCopy>>,
    started_at: BTreeMap<BucketId, Instant>,
}

impl PointQueries {
    /// Starts queries for the least recently queried of `buckets`.
    pub(super) fn start(&mut self, metadata: &Metadata, buckets: &BTreeSet<BucketId>) {
        self.started_at
            .retain(|bucket, at| buckets.contains(bucket) || at.elapsed() < PERIOD);
        while self.running.len() < QUERIES_AT_ONCE
            && let Some((at, &bucket)) =
                buckets.iter().map(|it| (self.started_at.get(it), it)).min()
            && at.is_none_or(|it| it.elapsed() >= PERIOD)
        {
            self.started_at.insert(bucket, Instant::now());
            let metadata = metadata.clone();
            self.running.spawn(async move {
                let pending_copies = metadata
                    .pending_for_next_safe_point(bucket, MAX_BLOBS)
                    .await;
                pending_copies.unwrap_or_else(|error| {
                    tracing::debug!("can't read the blobs of a next safe point: {error}");
                    Vec::new()
                })
            });
        }
    }

    /// Returns the blobs found by the finished queries.
    pub(super) fn take_found(&mut self) -> Vec<QueuedCopy> {
        let finished = std::iter::from_fn(|| self.running.try_join_next());
        finished.flat_map(Result::unwrap_or_default).collect()
    }
}
