//! The sweeper's two transactions. The first declares blobs dead, and the second removes their
//! records after their fragments are deleted. Each handles a batch of blobs in a fixed number of
//! statements and round trips.
//!
//! The *sweeper* is the worker that deletes the blobs of removed objects. Removing an object leaves
//! a *garbage* row for each blob, which is *due* after a grace period. Another object may still
//! refer to the blob.
//!
//! The blobs' locks are taken exclusively, to exclude transactions that add references. Those take
//! the shared lock and require the state `live`.
//!
//! Transactions that *drop* references take no lock, so the order of the reads matters. The first
//! read checks whether the blob is referenced. The second checks whether it has a garbage row that
//! is not due yet. A drop that commits before the first read leaves such a row, which the second
//! read finds. A drop that commits later still counts as a reference in the first read. If a blob
//! stays live, only the garbage rows that existed before both reads are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use crate::cleanup::horizon::{self, Holds};
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::objects::locks;
use crate::placement::drive_numbers::PackedPlacement;
use crate::placement::reencode::layout_checks;
use crate::placement::{BLOB, blob_list, blobs, debts, placements};
use crate::regions::{copying, objectives};
use crate::sql::{Column, ListSql, Reads, Row, Tx, list, values};

/// See [`crate::command::SweepOutcome`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PackedSweepOutcome {
    Dead(Vec<PackedPlacement>),
    Referenced,
    Unknown,
}

/// Declares each blob dead if nothing refers to it and its garbage is due.
pub(crate) struct BeginSweeps {
    pub(crate) blobs: BTreeSet<BlobId>,
    pub(crate) region: Region,
    /// How long before the end of its grace period a blob may be swept. A negative value extends
    /// the grace period.
    pub(crate) sooner_ms: i64,
    /// Versions that are being read. Their garbage is never due.
    pub(crate) being_read: Arc<BTreeSet<Uuid>>,
    pub(crate) holds: Holds,
}

#[boxed]
impl Apply for BeginSweeps {
    type Outcome = BTreeMap<BlobId, PackedSweepOutcome>;

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Self::Outcome> {
        let locked = self.lock(tx).await?;
        let unreferenced = unreferenced(tx, &locked.live).await?;
        let due_ms = horizon::due_under(tx, self.sooner_ms, self.holds).await?;
        let (dying, overdue) = self.due_and_overdue(tx, &unreferenced, due_ms).await?;
        // Delete the due garbage rows of the blobs that stay live. Removing such a blob's last
        // reference adds a new row.
        let mut dropped = locked.garbage;
        dropped.retain(|row| {
            locked.live.contains(&row.blob)
                && !dying.contains(&row.blob)
                && self.is_due(row, due_ms)
        });

        let dead = &locked.dead | &dying;
        let (dead_list, dying_list) = (listed(&dead)?, listed(&dying)?);
        let dropped_list = list(dropped.iter().map(GarbageRow::listed))?;
        let staying_list = listed(&dropped.iter().map(|row| row.blob).collect())?;
        let mut batch = Reads::new();
        if !dying.is_empty() {
            batch.push(blobs::DECLARE_DEAD.with(tx, values![&dying_list, tx.now_ms()]));
            for blob in overdue.intersection(&dying) {
                batch.push(objectives::record_missed(blob, tx.now_ms()));
            }
            if tx.has_regions() {
                batch.extend(copying::table::cancel_for_dead_blobs(tx, &dying_list));
            }
        }
        if !dropped.is_empty() {
            batch.push(DROP_GARBAGE.with(tx, values![&dropped_list]));
            batch.push(layout_checks::CHECK_AFTER_DROP.with(tx, values![&staying_list]));
        }
        let placed = batch.add(PLACEMENTS.with(tx, values![&dead_list, self.region.as_str()]));

        let mut outcomes = BTreeMap::from_iter(
            self.blobs
                .iter()
                .map(|it| (*it, PackedSweepOutcome::Unknown)),
        );
        outcomes.extend(
            locked
                .live
                .iter()
                .map(|it| (*it, PackedSweepOutcome::Referenced)),
        );
        outcomes.extend(
            dead.iter()
                .map(|it| (*it, PackedSweepOutcome::Dead(Vec::new()))),
        );
        for row in tx.fetch_batch(&batch).await?.take(placed) {
            if let Some(PackedSweepOutcome::Dead(packed)) = outcomes.get_mut(&row.blob(0)?) {
                packed.push(placements::read(&row, 1, &self.region)?);
            }
        }
        Ok(outcomes)
    }
}

