//! Stores the [`Ledger`] of restore points as a row of `meta`, together with two rows derived from
//! it. A *restore point* is a state that PostgreSQL has lost, for example by a rollback, but that
//! the journal on the drives still has.
//!
//! The first is a row of `backups` with the earliest possible time, so that older releases delete
//! nothing either. A later time would be wrong, because this database's garbage may be live in a
//! state that diverged from it. The second row blocks writes.

use holdfast_metadata_macros::{command, query};
use holdfast_types::Region;
use uuid::Uuid;

use super::ledger::{Break, Evidence, Ledger};
use super::{NewEpoch, RestorePoint, Truncation};
use crate::cleanup::horizon;
use crate::cluster::marks::commands::{await_reconcile, lock_if, set};
use crate::engine::apply::json;
use crate::error::Result;
use crate::recovery::row_journal::{RegionJournal, state};
use crate::sql::{Tx, values};

/// The id of the row in `backups`.
pub(crate) const BACKUP_ROW_ID: Uuid = Uuid::max();
/// The row of `meta` with the time of the state that was last restored.
pub(crate) const RESTORED_ROW: &str = "restored_state_ms";
/// The row of `meta` with the timeline that has only asynchronous standbys, or with [`PROMOTED`].
pub(crate) const ASYNCHRONOUS_ROW: &str = "asynchronous_standby";
/// The value of `ASYNCHRONOUS_ROW` during [`super::Hold::Promoted`].
pub(crate) const PROMOTED: &str = "promoted";
pub(crate) const LEDGER_ROW: &str = "restore_points";

/// The condition of [`super::Hold::NoDrives`].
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

async fn lock(tx: &mut Tx<'_>) -> Result<Ledger> {
    let sql = "INSERT INTO meta (name, value) VALUES ($1, '{}') ON CONFLICT (name) DO UPDATE SET value = meta.value";
    tx.execute(sql, values![LEDGER_ROW]).await?;
    read(tx).await
}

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

/// Records the database's state for [`crate::Metadata::update_restore_points`], unless its claim
/// has changed. Only for PostgreSQL.
#[command]
pub async fn note_new_epoch(tx: &mut Tx<'_>, new: NewEpoch) -> Result<()> {
    if !lock_if(tx, new.epoch, new.claim).await? {
        return Ok(());
    }
    let mut ledger = lock(tx).await?;
    let sql = "SELECT CAST(value AS BIGINT) FROM meta WHERE name = $1";
    let restored_ms = tx.number_or_zero(sql, values![RESTORED_ROW]).await?;
    let journals = state::all(tx).await?;
    let seconds = match &ledger.last_break {
        Some(same) if same.claimant == new.epoch.id => same.seconds,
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
        await_reconcile(tx).await?;
        write(tx, &ledger).await?;
    }
    Ok(is_new)
}

pub(crate) async fn note_lost_rows(tx: &mut Tx<'_>, region: Region) -> Result<()> {
    let mut ledger = lock(tx).await?;
    let journal = state::all(tx)
        .await?
        .into_iter()
        .find(|it| it.region == region);
    if let Some(head) = journal.and_then(|it| it.head())
        && ledger.add_drill(head)
    {
        await_reconcile(tx).await?;
        write(tx, &ledger).await?;
    }
    Ok(())
}

pub(crate) async fn note_incomplete(
    tx: &mut Tx<'_>,
    region: String,
    names: Vec<String>,
) -> Result<()> {
    let mut ledger = lock(tx).await?;
    ledger.incomplete.retain(|it| it.0 != region);
    ledger
        .incomplete
        .extend(names.into_iter().map(|it| (region.clone(), it)));
    write(tx, &ledger).await
}

pub(crate) async fn update(tx: &mut Tx<'_>, evidence: Evidence) -> Result<Vec<RestorePoint>> {
    let mut ledger = lock(tx).await?;
    ledger.update(&evidence);
    write(tx, &ledger).await?;
    Ok(ledger.points)
}

/// Ends the wait after a restore, and accepts the loss of the `named` points. Returns the points
/// that were open, or `None` if the database was not waiting.
///
/// # Errors
/// `Conflict` if a point must be named.
#[command]
pub async fn confirm_discarding(
    tx: &mut Tx<'_>,
    named: &[String],
) -> Result<Option<Vec<RestorePoint>>> {
    if horizon::reconcile_pending(tx).await?.is_none() {
        return Ok(None);
    }
    let mut ledger = lock(tx).await?;
    let discarded = ledger.confirm(named)?;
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
    // An older release may have confirmed the database.
    ledger.update(&Evidence::default());
    let point = ledger.release(name)?;
    write(tx, &ledger).await.map(|()| point)
}

/// While the database is empty: the first node that was found with drives of another cluster.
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
