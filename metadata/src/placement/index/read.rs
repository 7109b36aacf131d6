//! The queries that page through the placement index.
//!
//! A *placement set* is the blobs that have the same layout, drives and missing fragments. The
//! placement index counts and lists the members of each set. A *debt* is the record of a missing
//! fragment. Changed blobs wait in a queue until they are indexed. A queue's *floor* is a position
//! below which it has no live rows, so that PostgreSQL need not scan its deleted rows.

use holdfast_types::{BlobId, Region};

use crate::cluster::queues::floors::{Floors, history};
use crate::error::{MetadataError, Result};
use crate::placement::{BLOB, blob_list};
use crate::sql::Column::{Bytes, Number};
use crate::sql::{Dialect, ListSql, Row, Tx, list, values};

/// The progress of the index and its queue.
pub(crate) struct IndexState {
    pub(crate) updates: u64,
    /// Placements after this blob predate the triggers and are not indexed yet.
    pub(crate) backfill_after: Option<BlobId>,
    /// The first and last change number in the queue.
    pub(crate) queue: Option<(i64, i64)>,
}

/// Reads the index state. A walk must not miss a queued blob, so the statement also checks that the
/// queue's floor is still valid.
pub(crate) async fn state(tx: &mut Tx<'_>, floors: Floors) -> Result<IndexState> {
    macro_rules! select {
        ($history:expr) => {
            concat!(
                "WITH given AS MATERIALIZED (SELECT CASE WHEN $2 = ", $history, " THEN $1 ELSE 0 END AS lowest) \
                 SELECT updates, backfill_after, (SELECT MIN(change_number) FROM changed_blobs WHERE change_number >= lowest), \
                 (SELECT MAX(change_number) FROM changed_blobs WHERE change_number >= lowest) FROM placement_index, given"
            )
        };
    }
    let sql = tx.dialect().pick(select!("0"), select!(history!()));
    let row = tx
        .fetch_one(sql, values![floors.changed_blobs, floors.history])
        .await?;
    let row = row.ok_or(MetadataError::NotFound("placement index"))?;
    Ok(IndexState {
        updates: row.number(0)?,
        backfill_after: (row.optional_bytes(1)?)
            .map(|_| row.blob(1).unwrap_or(BlobId::from_bytes([0; 16]))),
        queue: row.optional_signed(2)?.zip(row.optional_signed(3)?),
    })
}

/// Returns the queued blobs with a change number in `(after, last]`, each with that number.
pub(crate) async fn queued(
    tx: &mut Tx<'_>,
    after: i64,
    last: i64,
    limit: usize,
) -> Result<Vec<(i64, Option<BlobId>)>> {
    let sql = "SELECT change_number, blob_id FROM changed_blobs \
               WHERE change_number > $1 AND change_number <= $2 ORDER BY change_number LIMIT $3";
    let rows = tx.fetch(sql, values![after, last, limit]).await?;
    let read = |row: &Row| Ok((row.signed(0)?, row.blob(1).ok()));
    rows.iter().map(read).collect()
}

static MEMBERSHIPS: ListSql = ListSql::new(
    BLOB,
    "SELECT set_id, bytes FROM set_members WHERE blob_id {IN_LIST}",
);

