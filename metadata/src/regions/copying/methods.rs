//! The methods with which a region's copy worker fetches blobs from other regions.
//!
//! A *pending copy* is a blob that this region should have but does not have yet. It is a row of
//! the table `owed_copies`. Pending copies wait in *queues*, one for each bucket and priority. The
//! worker reads the queues, reserves drives (`begin_copies`), writes the fragments, and records
//! where they are (`settle_copies`). See [`crate::regions`].
//!
//! Queries read a queue from its *floor*, a time just before its oldest known row. This spares
//! PostgreSQL from scanning the deleted rows at the front of the index.

use holdfast_macros::boxed;

use super::queries;
use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, run_command, run_query, unpack_blob};
use crate::model::BucketId;
use crate::placement::reencode::BeginOutcome;
use crate::regions::BeginCopy;
use crate::regions::copying::commands::begin_copies;
use crate::regions::copying::{CopyPageRequest, CopyQueueId, QueuedCopy};

/// Copies between regions. All of these methods fail with `Unavailable` or `Database` if the
/// database cannot be queried.
impl Metadata {
    /// Returns this region's queues that are not empty, and raises the floor towards the time of
    /// their oldest row.
    #[boxed]
    pub async fn copy_queues(&self) -> Result<Vec<CopyQueueId>> {
        let floor = self.time_floors().owed_copies;
        let (queues, first_ms) =
            run_query!(self.reader, queries::queues(&self.inner.region, floor))?;
        self.inner
            .floors
            .lock()
            .times
            .advance_copies(floor, first_ms);
        Ok(queues)
    }

    /// Returns up to `limit` pending copies for each requested page of a queue. Takes one round
    /// trip, and another for the owners of shared blobs.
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

    /// Returns up to `limit` of the pending copies that hold back a bucket's safe point, oldest
    /// first. The *safe point* is the newest snapshot of the bucket of which this region has every
    /// object. It can advance once these blobs have arrived.
    #[boxed]
    pub async fn pending_for_next_safe_point(
        &self,
        bucket: BucketId,
        limit: usize,
    ) -> Result<Vec<QueuedCopy>> {
        let (region, limit) = (&self.inner.region, limit.min(MAX_ROWS));
        let page = run_query!(
            self.reader,
            queries::pending_for_safe_point(region, bucket, limit)
        )?;
        self.unpack_queued_copies(page).await
    }

    /// Fills in each copy's `places` (where other regions store the blob), by translating the drive
    /// numbers in the stored placements to drive ids.
    async fn unpack_queued_copies(
        &self,
        mut page: Vec<queries::PackedQueuedCopy>,
    ) -> Result<Vec<QueuedCopy>> {
        for (copy, placements) in &mut page {
            for placement in &*placements {
                match self.named(|numbers| unpack_blob(numbers, placement)).await {
                    // Skip a corrupt placement, so that it does not block the other copies.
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
        run_command!(self, begin_copies(copies))
    }
}
