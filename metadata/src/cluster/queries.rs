//! Queries for the cluster's storage nodes and processes.

use holdfast_metadata_macros::query;

use crate::cluster::{ClusterProcess, GatewayReads, ProcessHeartbeat, ProcessRole, StorageNode};
use crate::error::Result;
use crate::sql::{Reads, Row, Statement, Tx, values};

/// The storage nodes, by name.
#[query]
pub async fn nodes(tx: &mut Tx<'_>) -> Result<Vec<StorageNode>> {
    let rows = tx
        .fetch("SELECT detail FROM nodes ORDER BY name", values![])
        .await?;
    rows.iter().map(|row| row.json(0)).collect()
}

/// The processes that were seen within a day.
#[query]
pub async fn processes(tx: &mut Tx<'_>) -> Result<Vec<ProcessHeartbeat>> {
    let mut reads = Reads::new();
    let rows = reads.add(Statement::new(PROCESSES, &[]));
    let (mut fetched, now_ms) = tx.fetch_batch_and_time(reads).await?;
    read_processes(&fetched.take(rows), now_ms)
}

/// Checks that object versions can be read, by looking up a version that does not exist.
///
/// # Errors
/// The error that a read would get.
#[query]
pub async fn probe_read(tx: &mut Tx<'_>) -> Result<()> {
    let uid = uuid::Uuid::nil();
    tx.fetch("SELECT size FROM versions WHERE uid = $1", values![&uid])
        .await?;
    Ok(())
}

pub(crate) const PROCESSES: &str = "SELECT detail, seen_ms FROM processes ORDER BY id";

/// Reads the rows of [`PROCESSES`].
pub(crate) fn read_processes(rows: &[Row], now_ms: u64) -> Result<Vec<ProcessHeartbeat>> {
    rows.iter()
        .map(|row| {
            Ok(ProcessHeartbeat {
                process: row.json(0)?,
                seen_ms_ago: now_ms.saturating_sub(row.number(1)?),
            })
        })
        .collect()
}

/// Returns the last report of running reads from each gateway that was seen within a day.
#[query]
pub async fn gateway_reads(tx: &mut Tx<'_>) -> Result<Vec<GatewayReads>> {
    let rows = tx
        .fetch(
            "SELECT detail, reads, seen_ms FROM processes ORDER BY id",
            values![],
        )
        .await?;
    let mut gateways = Vec::new();
    for row in rows {
        if row.json::<ClusterProcess>(0)?.role == ProcessRole::Gateway {
            gateways.push(GatewayReads {
                report: row.optional_json(1)?,
                seen_ms_ago: tx.now_ms().saturating_sub(row.number(2)?),
            });
        }
    }
    Ok(gateways)
}
