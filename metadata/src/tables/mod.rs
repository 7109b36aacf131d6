//! Statements on the tables that say what is stored and where, one file a table.
//!
//! The rules that a table's rows follow stand at the top of its file, beside every statement that
//! writes them. Commands decide what is done, and in which order. A blob's row is locked before any
//! row of its placements, debts and strays.
//!
//! Elsewhere are only statements that read several tables to add up or to compare: an audit
//! (`queries/audit.rs`), the totals, and the walks that begin at an object's references.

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

/// Blobs as the list of a [`crate::sql::ListSql`].
pub(crate) fn blob_list(blobs: &[BlobId]) -> Result<String> {
    list(blobs.iter().map(|blob| [hex::encode(blob.as_bytes())]))
}

/// Blob, region, generation and index of a fragment, for a row of a list.
fn listed_fragment(id: &FragmentId) -> (String, &str, u32, u8) {
    let blob = hex::encode(id.blob.as_bytes());
    (blob, id.region.as_str(), id.generation.0, id.index.0)
}

/// A fragment from the first four columns of a row: blob, region, generation, index.
fn read_fragment(row: &Row) -> Result<FragmentId> {
    Ok(FragmentId {
        blob: row.blob(0)?,
        region: Region::parse(&row.text(1)?)
            .map_err(|error| MetadataError::Corrupt(error.to_string()))?,
        generation: Generation(row.small(2)?),
        index: FragmentIndex(row.small(3)?),
    })
}

/// The same columns of the row that a page begins behind.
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
