//! Queries for the leases on background tasks.

use holdfast_metadata_macros::query;
use uuid::Uuid;

use crate::cluster::lease::{LeaseResponse, WorkerLease};
use crate::error::Result;
use crate::sql::{Row, Tx, values};

/// A lease's row, without the lease's name.
pub(crate) struct LeaseRow {
    pub(crate) generation: u64,
    pub(crate) holder: Uuid,
    pub(crate) holder_name: String,
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
}

impl LeaseRow {
    /// Builds the response for a process that is refused the lease.
    pub(crate) fn refusal(self, now_ms: u64) -> LeaseResponse {
        LeaseResponse::Theirs {
            holder_name: self.holder_name,
            since_ms: self.since_ms,
            left_ms: self.until_ms.saturating_sub(now_ms),
        }
    }
}

/// Reads the fields of a `LeaseRow`, starting at column `first`.
pub(crate) fn read_lease(row: &Row, first: usize) -> Result<LeaseRow> {
    Ok(LeaseRow {
        generation: row.number(first)?,
        holder: row.uuid(first + 1)?,
        holder_name: row.text(first + 2)?,
        since_ms: row.number(first + 3)?,
        until_ms: row.number(first + 4)?,
    })
}

/// Returns all leases, including ended ones, in name order.
#[query]
pub async fn worker_leases(tx: &mut Tx<'_>) -> Result<Vec<WorkerLease>> {
    let rows = tx
        .fetch(
            "SELECT name, generation, holder, holder_name, since_ms, until_ms \
             FROM worker_leases ORDER BY name",
            values![],
        )
        .await?;
    let now_ms = tx.database_now_ms().await?;
    rows.iter()
        .map(|row| {
            let lease = read_lease(row, 1)?;
            Ok(WorkerLease {
                name: row.text(0)?,
                generation: lease.generation,
                holder: lease.holder,
                holder_name: lease.holder_name,
                since_ms: lease.since_ms,
                left_ms: lease.until_ms.saturating_sub(now_ms),
            })
        })
        .collect()
}
