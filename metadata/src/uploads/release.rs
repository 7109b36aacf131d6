//! The release queue: uploads that have ended and still have parts. To *release* a part is to
//! delete its row and its references to blobs, so that the blobs can be freed.
//!
//! For clients, an upload ends in one small transaction, which also subtracts its parts from the
//! bucket's totals. The parts and their references are removed in bounded steps. The first step
//! runs in that same transaction and is enough for most uploads. A worker runs the others. An
//! interrupted step is rolled back completely.
//!
//! The queue is not a table of its own. A queued upload is a row of `uploads` with the state
//! `aborted` and `since_ms` 0, so it sorts first in the index on those columns. Once all its parts
//! are removed, `since_ms` is set to the current time.
//!
//! A removed version or a replaced part may have too many rows for one transaction. It is the
//! *owner* of those rows. The remaining rows are queued as the only part of an internal upload that
//! no client sees.
//!
//! **A deleted bucket** may have more open uploads than one transaction can end. The others stay
//! open but unreachable, because a bucket's id is never reused. They are not forgotten: whenever a
//! step processes an upload of a deleted bucket, it first queues that bucket's next open uploads.

use uuid::Uuid;

use crate::error::Result;
use crate::model::{Attributes, BucketId};
use crate::objects::versions::drop_bytes::{self, ROWS_AT_ONCE};
use crate::objects::versions::slices;
use crate::sql::{Statement, Tx, values};

/// Maximum number of uploads that one step processes.
const UPLOADS_PER_STEP: u64 = 16;

/// The cost of an upload in a step, in rows, excluding its parts.
const UPLOAD_ROWS: u64 = 8;

