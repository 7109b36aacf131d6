//! Queries for regions and for the data that they lack.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *slice* is a
//! version's or part's reference to a byte range of a blob. A blob is *lost* if its only copy was
//! in a region that an operator has permanently given up (*forgotten*).

use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::imports::caches::is_cached;
use crate::model::BucketId;
use crate::objects::lookup::versions::versions_and_kept_after;
use crate::placement::blob_list;
use crate::placement::placements::{self, PackedBlob};
use crate::regions::intact::{is_damaged_copy, is_held, is_readable, protects};
use crate::regions::{
    CommitRequirement, ExposedPage, ExposedVersion, KnownRegion, PendingCursor, PendingVersion,
    StoredBytes, StoredVersion, copying,
};
use crate::snapshots::kept::is_for_points;
use crate::snapshots::safe_points::recover::FirstCuts;
use crate::snapshots::safe_points::survivors;
use crate::sql::{Column, ListSql, Reads, Row, Statement, Tx, values};

pub(crate) fn region(row: &Row, column: usize) -> Result<Region> {
    Region::parse(&row.text(column)?).map_err(|error| MetadataError::Corrupt(error.to_string()))
}

/// All regions but the first, by name.
#[query]
pub async fn regions(tx: &mut Tx<'_>) -> Result<Vec<KnownRegion>> {
    let rows = tx
        .fetch(
            "SELECT name, added_ms FROM regions ORDER BY name",
            values![],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(KnownRegion {
                name: region(row, 0)?,
                added_ms: row.number(1)?,
            })
        })
        .collect()
}

/// Returns a live blob's newest placement in each region that has one, ordered by region name.
pub(crate) async fn placements_in_all_regions(
    tx: &mut Tx<'_>,
    blob: BlobId,
) -> Result<Vec<PackedBlob>> {
    let rows = tx
        .fetch(
            "SELECT placements.region, blobs.len, placements.generation, placements.layout, \
             placements.drives FROM placements JOIN blobs ON blobs.blob_id = placements.blob_id \
             WHERE placements.blob_id = $1 AND blobs.state = 'live' \
             AND placements.generation = (SELECT MAX(newest.generation) FROM placements AS newest \
             WHERE newest.blob_id = placements.blob_id AND newest.region = placements.region) \
             ORDER BY placements.region",
            values![&blob],
        )
        .await?;
    rows.iter()
        .map(|row| {
            let placement = placements::read(row, 2, &region(row, 0)?)?;
            Ok((blob, row.number(1)?, placement))
        })
        .collect()
}

/// Returns the requirements that are not met yet, in one round trip.
///
/// # Errors
/// `Lost` if a requirement can never be met, because its bytes were lost with a
/// region.
#[query]
pub async fn unmet_requirements(
    tx: &mut Tx<'_>,
    requirements: Vec<CommitRequirement>,
) -> Result<Vec<CommitRequirement>> {
    let region_lists: Vec<String> = requirements
        .iter()
        .map(|it| copying::table::names(&it.regions))
        .collect();
    if requirements.is_empty() {
        return Ok(Vec::new());
    }
    let mut reads = Reads::new();
    let checks: Vec<_> = requirements
        .iter()
        .zip(&region_lists)
        .map(|(it, region_lists)| (it, reads.add(lacking(it, region_lists))))
        .collect();
    let mut rows = tx.fetch_batch(&reads).await?;
    let mut unmet = Vec::new();
    for (requirement, lacking) in checks {
        for row in rows.take(lacking) {
            if requirement
                .unlisted_parts
                .binary_search(&row.small(0)?)
                .is_ok()
            {
                continue;
            }
            if row.number(1)? > 0 {
                return Err(MetadataError::Lost);
            }
            unmet.push(requirement.clone());
            break;
        }
    }
    Ok(unmet)
}

/// Selects the parts with a blob in too few of the requirement's regions. `names` lists those
/// regions between spaces. Each row has the part number (0 for a version) and its count of lost
/// blobs. The caller ignores the parts that the object will not contain, so the limit is one more
/// than their number.
fn lacking<'v>(requirement: &'v CommitRequirement, names: &'v str) -> Statement<'v> {
    macro_rules! lacking {
        ($number:literal, $owner:literal, $from:literal) => {
            concat!(
                "SELECT ",
                $number,
                ", (SELECT COUNT(*) FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
                 WHERE slices.owner = ",
                $owner,
                ") ",
                $from,
                " (SELECT 1 FROM slices WHERE slices.owner = ",
                $owner,
                " AND (SELECT COUNT(DISTINCT placements.region) FROM placements \
                 WHERE placements.blob_id = slices.blob_id AND ",
                protects!("placements"),
                " AND $2 LIKE '% ' || placements.region || ' %') < $3 LIMIT 1) IS NOT NULL LIMIT $4"
            )
        };
    }
    let (sql, id) = match &requirement.bytes {
        StoredBytes::Version(uid) => (lacking!("CAST(0 AS BIGINT)", "$1", "WHERE"), uid),
        StoredBytes::Upload(id) => (
            lacking!(
                "parts.part_number",
                "parts.uid",
                "FROM parts WHERE parts.upload_id = $1 AND"
            ),
            id,
        ),
    };
    let limit = requirement.unlisted_parts.len() + 1;
    Statement::new(sql, values![id, names, requirement.least, limit])
}

