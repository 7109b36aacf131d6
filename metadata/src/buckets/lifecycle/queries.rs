//! Queries for the versions and uploads that are due for lifecycle processing, and for the backlog.

use holdfast_metadata_macros::query;

use crate::buckets::lifecycle::{DueLifecycle, LifecycleBacklog, LifecycleSubject};
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::model::BucketId;
use crate::sql::{Row, Tx, values};

/// Returns the versions that are due for a lifecycle check, earliest due time first, starting
/// after `after`.
#[query]
pub async fn due_versions(
    tx: &mut Tx<'_>,
    after: Option<&DueLifecycle>,
    limit: usize,
) -> Result<Vec<DueLifecycle>> {
    let first = "SELECT lifecycle_due_ms, bucket_id, key, uid FROM versions \
                 WHERE lifecycle_due_ms <= $1 ORDER BY lifecycle_due_ms, uid LIMIT $2";
    let later = "SELECT lifecycle_due_ms, bucket_id, key, uid FROM versions \
                 WHERE lifecycle_due_ms <= $1 AND (lifecycle_due_ms, uid) > ($2, $3) \
                 ORDER BY lifecycle_due_ms, uid LIMIT $4";
    due(tx, LifecycleSubject::Version, [first, later], after, limit).await
}

/// Returns the uploads that are due for a lifecycle check, earliest due time first, starting
/// after `after`.
#[query]
pub async fn due_uploads(
    tx: &mut Tx<'_>,
    after: Option<&DueLifecycle>,
    limit: usize,
) -> Result<Vec<DueLifecycle>> {
    let first = "SELECT lifecycle_due_ms, bucket_id, key, upload_id FROM uploads \
                 WHERE state = 'open' AND lifecycle_due_ms <= $1 \
                 ORDER BY lifecycle_due_ms, upload_id LIMIT $2";
    let later = "SELECT lifecycle_due_ms, bucket_id, key, upload_id FROM uploads \
                 WHERE state = 'open' AND lifecycle_due_ms <= $1 \
                 AND (lifecycle_due_ms, upload_id) > ($2, $3) \
                 ORDER BY lifecycle_due_ms, upload_id LIMIT $4";
    due(tx, LifecycleSubject::Upload, [first, later], after, limit).await
}

/// Reads the first page with the statement `first`, or the page after `after` with `later`.
async fn due(
    tx: &mut Tx<'_>,
    subject: LifecycleSubject,
    [first, later]: [&'static str; 2],
    after: Option<&DueLifecycle>,
    limit: usize,
) -> Result<Vec<DueLifecycle>> {
    let (now_ms, limit) = (tx.trusted_ms(), limit.min(MAX_ROWS));
    let rows = match after {
        None => tx.fetch(first, values![now_ms, limit]).await?,
        Some(after) => {
            tx.fetch(later, values![now_ms, after.due_ms, &after.id, limit])
                .await?
        }
    };
    rows.iter().map(|row| read(row, subject)).collect()
}

fn read(row: &Row, subject: LifecycleSubject) -> Result<DueLifecycle> {
    Ok(DueLifecycle {
        due_ms: row.number(0)?,
        bucket: BucketId(row.signed(1)?),
        key: row.bytes(2)?,
        id: row.uuid(3)?,
        subject,
    })
}

/// Counts the pending lifecycle work, up to a limit.
#[query(snapshot)]
pub async fn lifecycle_backlog(tx: &mut Tx<'_>) -> Result<LifecycleBacklog> {
    let max = MAX_ROWS;
    let now_ms = tx.trusted_ms();
    let row = tx
        .fetch_one(
            "SELECT COUNT(*), MIN(due_ms) FROM (SELECT lifecycle_due_ms AS due_ms FROM versions \
             WHERE lifecycle_due_ms <= $1 ORDER BY lifecycle_due_ms, uid LIMIT $2) AS due",
            values![now_ms, max],
        )
        .await?;
    let versions = row.ok_or_else(no_row)?;
    let row = tx
        .fetch_one(
            "SELECT COUNT(*), MIN(due_ms) FROM (SELECT lifecycle_due_ms AS due_ms FROM uploads \
             WHERE state = 'open' AND lifecycle_due_ms <= $1 \
             ORDER BY lifecycle_due_ms, upload_id LIMIT $2) AS due",
            values![now_ms, max],
        )
        .await?;
    let uploads = row.ok_or_else(no_row)?;
    let row = tx
        .fetch_one(
            "SELECT COUNT(*), CAST(COALESCE(SUM(walked), 0) AS BIGINT) FROM lifecycle_rules \
             WHERE walk <> 'done'",
            values![],
        )
        .await?;
    let walks = row.ok_or_else(no_row)?;
    let oldest = [versions.optional_number(1)?, uploads.optional_number(1)?];
    Ok(LifecycleBacklog {
        overdue: versions.number(0)? + uploads.number(0)?,
        oldest_due_ms: oldest.into_iter().flatten().min(),
        buckets_to_walk: walks.number(0)?,
        walked: walks.number(1)?,
    })
}

fn no_row() -> MetadataError {
    MetadataError::Corrupt("a count gave no row".to_owned())
}
