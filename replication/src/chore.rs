//! The metadata's own house: uploads that nobody finished, outcomes that nobody will ask for, totals that
//! have become long sums, and replaced versions that no region needs any more.
//!
//! Each is one bounded command, repeated while there is more and then every so often. They are
//! idempotent: a step that was cut is simply done again.

use std::time::Duration;

use async_trait::async_trait;
use holdfast_metadata::Metadata;
use holdfast_metadata::queues::Queue;
use holdfast_types::BlobId;
use time::OffsetDateTime;

use crate::worker::{Progress, WorkError, Worker};

/// Which chore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    ExpireUploads,
    ExpireOutcomes,
    FoldUsage,
    IndexPlacements,
    ReviewFallbacks,
}

/// A chore of the metadata.
pub struct Chore {
    metadata: Metadata,
    kind: Kind,
    done: u64,
    /// How far the placement index is, while it is being built.
    built_up_to: Option<BlobId>,
    reclaimed_keys: u64,
}

impl Chore {
    /// Aborts uploads that were neither completed nor aborted in time, removes in steps what large
    /// ones and large objects have left behind, and forgets old outcomes of completed ones.
    #[must_use]
    pub fn expire_uploads(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::ExpireUploads)
    }

    /// Forgets the outcomes of operations whose COMMIT can't be under way any more, and the rows of deleted keys.
    #[must_use]
    pub fn expire_outcomes(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::ExpireOutcomes)
    }

    /// Adds up the changes of object counts and bytes, so that reading a total stays cheap.
    #[must_use]
    pub fn fold_usage(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::FoldUsage)
    }

    /// Keeps the placement index up to date, and builds it after an upgrade or a restore.
    #[must_use]
    pub fn index_placements(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::IndexPlacements)
    }

    /// Lets replaced versions go that were kept while a region lacked the new ones.
    #[must_use]
    pub fn review_fallbacks(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::ReviewFallbacks)
    }

    fn new(metadata: Metadata, kind: Kind) -> Self {
        Self {
            metadata,
            kind,
            done: 0,
            reclaimed_keys: 0,
            built_up_to: None,
        }
    }

    /// Rests after a batch that was not full, so that a busy store is indexed in large batches.
    async fn update_index(&mut self) -> Result<Progress, WorkError> {
        if !self.metadata.update_placement_index().await? {
            self.built_up_to = None;
            return Ok(Progress::Idle);
        }
        self.built_up_to = self.metadata.placement_index_built_up_to().await?;
        Ok(Progress::Busy)
    }
}

/// Blobs are indexed in the order of their ids, which is that of their age.
fn building(up_to: BlobId) -> String {
    let nanos = i128::from(up_to.made_ms().unwrap_or(0)) * 1_000_000;
    match OffsetDateTime::from_unix_timestamp_nanos(nanos) {
        Ok(time) if nanos > 0 => format!(
            "building the index: done for data written up to {}",
            time.date()
        ),
        _ => "building the index".to_owned(),
    }
}

#[async_trait]
impl Worker for Chore {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::ExpireUploads => "upload-expiry",
            Kind::ExpireOutcomes => "outcome-expiry",
            Kind::FoldUsage => "usage-fold",
            Kind::IndexPlacements => "placement-index",
            Kind::ReviewFallbacks => "fallbacks",
        }
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let done = match self.kind {
            Kind::ExpireUploads => self.metadata.expire_uploads(STEP).await?,
            Kind::ExpireOutcomes => self.metadata.expire_outcomes(STEP).await?,
            Kind::FoldUsage => self.metadata.fold_usage(STEP).await?,
            Kind::IndexPlacements => return self.update_index().await,
            Kind::ReviewFallbacks => self.metadata.review_fallbacks(STEP).await?,
        };
        self.done += done;
        let mut examined_keys = 0;
        if self.kind == Kind::ExpireOutcomes {
            let reclaimed = self.metadata.reclaim_heads(STEP).await?;
            self.reclaimed_keys += reclaimed.heads;
            examined_keys = reclaimed.examined;
        }
        Ok(if done + examined_keys == 0 {
            Progress::Idle
        } else {
            Progress::Busy
        })
    }

    fn idle_until(&mut self) -> Option<Queue> {
        match self.kind {
            Kind::ExpireUploads => Some(Queue::Uploads),
            Kind::ExpireOutcomes => None,
            Kind::FoldUsage => Some(Queue::UsageDeltas),
            Kind::IndexPlacements => Some(Queue::PlacementIndex),
            Kind::ReviewFallbacks => Some(Queue::Fallbacks),
        }
    }

    async fn wait(&mut self) {
        let pause = match self.kind {
            // What expires does so after days: minutes are soon enough.
            Kind::ExpireOutcomes => Duration::from_secs(300),
            // Readers of the index go through the changes since its last update one by one.
            Kind::IndexPlacements => Duration::from_secs(2),
            // A total is at most this much of a sum away from being one row; and what was removed
            // and had too many parts for one step waits no longer for its room.
            Kind::FoldUsage | Kind::ExpireUploads | Kind::ReviewFallbacks => Duration::from_secs(5),
        };
        tokio::time::sleep(pause).await;
    }

    fn doing(&self) -> String {
        match self.kind {
            Kind::ExpireUploads => format!("{} uploads cleaned up", self.done),
            Kind::ExpireOutcomes => format!(
                "{} write outcomes expired, {} deleted keys reclaimed",
                self.done, self.reclaimed_keys
            ),
            Kind::FoldUsage => format!("{} usage changes applied", self.done),
            Kind::IndexPlacements => match self.built_up_to {
                Some(blob) => building(blob),
                None => "indexing changed placements".to_owned(),
            },
            Kind::ReviewFallbacks => format!("{} replaced versions checked", self.done),
        }
    }
}

/// Rows of one step: a few milliseconds of the metadata's writer, so that no request waits longer.
const STEP: usize = 200;