/// The regions that are declared down, and since when.
#[query]
pub async fn regions_down(tx: &mut Tx<'_>) -> Result<Vec<(Region, u64)>> {
    let sql = "SELECT name, since_ms FROM regions_down ORDER BY name";
    let rows = tx.fetch(sql, values![]).await?;
    rows.iter()
        .map(|row| Ok((region(row, 0)?, row.number(1)?)))
        .collect()
}

/// Whether the row `slices` is its version's first slice that meets a condition on `other`. Lists
/// use this to show each version once. The search stops at the nearest matching slice, which keeps
/// it linear in the number of parts.
macro_rules! is_first_slice {
    ($($condition:expr),+) => {
        concat!(
            "(SELECT 1 FROM slices AS other WHERE other.owner = slices.owner \
             AND other.start < slices.start AND (",
            $($condition,)+
            ") ORDER BY other.start DESC LIMIT 1) IS NULL"
        )
    };
}

/// Returns a page of the versions for which a region lacks bytes. Each appears once, ordered by its
/// first missing blob.
#[query]
pub async fn pending_versions(
    tx: &mut Tx<'_>,
    in_region: &Region,
    after: Option<&PendingCursor>,
    limit: usize,
) -> Result<Vec<PendingVersion>> {
    /// Whether the slice is its version's first whose blob is pending or damaged in the region
    /// `$1`.
    macro_rules! is_first_lacking {
        () => {
            is_first_slice!(
                "EXISTS (SELECT 1 FROM owed_copies AS too WHERE too.blob_id = other.blob_id \
                 AND too.region = $1 AND too.bucket_id = versions.bucket_id) OR ",
                is_damaged_copy!("other.blob_id", "$1")
            )
        };
    }
    let limit = limit.min(MAX_ROWS);
    let pending_sql = concat!(
        "SELECT owed_copies.blob_id, versions.uid, buckets.name, versions.key, \
         versions.version_id, versions.size, owed_copies.since_ms, versions.is_current \
         FROM owed_copies \
         JOIN slices ON slices.blob_id = owed_copies.blob_id \
         JOIN versions ON versions.uid = slices.owner \
         AND versions.bucket_id = owed_copies.bucket_id \
         JOIN buckets ON buckets.bucket_id = owed_copies.bucket_id \
         WHERE owed_copies.region = $1 AND owed_copies.blob_id >= $2 \
         AND (owed_copies.blob_id > $2 OR versions.uid > $3) AND ",
        is_first_lacking!(),
        " ORDER BY owed_copies.blob_id, versions.uid LIMIT $4"
    );
    let damaged_sql = concat!(
        "SELECT hurt.blob_id, versions.uid, buckets.name, versions.key, \
         versions.version_id, versions.size, hurt.since_ms, versions.is_current \
         FROM (SELECT blob_id, MAX(created_ms) AS since_ms FROM debts \
         WHERE region = $1 AND blob_id >= $2 AND blob_id <= $5 GROUP BY blob_id) AS hurt \
         JOIN slices ON slices.blob_id = hurt.blob_id \
         JOIN versions ON versions.uid = slices.owner \
         JOIN buckets ON buckets.bucket_id = versions.bucket_id \
         WHERE (hurt.blob_id > $2 OR versions.uid > $3) AND ",
        is_damaged_copy!("hurt.blob_id", "$1"),
        " AND ",
        is_first_lacking!(),
        " ORDER BY hurt.blob_id, versions.uid LIMIT $4"
    );
    let (blob, uid): (&[u8], &[u8]) =
        after.map_or((&[], &[]), |(blob, uid)| (blob.as_bytes(), uid.as_bytes()));
    let rows = tx
        .fetch(pending_sql, values![in_region.as_str(), blob, uid, limit])
        .await?;
    let mut versions = rows
        .iter()
        .map(read_pending_version)
        .collect::<Result<Vec<_>, _>>()?;
    // If the page is full, damaged blobs after its last blob can't belong on it.
    let end = versions.last().filter(|_| versions.len() == limit);
    let end = end.map_or(BlobId::from_bytes([0xFF; 16]), |last| last.place.0);
    for row in tx
        .fetch(
            damaged_sql,
            values![in_region.as_str(), blob, uid, limit, &end],
        )
        .await?
    {
        versions.push(read_pending_version(&row)?);
    }
    versions.sort_by_key(|version| version.place);
    versions.dedup_by_key(|version| version.place);
    versions.truncate(limit);
    Ok(versions)
}

