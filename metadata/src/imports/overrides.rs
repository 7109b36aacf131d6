//! Records which keys and versions of an importing bucket no longer come from the source.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. An *override* is a row that records a local change or delete, so that the source's
//! version is not imported again. A *detached* key has an override for all its versions.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::{command, query};
use uuid::Uuid;

use super::KeyState;
use super::place::RESERVED_SEQUENCES;
use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::model::{BucketId, Version};
use crate::objects::heads;
use crate::objects::lookup::versions::{self, version_columns};
use crate::objects::versions::write;
use crate::regions::intact::has_source;
use crate::sql::{Column, ListSql, Statement, Tx, list, values};

/// Returns the statement that records an override. The caller holds the key's lock.
pub(crate) fn insert<'w>(
    bucket: BucketId,
    key: &'w [u8],
    version_id: &'w str,
    at_ms: u64,
) -> Statement<'w> {
    Statement::new(
        "INSERT INTO import_overrides (bucket_id, key, version_id, at_ms) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (bucket_id, key, version_id) DO UPDATE SET at_ms = excluded.at_ms",
        values![bucket.0, key, version_id, at_ms],
    )
}

/// Overrides a version whose tags, ACL or lock a client changes, if it is an imported one. The
/// caller holds the key's lock.
pub(crate) fn of_update(uid: &Uuid, at_ms: u64) -> Statement<'_> {
    let sql = "INSERT INTO import_overrides (bucket_id, key, version_id, at_ms) \
               SELECT bucket_id, key, version_id, $2 FROM versions WHERE uid = $1 AND sequence < $3 \
               ON CONFLICT (bucket_id, key, version_id) DO UPDATE SET at_ms = excluded.at_ms";
    Statement::new(sql, values![uid, at_ms, RESERVED_SEQUENCES])
}

pub(crate) async fn exists(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    version_id: &str,
) -> Result<bool> {
    let sql = "SELECT 1 FROM import_overrides WHERE bucket_id = $1 AND key = $2 AND version_id IN ($3, '')";
    Ok(!tx
        .fetch(sql, values![bucket.0, key, version_id])
        .await?
        .is_empty())
}

/// Keeps the import from comparing or replacing any version of a key.
#[command(keeps_settings)]
pub async fn detach_imported_key(tx: &mut Tx<'_>, bucket: BucketId, key: &[u8]) -> Result<()> {
    if !buckets::commands::lock_by_id(tx, bucket)
        .await?
        .is_some_and(|it| it.mode.is_importing())
    {
        return Ok(());
    }
    let at_ms = write::lock_key(tx, bucket, key).await?.last_modified_ms;
    let writes = [
        insert(bucket, key, KeyState::ALL_VERSIONS, at_ms),
        heads::queue(bucket, key, tx.now_ms()),
    ];
    tx.execute_all(&writes).await
}

/// Lets the import bring back a version of the source that a client has deleted. Fails with
/// `SourceChanged` if another version has its id by now.
#[command(keeps_settings)]
pub async fn readmit_imported(tx: &mut Tx<'_>, version: &Version) -> Result<()> {
    let (bucket, key, id) = (version.bucket, &version.key, &version.version_id);
    buckets::commands::lock_by_id(tx, bucket)
        .await?
        .filter(|it| it.mode.is_importing())
        .ok_or(MetadataError::SourceChanged)?;
    write::lock_key(tx, bucket, key).await?;
    if write::exact(tx, bucket, key, id).await?.is_some() {
        return Err(MetadataError::SourceChanged);
    }
    let sql = "DELETE FROM import_overrides WHERE bucket_id = $1 AND key = $2 AND version_id = $3";
    let writes = [
        Statement::new(sql, values![bucket.0, key, &id.0]),
        heads::queue(bucket, key, tx.now_ms()),
    ];
    tx.execute_all(&writes).await
}

/// Fails unless the import is still running. Overrides are deleted after an import, so their
/// absence is meaningful only while it runs.
pub(super) async fn require_attached(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    let sql = "SELECT 1 FROM imports WHERE bucket_id = $1 AND link IS NOT NULL";
    tx.fetch_one(sql, values![bucket.0])
        .await?
        .map(drop)
        .ok_or(MetadataError::SourceChanged)
}

