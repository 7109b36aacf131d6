//! Queries with which `verify` checks that versions, blobs and placements are consistent. See
//! [`crate::repair::audit`].
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. A *placement* records
//! which drives hold a blob's fragments in one region. A *debt* is a row that records a missing or
//! damaged fragment for repair.
//!
//! Every statement is bounded by a page size or limit, so it does not slow down a live store.
//! `OFFSET 0` in an `EXISTS` keeps PostgreSQL from hashing the whole table for every page.

use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Region};

use crate::error::{MetadataError, Result};
use crate::model::{BucketId, VersionId};
use crate::objects::lookup::row_check::Columns;
use crate::objects::lookup::versions::versions_after;
use crate::objects::object_lock;
use crate::placement::debts::{self, kind};
use crate::placement::drive_numbers::{DriveNumbers, NUMBER_LEN};
use crate::placement::{blobs, placements, strays};
use crate::repair::audit::{
    AuditSize, BlobAudit, DebtAudit, FragmentAudit, NamedDrive, OwnerName, PlacementAudit, Span,
    VersionAudit, VersionCursor,
};
use crate::snapshots::forks::is_inherited;
use crate::snapshots::kept::in_history;
use crate::sql::{Row, Tx, values};

/// An upper bound that sorts after every id.
const AFTER_ALL_IDS: [u8; 17] = [0xFF; 17];

pub(super) fn span(row: &Row, column: usize) -> Result<Span> {
    Ok(Span {
        count: row.number(column)?,
        bytes: row.number(column + 1)?,
        gaps: row.number(column + 2)?,
    })
}

