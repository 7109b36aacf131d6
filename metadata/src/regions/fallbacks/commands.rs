//! Reviews and drops fallbacks: overwritten versions that are kept for a region. See
//! [`crate::regions::fallbacks`].

use uuid::Uuid;

use crate::error::Result;
use crate::model::BucketId;
use crate::objects::versions::drop_bytes;
use crate::regions::fallbacks;
use crate::snapshots::kept;
use crate::sql::{Tx, values};
use crate::uploads::release::KeyOrigin;

/// A fallback that is due for review.
#[derive(Debug, Clone)]
pub(crate) struct DueFallback {
    pub(crate) uid: Uuid,
    pub(crate) bucket: BucketId,
    pub(crate) key: Vec<u8>,
    pub(crate) replaced_ms: u64,
}

/// Returns the fallbacks whose review is due, ordered by due time. Due times before `floor` are
/// skipped.
pub(crate) async fn due(tx: &mut Tx<'_>, floor: u64, limit: usize) -> Result<Vec<DueFallback>> {
    let now_ms = tx.now_ms();
    let rows = tx
        .fetch(
            "SELECT uid, bucket_id, key, replaced_ms FROM fallbacks WHERE due_ms BETWEEN $3 AND $1 \
             ORDER BY due_ms, uid LIMIT $2",
            values![now_ms, limit, floor],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(DueFallback {
                uid: row.uuid(0)?,
                bucket: BucketId(row.signed(1)?),
                key: row.bytes(2)?,
                replaced_ms: row.number(3)?,
            })
        })
        .collect()
}

/// Drops a fallback if no region needs it. Otherwise schedules its next review.
pub(crate) async fn review_fallback(tx: &mut Tx<'_>, due: DueFallback) -> Result<()> {
    let DueFallback {
        uid,
        bucket,
        key,
        replaced_ms,
    } = &due;
    // Lock the key, so that this review does not race with an overwrite. The overwrite decides from
    // the blobs' current locations whether to keep the replaced version as another fallback.
    tx.fetch_one(
        "SELECT last_sequence FROM heads WHERE bucket_id = $1 AND key = $2 FOR UPDATE",
        values![bucket.0, key],
    )
    .await?;
    if let Some(keep_reason) = fallbacks::keep_reason(tx, uid).await? {
        return fallbacks::postpone(tx, uid, keep_reason, *replaced_ms).await;
    }
    fallbacks::transfer_backlog_age(tx, uid).await?;
    let is_kept = kept::keep_fallback(tx, uid).await?;
    let deleted = tx
        .execute("DELETE FROM fallbacks WHERE uid = $1", values![uid])
        .await?;
    if deleted > 0 && !is_kept {
        drop_bytes::drop_or_queue(tx, uid, KeyOrigin::AtKey(*bucket, key)).await?;
    }
    Ok(())
}
