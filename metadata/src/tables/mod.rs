//! Statements on the tables that record what is stored and where, with one file per table.
//!
//! Each file starts with its table's invariants, and contains every statement that writes the
//! table. Commands decide which statements run, and in which order. A blob's row is locked before
//! any row of its placements, debts and strays.
//!
//! Only statements that read several tables to sum or compare them live elsewhere: the audit
//! (`queries/audit.rs`), the totals, and the walks that start at an object's references.

pub(crate) mod blobs;
pub(crate) mod console;
pub(crate) mod debts;
pub(crate) mod group_writes;
pub(crate) mod heads;
pub(crate) mod layout_checks;
pub(crate) mod move_tasks;
pub(crate) mod placements;
pub(crate) mod reencode_regions;
pub(crate) mod strays;

use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Region};

use crate::error::{MetadataError, Result};
use crate::sql::{Column, Row, list};

/// The columns of a [`blob_list`].
pub(crate) const BLOB: &[Column] = &[Column::Bytes("blob_id")];

/// Serializes blob ids as the list of a [`crate::sql::ListSql`].
pub(crate) fn blob_list(blobs: &[BlobId]) -> Result<String> {
    list(blobs.iter().map(|blob| [hex::encode(blob.as_bytes())]))
}

/// Returns the blob, region, generation and index of a fragment, as a row of a list.
fn listed_fragment(id: &FragmentId) -> (String, &str, u32, u8) {
    let blob = hex::encode(id.blob.as_bytes());
    (blob, id.region.as_str(), id.generation.0, id.index.0)
}

/// Reads a fragment id from the first four columns of a row: blob, region, generation and index.
fn read_fragment(row: &Row) -> Result<FragmentId> {
    Ok(FragmentId {
        blob: row.blob(0)?,
        region: Region::parse(&row.text(1)?)
            .map_err(|error| MetadataError::Corrupt(error.to_string()))?,
        generation: Generation(row.small(2)?),
        index: FragmentIndex(row.small(3)?),
    })
}

/// Converts a page cursor to those four columns. `None` sorts before all rows.
fn place_after(after: Option<&FragmentId>) -> (&[u8], &str, u32, i64) {
    after.map_or((&[], "", 0, -1), |fragment| {
        (
            fragment.blob.as_bytes(),
            fragment.region.as_str(),
            fragment.generation.0,
            i64::from(fragment.index.0),
        )
    })
}
