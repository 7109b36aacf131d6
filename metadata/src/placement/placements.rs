//! The table `placements`: the drives that hold a blob's fragments, per region and generation.
//!
//! Each re-encode of a blob starts a new *generation*. A *debt* is a row that records a missing or
//! damaged fragment for repair. A *packed* placement lists its drives by their 4-byte numbers, as
//! stored in its row.
//!
//! - **A row changes only under its blob's lock**, and only while the blob is live. It is deleted
//!   when the garbage collector deletes the blob, or by the transaction in which a re-encode
//!   inserts the next generation.
//! - **The newest generation is current.** Generations are never reused: `last_generation` is the
//!   highest that was ever allocated to a re-encode or found on a drive.
//! - **No row names a removed drive without a debt.** A transaction that adds a drive to a
//!   placement checks whether it was removed (`drives/commands.rs`). If so, it records a debt or
//!   fails.
//! - A repair or re-encode reserves a drive before adding it to a placement (`strays.rs`).

use std::collections::{BTreeSet, HashMap};

use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Layout, Placement, Region};

use super::{BLOB, blob_list};
use crate::error::{MetadataError, Result};
use crate::placement::drive_numbers::{NUMBER_LEN, PackedPlacement};
use crate::placement::walk::PlacementWalk;
use crate::sql::{Column, ListSql, Row, Statement, Tx, list, values};

/// Whether a row of `$table` concerns the region `$region`: its blob has a placement there, or has
/// no placement at all. `$all` is 1 if the store has only one region. `OFFSET 0` keeps PostgreSQL
/// from reading all placements into a hash table.
macro_rules! concerns_region {
    ($table:literal, $all:literal, $region:literal) => {
        concat!(
            "(",
            $all,
            " = 1 OR EXISTS (SELECT 1 FROM placements WHERE placements.blob_id = ",
            $table,
            ".blob_id AND placements.region = ",
            $region,
            " LIMIT 1 OFFSET 0) OR NOT EXISTS (SELECT 1 FROM placements WHERE placements.blob_id = ",
            $table,
            ".blob_id LIMIT 1 OFFSET 0))"
        )
    };
}
pub(crate) use concerns_region;

/// A blob, its length and its packed placement.
pub(crate) type PackedBlob = (BlobId, u64, PackedPlacement);

/// Reads a placement from three columns starting at `column`: generation, layout and drives.
pub(crate) fn read(row: &Row, column: usize, region: &Region) -> Result<PackedPlacement> {
    let layout = row.text(column + 1)?;
    Ok(PackedPlacement {
        region: region.clone(),
        generation: Generation(row.small(column)?),
        layout: layout
            .parse()
            .map_err(|error| MetadataError::Corrupt(format!("layout `{layout}`: {error}")))?,
        drives: row.bytes(column + 2)?,
    })
}

/// Iterates over the fragment indexes and drive numbers of a packed placement.
pub(crate) fn numbers(drives: &[u8]) -> impl Iterator<Item = (FragmentIndex, u32)> + '_ {
    (0..=u8::MAX)
        .map(FragmentIndex)
        .zip(drives.as_chunks::<NUMBER_LEN>().0)
        .map(|(index, bytes)| (index, u32::from_be_bytes(*bytes)))
}

/// Returns the number of one fragment's drive: 0 for none, or `None` if the placement has no such
/// fragment.
pub(crate) fn number_at(drives: &[u8], index: FragmentIndex) -> Option<u32> {
    numbers(drives).find_map(|(at, number)| (at == index).then_some(number))
}

/// Inserts the first placement of a blob whose row the same transaction inserts. Does nothing if
/// the placement already exists. `packed` holds the placement's drives.
pub(crate) fn publish<'v>(
    blob: &'v BlobId,
    placement: &'v Placement,
    layout: &'v str,
    packed: &'v [u8],
) -> Statement<'v> {
    Statement::new(
        "INSERT INTO placements (blob_id, region, generation, layout, drives) \
         VALUES ($1, $2, $3, $4, $5) ON CONFLICT (blob_id, region, generation) DO NOTHING",
        values![
            blob,
            placement.region.as_str(),
            placement.generation.0,
            layout,
            packed
        ],
    )
}

