//! Forgets a region that is permanently gone. Its placements are deleted, and blobs stored only
//! there are lost.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *copy on demand* is
//! a placement that only serves as a cache.
//!
//! A blob is *lost* when its last intact placement is deleted. It stays live and gets a row in
//! `lost_blobs`. Versions that use it are still listed, and reading them returns a dedicated error
//! until they are deleted. No other version can share the blob.
//!
//! A damaged placement in another region is kept, because repair may still find its fragments.
//! Copies on demand of a blob that would be lost become full copies.

use holdfast_types::{BlobId, Region};

use crate::error::Result;
use crate::imports::caches::is_cached;
use crate::regions::intact::is_held;
use crate::regions::{ForgetProgress, demand};
use crate::snapshots::safe_points;
use crate::sql::{Dialect, Tx, values};

/// Waits for the transactions that are recording placements. Later transactions see that the
/// region's drives were removed, so no placement can appear in a range that [`forget_region`] has
/// passed.
pub(crate) async fn wait_for_placement_writers(tx: &mut Tx<'_>) -> Result<()> {
    if tx.dialect() == Dialect::Postgres {
        // New writes queue behind this lock request, so keep the wait short.
        tx.execute("SET LOCAL lock_timeout = '3s'", values![])
            .await?;
        tx.execute("LOCK TABLE placements IN SHARE MODE", values![])
            .await?;
    }
    Ok(())
}

/// Deletes a region's placements for one page of blobs after `after`. The caller must ensure that
/// the region has no processes left.
pub(crate) async fn forget_region(
    tx: &mut Tx<'_>,
    region: Region,
    after: Option<BlobId>,
) -> Result<ForgetProgress> {
    let region = region.as_str();
    let after: &[u8] = after.as_ref().map_or(&[], |blob| blob.as_bytes());
    let page = tx
        .fetch(
            "SELECT DISTINCT blob_id FROM placements WHERE region = $1 AND blob_id > $2 \
             ORDER BY blob_id LIMIT $3",
            values![region, after, BATCH_SIZE],
        )
        .await?;
    let last = page.last().map(|row| row.blob(0)).transpose()?;
    let has_more = page.len() == BATCH_SIZE;
    // The last page also covers all ids after its last blob.
    let end = match (&last, has_more) {
        (Some(last), true) => last.as_bytes().to_vec(),
        _ => vec![0xff; 17],
    };
    // Lock the blobs. A transaction that commits a copy to another region takes the same locks, so
    // a blob is not marked as lost while it gains a copy.
    tx.fetch(
        "SELECT blob_id FROM blobs WHERE blob_id IN (SELECT blob_id FROM placements \
         WHERE region = $1 AND blob_id > $2 AND blob_id <= $3) ORDER BY blob_id FOR UPDATE",
        values![region, after, &end],
    )
    .await?;
    tx.execute(
        concat!(
            "UPDATE demand_copies SET is_ended = 1 WHERE blob_id > $2 AND blob_id <= $3 \
             AND EXISTS (SELECT 1 FROM placements WHERE placements.blob_id = demand_copies.blob_id \
             AND placements.region = $1) AND NOT ",
            is_held!("demand_copies.blob_id", "<> $1")
        ),
        values![region, after, &end],
    )
    .await?;
    let now_ms = tx.now_ms();
    let lost = tx
        .execute(
            concat!(
                "INSERT INTO lost_blobs (blob_id, region, lost_ms) \
             SELECT DISTINCT placements.blob_id, placements.region, $2 FROM placements \
             JOIN blobs ON blobs.blob_id = placements.blob_id AND blobs.state = 'live' \
             WHERE placements.region = $1 AND placements.blob_id > $3 \
             AND placements.blob_id <= $4 AND NOT ",
                is_held!("placements.blob_id", "<> $1"),
                " AND NOT ",
                is_cached!("placements.blob_id"),
                " ON CONFLICT (blob_id) DO NOTHING"
            ),
            values![region, now_ms, after, &end],
        )
        .await?;
    for sql in [
        "DELETE FROM placements WHERE region = $1 AND blob_id > $2 AND blob_id <= $3",
        "DELETE FROM debts WHERE region = $1 AND blob_id > $2 AND blob_id <= $3",
        "DELETE FROM demand_copies WHERE region = $1 AND blob_id > $2 AND blob_id <= $3",
        "DELETE FROM strays WHERE region = $1 AND blob_id > $2 AND blob_id <= $3",
        "DELETE FROM owed_copies WHERE blob_id > $2 AND blob_id <= $3 AND (region = $1 \
         OR blob_id IN (SELECT blob_id FROM lost_blobs))",
    ] {
        tx.execute(sql, values![region, after, &end]).await?;
    }
    if !has_more {
        for sql in [
            "DELETE FROM region_searches WHERE region = $1",
            "DELETE FROM journal_regions WHERE region = $1",
            "DELETE FROM layout_checks WHERE region = $1",
            "UPDATE histories SET review_due_ms = 0 WHERE bucket_id IN \
             (SELECT bucket_id FROM snapshot_copies WHERE region = $1)",
            "DELETE FROM snapshot_copies WHERE region = $1",
            "DELETE FROM missed_objectives WHERE region = $1",
            "DELETE FROM bandwidth_limits WHERE from_region = $1 OR to_region = $1",
            "DELETE FROM regions WHERE name = $1",
        ]
        .into_iter()
        .chain(demand::table::FORGET_REGION)
        .chain(safe_points::FORGET_REGION)
        {
            tx.execute(sql, values![region]).await?;
        }
    }
    Ok(ForgetProgress {
        blobs: page.len() as u64,
        lost,
        next: last.filter(|_| has_more),
    })
}

/// Number of blobs per transaction.
const BATCH_SIZE: usize = 500;
