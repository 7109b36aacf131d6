//! Reads the slices (byte ranges of blobs) that make up a range of a version. Only the rows that
//! overlap the range are read, regardless of the number of parts.
//!
//! A *blob* is the stored bytes of one PUT or part. A *placement* records which drives hold a
//! blob's fragments in one region. A *packed* placement lists its drives by their 4-byte numbers,
//! as stored in its row.
//!
//! A version's slices are contiguous from its first byte to its last. Each slice is checked against
//! its neighbours, so that a corrupt length or offset causes an error instead of returning wrong
//! bytes.

use std::ops::Range;

use holdfast_metadata_macros::query;
use holdfast_types::Region;
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::model::Seal;
use crate::objects::versions::slices::overlap;
use crate::placement::placements::{self, PackedBlob};
use crate::regions::copying;
use crate::regions::queries::region;
use crate::sql::{Row, Statement, Tx, values};

/// A slice whose placement still has drive numbers in place of drive ids.
pub(crate) struct PackedSlice {
    pub(crate) start: u64,
    pub(crate) len: u64,
    pub(crate) blob_offset: u64,
    pub(crate) blob: PackedBlob,
    pub(crate) seal: Option<Seal>,
}

/// The columns of a slice, its blob and its placement, as [`read`] expects them. The last three are
/// the end of the previous slice, the start of the next slice and the placement's region.
macro_rules! slice_columns {
    () => {
        "slices.start, slices.len, slices.blob_offset, slices.blob_id, blobs.len, \
         placements.generation, placements.layout, placements.drives, \
         blobs.content_len, blobs.wrapped_key, blobs.master_key, slices.part_number, \
         COALESCE((SELECT before.start + before.len FROM slices AS before \
         WHERE before.owner = slices.owner AND before.start < slices.start \
         ORDER BY before.start DESC LIMIT 1), 0), \
         COALESCE((SELECT after.start FROM slices AS after \
         WHERE after.owner = slices.owner AND after.start > slices.start \
         ORDER BY after.start LIMIT 1), \
         (SELECT sized.size FROM versions AS sized WHERE sized.uid = slices.owner)), \
         placements.region"
    };
}
pub(crate) use slice_columns;

/// Joins a slice to its blob's newest placement in region $4.
macro_rules! join_local_placement {
    () => {
        "LEFT JOIN placements ON placements.blob_id = slices.blob_id \
         AND placements.region = $4 \
         AND placements.generation = (SELECT MAX(newest.generation) FROM placements AS newest \
         WHERE newest.blob_id = slices.blob_id AND newest.region = $4) "
    };
}
pub(crate) use join_local_placement;

/// Like `join_local_placement!`, but falls back to another region if region $4 has no placement. Ignores the
/// leftover placements of a lost blob.
macro_rules! join_any_placement {
    () => {
        "LEFT JOIN placements ON placements.blob_id = slices.blob_id \
         AND placements.region = (SELECT nearest.region FROM placements AS nearest \
         WHERE nearest.blob_id = slices.blob_id \
         AND NOT EXISTS (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = slices.blob_id) \
         ORDER BY CASE WHEN nearest.region = $4 THEN 0 ELSE 1 END, nearest.region LIMIT 1) \
         AND placements.generation = (SELECT MAX(newest.generation) FROM placements AS newest \
         WHERE newest.blob_id = slices.blob_id AND newest.region = placements.region) "
    };
}
pub(crate) use join_any_placement;

/// Selects the slices of $1 that overlap the range from $2 to $3, using one of the joins above.
macro_rules! overlapping {
    ($placed:expr) => {
        concat!(
            "SELECT ",
            slice_columns!(),
            " FROM slices JOIN blobs ON blobs.blob_id = slices.blob_id ",
            $placed,
            "WHERE slices.owner = $1 AND slices.start < $3 \
             AND slices.start >= COALESCE((SELECT MAX(first.start) FROM slices AS first \
             WHERE first.owner = $1 AND first.start <= $2), 0) \
             ORDER BY slices.start"
        )
    };
}

/// Returns the slices of `uid` that overlap `range`, in order. One statement reads them, so they
/// are consistent.
pub(crate) async fn slices(
    tx: &mut Tx<'_>,
    uid: &Uuid,
    range: &Range<u64>,
    region: &Region,
) -> Result<Vec<PackedSlice>> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    // Slices are contiguous, so the first byte is in the last slice that starts at or before it.
    let sql = if tx.has_regions() {
        overlapping!(join_any_placement!())
    } else {
        overlapping!(join_local_placement!())
    };
    let values = values![uid, range.start, range.end, region.as_str()];
    let rows = tx.fetch(sql, values).await?;
    let mut slices = Vec::with_capacity(rows.len());
    for row in &rows {
        let slice = placed(tx, row, uid, region).await?;
        // A range that starts after the last byte selects the last slice without overlapping it.
        if slice.start + slice.len > range.start {
            slices.push(slice);
        }
    }
    Ok(slices)
}

