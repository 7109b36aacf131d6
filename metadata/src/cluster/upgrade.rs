//! Finishes an upgrade: raises `oldest_binary` to this release once the last older process has
//! stopped.
//!
//! Features that the previous release would mishandle wait for [`is_upgraded`]. From then on, that
//! release refuses to open the store.

use holdfast_metadata_macros::query;
use holdfast_types::release::{CURRENT_RELEASE, at_least};

use super::queries;
use crate::error::Result;
use crate::objects::locks::Lock;
use crate::sql::{Tx, values};

/// How long an older process counts as running after its last report, unless it stopped cleanly. A
/// silent process may only be hung.
pub(crate) const SILENT_PROCESS_TIMEOUT_MS: u64 = 3_600_000;

/// The oldest release that can start with this store.
#[query]
pub async fn oldest_release(tx: &mut Tx<'_>) -> Result<String> {
    let sql = "SELECT value FROM meta WHERE name = 'oldest_binary'";
    let row = tx.fetch_one(sql, values![]).await?;
    Ok(row.map(|row| row.text(0)).transpose()?.unwrap_or_default())
}

/// Returns whether older releases are locked out. Features that they would mishandle wait for
/// this.
#[query]
pub async fn is_upgraded(tx: &mut Tx<'_>) -> Result<bool> {
    Ok(at_least(&oldest_release(tx).await?, CURRENT_RELEASE))
}

/// Locks older releases out, unless one of their processes may still run. Returns whether they are
/// locked out.
pub(crate) async fn finish_upgrade(tx: &mut Tx<'_>) -> Result<bool> {
    // Processes register under this lock. So an older process that is starting is either seen here,
    // or registers afterwards. In that case a trigger on `processes` (schema 22) refuses it.
    tx.run_sequentially(&[Lock::wrapping_key().exclusive()])
        .await?;
    if is_upgraded(tx).await? {
        return Ok(true);
    }
    let mut older = queries::processes(tx).await?;
    older.retain(|heartbeat| !at_least(&heartbeat.process.version, CURRENT_RELEASE));
    if older
        .iter()
        .any(|heartbeat| heartbeat.seen_ms_ago < SILENT_PROCESS_TIMEOUT_MS)
    {
        return Ok(false);
    }
    // Delete the rows of the older processes. If they got into a backup, the same trigger would
    // refuse them during its restore.
    for heartbeat in older {
        let sql = "DELETE FROM processes WHERE id = $1";
        tx.execute(sql, values![&heartbeat.process.id]).await?;
    }
    let sql = "UPDATE meta SET value = $1 WHERE name = 'oldest_binary'";
    tx.execute(sql, values![CURRENT_RELEASE]).await?;
    Ok(true)
}
