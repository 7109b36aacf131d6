//! Reads the current placements and debts of a list of blobs from the tables, bypassing the
//! placement index. A *placement* records which drives hold a blob's fragments in one region. A
//! *debt* is a row that records a missing or damaged fragment for repair.

use std::collections::HashMap;

use holdfast_types::{BlobId, FragmentIndex, Generation, Region};

use crate::error::Result;
use crate::placement::drive_numbers::PackedPlacement;
use crate::placement::{BLOB, blob_list, debts, placements};
use crate::repair::FragmentDebt;
use crate::sql::{ListSql, Row, Tx, values};

/// A placement of a live blob.
pub(crate) struct CurrentPlacement {
    pub(crate) blob: BlobId,
    pub(crate) region: String,
    /// `None` if its row can't be read.
    pub(crate) placed: Option<Placed>,
}

pub(crate) struct Placed {
    pub(crate) len: u64,
    pub(crate) placement: PackedPlacement,
    /// The placement's debts, ordered by fragment index, each with the number of the drive that
    /// should hold the fragment.
    pub(crate) debts: Vec<(FragmentDebt, u32)>,
}

type Debts = HashMap<(BlobId, String, Generation), Vec<(FragmentDebt, u32)>>;

static PLACEMENTS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, region, (SELECT len FROM blobs WHERE blobs.blob_id = placements.blob_id \
     AND blobs.state = 'live'), generation, layout, drives FROM placements WHERE blob_id {IN_LIST}",
);

static DEBTS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, region, generation, fragment_index, drive_number, kind, created_ms FROM debts \
     WHERE blob_id {IN_LIST} ORDER BY blob_id, region, generation, fragment_index",
);

/// Returns the placements of the live blobs among `blobs`, in all regions.
pub(crate) async fn of_blobs(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<Vec<CurrentPlacement>> {
    if blobs.is_empty() {
        return Ok(Vec::new());
    }
    let (dialect, blobs) = (tx.dialect(), blob_list(blobs)?);
    let rows = tx.fetch(PLACEMENTS.text(dialect), values![&blobs]).await?;
    let mut debts = Debts::new();
    for row in tx.fetch(DEBTS.text(dialect), values![&blobs]).await? {
        let debt = FragmentDebt {
            index: FragmentIndex(row.small(3)?),
            intended_drive_id: None,
            kind: debts::kind(row.str(5)?)?,
            created_ms: row.number(6)?,
        };
        let key = (row.blob(0)?, row.text(1)?, Generation(row.small(2)?));
        debts.entry(key).or_default().push((debt, row.small(4)?));
    }
    let mut found = Vec::with_capacity(rows.len());
    for row in &rows {
        if matches!(row.optional_signed(2), Ok(None)) {
            continue;
        }
        found.push(CurrentPlacement {
            blob: row.blob(0)?,
            region: row.text_lossy(1)?,
            placed: read(row, &mut debts),
        });
    }
    Ok(found)
}

fn read(row: &Row, debts: &mut Debts) -> Option<Placed> {
    let region = Region::parse(row.str(1).ok()?).ok()?;
    let placement = placements::read(row, 3, &region).ok()?;
    let mut placement_debts = Vec::new();
    if !debts.is_empty() {
        let key = (row.blob(0).ok()?, row.text(1).ok()?, placement.generation);
        placement_debts = debts.remove(&key).unwrap_or_default();
        placement_debts.retain(|(debt, _)| debt.index.0 < placement.layout.width());
    }
    let len = row.number(2).ok()?;
    placement.has_valid_len().then_some(Placed {
        len,
        placement,
        debts: placement_debts,
    })
}
