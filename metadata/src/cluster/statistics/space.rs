//! Size queries that only the space report uses.
//!
//! A *fallback* is an overwritten version that is kept until its replacement has reached the other
//! regions.

use holdfast_metadata_macros::query;

use crate::error::Result;
use crate::model::{BucketId, BucketSpace, CountedBytes};
use crate::sql::{Tx, values};

/// The counters of all buckets, the largest first.
#[query]
pub async fn bucket_space(tx: &mut Tx<'_>) -> Result<Vec<BucketSpace>> {
    let sql = "SELECT bucket_id, name, versioning, version_bytes, upload_bytes FROM buckets JOIN \
               (SELECT bucket_id AS used_by, CAST(SUM(bytes) AS BIGINT) AS version_bytes, \
               CAST(SUM(part_bytes) AS BIGINT) AS upload_bytes FROM (SELECT bucket_id, bytes, part_bytes FROM usage \
               UNION ALL SELECT bucket_id, bytes, part_bytes FROM usage_deltas) AS everything GROUP BY bucket_id) AS sums \
               ON used_by = bucket_id ORDER BY version_bytes DESC, name";
    let rows = tx.fetch(sql, values![]).await?;
    rows.iter()
        .map(|row| {
            Ok(BucketSpace {
                id: BucketId(row.signed(0)?),
                name: row.text(1)?,
                has_versioning: row.str(2)? != "unversioned",
                version_bytes: row.number(3)?,
                part_bytes: row.number(4)?,
            })
        })
        .collect()
}

/// A key and a version id.
pub(crate) type Position = (Vec<u8>, String);

/// The summary of consecutive versions.
pub(crate) struct VersionPage {
    pub(crate) last: Position,
    pub(crate) rows: u64,
    pub(crate) noncurrent_bytes: u64,
}

/// Reads up to `limit` versions. `None` if there are none after the position.
pub(crate) async fn version_page(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    (key, version_id): &Position,
    limit: u64,
) -> Result<Option<VersionPage>> {
    let sql = "SELECT key, version_id, COUNT(*) OVER (), CAST(SUM(size * (1 - is_current)) OVER () AS BIGINT) \
               FROM (SELECT key, version_id, size, is_current FROM versions \
               WHERE bucket_id = $1 AND (key, version_id) > ($2, $3) ORDER BY key, version_id LIMIT $4) AS page \
               ORDER BY key DESC, version_id DESC LIMIT 1";
    let values = values![bucket.0, key.as_slice(), version_id.as_str(), limit];
    let Some(row) = tx.fetch_one(sql, values).await? else {
        return Ok(None);
    };
    Ok(Some(VersionPage {
        last: (row.bytes(0)?, row.text(1)?),
        rows: row.number(2)?,
        noncurrent_bytes: row.number(3)?,
    }))
}

/// Sums the bytes of the fallbacks in each bucket. Stops after `limit` fallbacks.
#[query]
pub async fn fallback_bytes(tx: &mut Tx<'_>, limit: u64) -> Result<CountedBytes> {
    let sql = "SELECT COALESCE(name, ''), CAST(SUM(size) AS BIGINT), COUNT(*) \
               FROM (SELECT bucket_id, size FROM fallbacks ORDER BY uid LIMIT $1) AS front \
               LEFT JOIN buckets ON buckets.bucket_id = front.bucket_id GROUP BY name";
    let (mut by_bucket, mut rows) = (Vec::new(), 0);
    for row in tx.fetch(sql, values![limit + 1]).await? {
        by_bucket.push((row.text(0)?, row.number(1)?));
        rows += row.number(2)?;
    }
    Ok(CountedBytes {
        by_bucket,
        is_partial: rows > limit,
    })
}

/// Returns whether a bucket has fallbacks.
#[query]
pub async fn has_fallbacks(tx: &mut Tx<'_>, bucket: BucketId) -> Result<bool> {
    let sql =
        "SELECT 1 FROM fallbacks WHERE bucket_id = $1 ORDER BY bucket_id, key, sequence LIMIT 1";
    Ok(tx.fetch_one(sql, values![bucket.0]).await?.is_some())
}