/// Inserts the placement that a re-encode has written. `packed` holds its drives.
pub(crate) async fn insert_reencoded(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    placement: &Placement,
    packed: &[u8],
    last_generation: u32,
    job: u64,
) -> Result<()> {
    let layout = placement.layout.to_string();
    tx.execute(
        "INSERT INTO placements (blob_id, region, generation, layout, drives, \
         last_generation, made_by) VALUES ($1, $2, $3, $4, $5, $6, $7)",
        values![
            blob,
            placement.region.as_str(),
            placement.generation.0,
            &layout,
            packed,
            last_generation,
            job
        ],
    )
    .await?;
    Ok(())
}

/// Deletes a blob's placements in a region. The blob's fragments must be deleted, or recorded for
/// deletion in the table `strays`.
pub(crate) fn deletion<'v>(blob: &'v BlobId, region: &'v Region) -> Statement<'v> {
    Statement::new(
        "DELETE FROM placements WHERE blob_id = $1 AND region = $2",
        values![blob, region.as_str()],
    )
}

/// Deletes the placements of a list of blobs in the region `$2`.
pub(crate) static DELETE_ALL: ListSql = ListSql::new(
    BLOB,
    "DELETE FROM placements WHERE blob_id {IN_LIST} AND region = $2",
);

/// Records in a placement that a later generation was allocated.
pub(crate) async fn set_last_generation(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
    generation: Generation,
    last: Generation,
) -> Result<()> {
    tx.execute(
        "UPDATE placements SET last_generation = $4 \
         WHERE blob_id = $1 AND region = $2 AND generation = $3",
        values![blob, region.as_str(), generation.0, last.0],
    )
    .await?;
    Ok(())
}

/// Returns whether a fragment that was found on a drive has a later generation than its blob's
/// placement. If so, raises `last_generation`, so that only higher generations are allocated from
/// now on.
pub(crate) async fn raise_last_generation(tx: &mut Tx<'_>, fragment: &FragmentId) -> Result<bool> {
    let updated_rows = tx
        .execute(
            "UPDATE placements SET last_generation = CASE WHEN last_generation < $3 \
             THEN $3 ELSE last_generation END \
             WHERE blob_id = $1 AND region = $2 AND generation < $3",
            values![
                &fragment.blob,
                fragment.region.as_str(),
                fragment.generation.0
            ],
        )
        .await?;
    Ok(updated_rows > 0)
}

/// Whether a fragment's blob has a placement of a later generation.
pub(crate) async fn is_superseded(tx: &mut Tx<'_>, fragment: &FragmentId) -> Result<bool> {
    tx.exists(
        "SELECT generation FROM placements \
         WHERE blob_id = $1 AND region = $2 AND generation > $3 LIMIT 1",
        values![
            &fragment.blob,
            fragment.region.as_str(),
            fragment.generation.0
        ],
    )
    .await
}

/// Whether a blob has a placement in any region.
pub(crate) async fn exists_in_any_region(tx: &mut Tx<'_>, blob: &BlobId) -> Result<bool> {
    tx.exists(
        "SELECT generation FROM placements WHERE blob_id = $1 LIMIT 1",
        values![blob],
    )
    .await
}

/// Returns the packed drives of one placement.
pub(crate) async fn drives_of(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
    generation: Generation,
) -> Result<Option<Vec<u8>>> {
    let row = tx
        .fetch_one(
            "SELECT drives FROM placements \
             WHERE blob_id = $1 AND region = $2 AND generation = $3",
            values![blob, region.as_str(), generation.0],
        )
        .await?;
    row.map(|row| row.bytes(0)).transpose()
}

/// Returns the number of the drive that a fragment's placement names for it: 0 for none, or `None`
/// if there is no such placement or fragment.
pub(crate) async fn drive_of(tx: &mut Tx<'_>, fragment: &FragmentId) -> Result<Option<u32>> {
    let drives = drives_of(tx, &fragment.blob, &fragment.region, fragment.generation).await?;
    Ok(drives.and_then(|drives| number_at(&drives, fragment.index)))
}

/// A placement's blob, region and generation.
type Key = (BlobId, String, Generation);

/// The placements of live blobs whose rows this transaction has locked.
pub(crate) struct LockedPlacements {
    /// Whether each blob that has a row is live, and its length.
    blobs: HashMap<BlobId, (bool, u64)>,
    /// The layout and the packed drives of each placement.
    rows: HashMap<Key, (String, Vec<u8>)>,
    changed: BTreeSet<Key>,
}

pub(crate) static LOCK_BLOBS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, state, len FROM blobs WHERE blob_id {IN_LIST} ORDER BY blob_id FOR UPDATE",
);

