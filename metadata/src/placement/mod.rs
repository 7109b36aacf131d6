//! Which blobs exist, and which drives hold their fragments.
//!
//! A *blob* is the stored bytes of one PUT or part. A *placement* records which drives hold a
//! blob's fragments in one region. A *debt* is a row that records a missing or damaged fragment for
//! repair. A *stray* is a row for a fragment that may be on a drive although no placement lists it.
//!
//! The modules `blobs`, `placements`, `debts` and `strays` each cover one table. Each of these
//! files starts with its table's invariants, and contains every statement that writes the table.
//! Commands decide which statements run, and in which order. A blob's row is locked before any row
//! of its placements, debts and strays.

pub(crate) mod blobs;
pub(crate) mod debts;
pub(crate) mod drive_numbers;
pub mod index;
mod methods;
pub(crate) mod owners;
pub(crate) mod placements;
pub mod reencode;
pub(crate) mod strays;
pub mod walk;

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

/// Converts a page cursor to the columns blob, region, generation and index. `None` sorts before
/// all rows.
fn cursor_columns(after: Option<&FragmentId>) -> (&[u8], &str, u32, i64) {
    after.map_or((&[], "", 0, -1), |fragment| {
        (
            fragment.blob.as_bytes(),
            fragment.region.as_str(),
            fragment.generation.0,
            i64::from(fragment.index.0),
        )
    })
}
