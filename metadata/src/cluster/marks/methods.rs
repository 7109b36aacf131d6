//! The epoch and the drives' marks: see [`crate::cluster::marks`].

use std::sync::atomic::Ordering;

use async_recursion::async_recursion as boxed;
use holdfast_types::mark::{Epoch, Mark};
use holdfast_types::{BlobId, DriveId};

use super::queries;
use crate::cluster::marks::commands::{
    acknowledge_marks, decide_claim, force_claim, issue_marks, name_epoch, note_compared,
    note_rollback,
};
use crate::cluster::marks::{MarkRecords, MarkRequest};
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, command, query};

/// Marks.
impl Metadata {
    /// The epoch and the records of all drives; `None` before [`Metadata::name_epoch`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn mark_records(&self) -> Result<Option<MarkRecords>> {
        // Only a query that begins after the promotion was detected may clear the flag.
        let found = self.found_promoted().filter(|it| it.load(Ordering::SeqCst));
        let records = query!(self.reader, queries::records())?;
        *self.inner.hold.write() = records.as_ref().and_then(|it| it.hold);
        if let Some(found) = found {
            found.store(false, Ordering::SeqCst);
        }
        Ok(records)
    }

    /// Gives the epoch an id if it has none.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn name_epoch(&self) -> Result<()> {
        command!(self, name_epoch())
    }

    /// Issues the next counters of some drives, and records which drives are behind. Returns
    /// whether each request was granted. A counter may be written to its drive only if it was
    /// granted.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn issue_marks(&self, epoch: Epoch, requests: Vec<MarkRequest>) -> Result<Vec<bool>> {
        command!(self, issue_marks(epoch, requests))
    }

    /// Records counters that are durable on their drives.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn acknowledge_marks(
        &self,
        epoch: Epoch,
        counters: Vec<(DriveId, u64)>,
    ) -> Result<()> {
        command!(self, acknowledge_marks(epoch, counters))
    }

    /// Enters the reconcile state if `mark` belongs to this epoch and was never issued. Returns
    /// whether the state was entered.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn note_rollback(&self, drive: DriveId, mark: Mark) -> Result<bool> {
        command!(self, note_rollback(drive, mark))
    }

    /// Begins a new epoch with this number. Returns false, without a change, if the claim has
    /// changed since `seen`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn grant_claim(&self, seen: &MarkRecords, number: u64) -> Result<bool> {
        self.decide_claim(seen, Some(number)).await
    }

    /// Records that the drives belong to another database. Returns false, without a change, if the
    /// claim has changed since `seen`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn refuse_claim(&self, seen: &MarkRecords) -> Result<bool> {
        self.decide_claim(seen, None).await
    }

    async fn decide_claim(&self, seen: &MarkRecords, granted: Option<u64>) -> Result<bool> {
        let epoch = seen.epoch;
        let claim = seen.claim;
        command!(self, decide_claim(epoch, claim, granted))
    }

    /// Lets the next process take the drives from any other database, and enters the reconcile state.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn force_claim(&self) -> Result<()> {
        command!(self, force_claim())
    }

    /// Records that a drive, which has been behind since `behind_since_ms`, was compared with the
    /// placements.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn note_compared(&self, drive: DriveId, behind_since_ms: u64) -> Result<()> {
        command!(self, note_compared(drive, behind_since_ms))
    }

    /// Returns the first of the `count` blobs in this region that precede `end`, or `None` if there
    /// are none. A walk from the newest blob to the oldest continues there.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn first_blob_before(&self, end: BlobId, count: usize) -> Result<Option<BlobId>> {
        query!(
            self.reader,
            queries::first_blob_before(&self.inner.region, end, count.min(MAX_ROWS))
        )
    }
}
