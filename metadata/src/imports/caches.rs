//! Caches: imports that copy only the objects that are read or pinned, and never finish. See
//! `docs/internals/adr/0039-a-cache-is-an-import.md`.
//!
//! - **A cache holds the only copy of nothing.** Its versions are all imported, and no client can
//!   change them. So any of them may be dropped, and its blobs are shared with no other object.
//! - **The source decides every key outside a [`ServedPin`].**
//! - **A cache is confined to one region,** whose `import` worker fills it.
//!
//! The [`Cache`] is a bucket setting, so a request finds it in its context without a statement.
//! The row in `caches` is the lock for changing that setting and the cache's pins. It is taken
//! after the bucket's lock, and before the locks of keys.

mod objects;
mod reports;

use holdfast_metadata_macros::{command, query};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::objects::{CachedObject, DamagedCopies};
pub(crate) use self::objects::{is_cached, record_copy, record_eviction};
pub use self::reports::{CacheCounts, CacheReport, KeyRead, KeyReads, Miss};
use crate::buckets::commands::{self, lock_by_id};
use crate::buckets::mode::{BaseMode, HistoryMode};
use crate::buckets::queries::bucket_setting;
use crate::cluster::upgrade::is_upgraded;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::links::registry;
use crate::model::{Bucket, BucketId, Versioning};
use crate::snapshots::{histories, safe_points};
use crate::sql::{Row, Tx, values};

/// The bucket setting that holds the [`Cache`].
pub(crate) const SETTING: &str = "cache";

/// How long the status shows a failure.
const ERROR_SHOWN_MS: u64 = 60_000;

/// The settings of a cache, and the pins that it serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cache {
    /// The link that has the source.
    pub link: String,
    /// The bucket's name at the link.
    pub source_bucket: String,
    /// The region that stores the copies.
    pub region: Region,
    /// Maximum total size of the copies, excluding parity.
    pub budget_bytes: u64,
    /// How long a gateway may serve a copy after the source has last confirmed it.
    pub max_stale_seconds: u64,
    /// Whether the source is a MinIO server.
    pub is_minio: bool,
    /// Whether the source's listings are not in key order.
    pub is_unsorted: bool,
    /// Whether the worker is emptying the bucket in order to delete it.
    pub is_removed: bool,
    /// See [`ServedPin`].
    pub pins: Vec<ServedPin>,
}

/// A pin whose objects have been copied. They are served without a request to the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedPin {
    /// The pin's id.
    pub id: Uuid,
    /// Its prefix.
    pub prefix: String,
    /// When it ends.
    pub expires_ms: u64,
    /// Since when the cache has had every object of the pin. While this is `None`, listings and
    /// reads of absent keys need the source.
    pub complete_since_ms: Option<u64>,
}

/// Returns whether a pin of `prefix` includes `key`. A pin of `data/` also includes the key `data`,
/// because file system clients look that key up before they list the folder.
pub fn pin_includes(prefix: &str, key: &str) -> bool {
    key.starts_with(prefix) || prefix.strip_suffix('/') == Some(key)
}

impl Cache {
    /// Returns the pins that have not expired.
    pub fn pins_at(&self, now_ms: u64) -> impl Iterator<Item = &ServedPin> {
        self.pins.iter().filter(move |it| it.expires_ms > now_ms)
    }

    /// Returns whether a copy of `key` is served without a request to the source.
    pub fn is_pinned(&self, key: &str, now_ms: u64) -> bool {
        self.pins_at(now_ms).any(|it| pin_includes(&it.prefix, key))
    }
}

/// A cache with its bucket and its counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheRecord {
    /// The bucket.
    pub bucket: BucketId,
    /// Its name.
    pub name: String,
    /// Its settings.
    pub cache: Cache,
    /// The totals since the cache was created.
    pub counts: CacheCounts,
    /// The latest failure of the last minute.
    pub error: Option<String>,
}

/// Returns all caches, or that of one bucket.
#[query]
pub async fn caches(tx: &mut Tx<'_>, only: Option<BucketId>) -> Result<Vec<CacheRecord>> {
    let sql = "SELECT caches.bucket_id, buckets.name, own.value, hits, misses, served_bytes, fetched_bytes, \
               CASE WHEN error_ms > $3 THEN error END FROM caches \
               JOIN buckets ON buckets.bucket_id = caches.bucket_id \
               JOIN bucket_settings AS own ON own.bucket_id = caches.bucket_id AND own.name = 'cache' \
               WHERE caches.bucket_id BETWEEN $1 AND $2 ORDER BY buckets.name";
    let (first, last) = only.map_or((0, i64::MAX), |it| (it.0, it.0));
    let recent_ms = tx.now_ms().saturating_sub(ERROR_SHOWN_MS);
    let read = |row: &Row| {
        Ok(CacheRecord {
            bucket: BucketId(row.signed(0)?),
            name: row.text(1)?,
            cache: row.json(2)?,
            counts: CacheCounts {
                hits: row.number(3)?,
                misses: row.number(4)?,
                served_bytes: row.number(5)?,
                fetched_bytes: row.number(6)?,
            },
            error: row.optional_text(7)?,
        })
    };
    let rows = tx.fetch(sql, values![first, last, recent_ms]).await?;
    rows.iter().map(read).collect()
}