/// Like `audit_size`, but counts no more than about `limit` versions and blobs.
///
/// Above `limit` versions or blobs, the result is estimated from the usage counters.
#[query]
pub async fn audit_size_up_to(tx: &mut Tx<'_>, limit: u64) -> Result<AuditSize> {
    let row = tx
        .fetch_one(
            "SELECT (SELECT COUNT(*) FROM (SELECT 1 FROM versions ORDER BY uid LIMIT $1) AS front), COUNT(*), \
             CAST(COALESCE(SUM(CASE WHEN state = 'live' THEN len END), 0) AS BIGINT), \
             (SELECT CAST(COALESCE(SUM(versions), 0) AS BIGINT) FROM usage), \
             (SELECT CAST(COALESCE(SUM(bytes), 0) AS BIGINT) FROM usage) \
             FROM (SELECT state, len FROM blobs ORDER BY blob_id LIMIT $1) AS front",
            values![limit + 1],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no sizes".to_owned()))?;
    let (versions, blobs, bytes) = (row.number(0)?, row.number(1)?, row.number(2)?);
    // Counters can be wrong, even negative, in a store that needs an audit.
    let count_or_estimate = |counted: u64, hit_limit: bool, column| match hit_limit {
        true => Ok::<_, MetadataError>(counted.max(row.signed(column)?.try_into().unwrap_or(0))),
        false => Ok(counted),
    };
    Ok(AuditSize {
        versions: count_or_estimate(versions, versions > limit, 3)?,
        blobs: count_or_estimate(blobs, blobs > limit, 3)?,
        bytes: count_or_estimate(bytes, blobs > limit, 4)?,
        is_estimate: versions.max(blobs) > limit,
    })
}

/// Returns the problems that the database's own integrity check finds, if it has such a check.
///
/// Always empty on PostgreSQL.
#[query]
pub async fn audit_database(tx: &mut Tx<'_>, limit: usize) -> Result<Vec<String>> {
    let sql = tx
        .dialect()
        .pick("PRAGMA integrity_check(100)", "SELECT 'ok'");
    let rows = tx.fetch(sql, values![]).await?;
    let mut messages = rows
        .iter()
        .map(|row| row.text(0))
        .collect::<Result<Vec<_>, _>>()?;
    messages.retain(|line| line != "ok");
    messages.truncate(limit);
    Ok(messages)
}

/// Returns the next bucket id after `after` that occurs in `versions`.
pub(crate) async fn next_bucket(tx: &mut Tx<'_>, after: BucketId) -> Result<Option<BucketId>> {
    // Does not read `buckets`, because the audit must also find versions whose bucket is missing.
    let row = tx
        .fetch_one(
            "SELECT bucket_id FROM versions WHERE bucket_id > $1 ORDER BY bucket_id LIMIT 1",
            values![after.0],
        )
        .await?;
    row.map(|row| Ok(BucketId(row.signed(0)?))).transpose()
}

/// Returns a bucket's versions after a cursor, ordered by key and then newest first.
pub(crate) async fn versions(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: Option<&VersionCursor>,
    limit: usize,
) -> Result<Vec<VersionAudit>> {
    let (key, sequence): (&[u8], u64) = match after {
        Some(after) => (&after.key, after.sequence),
        None => (&[], u64::MAX),
    };
    let rows = tx
        .fetch(
            concat!(
                "SELECT v.uid, v.key, v.sequence, v.version_id, v.is_current, v.is_marker, v.size, \
             v.etag, v.last_modified_ms, v.parts, v.attributes, b.name, b.versioning, \
             h.last_sequence, h.last_modified_ms, \
             (SELECT MAX(n.sequence) FROM versions n WHERE n.bucket_id = v.bucket_id \
             AND n.key = v.key), \
             (SELECT o.last_modified_ms FROM versions o WHERE o.bucket_id = v.bucket_id \
             AND o.key = v.key AND o.sequence < v.sequence ORDER BY o.sequence DESC LIMIT 1), \
             (SELECT COUNT(*) FROM slices s WHERE s.owner = v.uid), \
             (SELECT CAST(COALESCE(SUM(s.len), 0) AS BIGINT) FROM slices s WHERE s.owner = v.uid), \
             (SELECT COUNT(*) FROM slices s WHERE s.owner = v.uid AND s.start <> COALESCE(\
             (SELECT p.start + p.len FROM slices p WHERE p.owner = s.owner AND p.start < s.start \
             ORDER BY p.start DESC LIMIT 1), 0)), \
             (SELECT COUNT(*) FROM slices s LEFT JOIN blobs ON blobs.blob_id = s.blob_id \
             WHERE s.owner = v.uid AND (blobs.state IS NULL OR blobs.state <> 'live' \
             OR s.blob_offset < 0 \
             OR s.blob_offset + s.len > COALESCE(blobs.content_len, blobs.len))), \
             (SELECT COUNT(*) FROM object_parts o WHERE o.owner = v.uid), \
             (SELECT CAST(COALESCE(SUM(o.size), 0) AS BIGINT) FROM object_parts o \
             WHERE o.owner = v.uid), \
             (SELECT COUNT(*) FROM object_parts o WHERE o.owner = v.uid AND o.start <> COALESCE(\
             (SELECT p.start + p.size FROM object_parts p WHERE p.owner = o.owner \
             AND p.part_number < o.part_number ORDER BY p.part_number DESC LIMIT 1), 0)), \
             v.lock_mode, v.retain_until_ms, v.legal_hold, \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM changes c WHERE c.bucket_id = v.bucket_id \
             AND c.key = v.key AND c.sequence = v.sequence AND c.version_id = v.version_id \
             AND c.kind = CASE WHEN v.is_marker = 1 THEN 'marker' ELSE 'put' END LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT), \
             (SELECT f.change_number FROM changes f ORDER BY f.change_number LIMIT 1), \
             (SELECT f.at_ms FROM changes f ORDER BY f.change_number LIMIT 1), \
             (SELECT o.uid FROM versions o WHERE o.bucket_id = v.bucket_id \
             AND o.key = v.key AND o.sequence < v.sequence ORDER BY o.sequence DESC LIMIT 1) \
             FROM ",
                versions_after!("$1", "$2", "$3", "$4"),
                " AS v LEFT JOIN buckets b ON b.bucket_id = v.bucket_id \
             LEFT JOIN heads h ON h.bucket_id = v.bucket_id AND h.key = v.key \
             ORDER BY v.key, v.sequence DESC"
            ),
            values![bucket.0, key, sequence, limit],
        )
        .await?;
    let now_ms = tx.now_ms();
    rows.iter()
        .map(|row| read_version(row, bucket, now_ms))
        .collect()
}

fn read_version(row: &Row, bucket: BucketId, now_ms: u64) -> Result<VersionAudit> {
    let sequence = row.number(2)?;
    let bucket_info = match row.optional_text(11)? {
        Some(name) => Some((name, row.text(12)?)),
        None => None,
    };
    let head = match row.optional_small::<u64>(13)? {
        Some(last) => Some((last, row.number(14)?)),
        None => None,
    };
    let last_modified_ms = row.number_lossy(8)?;
    let oldest_change = match row.optional_small::<u64>(28)? {
        Some(number) => Some((number, row.number(29)?)),
        None => None,
    };
    // If the change log was trimmed, versions older than its first row are assumed to have been
    // logged. If the log is empty, all versions are. A version dated in the future was written
    // while the clock was ahead, and may be just as old.
    let may_be_trimmed = match oldest_change {
        None => true,
        Some((number, at_ms)) => {
            number > 1 && (last_modified_ms <= at_ms || last_modified_ms > now_ms)
        }
    };
    let has_foreign_date = [row.optional_uuid(0)?, row.optional_uuid(30)?]
        .iter()
        .flatten()
        .any(is_inherited);
    let audit = VersionAudit {
        uid: row.uuid(0)?,
        at: VersionCursor {
            bucket,
            key: row.bytes(1)?,
            sequence,
        },
        bucket: bucket_info,
        version_id: row.text_lossy(3)?,
        is_current: row.truth(4)?,
        is_marker: row.truth(5)?,
        size: row.number_lossy(6)?,
        etag: row.text_lossy(7)?,
        last_modified_ms,
        parts: row.optional_small(9)?,
        attributes: row.text_lossy(10)?,
        is_altered: false,
        head,
        has_newer: row.number(15)? > sequence,
        // Skip the check of the dates' order if either version came from another store. An imported
        // version sorts below local writes, and a replica above a lifecycle rule's delete marker,
        // whatever their dates.
        older_modified_ms: row.optional_small(16)?.filter(|_| !has_foreign_date),
        slices: span(row, 17)?,
        bad_slices: row.number(20)?,
        object_parts: span(row, 21)?,
        lock: object_lock::read(row, 24),
        is_logged: row.truth(27)? || may_be_trimmed || is_inherited(&row.uuid(0)?),
    };
    let columns = Columns {
        uid: &audit.uid,
        bucket,
        key: &audit.at.key,
        sequence,
        version_id: &VersionId(audit.version_id.clone()),
        is_marker: audit.is_marker,
        size: audit.size,
        etag: &audit.etag,
        last_modified_ms,
        // An out-of-range part count is clamped. It fails the checksum like any other wrong value.
        parts: audit
            .parts
            .map(|parts| u32::try_from(parts).unwrap_or(u32::MAX)),
    };
    let is_altered = !columns.matches_checksum(&audit.attributes);
    Ok(VersionAudit {
        is_altered,
        ..audit
    })
}

impl BlobAudit {
    /// Creates an entry for an id that other tables refer to but that has no row in `blobs`.
    fn orphan(blob: BlobId) -> Self {
        Self {
            blob,
            state: None,
            len: 0,
            is_referenced: false,
            is_garbage: false,
            has_aborted_outcome: false,
            is_elsewhere: false,
            is_lost: false,
            placements: Vec::new(),
            debts: Vec::new(),
        }
    }
}

/// The blob ids that a page covers.
pub(crate) enum Ids {
    /// The ids after this one, or all ids.
    After(Option<BlobId>),
    /// A single id.
    Only(BlobId),
}

/// Returns blobs with their placements and debts in a region. If more may follow, also returns the
/// last id of the page. Must run in a database snapshot.
pub(crate) async fn blobs(
    tx: &mut Tx<'_>,
    region: &Region,
    ids: &Ids,
    limit: usize,
) -> Result<(Vec<BlobAudit>, Option<BlobId>)> {
    let (from, to): (Vec<u8>, Vec<u8>) = match ids {
        Ids::After(None) => (Vec::new(), AFTER_ALL_IDS.to_vec()),
        // The smallest byte string that sorts after the id.
        Ids::After(Some(after)) => (
            [after.as_bytes(), &[0][..]].concat(),
            AFTER_ALL_IDS.to_vec(),
        ),
        Ids::Only(blob) => (blob.as_bytes().to_vec(), blob.as_bytes().to_vec()),
    };
    let rows = tx
        .fetch(
            "SELECT b.blob_id, b.state, b.len, \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM slices s WHERE s.blob_id = b.blob_id LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT), \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM garbage g WHERE g.blob_id = b.blob_id LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT), \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM outcomes o WHERE o.op_id = b.blob_id \
             AND o.state = 'aborted' LIMIT 1 OFFSET 0) THEN 1 ELSE 0 END AS BIGINT), \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM placements p WHERE p.blob_id = b.blob_id \
             AND p.region <> $4 LIMIT 1 OFFSET 0) \
             OR EXISTS (SELECT 1 FROM lost_blobs l WHERE l.blob_id = b.blob_id LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT), \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM lost_blobs l JOIN slices s ON s.blob_id = l.blob_id \
             JOIN versions v ON v.uid = s.owner WHERE l.blob_id = b.blob_id LIMIT 1 OFFSET 0) \
             THEN 1 ELSE 0 END AS BIGINT) \
             FROM blobs b WHERE b.blob_id >= $1 AND b.blob_id <= $2 ORDER BY b.blob_id LIMIT $3",
            values![&from, &to, limit, region.as_str()],
        )
        .await?;
    let mut page: Vec<BlobAudit> = Vec::with_capacity(rows.len());
    for row in &rows {
        page.push(BlobAudit {
            state: Some(row.text(1)?),
            len: row.number(2)?,
            is_referenced: row.truth(3)?,
            is_garbage: row.truth(4)?,
            has_aborted_outcome: row.truth(5)?,
            is_elsewhere: row.truth(6)?,
            is_lost: row.truth(7)?,
            ..BlobAudit::orphan(row.blob(0)?)
        });
    }
    let end = page
        .last()
        .filter(|_| page.len() == limit)
        .map(|last| last.blob);
    let to = end.map_or(to, |end| end.as_bytes().to_vec());
    let rows = tx
        .fetch(
            "SELECT blob_id, generation, layout, drives FROM placements \
             WHERE blob_id >= $1 AND blob_id <= $2 AND region = $3 ORDER BY blob_id, generation",
            values![&from, &to, region.as_str()],
        )
        .await?;
    for row in &rows {
        let (layout, packed) = (row.str(2)?, row.bytes(3)?);
        let numbers = packed.chunks(NUMBER_LEN).map(number_of);
        let placement = PlacementAudit {
            generation: Generation(row.small(1)?),
            layout: layout
                .parse()
                .map_err(|error| format!("layout `{layout}`: {error}")),
            drives: numbers.map(|it| named(tx.drives(), it)).collect(),
        };
        entry_for(&mut page, row.blob(0)?)
            .placements
            .push(placement);
    }
    let rows = tx
        .fetch(
            "SELECT blob_id, generation, fragment_index, drive_number, kind FROM debts \
             WHERE blob_id >= $1 AND blob_id <= $2 AND region = $3 \
             ORDER BY blob_id, generation, fragment_index",
            values![&from, &to, region.as_str()],
        )
        .await?;
    for row in &rows {
        let debt = DebtAudit {
            generation: Generation(row.small(1)?),
            index: FragmentIndex(row.small(2)?),
            drive: named(tx.drives(), row.small(3)?),
            kind: kind(&row.text(4)?)?,
        };
        entry_for(&mut page, row.blob(0)?).debts.push(debt);
    }
    Ok((page, end))
}

/// Decodes one drive number of a packed placement. A truncated chunk maps to an unknown drive.
fn number_of(chunk: &[u8]) -> u32 {
    <[u8; NUMBER_LEN]>::try_from(chunk).map_or(u32::MAX, u32::from_be_bytes)
}

pub(crate) fn named(numbers: &DriveNumbers, number: u32) -> NamedDrive {
    match numbers.drive(number) {
        Ok(Some(drive)) => NamedDrive::Drive(drive),
        Ok(None) => NamedDrive::None,
        Err(unknown) => NamedDrive::Unknown(unknown.0),
    }
}

/// Returns the page's entry for `blob`. Inserts an orphan entry in id order if there is none.
fn entry_for(page: &mut Vec<BlobAudit>, blob: BlobId) -> &mut BlobAudit {
    let at = match page.binary_search_by(|found| found.blob.cmp(&blob)) {
        Ok(at) => at,
        Err(at) => {
            page.insert(at, BlobAudit::orphan(blob));
            at
        }
    };
    &mut page[at]
}

/// Looks up the metadata of a fragment found on drive `number`. Must run in a database snapshot.
pub(crate) async fn found(
    tx: &mut Tx<'_>,
    number: u32,
    fragment: &FragmentId,
) -> Result<FragmentAudit> {
    let state = blobs::state(tx, &fragment.blob).await?;
    let drives =
        placements::drives_of(tx, &fragment.blob, &fragment.region, fragment.generation).await?;
    let placed = drives.and_then(|drives| {
        let mut numbers = drives.chunks(NUMBER_LEN).map(number_of);
        numbers.nth(usize::from(fragment.index.0))
    });
    Ok(FragmentAudit {
        state,
        placed: placed.map(|it| named(tx.drives(), it)),
        is_stray: strays::is_recorded_stray(tx, number, fragment).await?,
        is_debt_target: debts::intended_drive(tx, fragment).await? == Some(number) && number != 0,
    })
}

/// Returns the versions that refer to a blob or, if there are none, the uploads that do.
#[query(snapshot)]
pub async fn audit_owners(tx: &mut Tx<'_>, blob: BlobId, limit: usize) -> Result<Vec<OwnerName>> {
    let rows = tx
        .fetch(
            concat!("SELECT b.name, v.key, v.version_id, v.sequence FROM slices s JOIN versions v ON v.uid = s.owner \
             LEFT JOIN buckets b ON b.bucket_id = v.bucket_id WHERE s.blob_id = $1 \
             UNION ALL SELECT b.name, k.key, ", in_history!(), ", k.sequence FROM slices s JOIN kept_versions k ON k.uid = s.owner \
             LEFT JOIN buckets b ON b.bucket_id = k.bucket_id WHERE s.blob_id = $1 ORDER BY 1, 2, 4 LIMIT $2"),
            values![&blob, limit],
        )
        .await?;
    if !rows.is_empty() {
        return rows.iter().map(read_owning_version).collect();
    }
    let rows = tx
        .fetch(
            "SELECT b.name, COALESCE(g.key, u.key) FROM slices s JOIN parts p ON p.uid = s.owner \
             LEFT JOIN group_writes g ON g.uid = p.uid \
             JOIN uploads u ON u.upload_id = p.upload_id \
             LEFT JOIN buckets b ON b.bucket_id = u.bucket_id WHERE s.blob_id = $1 LIMIT $2",
            values![&blob, limit],
        )
        .await?;
    rows.iter().map(read_owner).collect()
}

fn read_owner(row: &Row) -> Result<OwnerName> {
    Ok(OwnerName {
        bucket: row.optional_text(0)?,
        key: row.bytes(1)?,
        version_id: None,
    })
}

fn read_owning_version(row: &Row) -> Result<OwnerName> {
    let mut owner = read_owner(row)?;
    owner.version_id = Some(row.text(2)?);
    Ok(owner)
}

/// Versions that refer to a blob and are locked at `now_ms`.
///
/// Governance locks count although they can be bypassed.
#[query]
pub async fn audit_locked_owners(
    tx: &mut Tx<'_>,
    blob: BlobId,
    now_ms: u64,
    limit: usize,
) -> Result<Vec<OwnerName>> {
    let rows = tx
        .fetch(
            "SELECT b.name, v.key, v.version_id FROM slices s JOIN versions v ON v.uid = s.owner \
             LEFT JOIN buckets b ON b.bucket_id = v.bucket_id WHERE s.blob_id = $1 \
             AND (COALESCE(v.legal_hold, 0) <> 0 OR COALESCE(v.retain_until_ms, 0) > $2) \
             ORDER BY b.name, v.key, v.sequence LIMIT $3",
            values![&blob, now_ms, limit],
        )
        .await?;
    rows.iter().map(read_owning_version).collect()
}
