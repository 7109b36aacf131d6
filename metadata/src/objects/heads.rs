//! Reclaims the rows of `heads` whose keys have no versions. A *head* is a key's row in that table.
//! It serves as the key's lock, and numbers the key's changes with a *sequence*.
//! `versions/write.rs` creates and locks heads.
//!
//! The *floor* is a store-wide sequence number that `reclaim.rs` raises periodically.
//!
//! - **A transaction that may leave a key without versions queues it** in `deleted_keys`.
//! - **A new head begins above the floor, and only heads at or below the floor are deleted.** A
//!   key's sequence therefore never decreases, even if its head is reclaimed.
//! - **A head is deleted only while it is unchanged and unlocked.** Every writer raises
//!   `last_sequence`, so an equal number proves that the conditions of [`is_unused!`] still hold.
//!   The delete never waits, so it can't deadlock.

pub(crate) mod reclaim;

use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Dialect, Row, Statement, Tx, oldest_running, values};

/// An SQL expression: the sequence of a new head.
macro_rules! first_sequence {
    () => {
        "COALESCE((SELECT sequence FROM head_floor WHERE one = 1), 0) + 1"
    };
}
pub(crate) use first_sequence;

/// Whether `$table` has rows for the bucket and key of the row `heads`.
macro_rules! key_is_in {
    ($table:literal) => {
        concat!(
            "(SELECT 1 FROM ",
            $table,
            " AS other WHERE other.bucket_id = heads.bucket_id AND other.key = heads.key LIMIT 1) IS NOT NULL"
        )
    };
}

/// Whether the head must be kept until its key changes again, which is the case while the key has
/// versions. Such a key is removed from the queue and not queued again.
///
/// A feature that needs a head without versions must add its condition here, and queue the keys
/// when the condition ends.
macro_rules! is_kept {
    () => {
        key_is_in!("versions")
    };
}

/// Whether a head without versions may be deleted now. If not, its key is queued again. Each
/// condition has a reason:
///
/// - The key has no fallback (an overwritten version that is kept for a lagging region). Fallbacks
///   are ordered by the key's sequence, and are checked under the key's lock.
/// - The key has no row in the change log. An audit compares those rows with the head.
/// - The key has no open upload. A conditional CompleteMultipartUpload must fail if the key was
///   deleted after the upload began, and only the head records that.
/// - All transactions up to the one that last changed the head have ended. The key's next change is
///   logged under its own transaction id, which must not be below the id in the head.
/// - The head's date is at most `$1`, well in the past. Without a head, the key's next
///   Last-Modified comes from the clock alone, and it must not be earlier than the previous one.
macro_rules! is_unused {
    ($oldest_running:expr) => {
        concat!(
            "heads.last_modified_ms <= $1 AND heads.last_transaction < ",
            $oldest_running,
            " AND NOT ",
            key_is_in!("fallbacks"),
            " AND NOT ",
            key_is_in!("changes"),
            // The next open upload must be for another key. `open_uploads_after!` explains the form
            // of the query.
            " AND COALESCE((SELECT other.key <> heads.key FROM uploads AS other \
             WHERE other.bucket_id = heads.bucket_id AND other.state = 'open' AND other.key >= heads.key \
             AND (other.state, other.key) >= ('open', heads.key) ORDER BY other.key LIMIT 1), true)"
        )
    };
}

/// The row of `head_floor`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Floor {
    pub(crate) sequence: u64,
    pub(crate) raised_ms: u64,
}

/// A row of the queue, with the state of its head.
pub(crate) struct DeletedKey {
    queued_ms: u64,
    bucket: BucketId,
    key: Vec<u8>,
    /// The head's last sequence if the head may be deleted, and `None` if it is still needed.
    pub(crate) unused_at_sequence: Option<u64>,
}

