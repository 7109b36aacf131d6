//! The commands and queries that store restore points in the database.
//!
//! A *restore point* is a state that PostgreSQL has lost, for example by a rollback, but that the
//! journal on the drives still has. Until the operator has chosen between that state and the
//! database, the point is *open*, and the row `reconcile_pending` of `meta` stops all deletion of
//! object data.
//!
//! The list of all points, the [`Ledger`], is one JSON row of the table `meta`. Each write of the
//! ledger also updates two other rows.
//!
//! The first is a placeholder in the table `backups`, which exists while any point is kept. Deleted
//! objects keep their data on the drives if an unexpired backup was taken before the deletion. The
//! placeholder claims to be a backup taken at time 0, so it protects all deleted data. That also
//! works for processes of older releases, which know backups but not restore points. The point's
//! real time would not be enough: an object that this database deleted before then may still exist
//! in the lost state, whose history has diverged.
//!
//! The second is the row `holds_writes` of `meta`. It makes gateways refuse writes while the
//! operator may still return to a much newer state, which would discard those writes.

use std::collections::BTreeSet;

use holdfast_metadata_macros::{command, query};
use uuid::Uuid;

use super::ledger::{Break, DriveEvidence, Ledger};
use super::{Hold, NewEpoch, RestorePoint, Truncation};
use crate::cleanup::horizon;
use crate::cluster::marks::commands::{lock_epoch_if_current, set, set_reconcile_pending};
use crate::cluster::marks::queries::epoch;
use crate::engine::apply::json;
use crate::error::Result;
use crate::recovery::row_journal::{RegionJournal, state};
use crate::sql::{Tx, values};
use crate::usage::note_lost_reads;

/// The id of the placeholder row in `backups`.
pub(crate) const BACKUP_ROW_ID: Uuid = Uuid::max();
/// The row of `meta` that says when the most recently restored backup was taken.
pub(crate) const RESTORED_ROW: &str = "restored_state_ms";
/// The row of `meta` that records that PostgreSQL's leader replicates only asynchronously, so that
/// a failover may lose commits. Its value is the leader's PostgreSQL timeline, or [`PROMOTED`].
pub(crate) const ASYNCHRONOUS_ROW: &str = "asynchronous_standby";
/// The value of `ASYNCHRONOUS_ROW` after such a failover, while S3 requests are refused. See
/// [`super::Hold::Promoted`].
pub(crate) const PROMOTED: &str = "promoted";
/// The row of `meta` with the [`Ledger`].
pub(crate) const LEDGER_ROW: &str = "restore_points";

/// The SQL condition that the database has no drives yet. It is then new, or replaces a lost one.
macro_rules! is_empty {
    () => {
        "NOT EXISTS (SELECT 1 FROM drives)"
    };
}
pub(crate) use is_empty;

pub(crate) async fn read(tx: &mut Tx<'_>) -> Result<Ledger> {
    let sql = "SELECT (SELECT value FROM meta WHERE name = $1), (SELECT COUNT(*) FROM meta WHERE name = 'reconcile_pending')";
    let mut ledger = Ledger::default();
    if let Some(row) = tx.fetch_one(sql, values![LEDGER_ROW]).await? {
        ledger = row.optional_json(0)?.unwrap_or_default();
        ledger.is_pending = row.truth(1)?;
    }
    ledger.now_ms = tx.trusted_ms();
    ledger.lead_ms = tx.now_ms().saturating_sub(ledger.now_ms);
    Ok(ledger)
}

/// The points that are kept, oldest first.
#[query]
pub async fn restore_points(tx: &mut Tx<'_>) -> Result<Vec<RestorePoint>> {
    Ok(read(tx).await?.kept())
}

/// Each region whose drives can't recover a point, with that point's name.
#[query]
pub async fn incomplete_restore_points(tx: &mut Tx<'_>) -> Result<BTreeSet<(String, String)>> {
    Ok(read(tx).await?.incomplete)
}

/// Reads the hold from the database.
#[query]
pub async fn current_hold(tx: &mut Tx<'_>) -> Result<Option<Hold>> {
    Ok(epoch(tx).await?.and_then(|it| it.hold))
}

