//! The objects of a cache in the order of their last reads, and their removal.
//!
//! Every statement reads one page or a list of keys through an index, so its cost does not depend
//! on the size of the cache.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::{command, query};
use holdfast_types::BlobId;
use uuid::Uuid;

use crate::error::Result;
use crate::imports::place;
use crate::model::{Bucket, BucketId, VersionId};
use crate::objects::versions::write::{self, WriteTarget};
use crate::placement::{BLOB, blob_list};
use crate::regions::intact::is_readable;
use crate::regions::pins::{PINNED_MS, cached};
use crate::sql::{Column, ListSql, Row, Tx, list, values};

/// Number of blobs with debts that one query checks.
const DEBTS_AT_ONCE: usize = 250;

/// Whether the blob `$blob` belongs to a cache, or did until it was evicted. Such a blob never counts
/// as lost, because the source has its bytes.
macro_rules! is_cached {
    ($blob:literal) => {
        concat!(
            "(COALESCE((SELECT 1 FROM evicted_blobs AS evicted WHERE evicted.blob_id = ",
            $blob,
            "), (SELECT 1 FROM caches WHERE caches.bucket_id = (SELECT bucket_id FROM versions AS cached WHERE cached.uid = \
             (SELECT owner FROM slices AS piece WHERE piece.blob_id = ",
            $blob,
            " LIMIT 1)))) IS NOT NULL)"
        )
    };
}
pub(crate) use is_cached;

/// A stored copy of one of the source's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedObject {
    /// The key.
    pub key: String,
    /// The uid of its version.
    pub uid: Uuid,
    /// The size.
    pub size: u64,
    /// The last read that is recorded in the metadata, or [`Self::PINNED_MS`].
    pub read_ms: u64,
}

impl CachedObject {
    /// The `read_ms` that takes a pinned object out of the eviction order.
    pub const PINNED_MS: u64 = PINNED_MS;

    fn read(row: &Row) -> Result<Self> {
        Ok(Self {
            key: String::from_utf8_lossy(&row.bytes(0)?).into_owned(),
            uid: row.uuid(1)?,
            size: row.number(2)?,
            read_ms: row.number(3)?,
        })
    }
}

/// Records the version that a cache is about to get. The caller has locked the key.
pub(crate) async fn record_copy(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    uid: &Uuid,
    size: u64,
) -> Result<()> {
    let sql = "INSERT INTO cached_objects (bucket_id, key, uid, size, read_ms) VALUES ($1, $2, $3, $4, $5) \
               ON CONFLICT (bucket_id, key) DO UPDATE SET uid = $3, size = $4";
    let row = values![target.bucket.id.0, target.key, uid, size, tx.now_ms()];
    tx.execute(sql, row).await.map(drop)
}

/// Records the blobs of a version that a cache is about to lose, so that they are swept early.
pub(crate) async fn record_eviction(tx: &mut Tx<'_>, bucket: &Bucket, uid: &Uuid) -> Result<()> {
    let sql = "INSERT INTO evicted_blobs (blob_id, bucket_id, len, not_before_ms) \
               SELECT blob_id, $2, len, $3 FROM slices WHERE owner = $1 ON CONFLICT (blob_id) DO NOTHING";
    let row = values![uid, bucket.id.0, tx.garbage_not_before_ms()];
    tx.execute(sql, row).await.map(drop)
}

/// Returns the size of the objects that a cache has dropped, and whose sweep has not begun.
#[query]
pub async fn unswept_cache_bytes(tx: &mut Tx<'_>, bucket: BucketId) -> Result<u64> {
    let sql = "SELECT CAST(COALESCE(SUM(len), 0) AS BIGINT) FROM evicted_blobs WHERE bucket_id = $1 \
               AND (SELECT state FROM blobs WHERE blobs.blob_id = evicted_blobs.blob_id) = 'live'";
    tx.number_or_zero(sql, values![bucket.0]).await
}

