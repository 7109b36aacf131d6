//! Queries for dead letters: events that a webhook kept rejecting.

use holdfast_metadata_macros::query;

use crate::error::{MetadataError, Result};
use crate::events::{DeadLetter, DeadLetterRetry, LetterCount};
use crate::handle::MAX_ROWS;
use crate::model::{BucketId, ChangeCursor};
use crate::sql::{Row, Tx, values};

/// A webhook's letters, newest first.
#[query]
pub async fn dead_letters(tx: &mut Tx<'_>, webhook: &str, limit: usize) -> Result<Vec<DeadLetter>> {
    let limit = limit.min(MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT transaction_id, change_number, bucket_id, bucket_name, key, event, body, \
             reason, at_ms, asked_ms FROM dead_letters WHERE webhook = $1 \
             ORDER BY transaction_id DESC, change_number DESC LIMIT $2",
            values![webhook, limit],
        )
        .await?;
    rows.iter().map(|row| read(webhook, row)).collect()
}

/// Returns a webhook's letters that follow the cursor `after`, oldest first.
#[query]
pub async fn dead_letters_after(
    tx: &mut Tx<'_>,
    webhook: &str,
    after: ChangeCursor,
    limit: usize,
) -> Result<Vec<DeadLetter>> {
    let limit = limit.min(MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT transaction_id, change_number, bucket_id, bucket_name, key, event, body, \
             reason, at_ms, asked_ms FROM dead_letters \
             WHERE webhook = $1 AND (transaction_id, change_number) > ($2, $3) \
             ORDER BY transaction_id, change_number LIMIT $4",
            values![webhook, after.transaction, after.number, limit],
        )
        .await?;
    rows.iter().map(|row| read(webhook, row)).collect()
}

/// Returns the first letter after the cursor that is scheduled for a retry. Skips a letter if
/// an earlier letter of the same key is also scheduled.
#[query]
pub async fn next_dead_letter_to_retry(
    tx: &mut Tx<'_>,
    webhook: &str,
    after: ChangeCursor,
) -> Result<Option<DeadLetterRetry>> {
    let row = tx
        .fetch_one(
            "SELECT transaction_id, change_number, bucket_id, bucket_name, key, event, body, \
             reason, at_ms, asked_ms FROM dead_letters AS letter \
             WHERE webhook = $1 AND asked_ms IS NOT NULL \
             AND (transaction_id, change_number) > ($2, $3) AND NOT EXISTS \
             (SELECT 1 FROM dead_letters AS earlier WHERE earlier.webhook = $1 \
             AND earlier.asked_ms IS NOT NULL \
             AND earlier.bucket_id = letter.bucket_id AND earlier.key = letter.key \
             AND (earlier.transaction_id, earlier.change_number) < \
             (letter.transaction_id, letter.change_number)) \
             ORDER BY transaction_id, change_number LIMIT 1",
            values![webhook, after.transaction, after.number],
        )
        .await?;
    let letter = row.map(|row| read(webhook, &row)).transpose()?;
    Ok(letter.and_then(|letter| {
        letter
            .asked_ms
            .map(|asked_ms| DeadLetterRetry { letter, asked_ms })
    }))
}

/// How many letters a webhook has.
#[query]
pub async fn dead_letter_count(tx: &mut Tx<'_>, webhook: &str) -> Result<LetterCount> {
    let row = tx
        .fetch_one(
            "SELECT COUNT(*), COUNT(asked_ms) FROM dead_letters WHERE webhook = $1",
            values![webhook],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no count".to_owned()))?;
    Ok(LetterCount {
        all: row.number(0)?,
        asked: row.number(1)?,
    })
}

fn read(webhook: &str, row: &Row) -> Result<DeadLetter> {
    Ok(DeadLetter {
        webhook: webhook.to_owned(),
        cursor: row.change_cursor(0)?,
        bucket: BucketId(row.signed(2)?),
        bucket_name: row.text(3)?,
        key: row.bytes(4)?,
        event: row.text(5)?,
        body: row.text(6)?,
        reason: row.text(7)?,
        at_ms: row.number(8)?,
        asked_ms: row.optional_small(9)?,
    })
}
