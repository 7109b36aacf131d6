//! Records and resolves the outcome of a write attempt, using rows whose primary key only one
//! transaction can insert.
//!
//! An *attempt* is one try of a write, identified by an `OpId`, so that its outcome can be looked
//! up after a lost reply. A *placement* records which drives hold a blob's fragments in one region.
//! A fragment that the write did not store is recorded as a *debt* (a pending repair). A fragment
//! that the write may have left on a drive that it gave up on is recorded as a *stray*, to be
//! deleted.
//!
//! An attempt that publishes bytes inserts its blob's row. Any other attempt inserts an outcome
//! row. To learn the outcome for certain, a caller inserts the same id as `aborted` into both
//! tables. If the attempt's row was there first, the attempt committed. Otherwise the attempt is
//! *fenced*: its own insert will conflict, so it can never commit.

use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Placement};
use uuid::Uuid;

use crate::cluster::{drives, master_keys};
use crate::command::{CondemnOutcome, NewBlob, Resolved};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{DebtKind, OpId, Seal};
use crate::objects::locks::Lock;
use crate::objects::versions::slices;
use crate::placement::{blobs, debts, placements, strays};
use crate::repair::samples;
use crate::sql::{CountHandle, Counts, Dialect, Statement, Tx, Writes, values};

/// Inserts the outcome row of an attempt that publishes no blob of its own. If no row is inserted,
/// the attempt was fenced and must not commit: see [`Recorded`].
pub(crate) fn record(op: &OpId, now_ms: u64) -> Statement<'_> {
    outcome(op, "done", now_ms)
}

fn outcome<'o>(op: &'o OpId, state: &'static str, now_ms: u64) -> Statement<'o> {
    Statement::new(
        "INSERT INTO outcomes (op_id, state, created_ms) VALUES ($1, $2, $3) \
         ON CONFLICT (op_id) DO NOTHING",
        values![&op.0, state, now_ms],
    )
    .counted_by("op_id")
}

async fn insert_outcome(tx: &mut Tx<'_>, op: OpId, state: &'static str) -> Result<u64> {
    let outcome = outcome(&op, state, tx.now_ms());
    tx.execute_statement(&outcome).await
}

/// A handle to the insert, in a batch of writes, of the row that proves that an attempt committed.
#[must_use = "an attempt that was fenced must not commit"]
pub(crate) struct Recorded(CountHandle);

impl Recorded {
    /// Adds the attempt's outcome row.
    pub(crate) fn add<'w>(writes: &mut Writes<'w>, op: &'w OpId, now_ms: u64) -> Self {
        Self(writes.expect(record(op, now_ms), 1..=1))
    }

    /// Fails with `Fenced` unless this transaction inserted the row.
    pub(crate) fn check(self, row_counts: &mut Counts) -> Result<()> {
        match row_counts.take(self.0) {
            1 => Ok(()),
            _ => Err(MetadataError::Fenced),
        }
    }
}

/// The version or uploaded part that owns a published blob.
pub(crate) struct Owner<'o> {
    pub(crate) uid: &'o Uuid,
    pub(crate) part_number: Option<u32>,
    pub(crate) len: u64,
}

/// Returns the lock that publishing a blob needs in addition to the bucket's lock.
pub(crate) fn lock_of(blob: Option<&NewBlob>) -> Option<Statement<'_>> {
    let master_key = blob?.seal.as_ref()?.master_key.as_deref()?;
    Some(Lock::master_key(master_key).share())
}

/// Publishes an attempt's blob with its placement, its debts and the owner's reference to it. If
/// the attempt has no blob, only records the attempt.
pub(crate) struct PublishPlan<'p> {
    op: &'p OpId,
    now_ms: u64,
    blob: Option<PublishedBlob<'p>>,
}

struct PublishedBlob<'p> {
    new: &'p NewBlob,
    owner: Owner<'p>,
    dialect: Dialect,
    sample_due_ms: Option<u64>,
    /// The blob's placements: in the region that received the write, then in other regions.
    placed: Vec<NewPlacement<'p>>,
    /// The earliest time to delete the strays. The grace period allows for writes that are still
    /// running on a drive.
    strays_not_before_ms: u64,
}

/// A placement of a published blob.
struct NewPlacement<'p> {
    placement: &'p Placement,
    layout: String,
    packed: Vec<u8>,
    /// The numbers of its drives, formatted as a list parameter for the SQL dialect.
    numbers: String,
    /// Fragments that were not written, each with the number of its intended drive.
    debts: Vec<(FragmentId, u32)>,
    /// Fragments that the write may have left on drives that it abandoned. No other record of them
    /// exists.
    strays: Vec<(FragmentId, u32)>,
}

