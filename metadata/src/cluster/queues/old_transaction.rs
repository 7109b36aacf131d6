//! Finds the session that keeps PostgreSQL from removing deleted rows.

use crate::error::Result;
use crate::sql::{Row, Tx, values};

/// The session with the oldest snapshot or transaction id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldestTransaction {
    /// The id of its backend process on the leader.
    pub pid: u64,
    /// The session's role.
    pub user: String,
    /// Its `application_name`, which may be empty.
    pub application: String,
    /// Age of the transaction. PostgreSQL hides it for the sessions of other roles.
    pub age_ms: Option<u64>,
    /// Number of write transactions that have begun since.
    pub later_transactions: u64,
}

/// Returns the session that retains the oldest rows.
///
/// A session with a transaction id retains rows whichever database it uses. A session with only a
/// snapshot does so only if it uses this database, or serves a standby. VACUUM retains none. A
/// snapshot appears as old as the oldest transaction that was running when it was taken. In a tie,
/// that transaction is the cause, so it is returned.
pub(crate) async fn oldest(tx: &mut Tx<'_>) -> Result<Option<OldestTransaction>> {
    let sql = "SELECT CAST(pid AS BIGINT), CAST(usename AS TEXT), COALESCE(application_name, ''), \
        CAST(abs(date_part('epoch', clock_timestamp() - xact_start)) * 1000 AS BIGINT), \
        CAST(GREATEST(age(backend_xid), age(backend_xmin), 0) AS BIGINT) FROM pg_stat_activity \
        WHERE usename IS NOT NULL AND pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum) \
        AND (backend_xid IS NOT NULL OR backend_xmin IS NOT NULL AND COALESCE(datname = current_database(), true)) \
        ORDER BY 5 DESC, age(backend_xid) DESC NULLS LAST, xact_start LIMIT 1";
    let read = |row: Row| {
        Ok(OldestTransaction {
            pid: row.number(0)?,
            user: row.text(1)?,
            application: row.text(2)?,
            age_ms: row.optional_number(3)?,
            later_transactions: row.number(4)?,
        })
    };
    tx.fetch_one(sql, values![]).await?.map(read).transpose()
}
