//! The sweeper asks for a blob's bytes, and says when they are gone.
//!
//! The blob's lock is taken alone, against those who take references (they share it and require
//! `live`). Then the order of the questions matters, because those who *drop* references do not
//! lock: first "is it referenced?", then "is a garbage row of it not due yet?". A dropper that
//! commits before the first question has left a row that is not due, which the second finds; one
//! that commits later is still a reference in the first. Only rows seen before both are removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use crate::commands::Apply;
use crate::commands::locks;
use crate::drive_numbers::PackedPlacement;
use crate::error::MetadataError;
use crate::model::Garbage;
use crate::queries::horizon;
use crate::sql::{Tx, values};
use crate::tables::{blobs, copies, debts, layout_checks, placements};

/// See [`crate::command::SweepOutcome`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BegunSweep {
    Dead(Vec<PackedPlacement>),
    Referenced,
    Unknown,
}

/// Declares a blob dead if nothing refers to it and its garbage is due.
pub(crate) struct BeginSweep {
    pub(crate) blob: BlobId,
    pub(crate) region: Region,
    /// How long before its grace is over it may go; below zero: how long after it.
    pub(crate) sooner_ms: i64,
    /// The garbage of these versions is not due, whatever its time.
    pub(crate) being_read: Arc<BTreeSet<Uuid>>,
}

#[async_trait]
impl Apply for BeginSweep {
    type Outcome = BegunSweep;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<BegunSweep, MetadataError> {
        let (lock, state) = (
            locks::blob_alone(&self.blob),
            blobs::locked_state(&self.blob),
        );
        let row = locks::fetch_under(tx, lock, state).await?;
        match row.map(|row| row.text(0)).transpose()?.as_deref() {
            Some("dead") => {}
            Some("live") => {
                let garbage = garbage_rows(tx, &self.blob).await?;
                if self.is_needed(tx).await? {
                    self.drop_due(tx, &garbage).await?;
                    return Ok(BegunSweep::Referenced);
                }
                blobs::declare_dead(tx, &self.blob).await?;
                if tx.has_regions() {
                    copies::forget_dead(tx, &self.blob).await?;
                }
            }
            _ => return Ok(BegunSweep::Unknown),
        }
        let placements = placements::of_blob(tx, &self.blob, &self.region).await?;
        Ok(BegunSweep::Dead(placements))
    }
}

impl BeginSweep {
    /// Whether somebody refers to the blob, or may still be reading it.
    async fn is_needed(&self, tx: &mut Tx<'_>) -> Result<bool, MetadataError> {
        let reference = tx
            .fetch_one(
                "SELECT start FROM slices WHERE blob_id = $1 LIMIT 1",
                values![&self.blob],
            )
            .await?;
        if reference.is_some() && !mutant::active(Mutant::SweepReferenced) {
            return Ok(true);
        }
        let due_ms = horizon::due_sooner_ms(tx, self.sooner_ms).await?;
        let garbage = garbage_rows(tx, &self.blob).await?;
        // Without any row it is not garbage: nobody may ask for it.
        let is_due =
            |row: &GarbageRow| self.is_due(row, due_ms) || mutant::active(Mutant::SweepEarly);
        Ok(garbage.is_empty() || !garbage.iter().all(is_due))
    }

    fn is_due(&self, row: &GarbageRow, due_ms: u64) -> bool {
        row.not_before_ms <= due_ms && !self.being_read.contains(&row.owner)
    }

    async fn drop_due(&self, tx: &mut Tx<'_>, garbage: &[GarbageRow]) -> Result<(), MetadataError> {
        let due_ms = horizon::due_sooner_ms(tx, self.sooner_ms).await?;
        if garbage.iter().any(|row| self.is_due(row, due_ms)) {
            layout_checks::check_after_drop(tx, &self.blob).await?;
        }
        for row in garbage.iter().filter(|row| self.is_due(row, due_ms)) {
            tx.execute(
                "DELETE FROM garbage WHERE not_before_ms = $1 AND blob_id = $2 AND owner = $3",
                values![row.not_before_ms, &self.blob, &row.owner],
            )
            .await?;
        }
        Ok(())
    }
}

struct GarbageRow {
    not_before_ms: u64,
    owner: Uuid,
}

async fn garbage_rows(tx: &mut Tx<'_>, blob: &BlobId) -> Result<Vec<GarbageRow>, MetadataError> {
    let rows = tx
        .fetch(
            "SELECT not_before_ms, owner FROM garbage WHERE blob_id = $1",
            values![blob],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(GarbageRow {
                not_before_ms: row.number(0)?,
                owner: row.uuid(1)?,
            })
        })
        .collect()
}

/// Forgets where a dead blob was: its fragments are gone. Its id stays dead.
pub(crate) struct FinishSweep {
    pub(crate) garbage: Garbage,
    pub(crate) region: Region,
}

#[async_trait]
impl Apply for FinishSweep {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let blob = &self.garbage.blob;
        match blobs::lock(tx, blob).await?.as_deref() {
            // Garbage of an id that has no blob (any more) is garbage itself.
            Some("dead") | None => {}
            Some(_) => return Ok(()),
        }
        debts::forget_stale(tx, blob, &self.region).await?;
        placements::delete(tx, blob, &self.region).await?;
        // Another region may still have its fragments.
        tx.execute(
            "DELETE FROM garbage WHERE blob_id = $1 AND NOT EXISTS \
             (SELECT 1 FROM placements WHERE placements.blob_id = $1)",
            values![blob],
        )
        .await?;
        Ok(())
    }
}
