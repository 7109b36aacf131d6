//! The table `debts`: missing or damaged fragments that await repair.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *stray* is a row for
//! a fragment that may be on a drive although no placement lists it.
//!
//! - **A debt belongs to a current placement.** It is recorded either by the transaction that
//!   creates the placement, or later with the blob and the placement locked. In the second case,
//!   the placement must be unchanged since the damage was seen. A debt whose placement is gone is
//!   deleted under the blob's lock ([`delete_stale`]).
//! - **A debt ends** when the fragment is durable on the drive that the placement then names.
//! - **An `unwritten` fragment may still arrive** on its intended drive, because the write that
//!   gave up on that drive may yet finish. Ending or deleting such a debt therefore records a stray
//!   there.
//! - While a fragment has a debt, the strays of its blob are kept, because one of them may be its
//!   only copy.

mod report;

use std::collections::BTreeMap;

use holdfast_types::{BlobId, FragmentId, FragmentIndex, Placement, Region};

use super::placements::{self, PackedBlob};
use super::{BLOB, blob_list, cursor_columns, listed_fragment, read_fragment, strays};
use crate::error::{MetadataError, Result};
use crate::model::{Debt, DebtKind};
use crate::repair::FragmentDebt;
use crate::sql::Column::{Bytes, Number, Text};
use crate::sql::{Dialect, ListSql, Row, Statement, Tx, list, values};

/// A debt with the number of its drive. Rows store these small numbers in place of drive ids.
pub(crate) type NumberedDebt = (Debt, u32);

/// A blob and its fragments with debts, each with the number of its intended drive.
pub(crate) type NumberedBlobDebts = (PackedBlob, Vec<(FragmentDebt, u32)>);

const fn kind_text(kind: DebtKind) -> &'static str {
    match kind {
        DebtKind::Unwritten => "unwritten",
        DebtKind::Missing => "missing",
        DebtKind::Corrupt => "corrupt",
    }
}

/// Parses the column `kind`.
pub(crate) fn kind(text: &str) -> Result<DebtKind> {
    match text {
        "unwritten" => Ok(DebtKind::Unwritten),
        "missing" => Ok(DebtKind::Missing),
        "corrupt" => Ok(DebtKind::Corrupt),
        other => Err(MetadataError::Corrupt(format!(
            "a debt's kind is `{other}`"
        ))),
    }
}

/// Records a debt of a placement that this transaction creates.
pub(crate) fn insertion(
    fragment: &FragmentId,
    drive: u32,
    kind: DebtKind,
    now_ms: u64,
) -> Statement<'_> {
    Statement::new(
        "INSERT INTO debts (blob_id, region, generation, fragment_index, drive_number, kind, \
         created_ms) VALUES ($1, $2, $3, $4, $5, $6, $7)",
        values![
            &fragment.blob,
            fragment.region.as_str(),
            fragment.generation.0,
            u32::from(fragment.index.0),
            drive,
            kind_text(kind),
            now_ms
        ],
    )
}

/// Records debts for the fragments of a new placement whose drives were removed, as
/// `drives/commands.rs` requires. `numbers` lists the placement's drive numbers in the dialect's
/// list format.
pub(crate) fn insert_for_removed_drives<'v>(
    dialect: Dialect,
    blob: &'v BlobId,
    placement: &'v Placement,
    numbers: &'v str,
    now_ms: u64,
) -> Statement<'v> {
    let sql = dialect.pick(
        "INSERT INTO debts (blob_id, region, generation, fragment_index, drive_number, kind, \
         created_ms) SELECT $1, $2, $3, named.key, drives.drive_number, 'missing', $5 \
         FROM json_each($4) AS named CROSS JOIN drives ON drives.drive_number = named.value \
         WHERE drives.duty = 'removed' \
         ON CONFLICT (blob_id, region, generation, fragment_index) DO NOTHING",
        "INSERT INTO debts (blob_id, region, generation, fragment_index, drive_number, kind, \
         created_ms) SELECT $1, $2, $3, named.place - 1, drives.drive_number, 'missing', $5 \
         FROM unnest(CAST($4 AS BIGINT[])) WITH ORDINALITY AS named (number, place) \
         JOIN drives ON drives.drive_number = named.number WHERE drives.duty = 'removed' \
         ON CONFLICT (blob_id, region, generation, fragment_index) DO NOTHING",
    );
    let region = placement.region.as_str();
    let generation = placement.generation.0;
    Statement::new(sql, values![blob, region, generation, numbers, now_ms]).counted_by("blob_id")
}