/// Queues a key whose lock the transaction holds.
pub(crate) fn queue(bucket: BucketId, key: &[u8], now_ms: u64) -> Statement<'_> {
    Statement::new(
        "INSERT INTO deleted_keys (queued_ms, bucket_id, key) VALUES ($1, $2, $3) \
         ON CONFLICT (queued_ms, bucket_id, key) DO NOTHING",
        values![now_ms, bucket.0, key],
    )
}

/// Ensures that the key's next write is dated after `past_ms`, regardless of the clock.
pub(crate) fn advance_clock(bucket: BucketId, key: &[u8], past_ms: u64) -> Statement<'_> {
    Statement::new(
        "UPDATE heads SET last_modified_ms = $3 WHERE bucket_id = $1 AND key = $2 AND last_modified_ms < $3",
        values![bucket.0, key, past_ms + 1],
    )
    // When several commands share one transaction, this form updates all their keys at once. It
    // never inserts, because each row is locked and therefore exists.
    .in_sets(
        "INSERT INTO heads (bucket_id, key, last_modified_ms, last_sequence) SELECT *, 0 FROM unnest($1, $2, $3) \
         ON CONFLICT (bucket_id, key) DO UPDATE SET last_modified_ms = excluded.last_modified_ms \
         WHERE heads.last_modified_ms < excluded.last_modified_ms",
    )
}

/// Records the [arrival](crate::objects::write_order) of a request whose transaction holds the
/// key's lock.
pub(crate) fn record_arrival<'k>(bucket: &'k str, key: &'k [u8], arrived_ms: u64) -> Statement<'k> {
    Statement::new(
        "UPDATE heads SET last_arrived_ms = $3 WHERE key = $2 AND COALESCE(last_arrived_ms, 0) < $3 \
         AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = $1)",
        values![bucket, key, arrived_ms],
    )
}

/// Returns when the oldest key in the queue was queued.
pub(crate) async fn oldest_queued_ms(tx: &mut Tx<'_>) -> Result<Option<u64>> {
    let sql = "SELECT queued_ms FROM deleted_keys ORDER BY queued_ms LIMIT 1";
    let row = tx.fetch_one(sql, values![]).await?;
    row.map(|row| row.number(0)).transpose()
}

pub(crate) async fn floor(tx: &mut Tx<'_>) -> Result<Floor> {
    let sql = "SELECT sequence, raised_ms FROM head_floor WHERE one = 1";
    let Some(row) = tx.fetch_one(sql, values![]).await? else {
        return Ok(Floor::default());
    };
    Ok(Floor {
        sequence: row.number(0)?,
        raised_ms: row.number(1)?,
    })
}

pub(crate) async fn raise_floor(tx: &mut Tx<'_>, by: u64) -> Result<()> {
    let sql = "INSERT INTO head_floor (one, sequence, raised_ms) VALUES (1, $1, $2) ON CONFLICT (one) \
               DO UPDATE SET sequence = head_floor.sequence + $1, raised_ms = $2";
    let now_ms = tx.now_ms();
    tx.execute(sql, values![by, now_ms]).await.map(drop)
}

/// Returns the oldest keys that were queued at or before `until_ms`. A head that changed after that
/// time is reported as still needed.
pub(crate) async fn queued(
    tx: &mut Tx<'_>,
    until_ms: u64,
    limit: usize,
) -> Result<Vec<DeletedKey>> {
    macro_rules! select {
        ($oldest_running:expr) => {
            concat!(
                "SELECT front.queued_ms, front.bucket_id, front.key, CASE WHEN NOT ",
                is_kept!(),
                " AND ",
                is_unused!($oldest_running),
                " THEN heads.last_sequence END FROM (SELECT queued_ms, bucket_id, key FROM deleted_keys \
                 WHERE queued_ms <= $1 ORDER BY queued_ms, bucket_id, key LIMIT $2) AS front \
                 LEFT JOIN heads ON heads.bucket_id = front.bucket_id AND heads.key = front.key"
            )
        };
    }
    let sql = tx.dialect().pick(select!("1"), select!(oldest_running!()));
    let rows = tx.fetch(sql, values![until_ms, limit]).await?;
    let read = |row: &Row| {
        Ok(DeletedKey {
            queued_ms: row.number(0)?,
            bucket: BucketId(row.signed(1)?),
            key: row.bytes(2)?,
            unused_at_sequence: row.optional_number(3)?,
        })
    };
    rows.iter().map(read).collect()
}