static LOCK_PLACEMENTS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, region, generation, layout, drives FROM placements WHERE blob_id {IN_LIST} \
     ORDER BY blob_id FOR UPDATE",
);

static SAVE: ListSql = ListSql::new(
    &[
        Column::Bytes("blob_id"),
        Column::Text("region"),
        Column::Number("generation"),
        Column::Text("layout"),
        Column::Bytes("drives"),
    ],
    // This only updates, because every row exists. It is an upsert because that always uses the
    // primary key, while an UPDATE joined with the list might scan the table.
    "INSERT INTO placements (blob_id, region, generation, layout, drives) SELECT * FROM listed \
     WHERE true ON CONFLICT (blob_id, region, generation) DO UPDATE SET drives = excluded.drives",
);

/// Locks the rows of `blobs` in the order of their ids, and then the placements of those that are
/// live.
pub(crate) async fn lock_all(tx: &mut Tx<'_>, blobs: Vec<BlobId>) -> Result<LockedPlacements> {
    let (dialect, listed) = (tx.dialect(), blob_list(&blobs)?);
    let (mut blobs, mut live) = (HashMap::new(), Vec::new());
    for row in tx.fetch(LOCK_BLOBS.text(dialect), values![&listed]).await? {
        let (blob, is_live) = (row.blob(0)?, row.str(1)? == "live");
        blobs.insert(blob, (is_live, row.number(2).unwrap_or(0)));
        live.extend(is_live.then_some(blob));
    }
    let (live, mut rows) = (blob_list(&live)?, HashMap::new());
    for row in tx
        .fetch(LOCK_PLACEMENTS.text(dialect), values![&live])
        .await?
    {
        let key = (row.blob(0)?, row.text(1)?, Generation(row.small(2)?));
        rows.insert(key, (row.text(3)?, row.bytes(4)?));
    }
    let changed = BTreeSet::new();
    Ok(LockedPlacements {
        blobs,
        rows,
        changed,
    })
}

impl LockedPlacements {
    /// Whether a blob is live, or `None` if it has no row.
    pub(crate) fn is_live(&self, blob: BlobId) -> Option<bool> {
        self.blobs.get(&blob).map(|it| it.0)
    }

    /// Returns the length of a fragment, or `None` if its placement is gone or corrupt.
    pub(crate) fn fragment_len(&self, id: &FragmentId) -> Option<u64> {
        let key = (id.blob, id.region.as_str().to_owned(), id.generation);
        let layout: Layout = self.rows.get(&key)?.0.parse().ok()?;
        Some(layout.fragment_len(self.blobs.get(&id.blob)?.1))
    }

    /// Returns the packed drives of a placement, or `None` if it is gone or its blob is not live.
    pub(crate) fn drives(
        &self,
        blob: BlobId,
        region: &Region,
        generation: Generation,
    ) -> Option<&[u8]> {
        let row = self
            .rows
            .get(&(blob, region.as_str().to_owned(), generation));
        row.map(|(_, drives)| drives.as_slice())
    }

    /// Returns the blobs with a placement whose layout is unreadable or does not match its list of
    /// drives.
    pub(crate) fn damaged(&self) -> BTreeSet<BlobId> {
        let is_well_formed = |(layout, drives): &(String, Vec<u8>)| {
            let width = layout.parse().map(|it: Layout| usize::from(it.width()));
            width.is_ok_and(|width| drives.len() == width * NUMBER_LEN)
        };
        let damaged = self.rows.iter().filter(|(_, row)| !is_well_formed(row));
        damaged.map(|((blob, ..), _)| *blob).collect()
    }

    /// Changes the packed drives of a fragment's placement, for [`LockedPlacements::save`].
    pub(crate) fn change(&mut self, fragment: &FragmentId, change: impl FnOnce(&mut [u8])) {
        let region = fragment.region.as_str().to_owned();
        let key = (fragment.blob, region, fragment.generation);
        if let Some((_, drives)) = self.rows.get_mut(&key) {
            change(drives);
            self.changed.insert(key);
        }
    }

    /// Writes the changed placements.
    pub(crate) async fn save(&self, tx: &mut Tx<'_>) -> Result<()> {
        if self.changed.is_empty() {
            return Ok(());
        }
        let rows = list(self.changed.iter().map(|key| {
            let (layout, drives) = &self.rows[key];
            let blob = hex::encode(key.0.as_bytes());
            (blob, &key.1, key.2.0, layout, hex::encode(drives))
        }))?;
        let sql = SAVE.text(tx.dialect());
        tx.execute(sql, values![&rows]).await.map(drop)
    }
}

