//! The sweeper's two transactions: one declares blobs dead, the other forgets them when their fragments are gone.
//! Each takes a batch of blobs in a fixed number of round trips, since the leader may be far away.
//!
//! The blobs' locks are taken exclusively, against transactions that add references (they share the lock and require
//! `live`). Then the order of the reads matters, because transactions that *drop* references do not
//! lock: first "is it referenced?", then "is a garbage row of it not due yet?". A drop that
//! commits before the first read has left a row that is not due, which the second finds; one
//! that commits later is still a reference in the first. Only rows seen before both are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use crate::commands::Apply;
use crate::commands::locks;
use crate::drive_numbers::PackedPlacement;
use crate::error::Result;
use crate::queries::horizon;
use crate::regions::tables::{copies, objectives};
use crate::sql::{Reads, Row, Statement, Tx, values};
use crate::tables::{blobs, debts, layout_checks, placements};

/// See [`crate::command::SweepOutcome`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BegunSweep {
    Dead(Vec<PackedPlacement>),
    Referenced,
    Unknown,
}

/// Declares each blob dead if nothing refers to it and its garbage is due.
pub(crate) struct BeginSweeps {
    pub(crate) blobs: BTreeSet<BlobId>,
    pub(crate) region: Region,
    /// How long before its grace is over a blob may go; below zero: how long after it.
    pub(crate) sooner_ms: i64,
    /// The garbage of these versions is not due, whatever its time.
    pub(crate) being_read: Arc<BTreeSet<Uuid>>,
}

#[async_trait]
impl Apply for BeginSweeps {
    type Outcome = BTreeMap<BlobId, BegunSweep>;

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Self::Outcome> {
        let Locked { live, mut dead } = self.lock(tx).await?;
        let mut outcomes =
            BTreeMap::from_iter(self.blobs.iter().map(|it| (*it, BegunSweep::Unknown)));
        let unreferenced = unreferenced(tx, Vec::from_iter(live.keys().copied())).await?;
        let due_ms = horizon::due_sooner_ms(tx, self.sooner_ms).await?;
        let unneeded = self.all_due(tx, &unreferenced, due_ms).await?;

        let mut writes = Vec::new();
        for (&blob, garbage) in &live {
            if let Some(&has_overdue_copy) = unneeded.get(blob) {
                writes.extend(declare_dead(tx, blob, has_overdue_copy));
                dead.push(blob);
            } else {
                writes.extend(self.drop_due(blob, garbage, due_ms));
                outcomes.insert(*blob, BegunSweep::Referenced);
            }
        }
        let mut batch = Reads::new();
        batch.extend(writes);
        let mut placed = Vec::with_capacity(dead.len());
        for blob in dead {
            placed.push((*blob, batch.add(placements_of(blob, &self.region))));
        }
        let mut rows = tx.fetch_batch(&batch).await?;
        for (blob, handle) in placed {
            let rows = rows.take(handle);
            let packed = rows
                .iter()
                .map(|row| placements::read(row, 0, &self.region));
            outcomes.insert(blob, BegunSweep::Dead(packed.collect::<Result<_, _>>()?));
        }
        Ok(outcomes)
    }
}

/// The blobs of a batch that are known, as read under their locks.
struct Locked<'b> {
    /// With their garbage rows.
    live: BTreeMap<&'b BlobId, Vec<GarbageRow>>,
    dead: Vec<&'b BlobId>,
}

impl BeginSweeps {
    async fn lock(&self, tx: &mut Tx<'_>) -> Result<Locked<'_>> {
        let (mut reads, mut handles) = (Reads::new(), Vec::with_capacity(self.blobs.len()));
        reads.extend(locks::blobs_alone(&self.blobs));
        for blob in &self.blobs {
            let state = reads.add(blobs::locked_state(blob));
            handles.push((blob, state, reads.add(garbage_of(blob))));
        }
        let mut rows = tx.fetch_batch(&reads).await?;
        let (mut live, mut dead) = (BTreeMap::new(), Vec::new());
        for (blob, state, garbage) in handles {
            let state = rows.row(state).map(|row| row.text(0)).transpose()?;
            match state.as_deref() {
                Some("live") => drop(live.insert(blob, read_garbage(&rows.take(garbage))?)),
                Some("dead") => dead.push(blob),
                _ => {}
            }
        }
        Ok(Locked { live, dead })
    }

    /// The blobs that no read can need any more, each with whether a copy of it to a region is overdue.
    async fn all_due(
        &self,
        tx: &mut Tx<'_>,
        blobs: &[&BlobId],
        due_ms: u64,
    ) -> Result<BTreeMap<BlobId, bool>> {
        let (mut reads, mut handles) = (Reads::new(), Vec::with_capacity(blobs.len()));
        for blob in blobs {
            let overdue = tx
                .has_regions()
                .then(|| reads.add(overdue_copy(blob, tx.now_ms())));
            handles.push((**blob, reads.add(garbage_of(blob)), overdue));
        }
        let mut rows = tx.fetch_batch(&reads).await?;
        let is_due =
            |row: &GarbageRow| self.is_due(row, due_ms) || mutant::active(Mutant::SweepEarly);
        let mut due = BTreeMap::new();
        for (blob, garbage, overdue) in handles {
            let garbage = read_garbage(&rows.take(garbage))?;
            // A blob without any row is not garbage.
            if !garbage.is_empty() && garbage.iter().all(is_due) {
                due.insert(blob, overdue.and_then(|it| rows.row(it)).is_some());
            }
        }
        Ok(due)
    }

    fn is_due(&self, row: &GarbageRow, due_ms: u64) -> bool {
        row.not_before_ms <= due_ms && !self.being_read.contains(&row.owner)
    }

    /// Removes the due garbage rows of a blob that stays.
    fn drop_due<'v>(
        &self,
        blob: &'v BlobId,
        garbage: &'v [GarbageRow],
        due_ms: u64,
    ) -> Vec<Statement<'v>> {
        let mut writes = Vec::new();
        for row in garbage.iter().filter(|row| self.is_due(row, due_ms)) {
            writes.push(Statement::new(
                "DELETE FROM garbage WHERE not_before_ms = $1 AND blob_id = $2 AND owner = $3",
                values![row.not_before_ms, blob, &row.owner],
            ));
        }
        if !writes.is_empty() {
            writes.push(layout_checks::check_after_drop(blob));
        }
        writes
    }
}

