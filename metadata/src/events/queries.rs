//! Queries for notification rules and the cursors of change log consumers.

use holdfast_metadata_macros::query;

use crate::error::{MetadataError, Result};
use crate::events::change_log::read_consumer;
use crate::events::{Backlog, ChangeConsumer, NotificationRule, Notifications, TestMessage};
use crate::handle::MAX_ROWS;
use crate::model::{BucketId, ChangeCursor};
use crate::sql::{Row, Tx, values};

/// Returns a bucket's notification rules.
#[query]
pub async fn notifications(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Vec<NotificationRule>> {
    let row = tx
        .fetch_one(
            "SELECT rules FROM notifications WHERE notification_number = \
             (SELECT notification FROM buckets WHERE bucket_id = $1)",
            values![bucket.0],
        )
        .await?;
    Ok(row.map(|row| row.json(0)).transpose()?.unwrap_or_default())
}

/// The current rules of each bucket that has any.
#[query]
pub async fn all_notifications(tx: &mut Tx<'_>) -> Result<Vec<Notifications>> {
    let sql = "SELECT buckets.name, notifications.rules FROM buckets \
               JOIN notifications ON notification_number = buckets.notification ORDER BY buckets.name";
    let rows = tx.fetch(sql, values![]).await?;
    rows.iter().map(read_notifications).collect()
}

/// Returns the rules with the number that a row of the change log carries. Numbered rules never
/// change.
///
/// Replaced rules are kept until the last change that refers to them is trimmed from the log.
#[query]
pub async fn numbered_notifications(tx: &mut Tx<'_>, number: u64) -> Result<Option<Notifications>> {
    let row = tx
        .fetch_one(
            "SELECT bucket_name, rules FROM notifications WHERE notification_number = $1",
            values![number],
        )
        .await?;
    row.as_ref().map(read_notifications).transpose()
}

fn read_notifications(row: &Row) -> Result<Notifications> {
    Ok(Notifications {
        bucket_name: row.text(0)?,
        rules: row.json(1)?,
    })
}

/// Returns a consumer of the change log, with its position.
#[query]
pub async fn change_consumer(tx: &mut Tx<'_>, name: &str) -> Result<Option<ChangeConsumer>> {
    let row = tx
        .fetch_one(
            "SELECT name, transaction_id, change_number, skipped, skipped_ms \
             FROM change_consumers WHERE name = $1",
            values![name],
        )
        .await?;
    row.as_ref().map(read_consumer).transpose()
}

/// Measures the backlog of changes after a cursor, reading at most `limit` rows.
#[query]
pub async fn change_backlog(tx: &mut Tx<'_>, after: ChangeCursor, limit: usize) -> Result<Backlog> {
    let limit = limit.min(MAX_ROWS);
    let row = tx
        .fetch_one(
            "SELECT COUNT(CASE WHEN notification <> 0 THEN 1 END), COUNT(*), \
             MIN(CASE WHEN notification <> 0 THEN at_ms END) FROM \
             (SELECT notification, at_ms FROM changes \
             WHERE (transaction_id, change_number) > ($1, $2) \
             ORDER BY transaction_id, change_number LIMIT $3) AS ahead",
            values![after.transaction, after.number, limit],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no backlog".to_owned()))?;
    Ok(Backlog {
        changes: row.number(0)?,
        more: row.number(1)? >= limit as u64,
        oldest_ms: row.optional_small(2)?,
    })
}

/// Returns a webhook's pending test messages, oldest first.
#[query]
pub async fn webhook_messages(
    tx: &mut Tx<'_>,
    webhook: &str,
    limit: usize,
) -> Result<Vec<TestMessage>> {
    let limit = limit.min(MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT message_number, bucket_name, request_id, at_ms FROM webhook_messages \
             WHERE webhook = $1 ORDER BY message_number LIMIT $2",
            values![webhook, limit],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(TestMessage {
                number: row.number(0)?,
                bucket_name: row.text(1)?,
                request_id: row.text(2)?,
                at_ms: row.number(3)?,
            })
        })
        .collect()
}
