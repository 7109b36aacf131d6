//! Maintenance: the garbage sweep, folding of usage deltas, expiry, and the change log.
//!
//! *Garbage* rows queue the blobs of removed objects, and the *sweep* is the worker that deletes
//! those blobs after a grace period. A *debt* is a row that records a missing or damaged fragment
//! for repair. Writes append *usage deltas*, which are later *folded* into each bucket's totals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use super::horizon::Holds;
use super::queries;
use crate::buckets::quota::fold::fold_usage;
use crate::cleanup::sweep::{BeginSweeps, PackedSweepOutcome};
use crate::command::{CondemnOutcome, ReportDebts, Resolved, SweepOutcome};
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, run_command, run_query};
use crate::model::{Change, ChangeCursor, Debt, Garbage, MAX_COUNTED_ROWS, OpId, Totals};
use crate::objects::outcomes::{Condemn, Resolve};
use crate::placement::debts;
use crate::placement::drive_numbers::DriveNumbers;

/// Maintenance.
impl Metadata {
    /// Records the missing or damaged fragments that readers found, provided that the placement is
    /// unchanged since the read.
    #[boxed]
    pub async fn report_debts(&self, report: ReportDebts) -> Result<()> {
        self.number_drives(report.debts.iter().map(|debt| debt.drive))
            .await?;
        self.run(report).await
    }

    /// Returns the debts that follow `after`, ordered by blob, region, generation and index.
    #[boxed]
    pub async fn debts(&self, after: Option<&Debt>, limit: usize) -> Result<Vec<Debt>> {
        let numbered = run_query!(self.reader, debts::page(after, limit.min(MAX_ROWS)))?;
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

    /// Returns the garbage that is due for this region's sweeper, oldest first, starting after
    /// `after`.
    #[boxed]
    pub async fn due_garbage(&self, after: Option<&Garbage>, limit: usize) -> Result<Vec<Garbage>> {
        let due = self.due_garbage_sooner(after, limit, 0).await?;
        let local = due.into_iter().filter(|(_, is_local)| *is_local);
        Ok(local.map(|(garbage, _)| garbage).collect())
    }

    /// Like `due_garbage`, but also returns garbage whose grace period ends within `sooner_ms`. A
    /// negative value extends the grace period instead. The result includes garbage that is stored
    /// only in other regions, and that those regions sweep. The flag says whether an entry belongs
    /// to this region.
    #[boxed]
    pub async fn due_garbage_sooner(
        &self,
        after: Option<&Garbage>,
        limit: usize,
        sooner_ms: i64,
    ) -> Result<Vec<(Garbage, bool)>> {
        let (floor, limit) = (self.time_floors().garbage, limit.min(MAX_ROWS));
        run_query!(
            self.reader,
            queries::due_garbage(&self.inner.region, floor, after, limit, sooner_ms)
        )
    }

    /// Tries to declare a blob dead, so that its fragments can be deleted. `Dead` is permanent, and
    /// is returned again until the sweep is finished. `Referenced` means that the blob is still
    /// referenced, or that its garbage is not due yet.
    #[boxed]
    pub async fn begin_sweep(&self, blob: BlobId, region: &Region) -> Result<SweepOutcome> {
        let begun = self.begin_sweeps([blob].into(), region, 0, Arc::default());
        Ok(begun.await?.remove(&blob).unwrap_or(SweepOutcome::Unknown))
    }

    /// Like `begin_sweep`, for many blobs in one transaction. Blobs whose grace period ends within
    /// `sooner_ms` count as due, and a negative value extends the grace period. A blob that
    /// belonged to one of the versions in `being_read` is not due. If the caller shortens the grace
    /// period, `being_read` must contain every removed version that is still being read.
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
            holds: Holds::All,
        };
        self.run_begin_sweeps(begin).await
    }

    /// Like `begin_sweeps`, for blobs from `due_evicted`. Backups don't hold them.
    #[boxed]
    pub async fn begin_evicted_sweeps(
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
            holds: Holds::ExceptBackups,
        };
        self.run_begin_sweeps(begin).await
    }

    /// Declares the blobs from `damaged_cached` dead once their objects are dropped, so that they
    /// don't count as lost data. Their remaining fragments wait for the sweep.
    #[boxed]
    pub async fn give_up_cached(&self, blobs: BTreeSet<BlobId>) -> Result<()> {
        let begin = BeginSweeps {
            blobs,
            region: self.inner.region.clone(),
            sooner_ms: 0,
            being_read: Arc::default(),
            holds: Holds::None,
        };
        self.run(begin).await.map(drop)
    }

    async fn run_begin_sweeps(&self, begin: BeginSweeps) -> Result<BTreeMap<BlobId, SweepOutcome>> {
        let mut outcomes = BTreeMap::new();
        for (blob, begun) in self.run(begin).await? {
            let outcome = match begun {
                PackedSweepOutcome::Referenced => SweepOutcome::Referenced,
                PackedSweepOutcome::Unknown => SweepOutcome::Unknown,
                PackedSweepOutcome::Dead(packed) => {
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

    /// Records that a dead blob's fragments in this handle's region were deleted.
    #[boxed]
    pub async fn finish_sweep(&self, garbage: Garbage) -> Result<()> {
        self.finish_sweeps([garbage.blob].into()).await
    }

    /// Permanently bars a blob id from being published, unless it has been published already.
    #[boxed]
    pub async fn condemn(&self, blob: BlobId) -> Result<CondemnOutcome> {
        self.without_assumption().run(Condemn(blob)).await
    }

    /// Folds appended usage deltas into the totals. Returns their number.
    #[boxed]
    pub async fn fold_usage(&self, limit: usize) -> Result<u64> {
        let floor = self.queue_floors().usage_deltas;
        run_command!(self, fold_usage(floor, limit))
    }

    /// The totals, with each queue counted up to [`MAX_COUNTED_ROWS`].
    #[boxed]
    pub async fn totals(&self) -> Result<Totals> {
        self.totals_up_to(MAX_COUNTED_ROWS).await
    }

    /// The change log after a cursor, without gaps.
    #[boxed]
    pub async fn changes(&self, after: ChangeCursor, limit: usize) -> Result<Vec<Change>> {
        run_query!(self.reader, queries::changes(after, limit.min(MAX_ROWS)))
    }

    /// Determines whether the write `op` committed, after its reply was lost, and makes that
    /// outcome final.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. The outcome is then still unknown, and the call is safe to
    /// repeat.
    #[boxed]
    pub async fn resolve(&self, op: OpId) -> Result<Resolved> {
        self.run(Resolve { op }).await
    }
}
