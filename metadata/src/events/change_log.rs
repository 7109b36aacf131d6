//! Tracks the positions of change log consumers, and trims the log.
//!
//! A row is deleted when every consumer has passed it. On PostgreSQL it must also be older than the
//! oldest running transaction, because a consumer that is being registered starts there. If a
//! consumer falls too far behind, the log is trimmed anyway, and the changes that it missed are
//! counted.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;

use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::events::{ChangeConsumer, LogBounds, TrimOutcome};
use crate::links::queue;
use crate::model::ChangeCursor;
use crate::sql::{Row, Tx, oldest_running, values};

/// Records that a consumer has processed all changes up to `cursor`. Its position never moves
/// back.
#[command]
pub async fn advance_consumer(tx: &mut Tx<'_>, consumer: &str, cursor: ChangeCursor) -> Result<()> {
    tx.execute(
        "UPDATE change_consumers SET transaction_id = $2, change_number = $3 \
         WHERE name = $1 AND (transaction_id, change_number) < ($2, $3)",
        values![consumer, cursor.transaction, cursor.number],
    )
    .await?;
    Ok(())
}

/// Deletes up to `limit` rows of the change log that all consumers have passed or that exceed its
/// bounds.
pub(crate) struct TrimChanges {
    pub(crate) bounds: LogBounds,
    pub(crate) limit: usize,
    /// A lower bound on the transaction ids of all rows.
    pub(crate) floor: u64,
}

/// The columns of a log row that trimming needs.
struct LogRowAge {
    cursor: ChangeCursor,
    at_ms: u64,
}

#[boxed]
impl Apply for TrimChanges {
    type Outcome = TrimOutcome;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<TrimOutcome> {
        let passed = self.trim_consumed(tx).await?;
        if passed >= self.limit as u64 {
            return Ok(TrimOutcome {
                passed,
                ..TrimOutcome::default()
            });
        }
        let (forced, late) = self.trim_over_limit(tx).await?;
        if passed + forced > 0 {
            delete_unused_rules(tx).await?;
        }
        Ok(TrimOutcome {
            passed,
            forced,
            late,
        })
    }
}

impl TrimChanges {
    async fn trim_consumed(&self, tx: &mut Tx<'_>) -> Result<u64> {
        // Find the lowest position that any consumer may still need. One statement reads both the
        // consumers and the oldest running transaction. So a consumer that registers afterwards
        // starts at or after this position.
        let sql = tx.dialect().pick(
            "SELECT transaction_id, change_number FROM \
             (SELECT transaction_id, change_number FROM change_consumers \
             UNION ALL SELECT 0, 9223372036854775807) AS floors \
             ORDER BY transaction_id, change_number LIMIT 1",
            concat!(
                "SELECT transaction_id, change_number FROM \
                 (SELECT transaction_id, change_number FROM change_consumers UNION ALL SELECT ",
                oldest_running!(),
                ", 0) AS floors ORDER BY transaction_id, change_number LIMIT 1"
            ),
        );
        let row = tx.fetch_one(sql, values![]).await?;
        let row = row.ok_or_else(|| MetadataError::Corrupt("no floor of changes".to_owned()))?;
        // With a join, PostgreSQL may scan the whole primary key.
        let sql = tx.dialect().pick(
            "DELETE FROM changes WHERE change_number IN (SELECT change_number FROM changes \
             WHERE transaction_id >= $4 AND (transaction_id, change_number) <= ($1, $2) \
             ORDER BY transaction_id, change_number LIMIT $3)",
            "DELETE FROM changes WHERE change_number = ANY (ARRAY(SELECT change_number FROM changes \
             WHERE transaction_id >= $4 AND (transaction_id, change_number) <= ($1, $2) \
             ORDER BY transaction_id, change_number LIMIT $3))");
        tx.execute(
            sql,
            values![row.number(0)?, row.number(1)?, self.limit, self.floor],
        )
        .await
    }

