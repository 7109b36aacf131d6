//! Frees an owner's bytes: removes its references to blobs, and inserts garbage rows that schedule
//! the sweep.
//!
//! An *owner* is a version or a part, and its references are its *slices*. The *sweep* is the
//! worker that deletes unreferenced blobs after a grace period.
//!
//! Every removed reference leaves a garbage row for its blob, even if other references remain. Two
//! transactions that remove the last two references concurrently can't see each other, so the sweep
//! decides whether the blob is unused.
//!
//! A version or part may have tens of thousands of references, and on SQLite every other write
//! waits for the transaction that removes them. One transaction therefore removes at most
//! [`ROWS_AT_ONCE`], and leaves the rest to the *release queue* (`uploads/release.rs`), which a
//! worker processes in small batches. Meanwhile the owner is invisible to clients and is not
//! counted in the bucket's totals, but some of its blobs are still referenced.

use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::error::Result;
use crate::model::Bucket;
use crate::objects::versions::slices;
use crate::regions::fallbacks;
use crate::snapshots::kept;
use crate::sql::{CountHandle, Counts, Statement, Tx, Writes};
use crate::uploads::release::{self, KeyOrigin};

/// Maximum number of an owner's references that one transaction removes. That takes SQLite's writer
/// about 50 ms.
pub(crate) const ROWS_AT_ONCE: u64 = 250;

/// Handles to the statements in a batch that remove an owner's rows. Each statement affects at most
/// [`ROWS_AT_ONCE`] rows.
pub(crate) struct SliceRemoval {
    owner: Uuid,
    counts: [CountHandle; 3],
}

impl SliceRemoval {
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
        row_counts: &mut Counts,
        key_origin: KeyOrigin<'_>,
    ) -> Result<()> {
        let counts = self.counts.map(|count| row_counts.take(count));
        if counts.iter().any(|rows| *rows >= ROWS_AT_ONCE) {
            release::queue_rest(tx, &self.owner, key_origin).await?;
        }
        Ok(())
    }
}

/// How the bytes of a removed version are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// This transaction frees them.
    Now,
    /// The bytes are queued for release, as one part of an upload in the release queue. This is for
    /// transactions that remove many versions.
    Queued { upload: Uuid, part_number: u32 },
    /// The overwritten version keeps them until the new version has been copied to the other
    /// regions.
    Fallback,
    /// The version keeps them until no snapshot or other past state of the bucket needs it.
    Kept,
}

impl Disposal {
    /// Returns the disposal to use in `bucket`. If the bucket has history (snapshots), the bytes
    /// are kept, and the history worker frees them later. `Fallback` is left unchanged, and its
    /// bytes pass to the history once the other regions have the new version.
    pub(super) fn within(self, bucket: &Bucket) -> Self {
        let is_kept = bucket.mode.has_history() && !mutant::active(Mutant::FreeSnapshotBytes);
        if is_kept && self != Self::Fallback {
            Self::Kept
        } else {
            self
        }
    }

    /// Returns the statement that transfers the version's slices to the release queue, the history
    /// or a fallback. Returns `None` if the slices are freed now.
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

/// Removes an owner's references and object part rows, up to the limit for one transaction. It
/// starts at the end, so that the remaining slices stay contiguous.
pub(crate) async fn drop_all(tx: &mut Tx<'_>, owner: &Uuid) -> Result<()> {
    let writes = drop_all_writes(owner, tx.garbage_not_before_ms());
    tx.execute_all(&writes).await?;
    Ok(())
}

/// Removes an owner's rows up to the limit for one transaction, and leaves any others to the
/// release queue.
pub(crate) async fn drop_or_queue(
    tx: &mut Tx<'_>,
    owner: &Uuid,
    key_origin: KeyOrigin<'_>,
) -> Result<()> {
    let mut writes = Writes::new();
    let dropped = SliceRemoval::add(&mut writes, owner, tx.garbage_not_before_ms());
    let mut row_counts = tx.execute_batch(&writes).await?;
    dropped.queue_rest(tx, &mut row_counts, key_origin).await
}

/// The statements of [`drop_all`].
fn drop_all_writes(owner: &Uuid, not_before_ms: u64) -> [Statement<'_>; 3] {
    slices::remove_last(owner, ROWS_AT_ONCE, not_before_ms)
}