/// The key to which the queued bytes belonged.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyOrigin<'p> {
    /// The given bucket and key.
    AtKey(BucketId, &'p [u8]),
    /// The key of the given upload.
    OfUpload(&'p Uuid),
}

/// Aborts an upload whose row the caller has locked, and removes its first parts.
pub(crate) async fn abort(tx: &mut Tx<'_>, upload: &Uuid) -> Result<()> {
    end(tx, upload).await?;
    release(tx, upload, ROWS_AT_ONCE).await?;
    Ok(())
}

/// Queues an upload and subtracts its bytes from the bucket's totals. The caller has locked the
/// upload's row.
pub(crate) async fn end(tx: &mut Tx<'_>, upload: &Uuid) -> Result<()> {
    tx.execute(
        "INSERT INTO usage_deltas (bucket_id, versions, bytes, part_bytes) \
         SELECT uploads.bucket_id, 0, 0, CAST(-SUM(parts.size) AS BIGINT) \
         FROM parts JOIN uploads ON uploads.upload_id = parts.upload_id \
         WHERE parts.upload_id = $1 GROUP BY uploads.bucket_id HAVING SUM(parts.size) > 0",
        values![upload],
    )
    .await?;
    tx.execute(
        "UPDATE uploads SET state = 'aborted', since_ms = 0 WHERE upload_id = $1",
        values![upload],
    )
    .await?;
    Ok(())
}

/// Aborts as many open uploads as possible of a bucket that this transaction deletes. Later steps
/// of the queue abort the rest. The bytes of all of them are subtracted from the totals now.
pub(crate) async fn abort_all(tx: &mut Tx<'_>, bucket: i64) -> Result<()> {
    tx.execute(
        "INSERT INTO usage_deltas (bucket_id, versions, bytes, part_bytes) \
         SELECT $1, 0, 0, CAST(-SUM(part_bytes) AS BIGINT) FROM \
         (SELECT part_bytes FROM usage WHERE bucket_id = $1 UNION ALL \
         SELECT part_bytes FROM usage_deltas WHERE bucket_id = $1) AS counted \
         HAVING SUM(part_bytes) <> 0",
        values![bucket],
    )
    .await?;
    let ended = end_next(tx, bucket).await?;
    // Each upload costs several rows of the budget. So if `end_next` queued a full batch, some of
    // those uploads stay in the queue, and later steps continue with this bucket.
    release_each(tx, &ended, ROWS_AT_ONCE).await?;
    Ok(())
}

/// Removes parts of several queued uploads, up to about `row_budget` rows. Returns the unused row
/// budget.
pub(crate) async fn release_each(
    tx: &mut Tx<'_>,
    uploads: &[Uuid],
    mut row_budget: u64,
) -> Result<u64> {
    for upload in uploads {
        if row_budget == 0 {
            break;
        }
        row_budget = row_budget.saturating_sub(release(tx, upload, row_budget).await?);
    }
    Ok(row_budget)
}

/// Queues the next open uploads of a deleted bucket.
async fn end_next(tx: &mut Tx<'_>, bucket: i64) -> Result<Vec<Uuid>> {
    let rows = tx
        .fetch(
            "UPDATE uploads SET state = 'aborted', since_ms = 0 WHERE state = 'open' \
             AND upload_id IN (SELECT opened.upload_id FROM uploads AS opened \
             WHERE opened.bucket_id = $1 AND opened.state = 'open' \
             ORDER BY opened.key, opened.upload_id LIMIT $2) RETURNING upload_id",
            values![bucket, ROWS_AT_ONCE],
        )
        .await?;
    rows.iter().map(|row| row.uuid(0)).collect()
}

/// Removes about `row_budget` rows from the queue. Returns the number of uploads processed.
pub(crate) async fn step(tx: &mut Tx<'_>, mut row_budget: u64) -> Result<u64> {
    let queued = tx
        .fetch(
            "SELECT upload_id, bucket_id FROM uploads WHERE state = 'aborted' AND since_ms = 0 \
             LIMIT $1 FOR UPDATE",
            values![UPLOADS_PER_STEP],
        )
        .await?;
    let mut done = 0;
    for upload in &queued {
        if row_budget == 0 {
            break;
        }
        let bucket = upload.signed(1)?;
        let found = tx
            .fetch_one(
                "SELECT bucket_id FROM buckets WHERE bucket_id = $1",
                values![bucket],
            )
            .await?;
        if found.is_none() {
            row_budget = row_budget.saturating_sub(end_next(tx, bucket).await?.len() as u64);
        }
        row_budget = row_budget.saturating_sub(release(tx, &upload.uuid(0)?, row_budget).await?);
        done += 1;
    }
    Ok(done)
}

/// Queues an owner's remaining rows as the only part of a new upload.
pub(crate) async fn queue_rest(
    tx: &mut Tx<'_>,
    owner: &Uuid,
    key_origin: KeyOrigin<'_>,
) -> Result<()> {
    let upload = queue_empty(tx, key_origin).await?;
    let part = queued_part(&upload, 1, owner, tx.now_ms());
    tx.execute_all(&[part]).await?;
    Ok(())
}

/// Returns the statement that turns an owner's rows into a part of a queued upload.
pub(crate) fn queued_part<'v>(
    upload: &'v Uuid,
    number: u32,
    owner: &'v Uuid,
    now_ms: u64,
) -> Statement<'v> {
    Statement::new(
        "INSERT INTO parts (upload_id, part_number, uid, size, etag, last_modified_ms) \
         VALUES ($1, $4, $2, COALESCE((SELECT slices.start + slices.len FROM slices \
         WHERE slices.owner = $2 ORDER BY slices.start DESC LIMIT 1), 0), '', $3)",
        values![upload, owner, now_ms, number],
    )
}

/// Queues an upload without parts, to which the caller can move parts.
pub(crate) async fn queue_empty(tx: &mut Tx<'_>, key_origin: KeyOrigin<'_>) -> Result<Uuid> {
    let upload = Uuid::now_v7();
    let (now_ms, attributes) = (
        tx.now_ms(),
        crate::engine::apply::json(&Attributes::default())?,
    );
    let insertion = match key_origin {
        KeyOrigin::AtKey(bucket, key) => Statement::new(
            "INSERT INTO uploads \
             (upload_id, bucket_id, key, created_ms, state, since_ms, attributes) \
             VALUES ($1, $4, $5, $2, 'aborted', 0, $3)",
            values![&upload, now_ms, &attributes, bucket.0, key],
        ),
        KeyOrigin::OfUpload(id) => Statement::new(
            "INSERT INTO uploads \
             (upload_id, bucket_id, key, created_ms, state, since_ms, attributes) \
             SELECT $1, bucket_id, key, $2, 'aborted', 0, $3 FROM uploads WHERE upload_id = $4",
            values![&upload, now_ms, &attributes, id],
        ),
    };
    tx.execute_all(&[insertion]).await?;
    Ok(upload)
}