pub(crate) static INSERT_ALL: ListSql = ListSql::new(
    &[
        Bytes("blob_id"),
        Text("region"),
        Number("generation"),
        Number("fragment_index"),
        Number("drive_number"),
        Text("kind"),
    ],
    "INSERT INTO debts (blob_id, region, generation, fragment_index, drive_number, kind, created_ms) \
     SELECT listed.*, $2 FROM listed WHERE true \
     ON CONFLICT (blob_id, region, generation, fragment_index) DO NOTHING",
);

/// Builds the list for [`INSERT_ALL`] from debts and their drive numbers.
pub(crate) fn rows_to_insert<'f>(
    debts: impl Iterator<Item = (&'f FragmentId, u32, DebtKind)>,
) -> Result<String> {
    list(debts.map(|(fragment, drive, kind)| {
        let (blob, region, generation, index) = listed_fragment(fragment);
        (blob, region, generation, index, drive, kind_text(kind))
    }))
}

/// Records debts that may have been reported before, each with the number of its drive.
pub(crate) async fn insert_all(
    tx: &mut Tx<'_>,
    debts: &BTreeMap<&FragmentId, (u32, DebtKind)>,
) -> Result<()> {
    if debts.is_empty() {
        return Ok(());
    }
    let rows = rows_to_insert(debts.iter().map(|(fragment, it)| (*fragment, it.0, it.1)))?;
    let (sql, now_ms) = (INSERT_ALL.text(tx.dialect()), tx.now_ms());
    tx.execute(sql, values![&rows, now_ms]).await.map(drop)
}

/// Returns the number of a fragment's intended drive (0 for none), or `None` if the fragment has no
/// debt.
pub(crate) async fn intended_drive(tx: &mut Tx<'_>, fragment: &FragmentId) -> Result<Option<u32>> {
    let row = tx
        .fetch_one(
            "SELECT drive_number FROM debts WHERE blob_id = $1 AND region = $2 \
             AND generation = $3 AND fragment_index = $4",
            values![
                &fragment.blob,
                fragment.region.as_str(),
                fragment.generation.0,
                u32::from(fragment.index.0)
            ],
        )
        .await?;
    row.map(|row| row.small(0)).transpose()
}

static OF_BLOBS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, region, generation, fragment_index FROM debts WHERE blob_id {IN_LIST}",
);

/// Returns the fragments of these blobs that have a debt.
pub(crate) async fn of_blobs(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<Vec<FragmentId>> {
    let (sql, blobs) = (OF_BLOBS.text(tx.dialect()), blob_list(blobs)?);
    let rows = tx.fetch(sql, values![&blobs]).await?;
    rows.iter().map(read_fragment).collect()
}

static SETTLE_ALL: ListSql = ListSql::new(
    &[
        Bytes("blob_id"),
        Text("region"),
        Number("generation"),
        Number("fragment_index"),
    ],
    "DELETE FROM debts WHERE {ROW_IN_LIST debts} \
     RETURNING blob_id, region, generation, fragment_index, drive_number",
);

/// Deletes the debts of repaired fragments. Returns the fragments that had a debt, each with the
/// number of its intended drive.
pub(crate) async fn settle_all(
    tx: &mut Tx<'_>,
    fragments: &[&FragmentId],
) -> Result<BTreeMap<FragmentId, u32>> {
    if fragments.is_empty() {
        return Ok(BTreeMap::new());
    }
    let rows = list(fragments.iter().map(|it| listed_fragment(it)))?;
    let sql = SETTLE_ALL.text(tx.dialect());
    let rows = tx.fetch(sql, values![&rows]).await?;
    let read = |row: &Row| Ok((read_fragment(row)?, row.small(4)?));
    rows.iter().map(read).collect()
}

/// Deletes the debts of a blob that is no longer live, or of a placement that is gone. Records a
/// stray wherever a late write may still store a fragment. The caller must have locked the blob's
/// row.
pub(crate) async fn delete_stale(tx: &mut Tx<'_>, blob: &BlobId, region: &Region) -> Result<()> {
    for write in stale_removal(tx, blob, region) {
        tx.execute_statement(&write).await?;
    }
    Ok(())
}

/// Builds the statements of [`delete_stale`], in execution order.
pub(crate) fn stale_removal<'v>(
    tx: &Tx<'_>,
    blob: &'v BlobId,
    region: &'v Region,
) -> [Statement<'v>; 2] {
    let delete = Statement::new(
        "DELETE FROM debts WHERE blob_id = $1 AND region = $2 AND NOT EXISTS \
         (SELECT 1 FROM blobs JOIN placements ON placements.blob_id = blobs.blob_id \
         WHERE blobs.blob_id = $1 AND blobs.state = 'live' \
         AND placements.region = debts.region AND placements.generation = debts.generation)",
        values![blob, region.as_str()],
    );
    [strays::record_for_stale_debts(tx, blob, region), delete]
}