/// Returns the set id and byte count of each index row for `blobs`.
pub(crate) async fn memberships(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<Vec<(i64, u64)>> {
    let (sql, blobs) = (MEMBERSHIPS.text(tx.dialect()), blob_list(blobs)?);
    let rows = tx.fetch(sql, values![&blobs]).await?;
    let read = |row: &Row| Ok((row.signed(0)?, row.number(1)?));
    rows.iter().map(read).collect()
}

/// A row of `placement_sets`.
pub(crate) struct SetRow {
    /// The cursor for the next page: the set's urgency (how many more fragments its members can
    /// lose, or 0 if it has no debts) and its id.
    pub(crate) position: (i64, i64),
    pub(crate) layout: String,
    pub(crate) drives: Vec<u8>,
    pub(crate) damaged: u64,
    pub(crate) blobs: u64,
    pub(crate) bytes: u64,
    pub(crate) oldest_ms: u64,
    /// The value of the index's update counter when the set last changed.
    pub(crate) changed_in: u64,
}

macro_rules! select_sets {
    ($($rest:expr),+) => {
        concat!(
            "SELECT urgency, set_id, layout, drives, damaged, blobs, bytes, oldest_ms, changed_in \
             FROM placement_sets WHERE ",
            $($rest),+
        )
    };
}

fn read_set(row: &Row) -> Result<SetRow> {
    Ok(SetRow {
        position: (row.optional_signed(0)?.unwrap_or(0), row.signed(1)?),
        layout: row.text(2)?,
        drives: row.bytes(3)?,
        damaged: row.number(4)?,
        blobs: row.number(5)?,
        bytes: row.number(6)?,
        oldest_ms: row.number(7)?,
        changed_in: row.number(8)?,
    })
}

/// Returns a page of a region's sets, ordered by id.
pub(crate) async fn all_sets(
    tx: &mut Tx<'_>,
    region: &Region,
    after: i64,
    limit: usize,
) -> Result<Vec<SetRow>> {
    let sql = select_sets!("set_id > $1 AND region = $2 ORDER BY set_id LIMIT $3");
    let rows = tx
        .fetch(sql, values![after, region.as_str(), limit])
        .await?;
    rows.iter().map(read_set).collect()
}

/// Returns a page of a region's sets with debts, ordered by urgency and id.
pub(crate) async fn damaged_sets(
    tx: &mut Tx<'_>,
    region: &Region,
    after: (i64, i64),
    limit: usize,
) -> Result<Vec<SetRow>> {
    let sql = select_sets!(
        "region = $1 AND urgency IS NOT NULL AND (urgency, set_id) > ($2, $3) \
         ORDER BY urgency, set_id LIMIT $4"
    );
    let rows = tx
        .fetch(sql, values![region.as_str(), after.0, after.1, limit])
        .await?;
    rows.iter().map(read_set).collect()
}

macro_rules! sets_on_drives {
    ($has_number:literal) => {
        ListSql::new(
            &[Bytes("number")],
            select_sets!(
                "set_id > $2 AND region = $3 AND (layout = '?' OR EXISTS (SELECT 1 FROM listed WHERE ",
                $has_number,
                ")) ORDER BY set_id LIMIT $4"
            ),
        )
    };
}
static ON_DRIVES_SQLITE: ListSql = sets_on_drives!("instr(drives, number) > 0");
/// Matches drive numbers only at 4-byte boundaries. Otherwise the bytes of drive 256 would match
/// every set of drive 1, and such false matches could fill several pages. A read of several pages
/// may miss blobs if the index changes meanwhile, so it could never prove that a drive is empty.
static ON_DRIVES_POSTGRES: ListSql = sets_on_drives!(
    "position(number IN drives) > 0 AND (SELECT bool_or(substr(drives, byte, 4) = number) \
     FROM generate_series(1, length(drives), 4) AS byte)"
);

/// Returns a page of a region's sets that may include one of `drives`, ordered by id. SQLite
/// matches at any byte offset, so the caller must check each set again.
pub(crate) async fn sets_on_drives(
    tx: &mut Tx<'_>,
    region: &Region,
    drives: &[u32],
    after: i64,
    limit: usize,
) -> Result<Vec<SetRow>> {
    let sql = match tx.dialect() {
        Dialect::Sqlite => ON_DRIVES_SQLITE.text(Dialect::Sqlite),
        Dialect::Postgres => ON_DRIVES_POSTGRES.text(Dialect::Postgres),
    };
    let drives = list(drives.iter().map(|it| [hex::encode(it.to_be_bytes())]))?;
    let rows = tx
        .fetch(sql, values![&drives, after, region.as_str(), limit])
        .await?;
    rows.iter().map(read_set).collect()
}

/// Returns a page of the blobs placed in a region, optionally only those with a debt there, ordered
/// by id.
pub(crate) async fn scan(
    tx: &mut Tx<'_>,
    region: &Region,
    only_damaged: bool,
    after: Option<BlobId>,
    limit: usize,
) -> Result<Vec<BlobId>> {
    let sql = if only_damaged {
        "SELECT blob_id FROM debts WHERE blob_id > $1 AND region = $2 \
         AND LENGTH(blob_id) = 16 ORDER BY blob_id LIMIT $3"
    } else {
        "SELECT blob_id FROM placements WHERE blob_id > $1 AND region = $2 \
         AND LENGTH(blob_id) = 16 ORDER BY blob_id LIMIT $3"
    };
    let after: &[u8] = after.as_ref().map_or(&[], |blob| blob.as_bytes());
    let rows = tx
        .fetch(sql, values![after, region.as_str(), limit])
        .await?;
    rows.iter().map(|row| row.blob(0)).collect()
}

/// Returns a page of a set's members, ordered by id.
pub(crate) async fn members(
    tx: &mut Tx<'_>,
    set: i64,
    after: Option<BlobId>,
    limit: usize,
) -> Result<Vec<BlobId>> {
    // With `set_id = $1`, the planner might scan the primary key, which is also ordered by blob id.
    // The row comparison makes it use the index on the set.
    let sql = "SELECT blob_id FROM set_members WHERE (set_id, blob_id) > ($1, $2) AND set_id <= $1 \
               ORDER BY set_id, blob_id LIMIT $3";
    let after: &[u8] = after.as_ref().map_or(&[], |blob| blob.as_bytes());
    let rows = tx.fetch(sql, values![set, after, limit]).await?;
    rows.iter().map(|row| row.blob(0)).collect()
}

static MEMBERS_OF_SEVERAL: ListSql = ListSql::new(
    &[Number("set_id")],
    "SELECT set_id, blob_id FROM set_members WHERE set_id {IN_LIST} LIMIT $2",
);

/// Returns members of several sets with their set ids, in no particular order.
pub(crate) async fn members_of_several(
    tx: &mut Tx<'_>,
    sets: &[i64],
    limit: usize,
) -> Result<Vec<(i64, BlobId)>> {
    let sets = list(sets.iter().map(|id| [*id]))?;
    let sql = MEMBERS_OF_SEVERAL.text(tx.dialect());
    let rows = tx.fetch(sql, values![&sets, limit]).await?;
    let read = |row: &Row| Ok((row.signed(0)?, row.blob(1)?));
    rows.iter().map(read).collect()
}