/// A queued part with its row counts, which are capped at the number of rows that one step removes.
struct QueuedPart {
    number: u32,
    uid: Uuid,
    slices: u64,
    object_parts: u64,
}

impl QueuedPart {
    const fn rows(&self) -> u64 {
        1 + self.slices + self.object_parts
    }

    const fn is_long(&self) -> bool {
        self.slices >= ROWS_AT_ONCE || self.object_parts >= ROWS_AT_ONCE
    }
}

/// Removes the first parts of a queued upload, up to `row_budget` rows but at least one part. If
/// that part has too many rows, removes only its last rows. Dequeues the upload once it has no
/// parts left. Returns the cost in rows.
pub(crate) async fn release(tx: &mut Tx<'_>, upload: &Uuid, row_budget: u64) -> Result<u64> {
    let row_budget = row_budget.max(1);
    let parts = parts_with_row_counts(tx, upload, row_budget).await?;
    if let Some(part) = parts.first().filter(|part| part.is_long()) {
        shorten(tx, upload, part).await?;
        return Ok(ROWS_AT_ONCE);
    }
    let (mut rows, mut part_count) = (0, 0);
    for part in &parts {
        if part_count > 0 && (part.is_long() || rows + part.rows() > row_budget) {
            break;
        }
        rows += part.rows();
        part_count += 1;
    }
    if part_count > 0 {
        drop_parts(tx, upload, &parts[..part_count]).await?;
    }
    if part_count == parts.len() && (part_count as u64) < row_budget {
        let now_ms = tx.now_ms();
        tx.execute(
            "UPDATE uploads SET since_ms = $2 WHERE upload_id = $1",
            values![upload, now_ms],
        )
        .await?;
    }
    Ok(rows + UPLOAD_ROWS)
}

async fn parts_with_row_counts(
    tx: &mut Tx<'_>,
    upload: &Uuid,
    limit: u64,
) -> Result<Vec<QueuedPart>> {
    let rows = tx
        .fetch(
            "SELECT parts.part_number, parts.uid, \
             (SELECT COUNT(*) FROM (SELECT slices.start FROM slices \
             WHERE slices.owner = parts.uid LIMIT $3) AS some_slices), \
             (SELECT COUNT(*) FROM (SELECT object_parts.start FROM object_parts \
             WHERE object_parts.owner = parts.uid LIMIT $3) AS some_parts) \
             FROM parts WHERE parts.upload_id = $1 ORDER BY parts.part_number LIMIT $2",
            values![upload, limit, ROWS_AT_ONCE],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(QueuedPart {
                number: row.small(0)?,
                uid: row.uuid(1)?,
                slices: row.number(2)?,
                object_parts: row.number(3)?,
            })
        })
        .collect()
}

/// Removes the last rows of a part, and reduces its size to match the remaining slices.
async fn shorten(tx: &mut Tx<'_>, upload: &Uuid, part: &QueuedPart) -> Result<()> {
    drop_bytes::drop_all(tx, &part.uid).await?;
    tx.execute(
        "UPDATE parts SET size = COALESCE((SELECT slices.start + slices.len FROM slices \
         WHERE slices.owner = $3 ORDER BY slices.start DESC LIMIT 1), 0) \
         WHERE upload_id = $1 AND part_number = $2",
        values![upload, part.number, &part.uid],
    )
    .await?;
    Ok(())
}

/// Removes consecutive parts and their references.
async fn drop_parts(tx: &mut Tx<'_>, upload: &Uuid, parts: &[QueuedPart]) -> Result<()> {
    let (Some(first), Some(last)) = (parts.first(), parts.last()) else {
        return Ok(());
    };
    let (first, last) = (first.number, last.number);
    let [garbage, slices, object_parts] =
        slices::remove_parts(upload, first, last, tx.garbage_not_before_ms());
    tx.execute_statement(&garbage).await?;
    tx.execute_statement(&slices).await?;
    if parts.iter().any(|part| part.object_parts > 0) {
        tx.execute_statement(&object_parts).await?;
    }
    tx.execute(
        "DELETE FROM parts WHERE upload_id = $1 AND part_number BETWEEN $2 AND $3",
        values![upload, first, last],
    )
    .await?;
    Ok(())
}
