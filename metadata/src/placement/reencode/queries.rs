//! Queries for re-encoding: the jobs, and a walk (a paged scan) over the blobs that a bucket's
//! versions and parts refer to.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. A *placement* records
//! which drives hold a blob's fragments in one region. A *packed* placement lists its drives by
//! their 4-byte numbers, as stored in its row.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_metadata_macros::query;
use holdfast_types::Region;

use super::regions;
use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::model::{Attributes, BucketId};
use crate::objects::listing::scan::successor;
use crate::placement::placements::{self, PackedBlob};
use crate::placement::reencode::jobs::{job_kind, job_state};
use crate::placement::reencode::{Cursor, ReencodeJob};
use crate::sql::{Row, Tx, values};

/// A blob found by the walk: the packed form of [`crate::placement::reencode::VisitedBlob`].
pub(crate) struct PackedVisitedBlob {
    pub(crate) cursor: Cursor,
    pub(crate) key: Vec<u8>,
    pub(crate) storage_class: Option<String>,
    /// `None` if the blob has no placement in the region.
    pub(crate) blob: Option<PackedBlob>,
    pub(crate) made_by: u64,
}

/// The columns of a slice, its blob, the blob's placement and the owner's attributes.
macro_rules! visited_columns {
    ($owner:literal) => {
        concat!(
            "slices.start, slices.blob_id, blobs.len, placements.generation, placements.layout, \
             placements.drives, placements.made_by, ",
            $owner,
            ".attributes "
        )
    };
}

/// Joins a slice to its blob's newest placement in region `$1`. A blob without such a placement
/// also yields a row, so that the limit bounds the statement even if the region has few of the
/// bucket's blobs.
macro_rules! placed {
    () => {
        "JOIN blobs ON blobs.blob_id = slices.blob_id \
         LEFT JOIN placements ON placements.blob_id = slices.blob_id AND placements.region = $1 \
         AND placements.generation = (SELECT MAX(newest.generation) FROM placements AS newest \
         WHERE newest.blob_id = slices.blob_id AND newest.region = $1) "
    };
}