/// Makes an empty bucket a cache. A bucket that is confined to one region keeps that region,
/// whatever `cache` names.
///
/// # Errors
/// `NoSuchBucket`, `Conflict`.
#[command(shapes_new_bytes)]
pub async fn start_cache(tx: &mut Tx<'_>, name: &str, cache: Cache) -> Result<()> {
    let bucket = commands::lock_exclusive(tx, name).await?;
    if let Some(obstacle) = obstacle(tx, &bucket, &cache.region).await? {
        let message = format!("bucket {name} can't become a cache, because {obstacle}");
        return Err(MetadataError::Conflict(message));
    }
    safe_points::recover::refuse_if_loss_snapshot(tx, &bucket).await?;
    safe_points::drop_unless_user_history(tx, bucket.id).await?;
    registry::hold(tx, &cache.link).await?;
    super::jobs::reserve_low_sequences(tx, bucket.id).await?;
    let mut cache = cache;
    if let [only] = &bucket.regions[..] {
        cache.region = only.clone();
    }
    commands::confine_bucket(tx, name, vec![cache.region.clone()]).await?;
    bucket
        .set_mode(tx, |it| {
            it.base = BaseMode::Cache;
            it.history = HistoryMode::Off;
        })
        .await?;
    let sql = "INSERT INTO caches (bucket_id, link, reports, hits, misses, served_bytes, fetched_bytes, error_ms) \
               VALUES ($1, $2, 0, 0, 0, 0, 0, 0)";
    tx.execute(sql, values![bucket.id.0, &cache.link]).await?;
    store(tx, bucket.id, &cache).await
}

async fn obstacle(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    region: &Region,
) -> Result<Option<&'static str>> {
    let sql = "SELECT 1 FROM versions WHERE bucket_id = $1 \
               UNION ALL SELECT 1 FROM uploads WHERE bucket_id = $1 AND state = 'open' \
               UNION ALL SELECT 1 FROM imports WHERE bucket_id = $1 \
               UNION ALL SELECT 1 FROM lifecycle_rules WHERE bucket_id = $1 \
               UNION ALL SELECT 1 FROM pins WHERE bucket_id = $1 \
               UNION ALL SELECT 1 FROM buckets WHERE bucket_id = $1 AND notification <> 0 LIMIT 1";
    let is_in_use = bucket.mode.base != BaseMode::None
        || bucket.mode.has_routes
        || bucket.versioning != Versioning::Unversioned
        || histories::has_user_history(tx, bucket.id).await?
        || tx.exists(sql, values![bucket.id.0]).await?;
    Ok(if !is_upgraded(tx).await? {
        Some("processes of an older release may still run: upgrade them all first")
    } else if is_in_use {
        Some(
            "it has objects, uploads, versioning, history, pins, an import, or lifecycle, event or replication rules: \
             give the cache another name",
        )
    } else if bucket.regions.len() > 1 && !bucket.admits(region) {
        Some("it is confined to other regions: repeat the command in one of them")
    } else {
        None
    })
}

/// Changes a cache's budget, and how long it may serve a copy without a confirmation.
///
/// # Errors
/// `NoSuchBucket` if the bucket is no cache.
#[command]
pub async fn change_cache(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    budget_bytes: u64,
    max_stale_seconds: u64,
) -> Result<()> {
    let (_, mut cache) = lock(tx, bucket).await?;
    (cache.budget_bytes, cache.max_stale_seconds) = (budget_bytes, max_stale_seconds);
    store(tx, bucket, &cache).await
}

/// Ends a cache and its pins. A worker then drops its objects, and calls `delete_cache`.
///
/// # Errors
/// `NoSuchBucket` if the bucket is no cache.
#[command]
pub async fn remove_cache(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    let (_, mut cache) = lock(tx, bucket).await?;
    (cache.is_removed, cache.pins) = (true, Vec::new());
    tx.execute("DELETE FROM pins WHERE bucket_id = $1", values![bucket.0])
        .await?;
    store(tx, bucket, &cache).await
}

/// Deletes the bucket of a removed cache.
///
/// # Errors
/// `BucketNotEmpty` if it still has objects.
#[command]
pub async fn delete_cache(tx: &mut Tx<'_>, id: BucketId) -> Result<()> {
    let Some(bucket) = commands::lock_exclusive_by_id(tx, id).await? else {
        return Ok(());
    };
    bucket.set_mode(tx, |it| it.base = BaseMode::None).await?;
    for sql in [
        "DELETE FROM caches WHERE bucket_id = $1",
        "DELETE FROM cache_reports WHERE bucket_id = $1",
    ] {
        tx.execute(sql, values![id.0]).await?;
    }
    commands::delete_bucket(tx, &bucket.name).await
}

/// Fails if the bucket is a cache. It does not see the source's changes, so it has no events.
pub(crate) async fn refuse_events(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    match bucket_setting(tx, bucket, SETTING).await? {
        None => Ok(()),
        Some(_) => Err(MetadataError::conflict(
            "the bucket is a cache, so it sends no events: set the rules at its source",
        )),
    }
}

/// Takes the bucket's shared lock and then the cache's lock. Fails with `NoSuchBucket` if the bucket
/// is no cache.
pub(crate) async fn lock(tx: &mut Tx<'_>, id: BucketId) -> Result<(Bucket, Cache)> {
    let bucket = lock_by_id(tx, id).await?;
    let sql = "SELECT 1 FROM caches WHERE bucket_id = $1 FOR UPDATE";
    tx.fetch(sql, values![id.0]).await?;
    let stored = bucket_setting(tx, id, SETTING).await?;
    let (bucket, stored) = bucket.zip(stored).ok_or(MetadataError::NoSuchBucket)?;
    Ok((bucket, parse(&stored)?))
}

/// Stores the settings of a cache that the caller has locked.
pub(crate) async fn store(tx: &mut Tx<'_>, bucket: BucketId, cache: &Cache) -> Result<()> {
    let stored = json(cache)?;
    crate::buckets::settings::store(tx, bucket, SETTING, Some(&stored)).await
}

pub(crate) fn parse(stored: &str) -> Result<Cache> {
    serde_json::from_str(stored)
        .map_err(|error| MetadataError::Corrupt(format!("the settings of a cache: {error}")))
}