/// Returns those of `blobs` that belong to a cache, or did until they were evicted.
#[query]
pub async fn cached_blobs(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<BTreeSet<BlobId>> {
    static SQL: ListSql = ListSql::new(
        BLOB,
        concat!(
            "SELECT blob_id FROM listed WHERE ",
            is_cached!("listed.blob_id")
        ),
    );
    let (sql, blobs) = (SQL.text(tx.dialect()), blob_list(blobs)?);
    let rows = tx.fetch(sql, values![&blobs]).await?;
    rows.iter().map(|row| row.blob(0)).collect()
}

/// Returns the objects with the oldest recorded reads, except those that are marked as pinned.
#[query(lookup)]
pub async fn coldest_cached(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    limit: usize,
) -> Result<Vec<CachedObject>> {
    let sql = "SELECT key, uid, size, read_ms FROM cached_objects WHERE bucket_id = $1 AND read_ms < $2 \
               ORDER BY read_ms, key LIMIT $3";
    let rows = tx.fetch(sql, values![bucket.0, PINNED_MS, limit]).await?;
    rows.iter().map(CachedObject::read).collect()
}

/// Returns the objects under `prefix` that follow the key `after`, in key order.
#[query(lookup)]
pub async fn cached_under(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    prefix: &str,
    after: &str,
    limit: usize,
) -> Result<Vec<CachedObject>> {
    let sql = "SELECT key, uid, size, read_ms FROM cached_objects WHERE bucket_id = $1 AND key >= $2 AND key < $3 \
               ORDER BY key LIMIT $4";
    let from = match after < prefix {
        true => prefix.as_bytes().to_vec(),
        false => [after.as_bytes(), &[0]].concat(),
    };
    // No UTF-8 text has the byte 0xFF.
    let end = [prefix.as_bytes(), &[0xFF]].concat();
    let rows = tx.fetch(sql, values![bucket.0, &from, &end, limit]).await?;
    rows.iter().map(CachedObject::read).collect()
}

/// Returns the objects that have these keys.
#[query]
pub async fn cached_among(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: &[String],
) -> Result<Vec<CachedObject>> {
    static SQL: ListSql = ListSql::new(
        &[Column::Bytes("key")],
        "SELECT key, uid, size, read_ms FROM cached_objects WHERE bucket_id = $2 AND key {IN_LIST}",
    );
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let keys = list(keys.iter().map(|key| [hex::encode(key)]))?;
    let sql = SQL.text(tx.dialect());
    let rows = tx.fetch(sql, values![&keys, bucket.0]).await?;
    rows.iter().map(CachedObject::read).collect()
}

/// Sets the `read_ms` of the objects with these keys.
#[command(keeps_settings)]
pub async fn record_cached_reads(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    reads: BTreeMap<String, u64>,
) -> Result<()> {
    let sql = "UPDATE cached_objects SET read_ms = $3 WHERE bucket_id = $1 AND key = $2";
    for (key, read_ms) in &reads {
        tx.execute(sql, values![bucket.0, key.as_bytes(), *read_ms])
            .await?;
    }
    Ok(())
}

/// Drops the copies of these keys, except those that a pin needs.
#[command(keeps_settings)]
pub async fn evict_cached(tx: &mut Tx<'_>, bucket: BucketId, keys: BTreeSet<String>) -> Result<()> {
    let (bucket, _) = super::lock(tx, bucket).await?;
    let (pins, mut keys) = (cached::cache_pins(tx, bucket.id).await?, keys);
    keys.retain(|key| !pins.iter().any(|pin| pin.protects(key)));
    drop_keys(tx, &bucket, &keys).await
}

/// Drops the copies of these keys, because the source no longer has them or the cache was removed.
#[command(keeps_settings)]
pub async fn drop_cached(tx: &mut Tx<'_>, bucket: BucketId, keys: BTreeSet<String>) -> Result<()> {
    let (bucket, _) = super::lock(tx, bucket).await?;
    drop_keys(tx, &bucket, &keys).await
}

/// Drops the copies of these keys, which the source still has. Their pins are incomplete until
/// they have been copied again.
#[command]
pub async fn drop_unusable_cached(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: BTreeSet<String>,
) -> Result<()> {
    let (bucket, cache) = super::lock(tx, bucket).await?;
    cached::restart(tx, bucket.id, cache, &keys).await?;
    drop_keys(tx, &bucket, &keys).await
}

async fn drop_keys(tx: &mut Tx<'_>, bucket: &Bucket, keys: &BTreeSet<String>) -> Result<()> {
    let null = VersionId::null();
    for key in keys {
        let key = key.as_bytes();
        // Locking a key without a version would leave a row in `heads`.
        let sql = "SELECT 1 FROM cached_objects WHERE bucket_id = $1 AND key = $2";
        if !tx.exists(sql, values![bucket.id.0, key]).await? {
            continue;
        }
        let head = write::lock_key(tx, bucket.id, key).await?;
        if let Some(copy) = write::exact(tx, bucket.id, key, &null).await? {
            place::remove(tx, WriteTarget { bucket, key, head }, copy).await?;
        }
        let sql = "DELETE FROM cached_objects WHERE bucket_id = $1 AND key = $2";
        tx.execute(sql, values![bucket.id.0, key]).await?;
    }
    Ok(())
}

/// The data of a cache that has lost more fragments than repair can rebuild.
#[derive(Debug, Default)]
pub struct DamagedCopies {
    /// The keys of the objects.
    pub keys: BTreeSet<String>,
    /// The unreadable blobs, including those of objects that were dropped earlier.
    pub blobs: BTreeSet<BlobId>,
    /// The `after` of the next page, or `None` after the last one.
    pub next: Option<BlobId>,
}

/// Checks one page of the store's debts for unreadable data of a cache.
#[query]
pub async fn damaged_cached(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: Option<BlobId>,
) -> Result<DamagedCopies> {
    let sql = concat!(
        "SELECT page.blob_id, CAST(CASE WHEN (SELECT 1 WHERE ",
        is_readable!("page.blob_id"),
        ") IS NULL AND (SELECT state FROM blobs WHERE blobs.blob_id = page.blob_id) = 'live' THEN 1 ELSE 0 END AS BIGINT), \
         (SELECT versions.key FROM slices JOIN versions ON versions.uid = slices.owner \
         WHERE slices.blob_id = page.blob_id AND versions.bucket_id + 0 = $1 LIMIT 1), \
         (SELECT bucket_id FROM evicted_blobs WHERE evicted_blobs.blob_id = page.blob_id) \
         FROM (SELECT DISTINCT blob_id FROM debts WHERE blob_id > $2 ORDER BY blob_id LIMIT $3) AS page \
         ORDER BY page.blob_id"
    );
    let after: &[u8] = after.as_ref().map_or(&[], |it| it.as_bytes());
    let rows = tx
        .fetch(sql, values![bucket.0, after, DEBTS_AT_ONCE])
        .await?;
    let mut damaged = DamagedCopies::default();
    for row in &rows {
        let (blob, key) = (row.blob(0)?, row.optional_bytes(2)?);
        if row.truth(1)? && (key.is_some() || row.optional_signed(3)? == Some(bucket.0)) {
            damaged.blobs.insert(blob);
            let key = key.map(|it| String::from_utf8_lossy(&it).into_owned());
            damaged.keys.extend(key);
        }
        damaged.next = (rows.len() == DEBTS_AT_ONCE).then_some(blob);
    }
    Ok(damaged)
}
