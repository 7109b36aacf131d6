//! Time-based clean-up of abandoned uploads, old outcome rows, and blob ids that can no longer be
//! published. Each call does a bounded amount of work and returns how much it did.
//!
//! An *outcome row* records that a write committed, in case its reply was lost. To *release* an
//! ended upload or a removed object is to delete its references to blobs, in small batches.

use holdfast_metadata_macros::command;
use uuid::Uuid;

use crate::buckets;
use crate::command::{COMPLETED_UPLOAD_RETENTION, OUTCOME_RETENTION, UPLOAD_EXPIRY};
use crate::error::Result;
use crate::model::BucketId;
use crate::objects::versions::dating::LifecycleSchedule;
use crate::objects::versions::drop_bytes::ROWS_AT_ONCE;
use crate::objects::{groups, locks};
use crate::placement::blobs;
use crate::sql::{Dialect, Reads, Row, Statement, Tx, values};
use crate::uploads::release;

/// Maximum number of uploads aborted in one call, because the sizes of all their parts must be
/// summed.
const MAX_ABORTS_PER_CALL: usize = 16;

/// Aborts abandoned uploads, removes the next rows left by ended uploads and removed objects,
/// and deletes the records of uploads that ended long ago. Returns the number of uploads
/// processed. More work may remain unless that is 0.
#[command]
pub async fn expire_uploads(tx: &mut Tx<'_>, limit: usize) -> Result<u64> {
    let now_ms = tx.trusted_ms();
    let before_ms = now_ms.saturating_sub(UPLOAD_EXPIRY.as_millis() as u64);
    let idle = lock_idle_uploads(tx, limit, before_ms).await?;
    let mut abandoned = Vec::new();
    for upload in &idle {
        let active_ms = last_active_ms(tx, upload).await?;
        if active_ms > before_ms {
            // The upload is still in use, so record its last activity. UploadPart does not do
            // this itself, because concurrent parts would contend for the row.
            let sql = "UPDATE uploads SET since_ms = $2 WHERE upload_id = $1";
            tx.execute(sql, values![upload, active_ms]).await?;
        } else {
            release::end(tx, upload).await?;
            abandoned.push(*upload);
        }
    }
    let row_budget = release::release_each(tx, &abandoned, ROWS_AT_ONCE).await?;
    let released = release::step(tx, row_budget).await?;
    let ended_before = now_ms.saturating_sub(COMPLETED_UPLOAD_RETENTION.as_millis() as u64);
    let mut forgotten = 0;
    for state in ["completed", "aborted"] {
        forgotten += groups::table::forget(tx, state, ended_before, limit).await?;
        forgotten += tx
            .execute(
                "DELETE FROM uploads WHERE upload_id IN (SELECT upload_id FROM uploads \
                 WHERE state = $1 AND since_ms > 0 AND since_ms <= $2 \
                 ORDER BY since_ms LIMIT $3) AND NOT EXISTS \
                 (SELECT 1 FROM group_writes WHERE group_id = uploads.upload_id)",
                values![state, ended_before, limit],
            )
            .await?;
    }
    Ok(idle.len() as u64 + released + forgotten)
}

/// The query for open uploads that are not known to have been active since `$1`.
macro_rules! old {
    () => {
        "SELECT upload_id FROM uploads WHERE state = 'open' AND since_ms <= $1 \
         ORDER BY since_ms, upload_id LIMIT $2"
    };
}

/// Locks the next uploads that may be abandoned.
async fn lock_idle_uploads(tx: &mut Tx<'_>, limit: usize, before_ms: u64) -> Result<Vec<Uuid>> {
    let values = values![before_ms, limit.min(MAX_ABORTS_PER_CALL)];
    let found = ids(&tx.fetch(old!(), values).await?)?;
    if found.is_empty() || tx.dialect() == Dialect::Sqlite {
        return Ok(found);
    }
    // Other transactions may have ended some of these uploads, or may be adding a part.
    let mut reads = Reads::new();
    reads.extend(found.iter().map(locks::exclusive_upload));
    let still_idle = reads.add(Statement::new(concat!(old!(), " FOR UPDATE"), values));
    let mut still_idle = ids(&tx.fetch_batch(&reads).await?.take(still_idle))?;
    still_idle.retain(|upload| found.contains(upload));
    Ok(still_idle)
}

/// Returns when a locked upload got its last part, or 0. Returns the current time if a lifecycle
/// rule covers the upload, so that the rule decides when it is aborted.
async fn last_active_ms(tx: &mut Tx<'_>, upload: &Uuid) -> Result<u64> {
    let sql = "SELECT bucket_id, key, created_ms, (SELECT MAX(last_modified_ms) FROM parts \
               WHERE parts.upload_id = $1) FROM uploads WHERE upload_id = $1";
    let Some(row) = tx.fetch_one(sql, values![upload]).await? else {
        return Ok(0);
    };
    let bucket = buckets::commands::by_id(BucketId(row.signed(0)?));
    let Some(bucket) = tx.fetch_statement(&bucket).await?.pop() else {
        return Ok(0);
    };
    let schedule = LifecycleSchedule::of(tx, &buckets::commands::read(&bucket)?).await?;
    Ok(
        match schedule.due_ms_of_upload(&row.bytes(1)?, row.number(2)?) {
            Some(_) => tx.trusted_ms(),
            None => row.optional_number(3)?.unwrap_or(0).min(tx.trusted_ms()),
        },
    )
}

fn ids(rows: &[Row]) -> Result<Vec<Uuid>> {
    rows.iter().map(|row| row.uuid(0)).collect()
}

/// Deletes the rows of operations and blob ids that were decided so long ago that no COMMIT can
/// still be in flight. Returns their number.
#[command]
pub async fn expire_outcomes(tx: &mut Tx<'_>, limit: usize) -> Result<u64> {
    let before = tx
        .trusted_ms()
        .saturating_sub(OUTCOME_RETENTION.as_millis() as u64);
    let outcomes = tx
        .execute(
            "DELETE FROM outcomes WHERE op_id IN (SELECT op_id FROM outcomes \
             WHERE created_ms <= $1 ORDER BY created_ms LIMIT $2)",
            values![before, limit],
        )
        .await?;
    let blobs = blobs::expire(tx, before, limit).await?;
    // Delete the usage totals of deleted buckets, whose ids are never reused. `part_bytes` is
    // ignored, because it may not end at 0 if the bucket was deleted with open uploads.
    let totals = tx
        .execute(
            "DELETE FROM usage WHERE bucket_id IN (SELECT usage.bucket_id FROM usage \
             WHERE NOT EXISTS (SELECT 1 FROM buckets \
             WHERE buckets.bucket_id = usage.bucket_id) \
             AND usage.versions = 0 AND usage.bytes = 0 LIMIT $1)",
            values![limit],
        )
        .await?;
    Ok(outcomes + blobs + totals)
}
