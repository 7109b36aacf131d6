//! Lets bytes go: references are removed and garbage rows say when the sweeper may look.
//!
//! Every reference that goes leaves a garbage row for its blob, even if others may still refer to
//! it: two transactions that drop the last two references at once can't see each other, and the
//! sweeper finds out.
//!
//! A version or a part may have tens of thousands of references, and on SQLite every other write
//! waits for the transaction that removes them. So one transaction removes at most [`ROWS_AT_ONCE`]
//! of them and leaves the rest to the release queue (`release.rs`): clients and totals have done with
//! it, while its blobs are still referred to.

use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::commands::object_lock::Unlocked;
use crate::commands::release::{self, Place};
use crate::error::MetadataError;
use crate::model::Bucket;
use crate::regions::tables::fallbacks;
use crate::snapshots::kept;
use crate::sql::{CountHandle, Counts, Statement, Tx, Writes};
use crate::tables::versions;
use crate::versions::slices;

/// References that one transaction removes of one owner: some 50 ms of SQLite's writer.
pub(crate) const ROWS_AT_ONCE: u64 = 250;

/// The writes of a batch that drop an owner's rows, each up to [`ROWS_AT_ONCE`].
pub(crate) struct Dropped {
    owner: Uuid,
    counts: [CountHandle; 3],
}

impl Dropped {
    pub(crate) fn add<'w>(writes: &mut Writes<'w>, owner: &'w Uuid, not_before_ms: u64) -> Self {
        Self {
            owner: *owner,
            counts: drop_all_writes(owner, not_before_ms).map(|write| writes.add(write)),
        }
    }

    /// Leaves the owner's remaining rows to the release queue, if a write reached its limit.
    pub(crate) async fn queue_rest(
        self,
        tx: &mut Tx<'_>,
        changed: &mut Counts,
        place: Place<'_>,
    ) -> Result<(), MetadataError> {
        let counts = self.counts.map(|count| changed.take(count));
        if counts.iter().any(|rows| *rows >= ROWS_AT_ONCE) {
            release::queue_rest(tx, &self.owner, place).await?;
        }
        Ok(())
    }
}

/// What becomes of the bytes of a version that goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// This transaction lets them go.
    Now,
    /// They become a part of an upload in the release queue: for transactions that remove many versions.
    Queued { upload: Uuid, part_number: u32 },
    /// The version keeps them, as a fallback, until its successor is where it is to be.
    Fallback,
    /// The version keeps them until no cut needs it.
    Kept,
}

impl Disposal {
    /// In a bucket with history, the worker decides when bytes go. It also does when a fallback ends.
    pub(crate) fn within(self, bucket: &Bucket) -> Self {
        let is_kept = bucket.mode.has_history() && !mutant::active(Mutant::FreeSnapshotBytes);
        if is_kept && self != Self::Fallback {
            Self::Kept
        } else {
            self
        }
    }
}

/// A version that nothing locks and that goes, with its slices and parts. Nothing else removes one.
pub(crate) struct Dropping {
    version: Unlocked,
    now_ms: u64,
    not_before_ms: u64,
    disposal: Disposal,
}

impl Dropping {
    /// Of a version whose bytes may leave their drives after the grace.
    pub(crate) const fn new(tx: &Tx<'_>, version: Unlocked, disposal: Disposal) -> Self {
        Self {
            version,
            now_ms: tx.now_ms(),
            not_before_ms: tx.garbage_not_before_ms(),
            disposal,
        }
    }

    /// The statements that remove it.
    pub(crate) fn writes(&self) -> Vec<Statement<'_>> {
        let uid = self.version.uid();
        let mut writes = match &self.disposal {
            Disposal::Now => drop_all_writes(uid, self.not_before_ms).into(),
            Disposal::Queued {
                upload,
                part_number,
            } => vec![release::queued_part(upload, *part_number, uid, self.now_ms)],
            Disposal::Kept => vec![kept::keep_version(uid)],
            Disposal::Fallback => vec![fallbacks::keep(uid, self.now_ms)],
        };
        writes.push(self.deletion());
        writes
    }

    /// Adds those statements to a batch. Returns the writes that may leave rows behind.
    pub(crate) fn add_to<'w>(&'w self, writes: &mut Writes<'w>) -> Option<Dropped> {
        if self.disposal != Disposal::Now {
            writes.extend(self.writes());
            return None;
        }
        let dropped = Dropped::add(writes, self.version.uid(), self.not_before_ms);
        writes.push(self.deletion());
        Some(dropped)
    }

    fn deletion(&self) -> Statement<'_> {
        versions::delete(self.version.uid())
    }
}

/// Removes an owner's last references, so that those that are left still lie end to end, and the last
/// rows of what the parts of an object were.
pub(crate) async fn drop_all(tx: &mut Tx<'_>, owner: &Uuid) -> Result<(), MetadataError> {
    let writes = drop_all_writes(owner, tx.garbage_not_before_ms());
    tx.execute_all(&writes).await?;
    Ok(())
}

/// Removes all that an owner has, or as much as one transaction may and leaves the rest to the release queue.
pub(crate) async fn drop_or_queue(
    tx: &mut Tx<'_>,
    owner: &Uuid,
    place: Place<'_>,
) -> Result<(), MetadataError> {
    let mut writes = Writes::new();
    let dropped = Dropped::add(&mut writes, owner, tx.garbage_not_before_ms());
    let mut changed = tx.execute_batch(&writes).await?;
    dropped.queue_rest(tx, &mut changed, place).await
}

/// The statements of [`drop_all`].
fn drop_all_writes(owner: &Uuid, not_before_ms: u64) -> [Statement<'_>; 3] {
    slices::remove_last(owner, ROWS_AT_ONCE, not_before_ms)
}
