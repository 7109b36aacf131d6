//! Keeping house: sweeping, folding, expiry, the change log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use super::{MAX_ROWS, Metadata, Result};
use crate::command::{CondemnOutcome, ReportDebts, Resolved, SweepOutcome};
use crate::commands::expiry::{ExpireUploads, expire_outcomes};
use crate::commands::fold::fold_usage;
use crate::commands::outcomes::{Condemn, Resolve};
use crate::commands::reclaim_heads::ReclaimHeads;
use crate::commands::sweep::{BeginSweeps, BegunSweep, FinishSweeps};
use crate::drive_numbers::DriveNumbers;
use crate::model::{
    BucketId, Change, ChangeCursor, Debt, Garbage, MOST_COUNTED, OpId, Reclaimed, Totals, Usage,
};
use crate::queries::{housekeeping, totals};
use crate::tables::debts;

/// Keeping house.
impl Metadata {
    /// Records what readers found wanting, where the placement still says what they saw.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn report_debts(&self, report: ReportDebts) -> Result<()> {
        self.number_drives(report.debts.iter().map(|debt| debt.drive))
            .await?;
        self.run(report).await
    }

    /// Debts in the order of blob, region, generation and index, after one of them.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn debts(&self, after: Option<&Debt>, limit: usize) -> Result<Vec<Debt>> {
        let numbered = query!(self.reader, debts::page(after, limit.min(MAX_ROWS)))?;
        self.named(|numbers| {
            numbered
                .iter()
                .map(|(debt, number)| {
                    let drive = numbers.drive(*number)?;
                    Ok(Debt {
                        drive,
                        ..debt.clone()
                    })
                })
                .collect()
        })
        .await
    }

    /// Garbage that this region's sweeper may look at now, oldest first, after one of them.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn due_garbage(&self, after: Option<&Garbage>, limit: usize) -> Result<Vec<Garbage>> {
        let due = self.due_garbage_sooner(after, limit, 0).await?;
        let ours = due.into_iter().filter(|(_, is_ours)| *is_ours);
        Ok(ours.map(|(garbage, _)| garbage).collect())
    }

    /// The same with garbage whose grace ends within so many milliseconds; below zero: without that
    /// whose grace ended since. Also of other regions, which sweep it themselves: whether it is this one's.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn due_garbage_sooner(
        &self,
        after: Option<&Garbage>,
        limit: usize,
        sooner_ms: i64,
    ) -> Result<Vec<(Garbage, bool)>> {
        let (floor, limit) = (self.time_floors().garbage, limit.min(MAX_ROWS));
        query!(
            self.reader,
            housekeeping::due_garbage(&self.inner.region, floor, after, limit, sooner_ms)
        )
    }

    /// The blobs of the garbage from `first` to `last` that belonged to one of `versions`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn garbage_of_versions(
        &self,
        first: &Garbage,
        last: &Garbage,
        versions: &BTreeSet<Uuid>,
    ) -> Result<BTreeSet<BlobId>> {
        let rows = query!(self.reader, housekeeping::garbage_owners(first, last))?;
        let rows = rows
            .into_iter()
            .filter(|(_, owner)| versions.contains(owner));
        Ok(rows.map(|(blob, _)| blob).collect())
    }

    /// Asks for a blob's bytes. `Dead` is for ever, and may be asked again until the sweep is
    /// finished. `Referenced`: somebody refers to it, or its garbage is not due yet.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn begin_sweep(&self, blob: BlobId, region: &Region) -> Result<SweepOutcome> {
        let begun = self.begin_sweeps([blob].into(), region, 0, Arc::default());
        Ok(begun.await?.remove(&blob).unwrap_or(SweepOutcome::Unknown))
    }

    /// The same for many blobs in one transaction, and for those whose grace ends within `sooner_ms`. Below zero:
    /// whose grace ended so long ago. A blob that belonged to one of the versions `being_read` is not due. The caller
    /// knows that no other read in progress is older than the removal.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn begin_sweeps(
        &self,
        blobs: BTreeSet<BlobId>,
        region: &Region,
        sooner_ms: i64,
        being_read: Arc<BTreeSet<Uuid>>,
    ) -> Result<BTreeMap<BlobId, SweepOutcome>> {
        let begin = BeginSweeps {
            blobs,
            region: region.clone(),
            sooner_ms,
            being_read,
        };
        let mut outcomes = BTreeMap::new();
        for (blob, begun) in self.run(begin).await? {
            let outcome = match begun {
                BegunSweep::Referenced => SweepOutcome::Referenced,
                BegunSweep::Unknown => SweepOutcome::Unknown,
                BegunSweep::Dead(packed) => {
                    let unpack = |numbers: &DriveNumbers| {
                        packed
                            .iter()
                            .map(|placement| numbers.unpack(placement))
                            .collect()
                    };
                    SweepOutcome::Dead(self.named(unpack).await?)
                }
            };
            outcomes.insert(blob, outcome);
        }
        Ok(outcomes)
    }

    /// Says that a dead blob's fragments are gone (in this handle's region).
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn finish_sweep(&self, garbage: Garbage) -> Result<()> {
        self.finish_sweeps([garbage.blob].into()).await
    }

    /// The same for many blobs in one transaction.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn finish_sweeps(&self, blobs: BTreeSet<BlobId>) -> Result<()> {
        let region = self.inner.region.clone();
        self.run(FinishSweeps { blobs, region }).await
    }

    /// Makes an id unpublishable, unless it is published.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn condemn(&self, blob: BlobId) -> Result<CondemnOutcome> {
        self.without_assumption().run(Condemn(blob)).await
    }

    /// Aborts abandoned uploads, removes the next rows of what ended uploads and removed objects have
    /// left behind, and forgets uploads that ended long ago; how many uploads that was about. While
    /// it is not 0 there may be more.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn expire_uploads(&self, limit: usize) -> Result<u64> {
        self.run(ExpireUploads { limit }).await
    }

    /// Forgets old outcomes and old ids; how many.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn expire_outcomes(&self, limit: usize) -> Result<u64> {
        command!(self, expire_outcomes(limit))
    }

    /// Takes one step towards deleting the rows that deleted keys leave behind.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn reclaim_heads(&self, limit: usize) -> Result<Reclaimed> {
        let limit = limit.clamp(1, MAX_ROWS);
        self.run(ReclaimHeads { limit }).await
    }

    /// Folds appended deltas into the totals; how many.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn fold_usage(&self, limit: usize) -> Result<u64> {
        let floor = self.queue_floors().usage_deltas;
        command!(self, fold_usage(floor, limit))
    }

    /// The totals, with each queue counted up to [`MOST_COUNTED`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn totals(&self) -> Result<Totals> {
        self.totals_up_to(MOST_COUNTED).await
    }

    /// The same with another limit.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn totals_up_to(&self, most: u64) -> Result<Totals> {
        query!(self.reader, totals::totals(most))
    }

    /// What a bucket has.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn bucket_usage(&self, bucket: BucketId) -> Result<Usage> {
        query!(self.reader, housekeeping::bucket_usage(bucket))
    }

    /// What the first `limit` buckets have, by name and in the order of names.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn usage_by_bucket(&self, limit: usize) -> Result<Vec<(String, Usage)>> {
        query!(self.reader, housekeeping::usage_by_bucket(limit))
    }

    /// The change log after a cursor, without gaps.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn changes(&self, after: ChangeCursor, limit: usize) -> Result<Vec<Change>> {
        query!(
            self.reader,
            housekeeping::changes(after, limit.min(MAX_ROWS))
        )
    }

    /// Finds out what became of an attempt, and makes sure that it stays so.
    ///
    /// # Errors
    /// `Unavailable`, `Database`: nothing is known then, and it may be asked again.
    #[boxed]
    pub async fn resolve(&self, op: OpId) -> Result<Resolved> {
        self.run(Resolve { op }).await
    }
}