/// Returns the debts after `after`, ordered by blob, region, generation and index.
pub(crate) async fn page(
    tx: &mut Tx<'_>,
    after: Option<&Debt>,
    limit: usize,
) -> Result<Vec<NumberedDebt>> {
    let (blob, region, generation, index) = cursor_columns(after.map(|debt| &debt.fragment));
    let rows = tx
        .fetch(
            "SELECT blob_id, region, generation, fragment_index, drive_number, kind \
             FROM debts WHERE (blob_id, region, generation, fragment_index) > ($1, $2, $3, $4) \
             ORDER BY blob_id, region, generation, fragment_index LIMIT $5",
            values![blob, region, generation, index, limit],
        )
        .await?;
    rows.iter().map(read_debt).collect()
}

fn read_debt(row: &Row) -> Result<NumberedDebt> {
    let debt = Debt {
        fragment: read_fragment(row)?,
        drive: None,
        kind: kind(&row.text(5)?)?,
    };
    Ok((debt, row.small(4)?))
}

/// Returns the live blobs after `after` whose newest placement in a region has debts, ordered by
/// id. Reads at most `limit` debts, and never splits a blob's debts across pages. `limit` must
/// exceed a blob's number of fragments.
pub(crate) async fn blobs_with_debts(
    tx: &mut Tx<'_>,
    region: &Region,
    after: Option<BlobId>,
    limit: usize,
) -> Result<Vec<NumberedBlobDebts>> {
    let after: &[u8] = after.as_ref().map_or(&[], |blob| blob.as_bytes());
    let rows = tx
        .fetch(
            "SELECT debts.blob_id, blobs.len, placements.generation, placements.layout, \
             placements.drives, debts.fragment_index, debts.drive_number, debts.kind, \
             debts.created_ms FROM debts \
             JOIN blobs ON blobs.blob_id = debts.blob_id \
             JOIN placements ON placements.blob_id = debts.blob_id \
             AND placements.region = debts.region AND placements.generation = debts.generation \
             WHERE debts.blob_id > $1 AND debts.region = $2 AND blobs.state = 'live' \
             AND NOT EXISTS (SELECT 1 FROM placements AS newer WHERE newer.blob_id = placements.blob_id \
             AND newer.region = placements.region AND newer.generation > placements.generation) \
             ORDER BY debts.blob_id, debts.fragment_index LIMIT $3",
            values![after, region.as_str(), limit],
        )
        .await?;
    let has_more = rows.len() == limit;
    let mut found: Vec<NumberedBlobDebts> = Vec::new();
    for row in &rows {
        let blob = row.blob(0)?;
        let fragment = FragmentDebt {
            index: FragmentIndex(row.small(5)?),
            intended_drive_id: None,
            kind: kind(&row.text(7)?)?,
            created_ms: row.number(8)?,
        };
        let debt = (fragment, row.small(6)?);
        match found.last_mut().filter(|last| last.0.0 == blob) {
            Some((_, fragments)) => fragments.push(debt),
            None => {
                let placement = placements::read(row, 2, region)?;
                found.push(((blob, row.number(1)?, placement), vec![debt]));
            }
        }
    }
    if has_more && found.len() > 1 {
        found.pop();
    }
    Ok(found)
}
