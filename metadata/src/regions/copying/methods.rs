//! The queries and commands of a region's copy worker, and its bandwidth limits.
//!
//! The worker reads pending (*owed*) copies, *begins* them by reserving drives, writes the
//! fragments, and *settles* them by recording where they are. See [`crate::regions`].

use holdfast_macros::boxed;

use super::queries;
use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, run_query, unpack_blob};
use crate::model::BucketId;
use crate::placement::reencode::{BeginOutcome, SwitchOutcome};
use crate::regions::copying::commands::{BeginCopies, SettleCopies};
use crate::regions::copying::{CopyPageRequest, CopyQueueId, QueuedCopy};
use crate::regions::{BeginCopy, SettleCopy};

/// Copies between regions. All of these methods fail with `Unavailable` or `Database` if the
/// database cannot be queried.
impl Metadata {
    /// Returns the lists that have pending copies to this region.
    #[boxed]
    pub async fn copy_queues(&self) -> Result<Vec<CopyQueueId>> {
        let floor = self.time_floors().owed_copies;
        let (lists, first_ms) = run_query!(self.reader, queries::lists(&self.inner.region, floor))?;
        self.inner
            .floors
            .lock()
            .times
            .advance_copies(floor, first_ms);
        Ok(lists)
    }

    /// Returns up to `limit` pending blobs for each page. Takes one round trip, and another for the
    /// owners of shared blobs.
    #[boxed]
    pub async fn owed_copies(
        &self,
        pages: &[CopyPageRequest],
        limit: usize,
    ) -> Result<Vec<Vec<QueuedCopy>>> {
        let (region, limit) = (&self.inner.region, limit.min(MAX_ROWS));
        let floor = self.time_floors().owed_copies;
        let mut unpacked = Vec::with_capacity(pages.len());
        for page in run_query!(self.reader, queries::pages(region, floor, pages, limit))? {
            unpacked.push(self.unpack_queued_copies(page).await?);
        }
        Ok(unpacked)
    }

    /// Up to `limit` of the pending blobs that a bucket's next safe point in this region waits for,
    /// oldest first.
    #[boxed]
    pub async fn pending_for_next_safe_point(
        &self,
        bucket: BucketId,
        limit: usize,
    ) -> Result<Vec<QueuedCopy>> {
        let (region, limit) = (&self.inner.region, limit.min(MAX_ROWS));
        let page = run_query!(self.reader, queries::for_next_point(region, bucket, limit))?;
        self.unpack_queued_copies(page).await
    }

    async fn unpack_queued_copies(
        &self,
        mut page: Vec<queries::PackedQueuedCopy>,
    ) -> Result<Vec<QueuedCopy>> {
        for (copy, placements) in &mut page {
            for placement in &*placements {
                match self.named(|numbers| unpack_blob(numbers, placement)).await {
                    // One damaged row must not hold up the other blobs.
                    Err(MetadataError::Corrupt(_)) => {}
                    placement => copy.places.push(placement?),
                }
            }
        }
        Ok(page.into_iter().map(|it| it.0).collect())
    }

    /// Reserves drives for copies before anything is written to them, in one transaction. Returns
    /// an outcome for each copy.
    #[boxed]
    pub async fn begin_copies(&self, copies: Vec<BeginCopy>) -> Result<Vec<BeginOutcome>> {
        let targets = copies.iter().flat_map(|copy| &copy.targets);
        let drives: Vec<_> = targets.map(|target| Some(target.1)).collect();
        self.number_drives(drives.into_iter()).await?;
        self.run(BeginCopies(copies)).await
    }

    /// Records each copy as its blob's placement in its region, in one transaction. Skips blobs
    /// that already have a placement there or were deleted.
    ///
    /// # Errors
    /// The change may have been committed despite an error.
    #[boxed]
    pub async fn settle_copies(&self, copies: Vec<SettleCopy>) -> Result<Vec<SwitchOutcome>> {
        self.run(SettleCopies(copies)).await
    }
}