/// The data that a re-encode needs from the placement that it replaces.
pub(crate) struct NewestPlacement {
    pub(crate) generation: Generation,
    pub(crate) last_generation: u32,
    pub(crate) drives: Vec<u8>,
}

/// Returns a blob's newest placement in a region.
pub(crate) async fn newest_of(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
) -> Result<Option<NewestPlacement>> {
    let row = tx
        .fetch_one(
            "SELECT generation, last_generation, drives FROM placements \
             WHERE blob_id = $1 AND region = $2 ORDER BY generation DESC LIMIT 1",
            values![blob, region.as_str()],
        )
        .await?;
    row.map(|row| {
        Ok(NewestPlacement {
            generation: Generation(row.small(0)?),
            last_generation: row.small(1)?,
            drives: row.bytes(2)?,
        })
    })
    .transpose()
}

fn read_blob(row: &Row, region: &Region) -> Result<PackedBlob> {
    Ok((row.blob(0)?, row.number(1)?, read(row, 2, region)?))
}

/// Returns the live blobs after `after` with their newest placement in a region, ordered by id. The
/// query uses `NOT EXISTS` to find the newest generation. With a comparison to `MAX(generation)`,
/// PostgreSQL would expect almost no rows, and sort the rest of the table for every page.
async fn newest(
    tx: &mut Tx<'_>,
    region: &Region,
    after: Option<BlobId>,
    limit: usize,
) -> Result<Vec<Row>> {
    let after: &[u8] = after.as_ref().map_or(&[], |blob| blob.as_bytes());
    // The `CASE` expressions also correct the planner's estimate. Without statistics, PostgreSQL
    // expects a plain equality to match almost no rows.
    tx.fetch(
        "SELECT placements.blob_id, blobs.len, placements.generation, placements.layout, \
         placements.drives FROM placements \
         JOIN blobs ON blobs.blob_id = placements.blob_id \
         WHERE placements.blob_id > $1 AND CASE WHEN placements.region = $2 THEN 1 END IS NOT NULL \
         AND CASE WHEN blobs.state = 'live' THEN 1 END IS NOT NULL \
         AND NOT EXISTS (SELECT 1 FROM placements AS newer WHERE newer.blob_id = placements.blob_id \
         AND newer.region = placements.region AND newer.generation > placements.generation) \
         ORDER BY placements.blob_id LIMIT $3",
        values![after, region.as_str(), limit],
    )
    .await
}

/// A page of a scan over all placements, still packed: see
/// [`crate::placement::walk::PlacementPage`].
pub(crate) struct PackedPage {
    pub(crate) placed: Vec<PackedBlob>,
    pub(crate) unreadable: Vec<BlobId>,
    pub(crate) end: BlobId,
}

/// Returns the next page of a scan over all placements, or `None` at its end.
pub(crate) async fn next_page(
    tx: &mut Tx<'_>,
    region: &Region,
    walk: &PlacementWalk,
    limit: usize,
) -> Result<Option<PackedPage>> {
    let rows = newest(tx, region, walk.after, limit).await?;
    let Some(last) = rows.last() else {
        return Ok(None);
    };
    let mut page = PackedPage {
        placed: Vec::with_capacity(rows.len()),
        unreadable: Vec::new(),
        end: last.blob(0)?,
    };
    for row in &rows {
        match read_blob(row, region) {
            Ok(placed) if placed.2.has_valid_len() => page.placed.push(placed),
            // The row is corrupt, but its blob id can be trusted, because the join found the same
            // id in `blobs`.
            _ => page.unreadable.push(row.blob(0)?),
        }
    }
    Ok(Some(page))
}

/// Returns a live blob's placement of one generation in a region.
pub(crate) async fn of_generation(
    tx: &mut Tx<'_>,
    region: &Region,
    blob: BlobId,
    generation: Generation,
) -> Result<Option<PackedBlob>> {
    let row = tx
        .fetch_one(
            "SELECT placements.blob_id, blobs.len, placements.generation, placements.layout, \
             placements.drives FROM placements \
             JOIN blobs ON blobs.blob_id = placements.blob_id \
             WHERE placements.blob_id = $1 AND placements.region = $2 \
             AND placements.generation = $3 AND blobs.state = 'live'",
            values![&blob, region.as_str(), generation.0],
        )
        .await?;
    row.map(|row| read_blob(&row, region)).transpose()
}