impl DeletedKey {
    /// Deletes the head if it is still at `sequence`, and returns a row if it did.
    pub(crate) fn delete_head(&self, dialect: Dialect, sequence: u64) -> Statement<'_> {
        let sql = dialect.pick(
            "DELETE FROM heads WHERE bucket_id = $1 AND key = $2 AND last_sequence = $3 RETURNING 1",
            "DELETE FROM heads WHERE bucket_id = $1 AND key = $2 AND EXISTS (SELECT 1 FROM heads \
             WHERE bucket_id = $1 AND key = $2 AND last_sequence = $3 FOR UPDATE SKIP LOCKED) RETURNING 1",
        );
        Statement::new(sql, values![self.bucket.0, &self.key, sequence])
    }

    pub(crate) fn dequeue(&self) -> Statement<'_> {
        Statement::new(
            "DELETE FROM deleted_keys WHERE queued_ms = $1 AND bucket_id = $2 AND key = $3",
            values![self.queued_ms, self.bucket.0, &self.key],
        )
    }

    /// Queues the key again if it still has a head and has no versions.
    pub(crate) fn requeue(&self, now_ms: u64) -> Statement<'_> {
        Statement::new(
            concat!(
                "INSERT INTO deleted_keys (queued_ms, bucket_id, key) SELECT $1, bucket_id, key FROM heads \
                 WHERE bucket_id = $2 AND key = $3 AND NOT ",
                is_kept!(),
                " ON CONFLICT (queued_ms, bucket_id, key) DO NOTHING"
            ),
            values![now_ms, self.bucket.0, &self.key],
        )
    }
}

/// Queues the keys that older releases deleted without queueing them. Each call examines the next
/// `limit` heads, and returns how many it examined.
pub(crate) async fn backfill(tx: &mut Tx<'_>, limit: usize) -> Result<u64> {
    let sql = "SELECT after_bucket, after_key, is_done FROM head_backfill WHERE one = 1";
    let (mut bucket, mut key) = match tx.fetch_one(sql, values![]).await? {
        Some(row) if row.truth(2)? => return Ok(0),
        Some(row) => (row.signed(0)?, row.bytes(1)?),
        None => (0, Vec::new()),
    };
    let sql = concat!(
        "SELECT bucket_id, key, CAST(CASE WHEN ",
        is_kept!(),
        " THEN 1 ELSE 0 END AS BIGINT) FROM heads WHERE (bucket_id, key) > ($1, $2) \
         ORDER BY bucket_id, key LIMIT $3"
    );
    let rows = tx.fetch(sql, values![bucket, &key, limit]).await?;
    let mut deleted = Vec::new();
    for row in &rows {
        (bucket, key) = (row.signed(0)?, row.bytes(1)?);
        if !row.truth(2)? {
            deleted.push((BucketId(bucket), key.clone()));
        }
    }
    let now_ms = tx.now_ms();
    let mut writes = Vec::from_iter(deleted.iter().map(|it| queue(it.0, &it.1, now_ms)));
    writes.push(Statement::new(
        "INSERT INTO head_backfill (one, after_bucket, after_key, is_done) VALUES (1, $1, $2, $3) \
         ON CONFLICT (one) DO UPDATE SET after_bucket = $1, after_key = $2, is_done = $3",
        values![bucket, &key, rows.len() < limit],
    ));
    tx.run_sequentially(&writes).await?;
    Ok(rows.len() as u64)
}