    /// Trims rows that exceed the log's size or age limit, even if consumers have not read them.
    /// Returns the number of removed rows, and the webhook consumers that missed some.
    async fn trim_over_limit(&self, tx: &mut Tx<'_>) -> Result<(u64, Vec<ChangeConsumer>)> {
        let newest = tx
            .fetch_one(
                "SELECT change_number FROM changes WHERE transaction_id >= $1 \
                 ORDER BY transaction_id DESC, change_number DESC LIMIT 1",
                values![self.floor],
            )
            .await?;
        let Some(newest) = newest else {
            return Ok((0, Vec::new()));
        };
        let keep_from = newest.number(0)?.saturating_sub(self.bounds.rows);
        let keep_since_ms = tx.trusted_ms().saturating_sub(self.bounds.age_ms);
        let sql = tx.dialect().pick(
            "SELECT transaction_id, change_number, at_ms FROM changes WHERE transaction_id >= $2 \
             ORDER BY transaction_id, change_number LIMIT $1",
            concat!(
                "SELECT transaction_id, change_number, at_ms FROM changes WHERE transaction_id >= $2 AND transaction_id < ",
                oldest_running!(),
                " ORDER BY transaction_id, change_number LIMIT $1"
            ),
        );
        let rows = tx.fetch(sql, values![self.limit, self.floor]).await?;
        let rows: Vec<LogRowAge> = rows.iter().map(read_row_age).collect::<Result<_, _>>()?;
        let is_over_limit =
            |row: &&LogRowAge| row.cursor.number < keep_from || row.at_ms < keep_since_ms;
        let Some(last) = rows.iter().take_while(is_over_limit).last() else {
            return Ok((0, Vec::new()));
        };
        queue::enqueue_mirror_changes(tx, last.cursor, self.limit).await?;
        let late = skip_consumers_to(tx, last.cursor).await?;
        let removed = tx
            .execute(
                "DELETE FROM changes WHERE (transaction_id, change_number) <= ($1, $2)",
                values![last.cursor.transaction, last.cursor.number],
            )
            .await?;
        Ok((removed, late))
    }
}

fn read_row_age(row: &Row) -> Result<LogRowAge> {
    Ok(LogRowAge {
        cursor: row.change_cursor(0)?,
        at_ms: row.number(2)?,
    })
}

/// Advances all consumers that are behind `to`, and counts the changes that each one missed.
async fn skip_consumers_to(tx: &mut Tx<'_>, to: ChangeCursor) -> Result<Vec<ChangeConsumer>> {
    let now_ms = tx.now_ms();
    let rows = tx
        .fetch(
            "UPDATE change_consumers SET skipped = skipped + (SELECT COUNT(*) FROM changes \
             WHERE changes.notification <> 0 \
             AND (changes.transaction_id, changes.change_number) > \
             (change_consumers.transaction_id, change_consumers.change_number) \
             AND (changes.transaction_id, changes.change_number) <= ($1, $2)), \
             skipped_ms = $3, transaction_id = $1, change_number = $2 \
             WHERE (transaction_id, change_number) < ($1, $2) \
             RETURNING name, transaction_id, change_number, skipped, skipped_ms",
            values![to.transaction, to.number, now_ms],
        )
        .await?;
    let mut late = rows
        .iter()
        .map(read_consumer)
        .collect::<Result<Vec<_>, _>>()?;
    // Return only the webhooks. A bucket's change feed reports the gap to its own readers.
    late.retain(|it| !it.name.starts_with(crate::snapshots::feed::CONSUMER_PREFIX));
    // Replication to other buckets recovers from a gap by comparing all keys with the destination.
    late.retain(|it| it.name != queue::CONSUMER);
    Ok(late)
}

/// Parses a consumer's row.
pub(crate) fn read_consumer(row: &Row) -> Result<ChangeConsumer> {
    Ok(ChangeConsumer {
        name: row.text(0)?,
        cursor: row.change_cursor(1)?,
        skipped: row.number(3)?,
        skipped_ms: row.optional_small(4)?,
    })
}

/// Deletes replaced notification rules that no current or future log row refers to.
async fn delete_unused_rules(tx: &mut Tx<'_>) -> Result<()> {
    tx.execute(
        "DELETE FROM notifications WHERE until_transaction IS NOT NULL AND NOT EXISTS \
         (SELECT 1 FROM changes WHERE (changes.transaction_id, changes.change_number) < \
         (notifications.until_transaction, notifications.until_number))",
        values![],
    )
    .await?;
    Ok(())
}