type Blobs = BTreeSet<BlobId>;

/// The blobs of a batch that have a row, as read under their locks.
struct LockedBlobs {
    live: Blobs,
    dead: Blobs,
    garbage: Vec<GarbageRow>,
}

impl BeginSweeps {
    async fn lock(&self, tx: &mut Tx<'_>) -> Result<LockedBlobs> {
        let (blobs, mut reads) = (listed(&self.blobs)?, Reads::new());
        reads.extend(locks::exclusive_blobs(&self.blobs));
        let states = reads.add(placements::LOCK_BLOBS.with(tx, values![&blobs]));
        let garbage = reads.add(GARBAGE.with(tx, values![&blobs]));
        let mut rows = tx.fetch_batch(&reads).await?;
        let states = rows.take(states);
        Ok(LockedBlobs {
            live: in_state(&states, "live")?,
            dead: in_state(&states, "dead")?,
            garbage: read_garbage(&rows.take(garbage))?,
        })
    }

    /// Returns two subsets of `blobs`: those whose garbage is all due, so that no read can need
    /// them, and those whose copy to another region is overdue.
    async fn due_and_overdue(
        &self,
        tx: &mut Tx<'_>,
        blobs: &Blobs,
        due_ms: u64,
    ) -> Result<(Blobs, Blobs)> {
        if blobs.is_empty() {
            return Ok(Default::default());
        }
        let (blobs, mut reads) = (listed(blobs)?, Reads::new());
        let overdue = OVERDUE.with(tx, values![&blobs, tx.now_ms()]);
        let overdue = tx.has_regions().then(|| reads.add(overdue));
        let garbage = reads.add(GARBAGE.with(tx, values![&blobs]));
        let mut rows = tx.fetch_batch(&reads).await?;
        let garbage = read_garbage(&rows.take(garbage))?;
        // A blob without a garbage row is not garbage.
        let mut due = Blobs::from_iter(garbage.iter().map(|row| row.blob));
        for row in &garbage {
            if !self.is_due(row, due_ms) && !mutant::active(Mutant::SweepEarly) {
                due.remove(&row.blob);
            }
        }
        let overdue = overdue.map(|it| rows.take(it)).unwrap_or_default();
        Ok((due, read_blobs(&overdue)?))
    }

    fn is_due(&self, row: &GarbageRow, due_ms: u64) -> bool {
        row.not_before_ms <= due_ms && !self.being_read.contains(&row.owner)
    }
}

async fn unreferenced(tx: &mut Tx<'_>, blobs: &Blobs) -> Result<Blobs> {
    if blobs.is_empty() || mutant::active(Mutant::SweepReferenced) {
        return Ok(blobs.clone());
    }
    let (blobs, mut reads) = (listed(blobs)?, Reads::new());
    let found = reads.add(UNREFERENCED.with(tx, values![&blobs]));
    read_blobs(&tx.fetch_batch(&reads).await?.take(found))
}

struct GarbageRow {
    not_before_ms: u64,
    blob: BlobId,
    owner: Uuid,
}

impl GarbageRow {
    fn listed(&self) -> (u64, String, String) {
        let blob = hex::encode(self.blob.as_bytes());
        (self.not_before_ms, blob, hex::encode(self.owner))
    }
}

