//! Queries for the versions of a key and for the parts of a multipart object.
//!
//! A version's `uid` is unique in the store, and its *sequence* orders it within its key.

use holdfast_metadata_macros::query;
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::model::{Attributes, BucketId, ObjectPart, Version, VersionId, VersionSelector};
use crate::objects::foreign::VersionLocation;
use crate::objects::lookup::row_check::{self, Columns};
use crate::objects::object_lock;
use crate::sql::{Row, Statement, Tx, values};

/// Whether a row is its key's visible object. The index `versions_visible` holds these rows.
macro_rules! is_visible {
    () => {
        "is_current = 1 AND is_marker = 0"
    };
}
pub(crate) use is_visible;

/// A subquery for the next `$limit` rows of `$table` in a bucket after a key and sequence, newest
/// first within a key. The subquery is a union because, with a single condition, each page would
/// read all versions of its first key that earlier pages have returned.
macro_rules! versions_after {
    ($bucket:literal, $key:literal, $sequence:literal, $limit:literal) => {
        $crate::objects::lookup::versions::versions_after!(
            "versions", $bucket, $key, $sequence, $limit
        )
    };
    ($table:literal, $bucket:literal, $key:literal, $sequence:literal, $limit:literal) => {
        concat!(
            "(SELECT * FROM (SELECT * FROM (SELECT * FROM ",
            $table,
            " WHERE bucket_id = ",
            $bucket,
            " AND key = ",
            $key,
            " AND sequence < ",
            $sequence,
            " ORDER BY sequence DESC LIMIT ",
            $limit,
            ") AS same_key UNION ALL SELECT * FROM (SELECT * FROM ",
            $table,
            " WHERE bucket_id = ",
            $bucket,
            " AND key > ",
            $key,
            " ORDER BY key, sequence DESC LIMIT ",
            $limit,
            ") AS later_keys) AS candidates ORDER BY key, sequence DESC LIMIT ",
            $limit,
            ")"
        )
    };
}
pub(crate) use versions_after;

/// Like `versions_after!`, but also includes deleted and overwritten versions that are kept for the
/// bucket's snapshots (`kept_versions`).
macro_rules! versions_and_kept_after {
    ($bucket:literal, $key:literal, $sequence:literal, $limit:literal) => {
        concat!(
            "(SELECT * FROM (SELECT uid, key, sequence, version_id, size, last_modified_ms, attributes FROM ",
            $crate::objects::lookup::versions::versions_after!($bucket, $key, $sequence, $limit),
            " AS live UNION ALL SELECT uid, key, sequence, ",
            $crate::snapshots::kept::in_history!(),
            ", size, last_modified_ms, attributes FROM ",
            $crate::objects::lookup::versions::versions_after!("kept_versions", $bucket, $key, $sequence, $limit),
            " AS kept) AS stored ORDER BY key, sequence DESC LIMIT ",
            $limit,
            ")"
        )
    };
}
pub(crate) use versions_and_kept_after;

/// The columns of a version, in the order of [`read`].
macro_rules! version_columns {
    () => {
        "uid, bucket_id, key, sequence, version_id, is_current, is_marker, size, etag, \
         last_modified_ms, parts, attributes, lock_mode, retain_until_ms, legal_hold"
    };
}
pub(crate) use version_columns;

/// Index of `attributes` in `version_columns!`.
const ATTRIBUTES: usize = 11;

/// Reads a version from its row and verifies the row's checksum.
pub(crate) fn read(row: &Row) -> Result<Version> {
    let version = read_columns(row, Row::number, Row::text)?;
    if !Columns::from(&version).matches_checksum(row.str(ATTRIBUTES)?) {
        return Err(row_check::checksum_error(&Columns::from(&version)));
    }
    Ok(Version {
        attributes: row.json(ATTRIBUTES)?,
        ..version
    })
}