/// Returns up to `limit` blobs of a bucket after a cursor. An empty page ends the walk.
pub(crate) async fn page(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: BucketId,
    prefix: &[u8],
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Vec<PackedVisitedBlob>> {
    let mut found = Vec::new();
    if !matches!(after, Some(Cursor::Version { .. })) {
        found = parts(tx, region, bucket, prefix, after, limit).await?;
    }
    if found.len() < limit {
        let remaining = limit - found.len();
        found.extend(versions(tx, region, bucket, prefix, after, remaining).await?);
    }
    Ok(found)
}

/// Returns a page of the blobs of upload parts. Skips atomic groups (sets of writes that are stored
/// as an upload), because a group's upload row has neither the keys nor the storage classes of its
/// writes. A subquery selects the parts first. Otherwise PostgreSQL would join and sort all
/// remaining rows.
async fn parts(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: BucketId,
    prefix: &[u8],
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Vec<PackedVisitedBlob>> {
    let (upload, number, start) = match after {
        Some(Cursor::Part {
            upload,
            number,
            start,
        }) => (upload.as_bytes().to_vec(), *number, start.cast_signed()),
        _ => (Vec::new(), 0, -1),
    };
    let end = end_of(prefix);
    let rows = tx
        .fetch(
            concat!(
                "SELECT uploads.key, uploads.upload_id, parts.part_number, ",
                visited_columns!("uploads"),
                "FROM (SELECT upload_id, part_number, uid FROM parts WHERE (upload_id, part_number) >= ($3, $4) \
                 AND (SELECT 1 FROM uploads WHERE bucket_id = $2 AND state = 'open' ORDER BY key LIMIT 1) IS NOT NULL \
                 AND (SELECT 1 FROM uploads WHERE uploads.upload_id = parts.upload_id AND bucket_id = $2 \
                 AND state = 'open' AND LENGTH(key) > 0 AND key >= $6 AND key < $7) IS NOT NULL \
                 AND (SELECT 1 FROM slices WHERE slices.owner = parts.uid \
                 AND (parts.upload_id, parts.part_number, slices.start) > ($3, $4, $5) LIMIT 1) IS NOT NULL \
                 ORDER BY upload_id, part_number LIMIT $8) AS parts \
                 JOIN uploads ON uploads.upload_id = parts.upload_id JOIN slices ON slices.owner = parts.uid ",
                placed!(),
                "WHERE (parts.upload_id, parts.part_number, slices.start) > ($3, $4, $5) \
                 ORDER BY parts.upload_id, parts.part_number, slices.start LIMIT $8"
            ),
            values![
                region.as_str(),
                bucket.0,
                upload.as_slice(),
                number,
                start,
                prefix,
                end.as_slice(),
                limit
            ],
        )
        .await?;
    let mut found = Vec::with_capacity(rows.len());
    for row in &rows {
        let key = row.bytes(0)?;
        let cursor = Cursor::Part {
            upload: row.uuid(1)?,
            number: row.small(2)?,
            start: row.number(3)?,
        };
        found.push(read_visited(row, 3, region, key, cursor)?);
    }
    Ok(found)
}

/// Returns an upper bound for all keys with this prefix. If the prefix has no successor, the bound
/// is longer than any key.
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    successor(prefix).unwrap_or_else(|| vec![0xFF; 1100])
}

/// The statements that walk a table of versions.
struct WalkStatements {
    later_slices: &'static str,
    older_versions: &'static str,
    first_keys: &'static str,
    later_keys: &'static str,
}

/// Builds the [`WalkStatements`] for one table of versions.
macro_rules! walk {
    ($table:literal) => {
        WalkStatements {
            later_slices: walk!(
                $table,
                "WHERE versions.bucket_id = $2 AND versions.key = $3 AND versions.sequence = $4 \
                 AND slices.start > $5 ORDER BY slices.start LIMIT $6"
            ),
            older_versions: walk!(
                concat!(
                    "(SELECT uid, key, sequence, attributes FROM ",
                    $table,
                    " AS versions WHERE bucket_id = $2 AND key = $3 AND sequence < $4 \
                     AND (SELECT 1 FROM slices WHERE owner = versions.uid LIMIT 1) IS NOT NULL \
                     ORDER BY sequence DESC LIMIT $5)"
                ),
                "ORDER BY versions.sequence DESC, slices.start LIMIT $5"
            ),
            first_keys: walk!(keys, $table, ">="),
            later_keys: walk!(keys, $table, ">"),
        }
    };
    // A subquery selects the versions first. Otherwise PostgreSQL, without statistics, would join
    // and sort all remaining versions.
    (keys, $table:literal, $comparison:literal) => {
        walk!(
            concat!(
                "(SELECT uid, key, sequence, attributes FROM ",
                $table,
                " AS versions WHERE bucket_id = $2 AND key ",
                $comparison,
                " $3 AND key < $4 AND (SELECT 1 FROM slices WHERE owner = versions.uid LIMIT 1) IS NOT NULL \
                 ORDER BY key, sequence DESC LIMIT $5)"
            ),
            "ORDER BY versions.key, versions.sequence DESC, slices.start LIMIT $5"
        )
    };
    ($from:expr, $rest:literal) => {
        concat!(
            "SELECT versions.key, versions.sequence, ",
            visited_columns!("versions"),
            "FROM ",
            $from,
            " AS versions JOIN slices ON slices.owner = versions.uid ",
            placed!(),
            $rest
        )
    };
}

/// Returns a page of the blobs of versions. It reads the table `versions` first, and then
/// `kept_versions` (those kept for snapshots). A version that moves from the first table to the
/// second between the two reads is found twice, and is returned once.
async fn versions(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: BucketId,
    prefix: &[u8],
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Vec<PackedVisitedBlob>> {
    let mut found = BTreeMap::new();
    for walk in [walk!("versions"), walk!("kept_versions")] {
        for row in walk.page(tx, region, bucket, prefix, after, limit).await? {
            let position = (row.bytes(0)?, Reverse(row.number(1)?), row.number(2)?);
            found.entry(position).or_insert(row);
        }
    }
    let mut page = Vec::new();
    for ((key, Reverse(sequence), start), row) in found.into_iter().take(limit) {
        let cursor = Cursor::Version {
            key: key.clone(),
            sequence,
            start,
        };
        page.push(read_visited(&row, 2, region, key, cursor)?);
    }
    Ok(page)
}

impl WalkStatements {
    async fn page(
        &self,
        tx: &mut Tx<'_>,
        region: &Region,
        bucket: BucketId,
        prefix: &[u8],
        after: Option<&Cursor>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        let (region, bucket, end) = (region.as_str(), bucket.0, end_of(prefix));
        let Some(Cursor::Version {
            key,
            sequence,
            start,
        }) = after
        else {
            let values = values![region, bucket, prefix, end.as_slice(), limit];
            return tx.fetch(self.first_keys, values).await;
        };
        let key = key.as_slice();
        let values = values![region, bucket, key, *sequence, *start, limit];
        let mut rows = tx.fetch(self.later_slices, values).await?;
        if rows.len() < limit {
            let values = values![region, bucket, key, *sequence, limit - rows.len()];
            rows.extend(tx.fetch(self.older_versions, values).await?);
        }
        if rows.len() < limit {
            let values = values![region, bucket, key, end.as_slice(), limit - rows.len()];
            rows.extend(tx.fetch(self.later_keys, values).await?);
        }
        Ok(rows)
    }
}

/// Reads a `PackedVisitedBlob` from a row whose column `start_column` is the slice's start.
fn read_visited(
    row: &Row,
    start_column: usize,
    region: &Region,
    key: Vec<u8>,
    cursor: Cursor,
) -> Result<PackedVisitedBlob> {
    let attributes: Attributes = row.json(start_column + 7)?;
    let made_by = row.optional_number(start_column + 6)?;
    Ok(PackedVisitedBlob {
        cursor,
        key,
        storage_class: attributes.storage_class,
        blob: match made_by {
            None => None,
            Some(_) => Some((
                row.blob(start_column + 1)?,
                row.number(start_column + 2)?,
                placements::read(row, start_column + 3, region)?,
            )),
        },
        made_by: made_by.unwrap_or(0),
    })
}

/// The columns of a job, in the order of [`read_job`].
macro_rules! job_columns {
    () => {
        "job_number, bucket_id, bucket_name, prefix, kind, state, created_ms, ended_ms, progress"
    };
}
pub(crate) use job_columns;

/// Reads a job from its row.
pub(crate) fn read_job(row: &Row) -> Result<ReencodeJob> {
    Ok(ReencodeJob {
        number: row.number(0)?,
        bucket: BucketId(row.signed(1)?),
        bucket_name: row.text(2)?,
        prefix: row.bytes(3)?,
        kind: job_kind(&row.text(4)?)?,
        state: job_state(&row.text(5)?)?,
        created_ms: row.number(6)?,
        ended_ms: row.optional_small(7)?,
        progress: row.json(8)?,
        unfinished_in: Vec::new(),
    })
}

/// The newest re-encode of each bucket, newest first.
#[query]
pub async fn reencodes(tx: &mut Tx<'_>, limit: usize) -> Result<Vec<ReencodeJob>> {
    let limit = limit.min(MAX_ROWS);
    let rows = tx
        .fetch(
            concat!(
                "SELECT ",
                job_columns!(),
                " FROM reencode_jobs ORDER BY job_number DESC LIMIT $1"
            ),
            values![limit],
        )
        .await?;
    let mut jobs = rows.iter().map(read_job).collect::<Result<Vec<_>, _>>()?;
    regions::add_to(tx, &mut jobs).await?;
    Ok(jobs)
}

/// The newest re-encode of a bucket.
#[query]
pub async fn reencode_of(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<ReencodeJob>> {
    let row = tx
        .fetch_one(
            concat!(
                "SELECT ",
                job_columns!(),
                " FROM reencode_jobs WHERE bucket_id = $1 ORDER BY job_number DESC LIMIT 1"
            ),
            values![bucket.0],
        )
        .await?;
    let mut job = row.as_ref().map(read_job).transpose()?;
    regions::add_to(tx, job.as_mut_slice()).await?;
    Ok(job)
}