/// Returns the import state of those `keys` that have one. The transaction must see one snapshot.
#[query(snapshot)]
pub async fn import_states(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: &[&str],
) -> Result<BTreeMap<Vec<u8>, KeyState>> {
    const KEYS: &[Column] = &[Column::Bytes("wanted")];
    static VERSIONS: ListSql = ListSql::new(
        KEYS,
        concat!(
            "SELECT ",
            version_columns!(),
            " FROM versions WHERE bucket_id = $2 AND key {IN_LIST} ORDER BY key, sequence DESC"
        ),
    );
    static OVERRIDES: ListSql = ListSql::new(
        KEYS,
        "SELECT key, version_id, at_ms FROM import_overrides WHERE bucket_id = $2 AND key {IN_LIST}",
    );
    static SEEN: ListSql = ListSql::new(
        KEYS,
        "SELECT key, version_id, seen FROM import_seen WHERE bucket_id = $2 AND key {IN_LIST}",
    );
    static LOST: ListSql = ListSql::new(
        KEYS,
        concat!(
            "SELECT key, uid FROM versions WHERE bucket_id = $2 AND key {IN_LIST} AND NOT ",
            has_source!("versions.uid", "NOT IN (SELECT name FROM regions_down)")
        ),
    );
    require_attached(tx, bucket).await?;
    let (keys, dialect) = (
        list(keys.iter().map(|key| [hex::encode(key)]))?,
        tx.dialect(),
    );
    let mut states = BTreeMap::<_, KeyState>::new();
    for row in tx
        .fetch(VERSIONS.text(dialect), values![&keys, bucket.0])
        .await?
    {
        let version = versions::read(&row)?;
        states
            .entry(version.key.clone())
            .or_default()
            .versions
            .push(version);
    }
    for row in tx
        .fetch(OVERRIDES.text(dialect), values![&keys, bucket.0])
        .await?
    {
        states
            .entry(row.bytes(0)?)
            .or_default()
            .overrides
            .insert(row.text(1)?, row.number(2)?);
    }
    for row in tx
        .fetch(SEEN.text(dialect), values![&keys, bucket.0])
        .await?
    {
        if row.text(1)?.starts_with(super::earlier_tags::ID_PREFIX) {
            continue;
        }
        states
            .entry(row.bytes(0)?)
            .or_default()
            .seen
            .insert(row.text(1)?, row.json(2)?);
    }
    if !states.is_empty() {
        for row in tx
            .fetch(LOST.text(dialect), values![&keys, bucket.0])
            .await?
        {
            states
                .entry(row.bytes(0)?)
                .or_default()
                .lost
                .insert(row.uuid(1)?);
        }
    }
    Ok(states)
}

/// Returns those `keys` that have a local version or an override, and those `prefixes` that
/// contain such a key.
#[query]
pub async fn locally_known_names(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: &[&str],
    prefixes: &[&str],
) -> Result<BTreeSet<Vec<u8>>> {
    static SQL: ListSql = ListSql::new(
        &[Column::Bytes("low"), Column::Bytes("high")],
        "SELECT low FROM listed WHERE \
         (SELECT key FROM versions WHERE bucket_id = $2 AND key >= low ORDER BY key LIMIT 1) < high OR \
         (SELECT key FROM import_overrides WHERE bucket_id = $2 AND key >= low ORDER BY key LIMIT 1) < high",
    );
    // Each key or prefix becomes a range. The range of a key ends at the key plus the byte 00. That
    // of a prefix ends at the prefix plus FF, a byte that no UTF-8 text has.
    let range = |name: &str, end| [hex::encode(name), hex::encode(name) + end];
    let ranges = list(
        keys.iter()
            .map(|it| range(it, "00"))
            .chain(prefixes.iter().map(|it| range(it, "ff"))),
    )?;
    let rows = tx
        .fetch(SQL.text(tx.dialect()), values![&ranges, bucket.0])
        .await?;
    require_attached(tx, bucket).await?;
    rows.iter().map(|row| row.bytes(0)).collect()
}

/// The first `limit` keys in `(after, until]` that clients have read from the source or changed, or
/// that an operator has asked to import by name.
#[query]
pub async fn import_seen_keys(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: &[u8],
    until: &[u8],
    limit: usize,
) -> Result<Vec<Vec<u8>>> {
    let sql = "SELECT DISTINCT key FROM import_seen WHERE bucket_id = $1 AND key > $2 AND key <= $3 ORDER BY key LIMIT $4";
    let rows = tx
        .fetch(sql, values![bucket.0, after, until, limit])
        .await?;
    rows.iter().map(|row| row.bytes(0)).collect()
}

/// The first `limit` keys in `(after, until]` with a version that a client wrote here at or before
/// `until_ms`.
#[query]
pub async fn import_written_keys(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: &[u8],
    until: &[u8],
    until_ms: u64,
    limit: usize,
) -> Result<Vec<Vec<u8>>> {
    let sql = "SELECT DISTINCT key FROM versions WHERE bucket_id = $1 AND key > $2 AND key <= $3 \
               AND sequence >= $4 AND last_modified_ms <= $5 ORDER BY key LIMIT $6";
    let values = values![bucket.0, after, until, RESERVED_SEQUENCES, until_ms, limit];
    let rows = tx.fetch(sql, values).await?;
    rows.iter().map(|row| row.bytes(0)).collect()
}

/// The first `limit` keys in `(after, until]` that have an imported version, or an unreadable
/// version. A version is unreadable if its bytes were lost with a region, or are only in regions
/// that are declared down.
#[query]
pub async fn imported_keys(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: &[u8],
    until: &[u8],
    limit: usize,
) -> Result<Vec<Vec<u8>>> {
    let sql = concat!(
        "SELECT DISTINCT key FROM versions WHERE bucket_id = $1 AND key > $2 AND key <= $3 AND (sequence < $4 \
         OR (EXISTS (SELECT 1 FROM regions_down) OR EXISTS (SELECT 1 FROM lost_blobs)) AND NOT ",
        has_source!("versions.uid", "NOT IN (SELECT name FROM regions_down)"),
        ") ORDER BY key LIMIT $5"
    );
    let rows = tx
        .fetch(
            sql,
            values![bucket.0, after, until, RESERVED_SEQUENCES, limit],
        )
        .await?;
    rows.iter().map(|row| row.bytes(0)).collect()
}