/// Reads a version for a listing. A row that fails its checksum is logged, and listed unverified
/// and without attributes. Failing would block the rest of the listing. Omitting the row would make
/// a client that mirrors the bucket treat the object as deleted.
pub(crate) fn read_listed(row: &Row) -> Result<Version> {
    match read(row) {
        Err(MetadataError::Corrupt(what)) => {
            tracing::error!("a listing has a damaged row: {what}");
            read_columns(row, Row::number_lossy, Row::text_lossy)
        }
        read => read,
    }
}

/// Reads all columns except the attributes.
fn read_columns(
    row: &Row,
    number: fn(&Row, usize) -> Result<u64>,
    text: fn(&Row, usize) -> Result<String>,
) -> Result<Version> {
    Ok(Version {
        uid: row.uuid(0)?,
        bucket: BucketId(row.signed(1)?),
        key: row.bytes(2)?,
        sequence: number(row, 3)?,
        version_id: VersionId(text(row, 4)?),
        is_current: row.truth(5)?,
        is_delete_marker: row.truth(6)?,
        size: number(row, 7)?,
        etag: text(row, 8)?,
        last_modified_ms: number(row, 9)?,
        parts: row.optional_small(10)?,
        attributes: Attributes::default(),
        lock: object_lock::read(row, 12),
        location: VersionLocation::Local,
    })
}

/// Returns one version of a key, which may be a delete marker.
///
/// # Errors
/// `NoSuchKey` for `Current`, `NoSuchVersion` for `Exact`.
#[query(key)]
pub async fn version(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    selector: &VersionSelector,
) -> Result<Version> {
    match selector {
        VersionSelector::Current => {
            let row = tx
                .fetch_one(
                    concat!(
                        "SELECT ",
                        version_columns!(),
                        " FROM versions WHERE bucket_id = $1 AND key = $2 \
                         ORDER BY sequence DESC LIMIT 1"
                    ),
                    values![bucket.0, key],
                )
                .await?;
            read(&row.ok_or(MetadataError::NoSuchKey)?)
        }
        VersionSelector::Exact(version_id) => {
            let row = tx
                .fetch_one(
                    concat!(
                        "SELECT ",
                        version_columns!(),
                        " FROM versions WHERE bucket_id = $1 AND key = $2 AND version_id = $3"
                    ),
                    values![bucket.0, key, &version_id.0],
                )
                .await?;
            read(&row.ok_or(MetadataError::NoSuchVersion)?)
        }
    }
}

/// Returns the version with this `uid`, if it exists.
pub(crate) async fn of_uid(tx: &mut Tx<'_>, uid: &Uuid) -> Result<Option<Version>> {
    let row = tx.fetch_statement(&by_uid(uid)).await?.pop();
    row.as_ref().map(read).transpose()
}

/// Builds the statement that selects the version with this `uid`.
pub(crate) fn by_uid(uid: &Uuid) -> Statement<'_> {
    Statement::new(
        concat!(
            "SELECT ",
            version_columns!(),
            " FROM versions WHERE uid = $1"
        ),
        values![uid],
    )
}

/// Parts of a completed object, after a part number.
#[query(lookup)]
pub async fn object_parts(
    tx: &mut Tx<'_>,
    uid: Uuid,
    after_part: u32,
    limit: usize,
) -> Result<Vec<ObjectPart>> {
    let limit = limit.min(MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT part_number, start, size, checksum FROM object_parts \
             WHERE owner = $1 AND part_number > $2 ORDER BY part_number LIMIT $3",
            values![&uid, after_part, limit],
        )
        .await?;
    rows.iter().map(read_part).collect()
}

