//! Sets the due times of versions and uploads that are older than the rules, one page at a time.
//!
//! Each version and upload has a *due time*, at which the lifecycle worker applies the rules to it.
//!
//! A page is read without the keys' locks, so a version may change between the read and the update.
//! The walk therefore only moves a due time earlier. A due time that is too early costs one extra
//! check, while one that is too late would break a rule. Versions written during the walk get their
//! due time from their writer.

use holdfast_metadata_macros::command;

use crate::buckets;
use crate::buckets::lifecycle::{
    LifecycleDay, LifecycleRules, LifecycleState, LifecycleWalk, Subject,
};
use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::model::BucketId;
use crate::objects::versions::dating::{self, rules_of};
use crate::sql::{Row, Tx, values};
use crate::uploads::queries::open_uploads_after;

/// The cursor of a walk.
struct WalkCursor {
    key: Option<Vec<u8>>,
    sequence: Option<u64>,
    upload: Option<uuid::Uuid>,
}

/// Sets the due times of one page of versions or uploads that are older than their bucket's
/// rules, in the bucket whose walk has made the least progress. Returns `None` when no walk is
/// pending.
#[command]
pub async fn walk_lifecycle(tx: &mut Tx<'_>, limit: usize) -> Result<Option<LifecycleWalk>> {
    let row = tx
        .fetch_one(
            "SELECT bucket_id FROM lifecycle_rules WHERE walk <> 'done' \
             ORDER BY walked, bucket_id LIMIT 1",
            values![],
        )
        .await?;
    let Some(row) = row else {
        return Ok(None);
    };
    let id = BucketId(row.signed(0)?);
    let nothing = LifecycleWalk {
        bucket: id,
        walked: 0,
    };
    let Some(bucket) = buckets::commands::lock_by_id(tx, id).await? else {
        return Ok(Some(nothing));
    };
    // Another process may be working on the same page. The second to lock the row sees the
    // advanced cursor.
    let row = tx
        .fetch_one(
            "SELECT walk, after_key, after_sequence, after_upload FROM lifecycle_rules \
             WHERE bucket_id = $1 AND walk <> 'done' FOR UPDATE",
            values![id.0],
        )
        .await?;
    let (Some(row), Some(rules)) = (row, rules_of(tx, &bucket).await?) else {
        return Ok(Some(nothing));
    };
    let cursor = WalkCursor {
        key: row.optional_bytes(1)?,
        sequence: row.optional_number(2)?,
        upload: row.optional_uuid(3)?,
    };
    let limit = limit.clamp(1, MAX_ROWS);
    let walked = match row.text(0)?.as_str() {
        "versions" => walk_versions(tx, id, &rules, cursor, limit).await?,
        _ => walk_uploads(tx, id, &rules, cursor, limit).await?,
    };
    Ok(Some(LifecycleWalk { bucket: id, walked }))
}

/// Sets the due times of one page of versions and saves the cursor.
async fn walk_versions(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    rules: &LifecycleRules,
    cursor: WalkCursor,
    limit: usize,
) -> Result<u64> {
    let prefix = rules.common_prefix().as_bytes();
    // Read one extra row: only the next row shows whether a delete marker is its key's only
    // version.
    let rows = versions_after(tx, bucket, prefix, &cursor, limit + 1).await?;
    let day = tx.rules().day();
    let mut walked = 0;
    let mut end = None;
    for (index, row) in rows.iter().take(limit).enumerate() {
        let key = row.bytes(1)?;
        if !key.starts_with(prefix) {
            end = None;
            break;
        }
        let next_key = rows.get(index + 1).map(|next| next.bytes(1)).transpose()?;
        let is_only_version = next_key.as_ref() != Some(&key);
        if let Some(due_ms) = next_due_ms(rules, row, &key, is_only_version, day)? {
            dating::move_due_time_earlier(tx, &row.uuid(0)?, due_ms).await?;
        }
        walked += 1;
        end = Some((key, row.number(2)?));
    }
    match end.filter(|_| rows.len() > limit) {
        Some((key, sequence)) => {
            tx.execute(
                "UPDATE lifecycle_rules SET after_key = $2, after_sequence = $3, \
                 walked = walked + $4 WHERE bucket_id = $1",
                values![bucket.0, &key, sequence, walked],
            )
            .await?;
        }
        None => begin_uploads(tx, bucket, walked).await?,
    }
    Ok(walked)
}