/// The number of slices that overlap `range`.
#[query]
pub async fn count_slices(tx: &mut Tx<'_>, uid: Uuid, range: Range<u64>) -> Result<u64> {
    let sql = concat!("SELECT COUNT(*) FROM slices WHERE ", overlap!());
    tx.number_or_zero(sql, values![&uid, range.start, range.end])
        .await
}

/// Reads the newest placement in each region of the blobs that hold a range, for
/// [`read_in_region`].
pub(crate) fn in_all_regions<'v>(uid: &'v Uuid, range: &Range<u64>) -> Statement<'v> {
    Statement::new(
        concat!(
            "SELECT slices.blob_id, blobs.len, placements.region, placements.generation, placements.layout, \
             placements.drives FROM slices JOIN blobs ON blobs.blob_id = slices.blob_id \
             JOIN placements ON placements.blob_id = slices.blob_id \
             AND placements.generation = (SELECT MAX(newest.generation) FROM placements AS newest \
             WHERE newest.blob_id = slices.blob_id AND newest.region = placements.region) WHERE ",
            overlap!()
        ),
        values![uid, range.start, range.end],
    )
}

pub(crate) fn read_in_region(row: &Row) -> Result<PackedBlob> {
    let placement = placements::read(row, 3, &region(row, 2)?)?;
    Ok((row.blob(0)?, row.number(1)?, placement))
}

/// Runs [`in_all_regions`].
pub(crate) async fn blobs_in_all_regions(
    tx: &mut Tx<'_>,
    uid: &Uuid,
    range: &Range<u64>,
) -> Result<Vec<PackedBlob>> {
    let rows = tx.fetch_statement(&in_all_regions(uid, range)).await?;
    rows.iter().map(read_in_region).collect()
}

/// Reads a slice and its placement from the columns that [`slices`] selects. `region` is the
/// reader's own region.
///
/// # Errors
/// `Lost` if its bytes were only in a region that was given up for good.
pub(crate) async fn placed(
    tx: &mut Tx<'_>,
    row: &Row,
    uid: &Uuid,
    region: &Region,
) -> Result<PackedSlice> {
    let has_no_placement = tx.has_regions() && row.optional_text(14)?.is_none();
    if has_no_placement && copying::table::is_lost(tx, &row.blob(3)?).await? {
        return Err(MetadataError::Lost);
    }
    read(row, uid, region)
}

fn read(row: &Row, uid: &Uuid, region: &Region) -> Result<PackedSlice> {
    let blob = row.blob(3)?;
    let Some(placed_in) = row.optional_text(14)? else {
        return Err(MetadataError::Corrupt(format!(
            "blob {blob} has no placement in {region}"
        )));
    };
    let placed_in = if placed_in == region.as_str() {
        region.clone()
    } else {
        Region::parse(&placed_in).map_err(|error| MetadataError::Corrupt(error.to_string()))?
    };
    let slice = PackedSlice {
        start: row.number(0)?,
        len: row.number(1)?,
        blob_offset: row.number(2)?,
        blob: (blob, row.number(4)?, placements::read(row, 5, &placed_in)?),
        seal: seal(row, 8)?,
    };
    check_adjacent(row, &slice).map_err(|what| {
        MetadataError::Corrupt(format!(
            "the slice at byte {} of version {uid} {what}",
            slice.start
        ))
    })?;
    Ok(slice)
}

/// Checks that a slice adjoins its neighbours, whose bounds are in columns 12 and 13.
fn check_adjacent(row: &Row, slice: &PackedSlice) -> Result<(), String> {
    let column = |column: usize| {
        row.optional_number(column)
            .map_err(|error| error.to_string())
    };
    let end = slice.start.checked_add(slice.len);
    if column(12)? != Some(slice.start) || column(13)?.is_some_and(|next| end != Some(next)) {
        return Err("does not lie between its neighbours".to_owned());
    }
    // Only a part that was copied by range can start in the middle of a blob.
    if column(11)?.is_none() && slice.blob_offset != 0 {
        return Err("begins in the middle of a blob".to_owned());
    }
    Ok(())
}

/// Reads a blob's encryption data, starting at `column`: content length, wrapped key and master
/// key.
fn seal(row: &Row, column: usize) -> Result<Option<Seal>> {
    let Some(content_len) = row.optional_small(column)? else {
        return Ok(None);
    };
    Ok(Some(Seal {
        content_len,
        wrapped_key: row.bytes(column + 1)?,
        master_key: row.optional_text(column + 2)?,
    }))
}