/// The ETag and the checksums of the part that has exactly these bytes of a completed object, if
/// they were recorded.
#[query(lookup)]
pub async fn part_digests(
    tx: &mut Tx<'_>,
    uid: Uuid,
    range: &std::ops::Range<u64>,
) -> Result<Option<(String, Vec<crate::model::StoredChecksum>)>> {
    let sql = "SELECT etag, checksum, default_checksum FROM object_parts WHERE owner = $1 AND start = $2 AND size = $3 \
               AND part_number = (SELECT part_number FROM slices WHERE owner = $1 AND start = $2) \
               AND etag IS NOT NULL";
    let row = tx
        .fetch_one(sql, values![&uid, range.start, range.end - range.start])
        .await?;
    let read = |row: Row| {
        let (etag, default_checksum) = (row.text(0)?, row.optional_json::<(String, _)>(2)?);
        let checksums = [
            row.optional_json(1)?,
            default_checksum.filter(|it| it.0 == etag).map(|it| it.1),
        ];
        Ok((etag, checksums.into_iter().flatten().collect()))
    };
    row.map(read).transpose()
}

/// One part of a completed object.
#[query(key)]
pub async fn object_part(
    tx: &mut Tx<'_>,
    uid: Uuid,
    part_number: u32,
) -> Result<Option<ObjectPart>> {
    let row = tx
        .fetch_one(
            "SELECT part_number, start, size, checksum, \
             COALESCE((SELECT before.start + before.size FROM object_parts AS before \
             WHERE before.owner = $1 AND before.part_number < $2 \
             ORDER BY before.part_number DESC LIMIT 1), 0), \
             COALESCE((SELECT after.start FROM object_parts AS after \
             WHERE after.owner = $1 AND after.part_number > $2 \
             ORDER BY after.part_number LIMIT 1), \
             (SELECT versions.size FROM versions WHERE versions.uid = $1)) \
             FROM object_parts WHERE owner = $1 AND part_number = $2",
            values![&uid, part_number],
        )
        .await?;
    let Some(row) = row else {
        return Ok(None);
    };
    let part = read_part(&row)?;
    let is_between = row.number(4)? == part.start
        && row
            .optional_number(5)?
            .is_none_or(|next| part.start.checked_add(part.size) == Some(next));
    if !is_between {
        return Err(MetadataError::Corrupt(format!(
            "part {part_number} of version {uid} does not lie between its neighbours"
        )));
    }
    Ok(Some(part))
}

macro_rules! of_key {
    ($rest:literal) => {
        concat!(
            "SELECT ",
            version_columns!(),
            " FROM versions WHERE bucket_id = $1 AND key = $2 AND ",
            $rest
        )
    };
}

/// Returns the key's newest version below `sequence` that is not dated after `until_ms`.
pub(crate) async fn next_older(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    sequence: u64,
    until_ms: u64,
) -> Result<Option<Version>> {
    let sql = of_key!("sequence < $3 AND last_modified_ms <= $4 ORDER BY sequence DESC LIMIT 1");
    tx.fetch_one(sql, values![bucket.0, key, sequence, until_ms])
        .await?
        .as_ref()
        .map(read)
        .transpose()
}

/// Returns the key's oldest version above `sequence`.
pub(crate) async fn next_newer(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    sequence: u64,
) -> Result<Option<Version>> {
    let sql = of_key!("sequence > $3 ORDER BY sequence LIMIT 1");
    tx.fetch_one(sql, values![bucket.0, key, sequence])
        .await?
        .as_ref()
        .map(read)
        .transpose()
}

/// Returns the key's versions above `sequence`, oldest first.
pub(crate) async fn all_newer(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    sequence: u64,
) -> Result<Vec<Version>> {
    let sql = of_key!("sequence > $3 ORDER BY sequence");
    tx.fetch(sql, values![bucket.0, key, sequence])
        .await?
        .iter()
        .map(read)
        .collect()
}

/// All versions of a key. Unlike [`crate::Metadata::import_states`], it also works after an
/// import has finished.
#[query]
pub async fn versions_of_key(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
) -> Result<Vec<Version>> {
    all_newer(tx, bucket, key, 0).await
}

fn read_part(row: &Row) -> Result<ObjectPart> {
    Ok(ObjectPart {
        part_number: row.small(0)?,
        start: row.number(1)?,
        size: row.number(2)?,
        checksum: row.optional_json(3)?,
    })
}
