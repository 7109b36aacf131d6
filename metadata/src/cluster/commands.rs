//! Adds and removes storage nodes, and records the heartbeats of processes.

use holdfast_metadata_macros::command;
use uuid::Uuid;

use crate::cluster::master_keys::wrapping_key;
use crate::cluster::{ClusterProcess, MasterKeysInUse, ReadsReport, StorageNode};
use crate::error::Result;
use crate::objects::locks::Lock;
use crate::sql::{Reads, Statement, Tx, values};

/// Adds or updates a node.
#[command]
pub async fn put_node(tx: &mut Tx<'_>, node: StorageNode) -> Result<()> {
    let detail = crate::engine::apply::json(&node)?;
    tx.execute(
        "INSERT INTO nodes (name, detail) VALUES ($1, $2) \
         ON CONFLICT (name) DO UPDATE SET detail = excluded.detail",
        values![&node.name, &detail],
    )
    .await?;
    Ok(())
}

/// Removes a node, and returns whether it existed. None of its drives may still be in use.
#[command]
pub async fn remove_node(tx: &mut Tx<'_>, name: &str) -> Result<bool> {
    let removed = tx
        .execute("DELETE FROM nodes WHERE name = $1", values![name])
        .await?;
    Ok(removed > 0)
}

/// Records a process's heartbeat and master keys, and removes processes that have sent none for a
/// day. Returns the keys in use, and whether the wrapping key should change
/// ([`wrapping_key::decide_wrapping_key`]).
pub(crate) async fn announce(
    tx: &mut Tx<'_>,
    process: ClusterProcess,
) -> Result<(MasterKeysInUse, bool)> {
    let detail = crate::engine::apply::json(&process)?;
    let mut lock = Reads::new();
    lock.push(Lock::wrapping_key().share());
    let (_, now_ms) = tx.fetch_batch_and_time(lock).await?;
    let renew = Statement::new(
        "INSERT INTO processes (id, detail, seen_ms) VALUES ($1, $2, $3) \
         ON CONFLICT (id) DO UPDATE SET detail = excluded.detail, seen_ms = excluded.seen_ms",
        values![&process.id, &detail, now_ms],
    );
    let delete_silent = Statement::new(
        "DELETE FROM processes WHERE seen_ms < $1 AND id <> $2",
        values![
            now_ms.saturating_sub(SILENT_PROCESS_RETENTION_MS),
            &process.id
        ],
    );
    tx.execute_all(&[renew, delete_silent]).await?;
    let inventory = wrapping_key::KeyInventory::read(tx).await?;
    inventory.note_unshared(tx).await?;
    Ok((
        inventory.for_process(&process),
        inventory.replacement().is_some(),
    ))
}

/// Records the reads in progress of a gateway. To be called after each [`Metadata::announce`].
#[command]
pub async fn report_reads(tx: &mut Tx<'_>, gateway: Uuid, report: ReadsReport) -> Result<()> {
    let report = crate::engine::apply::json(&report)?;
    tx.execute(
        "UPDATE processes SET reads = $2 WHERE id = $1",
        values![&gateway, &report],
    )
    .await?;
    Ok(())
}

/// Checks that PostgreSQL commits a write of this registered process. No value changes.
///
/// It takes the table lock that every object write needs, and rewrites the process's own row. That
/// table is left out of the metadata's backup journal, so probes add nothing to the journal.
///
/// # Errors
/// The error that a write would get.
#[command]
pub async fn probe_write(tx: &mut Tx<'_>, process: Uuid) -> Result<()> {
    tx.execute("LOCK TABLE versions IN ROW EXCLUSIVE MODE", values![])
        .await?;
    tx.execute(
        "UPDATE processes SET seen_ms = seen_ms WHERE id = $1",
        values![&process],
    )
    .await?;
    Ok(())
}

/// Removes the record of a process that is stopping.
#[command]
pub async fn leave(tx: &mut Tx<'_>, process: Uuid) -> Result<()> {
    tx.execute("DELETE FROM processes WHERE id = $1", values![&process])
        .await?;
    Ok(())
}

/// How long a silent process stays listed. A day lets an operator see which process died overnight.
const SILENT_PROCESS_RETENTION_MS: u64 = 24 * 3600 * 1000;