fn read_pending_version(row: &Row) -> Result<PendingVersion> {
    Ok(PendingVersion {
        place: (row.blob(0)?, row.uuid(1)?),
        bucket: row.text(2)?,
        key: row.bytes(3)?,
        version_id: row.text(4)?,
        size: row.number(5)?,
        since_ms: row.number(6)?,
        is_current: row.truth(7)?,
        fallback_ms: None,
    })
}

/// Counts the blobs that were lost with `region` and have not been deleted since.
#[query]
pub async fn count_lost_blobs(tx: &mut Tx<'_>, region: &Region) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM lost_blobs WHERE region = $1";
    tx.number_or_zero(sql, values![region.as_str()]).await
}

/// Returns the versions after `after` that have lost bytes with a region. Each version is
/// returned once.
#[query(snapshot)]
pub async fn lost_versions(
    tx: &mut Tx<'_>,
    after: Option<&PendingCursor>,
    limit: usize,
) -> Result<Vec<PendingVersion>> {
    let limit = limit.min(MAX_ROWS);
    let (blob, uid): (&[u8], &[u8]) =
        after.map_or((&[], &[]), |(blob, uid)| (blob.as_bytes(), uid.as_bytes()));
    let rows = tx
        .fetch(
            concat!(
                "SELECT lost_blobs.blob_id, versions.uid, buckets.name, versions.key, \
                 versions.version_id, versions.size, lost_blobs.lost_ms, versions.is_current, versions.bucket_id \
                 FROM lost_blobs JOIN slices ON slices.blob_id = lost_blobs.blob_id \
                 JOIN versions ON versions.uid = slices.owner \
                 JOIN buckets ON buckets.bucket_id = versions.bucket_id \
                 WHERE lost_blobs.blob_id >= $1 AND slices.blob_id >= $1 \
                 AND (lost_blobs.blob_id > $1 OR versions.uid > $2) AND ",
                is_first_slice!("EXISTS (SELECT 1 FROM lost_blobs AS too WHERE too.blob_id = other.blob_id)"),
                " ORDER BY lost_blobs.blob_id, versions.uid LIMIT $3"
            ),
            values![blob, uid, limit],
        )
        .await?;
    let mut lost = rows
        .iter()
        .map(read_pending_version)
        .collect::<Result<Vec<_>, _>>()?;
    let (cuts, mut lookups) = (FirstCuts::read(tx).await?, Vec::new());
    for (version, row) in lost.iter().zip(&rows).filter(|it| it.0.is_current) {
        lookups.push(cuts.lookup(BucketId(row.signed(8)?), version.key.clone()));
    }
    let current = lost.iter_mut().filter(|it| it.is_current);
    for (version, survivor) in current.zip(survivors::newest(tx, &lookups).await?) {
        // A damaged row must not hide the list. The recovery reports it.
        let survivor = survivor.ok().flatten().filter(|it| !it.is_deleted);
        version.fallback_ms = survivor.map(|it| it.version.last_modified_ms);
    }
    Ok(lost)
}

/// Scans a page of a bucket's versions after a key and sequence, for those with bytes that only
/// `region` has. Regions that are declared down do not count, because they may never return.
#[query]
pub async fn versions_only_in(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: BucketId,
    after: Option<(Vec<u8>, u64)>,
) -> Result<ExposedPage> {
    let after = after.unwrap_or_default();
    let rows = tx
        .fetch(
            concat!(
                "SELECT versions.key, versions.sequence, versions.version_id, versions.size, \
                 CAST(CASE WHEN NOT EXISTS (SELECT 1 FROM slices WHERE slices.owner = versions.uid AND NOT ",
                is_held!("slices.blob_id", "<> $1 AND holder.region NOT IN (SELECT name FROM regions_down)"),
                ") THEN 0 WHEN (SELECT 1 FROM kept_versions AS kept WHERE kept.uid = versions.uid AND ",
                is_for_points!(),
                ") = 1 THEN 0 WHEN EXISTS (SELECT 1 FROM slices WHERE slices.owner = versions.uid AND NOT ",
                is_readable!("slices.blob_id"),
                ") THEN 2 ELSE 1 END AS BIGINT) FROM ",
                versions_and_kept_after!("$2", "$3", "$4", "$5"),
                " AS versions ORDER BY key, sequence DESC"
            ),
            values![region.as_str(), bucket.0, &after.0, after.1, MAX_ROWS],
        )
        .await?;
    let mut versions = Vec::new();
    for row in &rows {
        // 0: safe elsewhere; 1: in this region only; 2: in none.
        let exposure = row.number(4)?;
        if exposure > 0 {
            versions.push(StoredVersion {
                key: row.bytes(0)?,
                version_id: row.text(2)?,
                size: row.number(3)?,
                is_lost: exposure == 2,
            });
        }
    }
    let last = rows.last().filter(|_| rows.len() == MAX_ROWS);
    Ok(ExposedPage {
        looked_at: rows.len() as u64,
        versions,
        next: last
            .map(|row| Ok::<_, MetadataError>((row.bytes(0)?, row.number(1)?)))
            .transpose()?,
    })
}