async fn unreferenced<'b>(tx: &mut Tx<'_>, blobs: Vec<&'b BlobId>) -> Result<Vec<&'b BlobId>> {
    let (mut reads, mut handles) = (Reads::new(), Vec::new());
    for blob in blobs {
        let sql = "SELECT start FROM slices WHERE blob_id = $1 LIMIT 1";
        handles.push((blob, reads.add(Statement::new(sql, values![blob]))));
    }
    let mut rows = tx.fetch_batch(&reads).await?;
    let mut unreferenced = Vec::new();
    for (blob, reference) in handles {
        if rows.row(reference).is_none() || mutant::active(Mutant::SweepReferenced) {
            unreferenced.push(blob);
        }
    }
    Ok(unreferenced)
}

fn declare_dead<'v>(tx: &Tx<'_>, blob: &'v BlobId, has_overdue_copy: bool) -> Vec<Statement<'v>> {
    let mut writes = vec![blobs::declare_dead(blob, tx.now_ms())];
    // Only if needed: PostgreSQL takes longer to plan this statement than to run all the others.
    if has_overdue_copy {
        writes.push(objectives::record_missed(blob, tx.now_ms()));
    }
    if tx.has_regions() {
        writes.extend(copies::forget_dead(blob));
    }
    writes
}

fn overdue_copy(blob: &BlobId, now_ms: u64) -> Statement<'_> {
    Statement::new(
        "SELECT due_ms FROM owed_copies WHERE blob_id = $1 AND due_ms < $2 LIMIT 1",
        values![blob, now_ms],
    )
}

fn placements_of<'v>(blob: &'v BlobId, region: &'v Region) -> Statement<'v> {
    Statement::new(
        "SELECT generation, layout, drives FROM placements \
         WHERE blob_id = $1 AND region = $2 ORDER BY generation",
        values![blob, region.as_str()],
    )
}

struct GarbageRow {
    not_before_ms: u64,
    owner: Uuid,
}

fn garbage_of(blob: &BlobId) -> Statement<'_> {
    Statement::new(
        "SELECT not_before_ms, owner FROM garbage WHERE blob_id = $1",
        values![blob],
    )
}

fn read_garbage(rows: &[Row]) -> Result<Vec<GarbageRow>> {
    rows.iter()
        .map(|row| {
            Ok(GarbageRow {
                not_before_ms: row.number(0)?,
                owner: row.uuid(1)?,
            })
        })
        .collect()
}

/// Forgets where dead blobs were: their fragments are gone. Their ids stay dead.
pub(crate) struct FinishSweeps {
    pub(crate) blobs: BTreeSet<BlobId>,
    pub(crate) region: Region,
}

#[async_trait]
impl Apply for FinishSweeps {
    type Outcome = ();

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let region = &self.region;
        let (mut reads, mut handles) = (Reads::new(), Vec::with_capacity(self.blobs.len()));
        for blob in &self.blobs {
            let state = reads.add(blobs::locked_state(blob));
            let debt = Statement::new(
                "SELECT generation FROM debts WHERE blob_id = $1 AND region = $2 LIMIT 1",
                values![blob, region.as_str()],
            );
            handles.push((blob, state, reads.add(debt)));
        }
        let mut rows = tx.fetch_batch(&reads).await?;
        let mut writes = Vec::new();
        for (blob, state, debt) in handles {
            let state = rows.row(state).map(|row| row.text(0)).transpose()?;
            // Garbage of an id that has no blob (any more) is garbage itself.
            if !matches!(state.as_deref(), Some("dead") | None) {
                continue;
            }
            if rows.row(debt).is_some() {
                writes.extend(debts::stale_removal(tx, blob, region));
            }
            writes.push(placements::deletion(blob, region));
            // Another region may still have its fragments.
            writes.push(Statement::new(
                "DELETE FROM garbage WHERE blob_id = $1 AND NOT EXISTS \
                 (SELECT 1 FROM placements WHERE placements.blob_id = $1)",
                values![blob],
            ));
        }
        tx.fetch_in_turn(&writes).await
    }
}