fn read_garbage(rows: &[Row]) -> Result<Vec<GarbageRow>> {
    rows.iter()
        .map(|row| {
            Ok(GarbageRow {
                not_before_ms: row.number(0)?,
                blob: row.blob(1)?,
                owner: row.uuid(2)?,
            })
        })
        .collect()
}

/// Removes the placements of dead blobs whose fragments were deleted. The ids stay dead.
#[command(keeps_settings)]
pub async fn finish_sweeps(tx: &mut Tx<'_>, blobs: BTreeSet<BlobId>) -> Result<()> {
    let (ids, region) = (listed(&blobs)?, &tx.region.clone());
    let mut reads = Reads::new();
    let states = reads.add(placements::LOCK_BLOBS.with(tx, values![&ids]));
    let with_debts = reads.add(WITH_DEBTS.with(tx, values![&ids, region.as_str()]));
    let mut rows = tx.fetch_batch(&reads).await?;
    let (states, with_debts) = (rows.take(states), read_blobs(&rows.take(with_debts))?);
    // Garbage rows of an id that has no blob row are removed too.
    let unknown = &blobs - &read_blobs(&states)?;
    let finished = &in_state(&states, "dead")? | &unknown;
    let (blobs, mut writes) = (listed(&finished)?, Vec::new());
    for blob in with_debts.intersection(&finished) {
        writes.extend(debts::stale_removal(tx, blob, region));
    }
    writes.push(placements::DELETE_ALL.with(tx, values![&blobs, region.as_str()]));
    writes.push(DELETE_SWEPT_GARBAGE.with(tx, values![&blobs]));
    writes.push(DELETE_SWEPT_EVICTED.with(tx, values![&blobs]));
    tx.run_sequentially(&writes).await
}

fn listed(blobs: &Blobs) -> Result<String> {
    blob_list(&Vec::from_iter(blobs.iter().copied()))
}

fn read_blobs(rows: &[Row]) -> Result<Blobs> {
    rows.iter().map(|row| row.blob(0)).collect()
}

/// Returns the blobs in `state`, from the rows of [`placements::LOCK_BLOBS`].
fn in_state(rows: &[Row], state: &str) -> Result<Blobs> {
    let mut blobs = Blobs::new();
    for row in rows {
        if row.str(1)? == state {
            blobs.insert(row.blob(0)?);
        }
    }
    Ok(blobs)
}

static GARBAGE: ListSql = ListSql::new(
    BLOB,
    "SELECT not_before_ms, blob_id, owner FROM garbage WHERE blob_id {IN_LIST}",
);

static UNREFERENCED: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id FROM listed WHERE (SELECT 1 FROM slices WHERE slices.blob_id = listed.blob_id LIMIT 1) IS NULL",
);

static OVERDUE: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id FROM owed_copies WHERE blob_id {IN_LIST} AND due_ms < $2",
);

static PLACEMENTS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, generation, layout, drives FROM placements WHERE blob_id {IN_LIST} AND region = $2 \
     ORDER BY blob_id, generation",
);

static DROP_GARBAGE: ListSql = ListSql::new(
    &[
        Column::Number("not_before_ms"),
        Column::Bytes("blob_id"),
        Column::Bytes("owner"),
    ],
    "DELETE FROM garbage WHERE {ROW_IN_LIST garbage}",
);

static WITH_DEBTS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id FROM debts WHERE blob_id {IN_LIST} AND region = $2",
);

static DELETE_SWEPT_EVICTED: ListSql = ListSql::new(
    BLOB,
    "DELETE FROM evicted_blobs WHERE blob_id {IN_LIST} \
     AND (SELECT 1 FROM placements WHERE placements.blob_id = evicted_blobs.blob_id LIMIT 1) IS NULL",
);

/// Keeps a blob's garbage rows while another region still has its fragments.
static DELETE_SWEPT_GARBAGE: ListSql = ListSql::new(
    BLOB,
    "DELETE FROM garbage WHERE blob_id {IN_LIST} \
     AND (SELECT 1 FROM placements WHERE placements.blob_id = garbage.blob_id LIMIT 1) IS NULL",
);
