//! The totals that `admin status` shows. Objects and bytes come from counters. The queues (pending
//! repairs, garbage and open uploads) are each counted up to a limit.

use holdfast_metadata_macros::query;

use crate::error::{MetadataError, Result};
use crate::model::{Accuracy, Totals, Usage};
use crate::sql::{Tx, values};

/// Like `totals`, with each queue counted up to `limit`. One statement reads all counts, so they
/// are consistent.
///
/// Reads at most `limit + 1` entries of each queue. A deleted object's blob is in the garbage queue
/// even if another object still shares it. Such a blob adds no bytes, because it will not be
/// deleted.
#[query]
pub async fn totals_up_to(tx: &mut Tx<'_>, limit: u64) -> Result<Totals> {
    // With `state = 'open'` and no statistics, PostgreSQL would read and sort all open uploads.
    let row = tx
        .fetch_one(
            "SELECT (SELECT COUNT(*) FROM buckets), used.versions, used.bytes, damaged.blobs, damaged.debts, \
             deleted.blobs, deleted.bytes, (SELECT COUNT(*) FROM (SELECT state FROM uploads \
             WHERE state >= 'open' ORDER BY state, since_ms LIMIT $1) AS front WHERE state = 'open') \
             FROM (SELECT CAST(COALESCE(SUM(versions), 0) AS BIGINT) AS versions, \
             CAST(COALESCE(SUM(bytes), 0) AS BIGINT) AS bytes FROM (SELECT versions, bytes FROM usage \
             UNION ALL SELECT versions, bytes FROM usage_deltas) AS everything) AS used, \
             (SELECT COUNT(DISTINCT blob_id) AS blobs, COUNT(*) AS debts \
             FROM (SELECT blob_id FROM debts ORDER BY blob_id LIMIT $1) AS front) AS damaged, \
             (SELECT COUNT(*) AS blobs, CAST(COALESCE(SUM((SELECT len FROM blobs \
             WHERE blobs.blob_id = front.blob_id \
             AND (SELECT 1 FROM slices WHERE slices.blob_id = front.blob_id LIMIT 1) IS NULL)), 0) AS BIGINT) AS bytes \
             FROM (SELECT DISTINCT blob_id FROM garbage ORDER BY blob_id LIMIT $1) AS front) AS deleted",
            values![limit + 1],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no totals".to_owned()))?;
    let accuracy = |column| match row.number(column)? > limit {
        true => Ok::<_, MetadataError>(Accuracy::AtLeast),
        false => Ok(Accuracy::Exact),
    };
    let mut totals = Totals {
        buckets: row.number(0)?,
        usage: Usage {
            versions: row.number(1)?,
            bytes: row.number(2)?,
        },
        blobs_at_risk: row.number(3)?,
        debts: row.number(4)?,
        debts_accuracy: accuracy(4)?,
        garbage: Usage {
            versions: row.number(5)?,
            bytes: row.number(6)?,
        },
        garbage_accuracy: accuracy(5)?,
        open_uploads: row.number(7)?,
        uploads_accuracy: accuracy(7)?,
    };
    if totals.debts_accuracy == Accuracy::AtLeast {
        add_indexed_debts(tx, limit, &mut totals).await?;
    }
    Ok(totals)
}

/// Replaces a count of pending repairs (debts) that hit the limit with the total from the placement
/// index, which keeps counters. The index lags slightly, so its total is used only if it is at
/// least as high.
async fn add_indexed_debts(tx: &mut Tx<'_>, limit: u64, totals: &mut Totals) -> Result<()> {
    let sql = "SELECT CAST(COALESCE(SUM(blobs), 0) AS BIGINT), CAST(COALESCE(SUM(blobs * debts), 0) AS BIGINT), \
               COUNT(*), (SELECT COUNT(*) FROM placement_index WHERE backfill_after IS NULL) \
               FROM (SELECT blobs, debts FROM placement_sets WHERE urgency IS NOT NULL \
               ORDER BY region, urgency, set_id LIMIT $1) AS front";
    if let Some(row) = tx.fetch_one(sql, values![limit + 1]).await?
        && row.number(1)? >= totals.debts
    {
        totals.blobs_at_risk = totals.blobs_at_risk.max(row.number(0)?);
        totals.debts = row.number(1)?;
        if row.number(2)? <= limit && row.truth(3)? {
            totals.debts_accuracy = Accuracy::Estimate;
        }
    }
    Ok(())
}