impl<'p> PublishPlan<'p> {
    /// Prepares the writes of an attempt. The caller must hold its locks ([`lock_of`]).
    pub(crate) fn new(
        tx: &Tx<'_>,
        op: &'p OpId,
        blob: Option<&'p NewBlob>,
        owner: Owner<'p>,
    ) -> Result<Self> {
        let blob = blob.map(|blob| PublishedBlob::new(tx, blob, owner));
        Ok(Self {
            op,
            now_ms: tx.now_ms(),
            blob: blob.transpose()?,
        })
    }

    /// Adds the writes to a batch. They must precede the command's other writes.
    pub(crate) fn add_to<'w>(&'w self, writes: &mut Writes<'w>) -> PublishChecks<'w> {
        let (op, now_ms) = (self.op, self.now_ms);
        let Some(blob) = &self.blob else {
            return PublishChecks {
                seal: None,
                fence: Recorded::add(writes, op, now_ms),
                outcome: None,
                removed_drives: Vec::new(),
            };
        };
        let fence = Recorded(writes.expect(blob.publish(now_ms), 1..=1));
        let needs_outcome_row = OpId::from(blob.new.id) != *op;
        let outcome = needs_outcome_row.then(|| Recorded::add(writes, op, now_ms));
        let placed = blob.placements_to_check().iter();
        let removed_drives = placed
            .map(|it| {
                (
                    it,
                    writes.expect(blob.debts_for_removed_drives(it, now_ms), 0..=0),
                )
            })
            .collect();
        blob.add_writes(writes, now_ms);
        PublishChecks {
            seal: blob.new.seal.as_ref(),
            fence,
            outcome,
            removed_drives,
        }
    }
}

/// The writes of a [`PublishPlan`] that decide whether it may commit.
#[must_use = "an attempt that was fenced must not commit"]
pub(crate) struct PublishChecks<'p> {
    seal: Option<&'p Seal>,
    /// The blob's row, or the outcome row of an attempt without a blob.
    fence: Recorded,
    /// The outcome row of an attempt whose id is not its blob's.
    outcome: Option<Recorded>,
    /// For each placement, a handle to the number of its drives that were removed during the write.
    removed_drives: Vec<(&'p NewPlacement<'p>, CountHandle)>,
}

impl PublishChecks<'_> {
    /// Fails unless the attempt is recorded and each placement still has its write quorum.
    pub(crate) async fn check(self, tx: &mut Tx<'_>, row_counts: &mut Counts) -> Result<()> {
        if let Err(fenced) = self.fence.check(row_counts) {
            if let Some(seal) = self.seal {
                master_keys::commands::check(tx, seal).await?;
            }
            return Err(fenced);
        }
        if let Some(outcome) = self.outcome {
            outcome.check(row_counts)?;
        }
        for (placed, removed) in self.removed_drives {
            if !placed.keeps_quorum(row_counts.take(removed)) {
                return Err(MetadataError::DrivesRemoved);
            }
        }
        Ok(())
    }
}

impl<'p> PublishedBlob<'p> {
    fn new(tx: &Tx<'_>, new: &'p NewBlob, owner: Owner<'p>) -> Result<Self> {
        let local_placement =
            NewPlacement::new(tx, new.id, &new.placement, &new.debts, &new.strays);
        let mut placed = vec![local_placement?];
        for copy in &new.copies {
            let copy = NewPlacement::new(tx, new.id, &copy.placement, &copy.debts, &copy.strays);
            placed.push(copy?);
        }
        Ok(Self {
            new,
            owner,
            dialect: tx.dialect(),
            sample_due_ms: samples::commands::first_due_ms(tx, &new.id),
            placed,
            strays_not_before_ms: tx.garbage_not_before_ms(),
        })
    }

    fn publish(&self, now_ms: u64) -> Statement<'_> {
        let NewBlob { id, len, seal, .. } = self.new;
        blobs::publish(id, *len, seal.as_ref(), now_ms)
    }

    /// Records debts for fragments on drives that were removed after the write chose them. Those
    /// fragments are lost, and no later scan would detect the loss.
    fn debts_for_removed_drives<'w>(
        &'w self,
        placed: &'w NewPlacement<'_>,
        now_ms: u64,
    ) -> Statement<'w> {
        let (blob, numbers) = (&self.new.id, &placed.numbers);
        debts::insert_for_removed_drives(self.dialect, blob, placed.placement, numbers, now_ms)
    }

    fn placements_to_check(&self) -> &[NewPlacement<'p>] {
        match mutant::active(Mutant::RemovedUnowed) {
            true => &[],
            false => &self.placed,
        }
    }

    fn add_writes<'w>(&'w self, writes: &mut Writes<'w>, now_ms: u64) {
        let blob = &self.new.id;
        let Owner {
            uid,
            part_number,
            len,
        } = self.owner;
        writes.push(slices::insert(uid, part_number, blob, len));
        let sample = self.sample_due_ms;
        writes.extend(sample.map(|due_ms| samples::commands::first(blob, due_ms, now_ms)));
        for placed in &self.placed {
            writes.push(placements::publish(
                blob,
                placed.placement,
                &placed.layout,
                &placed.packed,
            ));
            for (fragment, drive) in &placed.debts {
                let kind = DebtKind::Unwritten;
                writes.push(debts::insertion(fragment, *drive, kind, now_ms));
            }
            for (fragment, drive) in &placed.strays {
                writes.push(strays::insertion(
                    *drive,
                    fragment,
                    self.strays_not_before_ms,
                ));
            }
        }
    }
}