/// Locks the ledger's row, creating it if necessary, and reads the ledger.
async fn lock(tx: &mut Tx<'_>) -> Result<Ledger> {
    let sql = "INSERT INTO meta (name, value) VALUES ($1, '{}') ON CONFLICT (name) DO UPDATE SET value = meta.value";
    tx.execute(sql, values![LEDGER_ROW]).await?;
    read(tx).await
}

/// Stores the ledger, and updates `holds_writes` and the placeholder in `backups` to match.
async fn write(tx: &mut Tx<'_>, ledger: &Ledger) -> Result<()> {
    set(tx, LEDGER_ROW, &json(ledger)?).await?;
    set(tx, "holds_writes", &ledger.holds_writes().to_string()).await?;
    let Some(expires_ms) = ledger.kept().iter().map(|it| it.expires_ms).max() else {
        return tx
            .execute(
                "DELETE FROM backups WHERE backup_id = $1",
                values![&BACKUP_ROW_ID],
            )
            .await
            .map(drop);
    };
    let sql = "INSERT INTO backups (backup_id, taken_ms, expires_ms, place, bytes) VALUES ($1, 0, $2, 'restore points', 0) \
               ON CONFLICT (backup_id) DO UPDATE SET expires_ms = excluded.expires_ms";
    tx.execute(sql, values![&BACKUP_ROW_ID, expires_ms])
        .await
        .map(drop)
}

/// Records the time of the database's state and its last journal segments, just before the database
/// begins a new epoch (a number that rises with each restore or rollback).
/// [`crate::Metadata::update_restore_points`] later compares this record with the journal, and
/// creates a point if the journal has a newer state.
///
/// Does nothing if `new.epoch` and `new.claim` are outdated, because another process has already
/// recorded a later step of the change of epoch. Only for PostgreSQL.
#[command]
pub async fn note_new_epoch(tx: &mut Tx<'_>, new: NewEpoch) -> Result<()> {
    if !lock_epoch_if_current(tx, new.epoch, new.claim).await? {
        return Ok(());
    }
    let mut ledger = lock(tx).await?;
    let sql = "SELECT CAST(value AS BIGINT) FROM meta WHERE name = $1";
    let restored_ms = tx.number_or_zero(sql, values![RESTORED_ROW]).await?;
    let journals = state::all(tx).await?;
    let seconds = match &ledger.last_break {
        Some(last_break) if last_break.claimant == new.epoch.id => last_break.seconds,
        _ => ledger.next_break_seconds(),
    };
    ledger.last_break = Some(Break {
        claimant: new.epoch.id,
        seconds,
        new_epoch: new.number,
        is_rollback: new.is_rollback,
        state_ms: new.marked_ms.max(restored_ms),
        heads: journals.iter().filter_map(RegionJournal::head).collect(),
    });
    write(tx, &ledger).await
}

/// Records a restore point for a truncation, and returns whether it is new.
pub(crate) async fn note_truncation(tx: &mut Tx<'_>, truncation: Truncation) -> Result<bool> {
    let mut ledger = lock(tx).await?;
    let is_new = ledger.add_truncation(&truncation);
    if is_new {
        set_reconcile_pending(tx).await?;
        write(tx, &ledger).await?;
    }
    Ok(is_new)
}

/// Creates a restore point at the end of this region's journal, and stops all deletion. Call this
/// when a test replay of that journal (a *drill*) has found rows that the database lacks. Only for
/// PostgreSQL.
#[command]
pub async fn note_lost_rows(tx: &mut Tx<'_>) -> Result<()> {
    let mut ledger = lock(tx).await?;
    let journal = state::all(tx)
        .await?
        .into_iter()
        .find(|it| it.region == tx.region);
    if let Some(head) = journal.and_then(|it| it.head())
        && ledger.add_drill(head)
    {
        set_reconcile_pending(tx).await?;
        write(tx, &ledger).await?;
    }
    Ok(())
}

