//! Reads the current versions of many keys and the locations of their bytes in one statement.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. A *placement* records
//! which drives hold a blob's fragments in one region.

use holdfast_types::Region;

use crate::error::Result;
use crate::model::{BucketId, Version};
use crate::objects::lookup::slices::{self, PackedSlice, join_local_placement};
use crate::objects::lookup::versions;
use crate::sql::{Tx, values};

/// Selects the columns of a version and its slice. `slices::placed` expects two columns with the
/// end of the previous slice and the start of the next one. This slice covers the whole version, so
/// its own start and the version's size are selected in their place.
macro_rules! select_from {
    () => {
        concat!(
            "SELECT ",
            of_table!(
                "versions",
                "uid",
                "bucket_id",
                "key",
                "sequence",
                "version_id",
                "is_current",
                "is_marker",
                "size",
                "etag",
                "last_modified_ms",
                "parts",
                "attributes",
                "lock_mode",
                "retain_until_ms",
                "legal_hold"
            ),
            ", slices.start, slices.len, slices.blob_offset, slices.blob_id, blobs.len, \
             placements.generation, placements.layout, placements.drives, \
             blobs.content_len, blobs.wrapped_key, blobs.master_key, slices.part_number, \
             slices.start, versions.size, placements.region FROM "
        )
    };
}

/// Selects the newest version in bucket $1 of each key in $2, a JSON array of hex strings. If the
/// version is a single slice of at most $3 bytes, joins that slice and its placement in region $4.
const ON_SQLITE: &str = concat!(
    select_from!(),
    "json_each($2) AS wanted LEFT JOIN versions ON versions.uid = (SELECT found.uid FROM versions AS found \
     WHERE found.bucket_id = $1 AND found.key = unhex(wanted.value) ORDER BY found.sequence DESC LIMIT 1) \
     LEFT JOIN slices ON versions.size <= $3 AND slices.owner = versions.uid \
     AND slices.start = 0 AND slices.len = versions.size \
     LEFT JOIN blobs ON blobs.blob_id = slices.blob_id ",
    join_local_placement!()
);

/// The PostgreSQL form of `ON_SQLITE`. Each `LIMIT 1` forces an index lookup per key. With plain
/// joins, the planner reads all slices if the table has not been analyzed yet.
const ON_POSTGRES: &str = concat!(
    select_from!(),
    "json_array_elements_text(CAST($2 AS JSON)) AS wanted (value) \
     LEFT JOIN LATERAL (SELECT * FROM versions AS found WHERE found.bucket_id = $1 \
     AND found.key = decode(wanted.value, 'hex') ORDER BY found.sequence DESC LIMIT 1) AS versions ON true \
     LEFT JOIN LATERAL (SELECT * FROM slices AS found WHERE found.owner = versions.uid AND found.start = 0 \
     AND found.len = versions.size AND versions.size <= $3 LIMIT 1) AS slices ON true \
     LEFT JOIN LATERAL (SELECT * FROM blobs AS found WHERE found.blob_id = slices.blob_id LIMIT 1) AS blobs ON true \
     LEFT JOIN LATERAL (SELECT * FROM placements AS found WHERE found.blob_id = slices.blob_id \
     AND found.region = $4 ORDER BY found.generation DESC LIMIT 1) AS placements ON true"
);

/// Number of version columns.
const VERSION_COLUMN_COUNT: usize = 15;
/// The column of a slice that holds its placement's region.
const REGION_COLUMN: usize = 14;

/// Returns the current objects for `keys`, in no particular order. An object's slice is included if
/// it is the only slice, is at most `max_len` bytes long and has a placement in `region`.
pub(crate) async fn lookup_many(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: &[&[u8]],
    max_len: u64,
    region: &Region,
) -> Result<Vec<(Version, Option<PackedSlice>)>> {
    let keys: Vec<String> = keys.iter().map(hex::encode).collect();
    let keys = crate::engine::apply::json(&keys)?;
    let sql = tx.dialect().pick(ON_SQLITE, ON_POSTGRES);
    let rows = tx
        .fetch(sql, values![bucket.0, &keys, max_len, region.as_str()])
        .await?;
    let mut found = Vec::with_capacity(rows.len());
    for row in rows {
        if row.optional_bytes(0)?.is_none() {
            continue;
        }
        let version = versions::read(&row)?;
        if version.is_delete_marker {
            continue;
        }
        let row = row.without(VERSION_COLUMN_COUNT);
        let slice = match row.optional_text(REGION_COLUMN)? {
            Some(_) => Some(slices::placed(tx, &row, &version.uid, region).await?),
            None => None,
        };
        found.push((version, slice));
    }
    Ok(found)
}
