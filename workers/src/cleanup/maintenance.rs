//! Periodic metadata maintenance: expires abandoned uploads and old operation outcomes, folds usage
//! deltas into totals, updates the placement index, and releases replaced versions that no region
//! needs any more.
//!
//! Each task is one bounded command, repeated while there is more work and then at an interval. All
//! are idempotent, so an interrupted step is simply repeated.
//!
//! An *outcome* is a row that records whether a write committed, in case the reply to its COMMIT is
//! lost. A *fallback* is an overwritten version that is kept for a region that lacks the new one.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_model::timestamp::Timestamp;
use holdfast_types::BlobId;

use crate::worker::{Progress, WorkError, Worker};

/// The kind of maintenance task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    ExpireUploads,
    ExpireOutcomes,
    FoldUsage,
    IndexPlacements,
    ReviewFallbacks,
}

/// A worker that runs one metadata maintenance task.
pub struct MetadataMaintenance {
    metadata: Metadata,
    kind: Kind,
    done: u64,
    /// The progress of the placement index while it is being built.
    built_up_to: Option<BlobId>,
    reclaimed_keys: u64,
}

impl MetadataMaintenance {
    /// Aborts uploads that were neither completed nor aborted in time, and deletes the old records
    /// of completed uploads. Also removes, in steps, the remaining rows of large uploads and large
    /// deleted objects.
    pub fn expire_uploads(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::ExpireUploads)
    }

    /// Deletes the outcomes of operations whose COMMIT can no longer be in flight, and the rows of
    /// deleted keys.
    pub fn expire_outcomes(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::ExpireOutcomes)
    }

    /// Adds up the changes of object counts and bytes, so that reading a total stays cheap.
    pub fn fold_usage(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::FoldUsage)
    }

    /// Keeps the placement index up to date, and builds it after an upgrade or a restore.
    pub fn index_placements(metadata: Metadata) -> Self {
        Self::new(metadata, Kind::IndexPlacements)
    }

    /// Releases replaced versions that were kept while a region lacked the new ones.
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

    /// Updates the index. Pauses after a batch that was not full, so that a busy store is indexed
    /// in large batches.
    async fn update_index(&mut self) -> Result<Progress, WorkError> {
        if !self.metadata.update_placement_index().await? {
            self.built_up_to = None;
            return Ok(Progress::Idle);
        }
        self.built_up_to = self.metadata.placement_index_built_up_to().await?;
        Ok(Progress::Busy)
    }
}

/// Describes the build's progress as a date. Blobs are indexed in the order of their ids, which is
/// the order of their creation.
fn describe_index_build(up_to: BlobId) -> String {
    match up_to.made_ms() {
        Some(ms @ 1..) => {
            let time = Timestamp::from_ms(ms).iso8601();
            let date = &time[.."YYYY-MM-DD".len()];
            format!("building the index: done for data written up to {date}")
        }
        _ => "building the index".to_owned(),
    }
}

#[boxed]
impl Worker for MetadataMaintenance {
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
            Kind::ExpireUploads => self.metadata.expire_uploads(ROWS_PER_STEP).await?,
            Kind::ExpireOutcomes => self.metadata.expire_outcomes(ROWS_PER_STEP).await?,
            Kind::FoldUsage => self.metadata.fold_usage(ROWS_PER_STEP).await?,
            Kind::IndexPlacements => return self.update_index().await,
            Kind::ReviewFallbacks => self.metadata.review_fallbacks(ROWS_PER_STEP).await?,
        };
        self.done += done;
        let mut examined_keys = 0;
        if self.kind == Kind::ExpireOutcomes {
            let reclaimed = self.metadata.reclaim_heads(ROWS_PER_STEP).await?;
            self.reclaimed_keys += reclaimed.heads;
            examined_keys = reclaimed.examined;
        }
        Ok(Progress::busy_if(done + examined_keys > 0))
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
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
            // These rows expire after days, so a delay of minutes does not matter.
            Kind::ExpireOutcomes => Duration::from_secs(300),
            // Keep the index fresh: its readers must process each change since the last update
            // individually.
            Kind::IndexPlacements => Duration::from_secs(2),
            // This limits how many usage deltas a total has to sum, and how long a deleted object
            // with too many parts for one step waits to free its space.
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
                Some(blob) => describe_index_build(blob),
                None => "indexing changed placements".to_owned(),
            },
            Kind::ReviewFallbacks => format!("{} replaced versions checked", self.done),
        }
    }
}

/// Rows per step. They occupy the metadata's writer for a few milliseconds, so no request waits
/// longer than that.
const ROWS_PER_STEP: usize = 200;
