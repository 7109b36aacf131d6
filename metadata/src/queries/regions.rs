//! Which regions there are, and what they do not have yet.

use holdfast_types::{BlobId, Region};

use crate::error::MetadataError;
use crate::model::BucketId;
use crate::regions::{
    BytesOf, KnownRegion, OnlyThere, PendingPlace, PendingVersion, Promise, StoredVersion,
};
use crate::sql::{Row, Statement, Tx, values};
use crate::tables::copies;
use crate::tables::fallbacks::can_replace_lost;
use crate::tables::placements::{self, PackedBlob};

pub(crate) fn region(row: &Row, column: usize) -> Result<Region, MetadataError> {
    Region::parse(&row.text(column)?).map_err(|error| MetadataError::Corrupt(error.to_string()))
}

/// All regions but the first, by name.
pub(crate) async fn all(tx: &mut Tx<'_>) -> Result<Vec<KnownRegion>, MetadataError> {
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

/// A live blob's newest placement in each region that has one, by the regions' names.
pub(crate) async fn everywhere(
    tx: &mut Tx<'_>,
    blob: BlobId,
) -> Result<Vec<PackedBlob>, MetadataError> {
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

/// Those of some promises that are not kept yet, in one message.
pub(crate) async fn unkept(
    tx: &mut Tx<'_>,
    promises: &[Promise],
) -> Result<Vec<Promise>, MetadataError> {
    let names: Vec<String> = promises
        .iter()
        .map(|it| copies::names(&it.regions))
        .collect();
    let reads: Vec<_> = promises
        .iter()
        .zip(&names)
        .map(|(it, names)| lacking(it, names))
        .collect();
    if reads.is_empty() {
        return Ok(Vec::new());
    }
    let answers = promises.iter().zip(tx.fetch_in_turn(&reads).await?);
    Ok(answers
        .filter(|(_, rows)| !rows.is_empty())
        .map(|(it, _)| it.clone())
        .collect())
}

/// Gives a row if a blob is in too few of the promise's regions, whose `names` stand between blanks.
fn lacking<'v>(promise: &'v Promise, names: &'v str) -> Statement<'v> {
    macro_rules! lacking {
        ($owners:literal) => {
            concat!(
                "SELECT 1 FROM slices WHERE slices.owner ",
                $owners,
                " AND (SELECT COUNT(DISTINCT placements.region) FROM placements \
                 WHERE placements.blob_id = slices.blob_id \
                 AND $2 LIKE '% ' || placements.region || ' %') < $3 LIMIT 1"
            )
        };
    }
    let (sql, id) = match &promise.bytes {
        BytesOf::Version(uid) => (lacking!("= $1"), uid),
        BytesOf::Upload(id) => (
            lacking!("IN (SELECT parts.uid FROM parts WHERE parts.upload_id = $1)"),
            id,
        ),
    };
    Statement::new(sql, values![id, names, promise.least])
}

/// The regions that are declared down, and since when.
pub(crate) async fn down(tx: &mut Tx<'_>) -> Result<Vec<(Region, u64)>, MetadataError> {
    let sql = "SELECT name, since_ms FROM regions_down ORDER BY name";
    let rows = tx.fetch(sql, values![]).await?;
    rows.iter()
        .map(|row| Ok((region(row, 0)?, row.number(1)?)))
        .collect()
}

/// Versions of which a region does not have all bytes, by the blobs that it lacks, behind one of these. A
/// version that several blobs are owed of comes with each, and may come several times with one.
pub(crate) async fn pending(
    tx: &mut Tx<'_>,
    of: &Region,
    after: Option<&PendingPlace>,
    limit: usize,
) -> Result<Vec<PendingVersion>, MetadataError> {
    let (blob, uid): (&[u8], &[u8]) =
        after.map_or((&[], &[]), |(blob, uid)| (blob.as_bytes(), uid.as_bytes()));
    let rows = tx
        .fetch(
            "SELECT owed_copies.blob_id, versions.uid, buckets.name, versions.key, \
             versions.version_id, versions.size, owed_copies.since_ms, CAST(NULL AS BIGINT) \
             FROM owed_copies \
             JOIN slices ON slices.blob_id = owed_copies.blob_id \
             JOIN versions ON versions.uid = slices.owner \
             AND versions.bucket_id = owed_copies.bucket_id \
             JOIN buckets ON buckets.bucket_id = owed_copies.bucket_id \
             WHERE owed_copies.region = $1 AND owed_copies.blob_id >= $2 \
             AND (owed_copies.blob_id > $2 OR versions.uid > $3) \
             ORDER BY owed_copies.blob_id, versions.uid LIMIT $4",
            values![of.as_str(), blob, uid, limit],
        )
        .await?;
    rows.iter().map(listed).collect()
}

fn listed(row: &Row) -> Result<PendingVersion, MetadataError> {
    Ok(PendingVersion {
        place: (row.blob(0)?, row.uuid(1)?),
        bucket: row.text(2)?,
        key: row.bytes(3)?,
        version_id: row.text(4)?,
        size: row.number(5)?,
        since_ms: row.number(6)?,
        fallback_ms: row.optional_number(7)?,
    })
}

/// Versions that have lost bytes with a region, by their blobs, behind one of these.
pub(crate) async fn lost(
    tx: &mut Tx<'_>,
    after: Option<&PendingPlace>,
    limit: usize,
) -> Result<Vec<PendingVersion>, MetadataError> {
    let (blob, uid): (&[u8], &[u8]) =
        after.map_or((&[], &[]), |(blob, uid)| (blob.as_bytes(), uid.as_bytes()));
    let rows = tx
        .fetch(
            concat!(
                "SELECT lost_blobs.blob_id, versions.uid, buckets.name, versions.key, \
                 versions.version_id, versions.size, lost_blobs.lost_ms, \
                 (SELECT fallbacks.last_modified_ms FROM fallbacks WHERE ",
                can_replace_lost!(),
                ") FROM lost_blobs JOIN slices ON slices.blob_id = lost_blobs.blob_id \
                 JOIN versions ON versions.uid = slices.owner \
                 JOIN buckets ON buckets.bucket_id = versions.bucket_id \
                 WHERE lost_blobs.blob_id >= $1 AND (lost_blobs.blob_id > $1 OR versions.uid > $2) \
                 ORDER BY lost_blobs.blob_id, versions.uid LIMIT $3"
            ),
            values![blob, uid, limit],
        )
        .await?;
    rows.iter().map(listed).collect()
}

/// Looks at some versions of a bucket behind a key and sequence, for those of which a region alone has bytes.
pub(crate) async fn only_in(
    tx: &mut Tx<'_>,
    region: &Region,
    bucket: BucketId,
    after: &(Vec<u8>, u64),
    limit: usize,
) -> Result<OnlyThere, MetadataError> {
    let rows = tx
        .fetch(
            "SELECT versions.key, versions.sequence, versions.version_id, versions.size, \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM slices \
             JOIN placements ON placements.blob_id = slices.blob_id AND placements.region = $1 \
             WHERE slices.owner = versions.uid AND NOT EXISTS (SELECT 1 FROM placements AS others \
             WHERE others.blob_id = slices.blob_id AND others.region <> $1)) \
             THEN 1 ELSE 0 END AS BIGINT) FROM versions \
             WHERE bucket_id = $2 AND key >= $3 AND (key > $3 OR sequence < $4) \
             ORDER BY key, sequence DESC LIMIT $5",
            values![region.as_str(), bucket.0, &after.0, after.1, limit],
        )
        .await?;
    let mut versions = Vec::new();
    for row in &rows {
        if row.truth(4)? {
            versions.push(StoredVersion {
                key: row.bytes(0)?,
                version_id: row.text(2)?,
                size: row.number(3)?,
            });
        }
    }
    let last = rows.last().filter(|_| rows.len() == limit);
    Ok(OnlyThere {
        looked_at: rows.len() as u64,
        versions,
        next: last
            .map(|row| Ok::<_, MetadataError>((row.bytes(0)?, row.number(1)?)))
            .transpose()?,
    })
}
