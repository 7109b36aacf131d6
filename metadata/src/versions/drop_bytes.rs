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

use crate::commands::release::{self, Place};
use crate::error::Result;
use crate::model::Bucket;
use crate::regions::tables::fallbacks;
use crate::snapshots::kept;
use crate::sql::{CountHandle, Counts, Statement, Tx, Writes};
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
            counts: drop_all_writes(owner, not_before_ms)
                .map(|write| writes.expect(write, 0..=ROWS_AT_ONCE - 1)),
        }
    }

    /// Leaves the owner's remaining rows to the release queue, if a write reached its limit.
    pub(crate) async fn queue_rest(
        self,
        tx: &mut Tx<'_>,
        changed: &mut Counts,
        place: Place<'_>,
    ) -> Result<()> {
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
    pub(super) fn within(self, bucket: &Bucket) -> Self {
        let is_kept = bucket.mode.has_history() && !mutant::active(Mutant::FreeSnapshotBytes);
        if is_kept && self != Self::Fallback {
            Self::Kept
        } else {
            self
        }
    }

    /// Passes the version's slices to their next holder, if they have one.
    pub(super) fn hand_over<'w>(&'w self, uid: &'w Uuid, now_ms: u64) -> Option<Statement<'w>> {
        match self {
            Self::Now => None,
            Self::Queued {
                upload,
                part_number,
            } => Some(release::queued_part(upload, *part_number, uid, now_ms)),
            Self::Kept => Some(kept::keep_version(uid)),
            Self::Fallback => Some(fallbacks::keep(uid, now_ms)),
        }
    }
}

/// Removes an owner's last references, so that those that are left still lie end to end, and the last
/// rows of what the parts of an object were.
pub(crate) async fn drop_all(tx: &mut Tx<'_>, owner: &Uuid) -> Result<()> {
    let writes = drop_all_writes(owner, tx.garbage_not_before_ms());
    tx.execute_all(&writes).await?;
    Ok(())
}

/// Removes all that an owner has, or as much as one transaction may and leaves the rest to the release queue.
pub(crate) async fn drop_or_queue(tx: &mut Tx<'_>, owner: &Uuid, place: Place<'_>) -> Result<()> {
    let mut writes = Writes::new();
    let dropped = Dropped::add(&mut writes, owner, tx.garbage_not_before_ms());
    let mut changed = tx.execute_batch(&writes).await?;
    dropped.queue_rest(tx, &mut changed, place).await
}

/// The statements of [`drop_all`].
fn drop_all_writes(owner: &Uuid, not_before_ms: u64) -> [Statement<'_>; 3] {
    slices::remove_last(owner, ROWS_AT_ONCE, not_before_ms)
}