async fn versions_after(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    prefix: &[u8],
    cursor: &WalkCursor,
    limit: usize,
) -> Result<Vec<Row>> {
    let (Some(key), Some(sequence)) = (&cursor.key, cursor.sequence) else {
        return tx
            .fetch(
                "SELECT uid, key, sequence, is_current, is_marker, size, last_modified_ms, \
                 noncurrent_since_ms FROM versions WHERE bucket_id = $1 AND key >= $2 \
                 ORDER BY key, sequence DESC LIMIT $3",
                values![bucket.0, prefix, limit],
            )
            .await;
    };
    let mut rows = tx
        .fetch(
            "SELECT uid, key, sequence, is_current, is_marker, size, last_modified_ms, \
             noncurrent_since_ms FROM versions WHERE bucket_id = $1 AND key = $2 \
             AND sequence < $3 ORDER BY sequence DESC LIMIT $4",
            values![bucket.0, key, sequence, limit],
        )
        .await?;
    let remaining = limit - rows.len();
    if remaining > 0 {
        let later = tx
            .fetch(
                "SELECT uid, key, sequence, is_current, is_marker, size, last_modified_ms, \
                 noncurrent_since_ms FROM versions WHERE bucket_id = $1 AND key > $2 \
                 ORDER BY key, sequence DESC LIMIT $3",
                values![bucket.0, key, remaining],
            )
            .await?;
        rows.extend(later);
    }
    Ok(rows)
}

async fn begin_uploads(tx: &mut Tx<'_>, bucket: BucketId, walked: u64) -> Result<()> {
    tx.execute(
        "UPDATE lifecycle_rules SET walk = 'uploads', after_key = NULL, \
         after_sequence = NULL, walked = walked + $2 WHERE bucket_id = $1",
        values![bucket.0, walked],
    )
    .await?;
    Ok(())
}

/// Sets the due times of one page of open uploads, and saves the cursor or ends the walk.
async fn walk_uploads(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    rules: &LifecycleRules,
    cursor: WalkCursor,
    limit: usize,
) -> Result<u64> {
    let mut rows = Vec::new();
    if rules.abort_uploads() {
        rows = uploads_after(tx, bucket, &cursor, limit).await?;
    }
    let day = tx.rules().day();
    for row in &rows {
        if let Some((due_ms, _)) = rules.upload_abort_time(&row.bytes(1)?, row.number(2)?, day) {
            tx.execute(
                "UPDATE uploads SET lifecycle_due_ms = $2 WHERE upload_id = $1 \
                 AND (lifecycle_due_ms IS NULL OR lifecycle_due_ms > $2)",
                values![&row.uuid(0)?, due_ms],
            )
            .await?;
        }
    }
    match rows.last().filter(|_| rows.len() == limit) {
        Some(last) => {
            tx.execute(
                "UPDATE lifecycle_rules SET after_key = $2, after_upload = $3, \
                 walked = walked + $4 WHERE bucket_id = $1",
                values![bucket.0, &last.bytes(1)?, &last.uuid(0)?, rows.len()],
            )
            .await?;
        }
        None => {
            tx.execute(
                "UPDATE lifecycle_rules SET walk = 'done', after_key = NULL, \
                 after_upload = NULL, walked = walked + $2 WHERE bucket_id = $1",
                values![bucket.0, rows.len()],
            )
            .await?;
        }
    }
    Ok(rows.len() as u64)
}

async fn uploads_after(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    cursor: &WalkCursor,
    limit: usize,
) -> Result<Vec<Row>> {
    let (key, upload): (&[u8], &[u8]) = match (&cursor.key, &cursor.upload) {
        (Some(key), Some(upload)) => (key, upload.as_bytes()),
        _ => (&[], &[]),
    };
    let sql = open_uploads_after!("upload_id, key, created_ms");
    tx.fetch(sql, values![bucket.0, key, upload, limit]).await
}

/// Returns the due time of a version that the walk has read.
fn next_due_ms(
    rules: &LifecycleRules,
    row: &Row,
    key: &[u8],
    is_only_version: bool,
    day: LifecycleDay,
) -> Result<Option<u64>> {
    let written_ms = row.number(6)?;
    let state = match (row.truth(3)?, row.truth(4)?) {
        (true, false) => LifecycleState::Current { written_ms },
        (true, true) if is_only_version => LifecycleState::LoneMarker { written_ms },
        (true, true) => LifecycleState::MarkerOverVersions,
        (false, _) => LifecycleState::Noncurrent {
            since_ms: row.number(7)?,
        },
    };
    let subject = Subject {
        key,
        size: row.number(5)?,
        tags: None,
        state,
    };
    Ok(rules.next_check_ms(&subject, day))
}
