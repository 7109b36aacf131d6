//! Converts PostgreSQL's change log for the embedded database.
//!
//! PostgreSQL orders the log by transaction, and by number within a transaction. The embedded
//! database orders it by number alone, and each new row has a higher number than all earlier rows.
//! The rows are therefore renumbered in log order, above all numbers ever allocated. Every stored
//! position in the log is adjusted to match.
//!
//! A move to PostgreSQL needs no conversion, because transaction 0 sorts before all of its
//! transactions.

use sqlx::SqliteConnection;

/// The conversion statements. `$1` is the highest number that was ever allocated.
const STEPS: [&str; 7] = [
    // The cursors of change feeds are no longer valid.
    "DELETE FROM change_consumers WHERE name LIKE 'feed/%' AND $1 >= 0",
    // Move each consumer's cursor so that the same rows are before it.
    "UPDATE change_consumers SET transaction_id = 0, change_number = $1 + (SELECT COUNT(*) FROM changes \
     WHERE (changes.transaction_id, changes.change_number) <= \
     (change_consumers.transaction_id, change_consumers.change_number))",
    "UPDATE notifications SET until_transaction = 0, until_number = $1 + 1 + (SELECT COUNT(*) \
     FROM changes WHERE (changes.transaction_id, changes.change_number) < \
     (notifications.until_transaction, notifications.until_number)) \
     WHERE until_transaction IS NOT NULL",
    "INSERT INTO temp.log_order (was, now) SELECT change_number, \
     $1 + ROW_NUMBER() OVER (ORDER BY transaction_id, change_number) FROM changes",
    // Dead letters (events that a webhook refused) follow their change's new number. Most are for
    // changes that were trimmed from the log. Those keep their number, and so sort before all
    // remaining rows.
    "UPDATE OR IGNORE dead_letters SET transaction_id = 0, change_number = COALESCE((SELECT now \
     FROM temp.log_order WHERE was = dead_letters.change_number), change_number) WHERE $1 >= 0",
    "UPDATE changes SET transaction_id = 0, change_number = \
     (SELECT now FROM temp.log_order WHERE was = changes.change_number) WHERE $1 >= 0",
    "UPDATE sqlite_sequence SET seq = $1 + (SELECT COUNT(*) FROM changes) WHERE name = 'changes'",
];

/// Renumbers the change log, in the current transaction of `connection`.
pub(super) async fn renumber(connection: &mut SqliteConnection) -> Result<(), sqlx::Error> {
    let highest: i64 = sqlx::query_scalar(
        "SELECT MAX((SELECT COALESCE(MAX(seq), 0) FROM sqlite_sequence WHERE name = 'changes'), \
         (SELECT COALESCE(MAX(change_number), 0) FROM changes))",
    )
    .fetch_one(&mut *connection)
    .await?;
    sqlx::raw_sql("CREATE TEMP TABLE log_order (was INTEGER PRIMARY KEY, now INTEGER NOT NULL)")
        .execute(&mut *connection)
        .await?;
    for step in STEPS {
        sqlx::query(step)
            .bind(highest)
            .execute(&mut *connection)
            .await?;
    }
    sqlx::raw_sql(
        "DROP TABLE temp.log_order; UPDATE heads SET last_transaction = 0 WHERE last_transaction <> 0",
    )
    .execute(connection)
    .await
    .map(drop)
}