impl<'p> NewPlacement<'p> {
    /// Returns whether the layout's write quorum is still met without `removed` of the drives.
    fn keeps_quorum(&self, removed: u64) -> bool {
        let written = self.placement.drives.iter().flatten().count() as u64;
        removed == 0
            || written.saturating_sub(removed) >= self.placement.layout.write_quorum().into()
    }

    fn new(
        tx: &Tx<'_>,
        blob: BlobId,
        placement: &'p Placement,
        debts: &[(FragmentIndex, Option<DriveId>)],
        strays: &[(FragmentIndex, DriveId)],
    ) -> Result<Self> {
        let packed = tx.drives().pack(&placement.drives)?;
        let numbers = placements::numbers(&packed).map(|(_, number)| number);
        let numbered = |(index, drive): (FragmentIndex, Option<DriveId>)| {
            let number = tx.drives().stored_number(drive)?;
            Ok((placement.fragment_id(blob, index), number))
        };
        let debts = debts.iter().copied().map(numbered);
        let strays = strays.iter().map(|(index, drive)| (*index, Some(*drive)));
        Ok(Self {
            placement,
            layout: placement.layout.to_string(),
            numbers: drives::commands::number_list(tx.dialect(), numbers),
            debts: debts.collect::<Result<_>>()?,
            strays: strays.map(numbered).collect::<Result<_>>()?,
            packed,
        })
    }
}

/// A PostgreSQL statement that writes to the WAL without changing any data. Its COMMIT returns only
/// once a synchronous standby has all earlier commits.
pub(crate) const BARRIER: &str = "SELECT pg_logical_emit_message(true, 'holdfast', '') IS NOT NULL";

/// Determines the outcome of an attempt and makes that outcome final.
pub(crate) struct Resolve {
    pub(crate) op: OpId,
}

#[boxed]
impl Apply for Resolve {
    type Outcome = Resolved;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Resolved> {
        let resolved = self.find(tx).await?;
        // The attempt's row is visible, but a failover could still lose it. Finding the row wrote
        // nothing, so without the barrier this COMMIT would not wait for a standby.
        if resolved == Resolved::Committed && tx.dialect() == Dialect::Postgres {
            tx.fetch(BARRIER, values![]).await?;
        }
        Ok(resolved)
    }
}

impl Resolve {
    /// Inserts the attempt as aborted into both tables. An existing row may show that it has
    /// committed.
    async fn find(&self, tx: &mut Tx<'_>) -> Result<Resolved> {
        let blob = BlobId::from_bytes(*self.op.0.as_bytes());
        // This waits for the attempt's own transaction if that is still running.
        if blobs::insert(tx, &blob, "aborted", 0).await? == 0
            && matches!(blob_state(tx, &blob).await?.as_str(), "live" | "dead")
        {
            return Ok(Resolved::Committed);
        }
        if insert_outcome(tx, self.op, "aborted").await? == 0 {
            let row = tx
                .fetch_one(
                    "SELECT state FROM outcomes WHERE op_id = $1",
                    values![&self.op.0],
                )
                .await?;
            if row.map(|row| row.text(0)).transpose()?.as_deref() == Some("done") {
                return Ok(Resolved::Committed);
            }
        }
        Ok(Resolved::Never)
    }
}

/// Permanently prevents a blob id that has no row from being published.
pub(crate) struct Condemn(pub(crate) BlobId);

#[boxed]
impl Apply for Condemn {
    type Outcome = CondemnOutcome;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<CondemnOutcome> {
        if blobs::condemn_unknown(tx, &self.0).await? {
            return Ok(CondemnOutcome::Condemned);
        }
        match blob_state(tx, &self.0).await?.as_str() {
            "live" => Ok(CondemnOutcome::Known),
            "dead" => {
                // The blob is being deleted. Until the sweep has removed its placements, the sweep
                // is responsible for its fragments. Any that remain after that are strays.
                Ok(if placements::exists_in_any_region(tx, &self.0).await? {
                    CondemnOutcome::Known
                } else {
                    CondemnOutcome::Condemned
                })
            }
            _ => Ok(CondemnOutcome::Condemned),
        }
    }
}

async fn blob_state(tx: &mut Tx<'_>, blob: &BlobId) -> Result<String> {
    // The row existed a moment ago, so a missing row has just expired.
    let state = blobs::state(tx, blob).await?;
    Ok(state.unwrap_or_else(|| "aborted".to_owned()))
}