/// Replaces the list of points that this region's drives can't recover with `names`.
#[command]
pub async fn note_incomplete_restore_points(tx: &mut Tx<'_>, names: &[String]) -> Result<()> {
    let region = tx.region.to_string();
    let mut ledger = lock(tx).await?;
    ledger.incomplete.retain(|it| it.0 != region);
    ledger
        .incomplete
        .extend(names.iter().map(|it| (region.clone(), it.clone())));
    write(tx, &ledger).await
}

/// Updates the points from what was found on the drives, and returns them.
pub(crate) async fn update(tx: &mut Tx<'_>, evidence: DriveEvidence) -> Result<Vec<RestorePoint>> {
    let mut ledger = lock(tx).await?;
    ledger.update(&evidence);
    write(tx, &ledger).await?;
    Ok(ledger.points)
}

/// Records that the operator continues with the database as it is, so that deletion can resume.
/// `discarded_names` are the points whose loss the operator explicitly accepts. Returns the points
/// that were open, or `None` if the database was not waiting for a confirmation.
///
/// # Errors
/// `Conflict` if `discarded_names` has an unknown point, or lacks an open one whose loss may be
/// large.
#[command]
pub async fn confirm_discarding(
    tx: &mut Tx<'_>,
    discarded_names: &[String],
) -> Result<Option<Vec<RestorePoint>>> {
    let Some(pending_since_ms) = horizon::reconcile_pending(tx).await? else {
        return Ok(None);
    };
    let mut ledger = lock(tx).await?;
    let discarded = ledger.confirm(discarded_names)?;
    note_lost_reads(tx, pending_since_ms).await?;
    tx.execute(
        "DELETE FROM meta WHERE name = 'reconcile_pending' OR (name = $1 AND value = $2)",
        values![ASYNCHRONOUS_ROW, PROMOTED],
    )
    .await?;
    write(tx, &ledger).await?;
    Ok(Some(discarded))
}

/// Keeps a point for at least `keep_ms` from now.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn extend_restore_point(
    tx: &mut Tx<'_>,
    name: &str,
    keep_ms: u64,
) -> Result<RestorePoint> {
    let mut ledger = lock(tx).await?;
    let point = ledger.extend(name, keep_ms)?;
    write(tx, &ledger).await.map(|()| point)
}

/// Ends a point, so that its data may be deleted.
///
/// # Errors
/// `Conflict` while it is open; `NotFound`.
#[command]
pub async fn release_restore_point(tx: &mut Tx<'_>, name: &str) -> Result<RestorePoint> {
    let mut ledger = lock(tx).await?;
    // A process of an older release may have taken the operator's confirmation without updating the
    // ledger. Close the points that were left open that way.
    ledger.update(&DriveEvidence::default());
    let point = ledger.release(name)?;
    write(tx, &ledger).await.map(|()| point)
}

/// Returns the first storage node that was found with drives of another cluster, as long as this
/// database has no drives. Such a node suggests that this database is the empty replacement of a
/// lost one.
#[query]
pub async fn used_node(tx: &mut Tx<'_>) -> Result<Option<String>> {
    let sql = concat!(
        "SELECT value FROM meta WHERE name = 'used_node' AND ",
        is_empty!()
    );
    tx.fetch_one(sql, values![])
        .await?
        .map(|row| row.text(0))
        .transpose()
}

/// Sets [`crate::Metadata::used_node`].
#[command]
pub async fn note_used_node(tx: &mut Tx<'_>, node: &str) -> Result<()> {
    let sql = concat!(
        "INSERT INTO meta (name, value) SELECT 'used_node', $1 WHERE ",
        is_empty!(),
        " ON CONFLICT (name) DO NOTHING"
    );
    tx.execute(sql, values![node]).await.map(drop)
}

/// Clears [`crate::Metadata::used_node`] if it is this node.
#[command]
pub async fn forget_used_node(tx: &mut Tx<'_>, node: &str) -> Result<()> {
    let sql = "DELETE FROM meta WHERE name = 'used_node' AND value = $1";
    tx.execute(sql, values![node]).await.map(drop)
}
