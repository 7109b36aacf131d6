//! Makes the change log usable after the database was copied to another server, as by `pg_dump`.
//!
//! The log is ordered by transaction ids. If the new server's ids are lower, new changes sort
//! before every reader's position and are never read. So the existing rows get the transaction id
//! 0, which sorts before all new changes. A restore does the same. A reader may then get some
//! changes twice, and misses none.

use sqlx::{Connection as _, PgConnection};

use crate::schema;

/// Whether the database is known to have stayed on this server since it was last checked. The row
/// holds the id of the transaction that wrote it and its table's oid. A physical copy keeps both,
/// and a logical copy does not.
const IS_CHECKED: &str = "SELECT EXISTS (SELECT 1 FROM meta WHERE name = 'change_log_checked' \
     AND value = CAST(xmin AS TEXT) || ' ' || CAST(tableoid AS TEXT))";

const SET_CHECKED: &str = "INSERT INTO meta (name, value) VALUES ('change_log_checked', \
     CAST(CAST(pg_current_xact_id() AS TEXT) AS BIGINT) % 4294967296 || ' ' || \
     CAST(CAST('meta' AS regclass) AS oid)) ON CONFLICT (name) DO UPDATE SET value = excluded.value";

/// Whether a row names a transaction id that this server has not reached yet. Reads all of `heads`.
const IS_AHEAD: &str = "SELECT EXISTS (SELECT 1 FROM change_consumers \
     WHERE (transaction_id, change_number) > (next, 0)) \
     OR EXISTS (SELECT 1 FROM notifications WHERE until_transaction > next) \
     OR EXISTS (SELECT 1 FROM changes WHERE transaction_id >= next) \
     OR EXISTS (SELECT 1 FROM heads WHERE last_transaction >= next) \
     FROM (SELECT CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS TEXT) AS BIGINT) AS next) AS now";

/// Sets all stored transaction ids to 0. The change numbers alone still keep each key's changes in
/// order. Each reader's position is moved to just before the lowest number that it has not read.
/// Ending the leases makes a running worker drop the positions that it has in memory.
const REBASE: &str = "UPDATE worker_leases SET until_ms = 0, generation = generation + 1; \
     LOCK TABLE heads, changes, change_consumers, notifications IN EXCLUSIVE MODE; \
     UPDATE change_consumers AS reader SET transaction_id = 0, change_number = COALESCE(\
     (SELECT MIN(change_number) - 1 FROM changes WHERE (changes.transaction_id, changes.change_number) > \
     (reader.transaction_id, reader.change_number)), (SELECT MAX(change_number) FROM changes), 0); \
     UPDATE notifications SET until_transaction = 0, \
     until_number = (SELECT COALESCE(MAX(change_number), 0) + 1 FROM changes) WHERE until_transaction <> 0; \
     UPDATE changes SET transaction_id = 0 WHERE transaction_id <> 0; \
     UPDATE heads SET last_transaction = 0 WHERE last_transaction <> 0";

/// Lifts the connection's default settings, which are meant for short statements that use an index.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = 0; \
     SET LOCAL enable_seqscan = on";

/// Renumbers the change log if the database was copied from another server. Must be called before
/// anything is written to a new leader.
pub(super) async fn adopt(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    if is_true(IS_CHECKED, connection).await? {
        return Ok(());
    }
    let mut transaction = connection.begin_with(BEGIN).await?;
    let lock = sqlx::raw_sql(schema::ADVISORY_LOCK);
    lock.execute(&mut *transaction).await?;
    if is_true(IS_CHECKED, &mut transaction).await? {
        return transaction.rollback().await;
    }
    if is_true(IS_AHEAD, &mut transaction).await? {
        tracing::warn!(
            "the database was copied from another PostgreSQL server: renumbering its change log. \
             Webhooks may receive some events twice"
        );
        sqlx::raw_sql(REBASE).execute(&mut *transaction).await?;
    }
    sqlx::raw_sql(SET_CHECKED)
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await
}

async fn is_true(sql: &'static str, connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    sqlx::query_scalar(sql).fetch_one(connection).await
}