static EXPOSED: ListSql = ListSql::new(
    &[Column::Bytes("blob_id")],
    concat!(
        ", owners AS MATERIALIZED (SELECT DISTINCT slices.owner FROM slices WHERE slices.blob_id {IN_LIST} AND NOT ",
        is_held!(
            "slices.blob_id",
            "<> $2 AND holder.region NOT IN (SELECT name FROM regions_down)"
        ),
        " AND NOT ",
        is_cached!("slices.blob_id"),
        ") SELECT buckets.name, versions.key, versions.version_id, versions.size FROM versions \
         JOIN buckets ON buckets.bucket_id = versions.bucket_id WHERE versions.uid IN (SELECT owner FROM owners) \
         UNION ALL SELECT buckets.name, kept.key, ",
        crate::snapshots::kept::in_history!(),
        ", kept.size FROM kept_versions AS kept JOIN buckets ON buckets.bucket_id = kept.bucket_id \
         WHERE kept.uid IN (SELECT owner FROM owners) AND NOT ",
        is_for_points!(),
        " LIMIT $3"
    ),
);

/// Up to `limit` versions with bytes in one of `blobs` that only `region` has.
#[query]
pub async fn exposed_versions(
    tx: &mut Tx<'_>,
    region: &Region,
    blobs: &[BlobId],
    limit: usize,
) -> Result<Vec<crate::regions::ExposedVersion>> {
    let (sql, blobs) = (EXPOSED.text(tx.dialect()), blob_list(blobs)?);
    let rows = tx
        .fetch(sql, values![&blobs, region.as_str(), limit])
        .await?;
    let version = |row: &Row| {
        Ok(ExposedVersion {
            bucket: row.text(0)?,
            key: row.bytes(1)?,
            version_id: row.text(2)?,
            size: row.number(3)?,
        })
    };
    rows.iter().map(version).collect()
}

/// Up to `limit` blobs that wait to be copied to `region`.
#[query]
pub async fn blobs_pending_for(
    tx: &mut Tx<'_>,
    region: &Region,
    limit: usize,
) -> Result<Vec<BlobId>> {
    let sql = "SELECT blob_id FROM owed_copies WHERE region = $1 AND bucket_id >= 0 ORDER BY bucket_id, turn, since_ms LIMIT $2";
    let rows = tx.fetch(sql, values![region.as_str(), limit]).await?;
    rows.iter().map(|row| row.blob(0)).collect()
}

static OWNER_SIZES: ListSql = ListSql::new(
    &[Column::Bytes("blob_id")],
    concat!(
        " SELECT slices.owner, COALESCE((SELECT size FROM versions WHERE uid = slices.owner), \
     (SELECT size FROM kept_versions AS kept WHERE uid = slices.owner AND NOT ",
        is_for_points!(),
        ")) FROM slices WHERE slices.blob_id {IN_LIST} LIMIT $2"
    ),
);

/// Returns the owners of up to `limit` slices in `blobs`. An owner that is an object version comes
/// with its size, even if only a snapshot keeps it. Parts of open uploads and fallbacks
/// (overwritten versions kept for a lagging region) have `None`.
#[query]
pub async fn owner_sizes(
    tx: &mut Tx<'_>,
    blobs: &[BlobId],
    limit: usize,
) -> Result<Vec<(Uuid, Option<u64>)>> {
    let (sql, blobs) = (OWNER_SIZES.text(tx.dialect()), blob_list(blobs)?);
    let rows = tx.fetch(sql, values![&blobs, limit]).await?;
    rows.iter()
        .map(|row| Ok((row.uuid(0)?, row.optional_number(1)?)))
        .collect()
}
