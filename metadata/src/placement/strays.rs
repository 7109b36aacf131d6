//! The table `strays`: fragments that may be on a drive although no placement refers to them. Its
//! rows also reserve drives for fragments that are about to be written.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *debt* is a row that
//! records a missing or damaged fragment for repair. The column `not_before_ms` says when a stray
//! is *due* for deletion.
//!
//! The sweep (the garbage collector) deletes the fragments listed here. These rules keep it from
//! deleting live data:
//!
//! - **A fragment is recorded before it is written.** Repair, drain, rebalance and re-encode record
//!   the fragment and drive in a separate transaction before writing the first byte. Adding the
//!   drive to a placement deletes that row, and fails if the row is gone.
//! - **A stray is doomed before it is deleted.** The column `doomed` marks a stray for deletion. It
//!   is set under the blob's lock, when the stray is due and no placement or debt needs the
//!   fragment. A doomed row is never reused as a reservation, and the flag is never cleared. The
//!   row is deleted once the fragment is off the drive.
//! - **`not_before_ms` outlasts every user of the fragment**: readers of the earlier placement (the
//!   grace period), an active writer (the attempt's timeout), and unexpired backups.
//! - The transaction that moves a fragment away, or that abandons a write to a drive, records the
//!   stray itself. No later transaction would know that the fragment may be there.
//! - **Only an old copy may be deleted before `not_before_ms`.** An *old copy* is a fragment that a
//!   placement once listed on this drive. Its row has `old_copy_bytes` set. No writer is active on
//!   an old copy, and a new reservation clears that column.
//! - Removed drives have no strays. None are recorded for them, and their existing rows are
//!   deleted.

mod classify;
pub(crate) mod deletion;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, DriveId, FragmentId, Generation, Region};

use super::{cursor_columns, listed_fragment, read_fragment};
use crate::cleanup::horizon;
use crate::error::{MetadataError, Result};
use crate::repair::{DueStray, OldCopies, StrayPage};
use crate::sql::{Column, ListSql, Reads, Row, Statement, Tx, Value, list, values};

/// Number of a removed drive's stray rows that one transaction deletes.
const DELETE_BATCH_SIZE: u64 = 500;

/// Fragments, each with the number of a drive.
type StrayKeys = BTreeSet<(u32, FragmentId)>;

pub(crate) const KEY: &[Column] = &[
    Column::Number("drive_number"),
    Column::Bytes("blob_id"),
    Column::Text("region"),
    Column::Number("generation"),
    Column::Number("fragment_index"),
];

/// The columns of [`KEY`] as `$1` to `$5`.
fn key_values(drive: u32, fragment: &FragmentId) -> [Value<'_>; 5] {
    [
        drive.into(),
        Value::from(&fragment.blob),
        fragment.region.as_str().into(),
        fragment.generation.0.into(),
        u32::from(fragment.index.0).into(),
    ]
}

/// The columns of [`KEY`], then `not_before_ms` as `$6`.
fn row_values(drive: u32, fragment: &FragmentId, not_before_ms: u64) -> [Value<'_>; 6] {
    let [drive, blob, region, generation, index] = key_values(drive, fragment);
    [drive, blob, region, generation, index, not_before_ms.into()]
}

fn key_list(strays: &StrayKeys) -> Result<String> {
    list(strays.iter().map(|(drive, fragment)| {
        let (blob, region, generation, index) = listed_fragment(fragment);
        (*drive, blob, region, generation, index)
    }))
}

fn read_keys(rows: &[Row]) -> Result<StrayKeys> {
    let read = |row: &Row| Ok((row.small(4)?, read_fragment(row)?));
    rows.iter().map(read).collect()
}

static RESERVE_ALL: ListSql = ListSql::new(
    KEY,
    "INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, not_before_ms, \
     doomed) SELECT listed.*, $2, 0 FROM listed \
     WHERE (SELECT duty FROM drives WHERE drives.drive_number = listed.drive_number) = 'in-use' \
     ON CONFLICT (drive_number, blob_id, region, generation, fragment_index) \
     DO UPDATE SET not_before_ms = excluded.not_before_ms, old_copy_bytes = NULL WHERE strays.doomed = 0 \
     RETURNING blob_id, region, generation, fragment_index, drive_number",
);

/// Reserves drives for fragments of known placements, and returns the reservations that were made.
/// None is made on a drive that is drained or removed, or where the fragment is doomed and may be
/// deleted at any moment.
pub(crate) async fn reserve_all(tx: &mut Tx<'_>, wanted: &StrayKeys) -> Result<StrayKeys> {
    if wanted.is_empty() {
        return Ok(StrayKeys::new());
    }
    let (sql, wanted) = (RESERVE_ALL.text(tx.dialect()), key_list(wanted)?);
    let not_before_ms = tx.garbage_not_before_ms();
    let rows = tx.fetch(sql, values![&wanted, not_before_ms]).await?;
    read_keys(&rows)
}

static TAKE_ALL: ListSql = ListSql::new(
    KEY,
    "DELETE FROM strays WHERE {ROW_IN_LIST strays} AND doomed = 0 \
     RETURNING blob_id, region, generation, fragment_index, drive_number",
);

/// Applies [`take_reservation`] to each entry, and returns the reservations that were taken.
pub(crate) async fn take_reservations(tx: &mut Tx<'_>, wanted: &StrayKeys) -> Result<StrayKeys> {
    if wanted.is_empty() {
        return Ok(StrayKeys::new());
    }
    let (sql, wanted) = (TAKE_ALL.text(tx.dialect()), key_list(wanted)?);
    let rows = tx.fetch(sql, values![&wanted]).await?;
    read_keys(&rows)
}

/// Reserves a drive for a fragment of a newly allocated generation.
pub(crate) async fn reserve_new(
    tx: &mut Tx<'_>,
    drive: u32,
    fragment: &FragmentId,
    not_before_ms: u64,
) -> Result<()> {
    tx.execute(
        "INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, \
         not_before_ms, doomed) VALUES ($1, $2, $3, $4, $5, $6, 0)",
        &row_values(drive, fragment, not_before_ms),
    )
    .await?;
    Ok(())
}

/// Consumes a reservation because a placement is about to name the drive. Returns `false` if the
/// reservation is gone or doomed. The placement must then not name the drive.
pub(crate) async fn take_reservation(
    tx: &mut Tx<'_>,
    drive: u32,
    fragment: &FragmentId,
) -> Result<bool> {
    let taken = tx
        .execute(
            "DELETE FROM strays WHERE drive_number = $1 AND blob_id = $2 AND region = $3 \
             AND generation = $4 AND fragment_index = $5 AND doomed = 0",
            &key_values(drive, fragment),
        )
        .await?;
    Ok(taken == 1)
}

/// Records a fragment that was found on a drive, and returns whether it was not recorded yet.
pub(crate) async fn record_found_fragment(
    tx: &mut Tx<'_>,
    drive: u32,
    fragment: &FragmentId,
    not_before_ms: u64,
) -> Result<bool> {
    let inserted = tx
        .execute(
            "INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, \
             not_before_ms, doomed) VALUES ($1, $2, $3, $4, $5, $6, 0) \
             ON CONFLICT (drive_number, blob_id, region, generation, fragment_index) \
             DO NOTHING",
            &row_values(drive, fragment, not_before_ms),
        )
        .await?;
    Ok(inserted == 1)
}

/// Fragments to record as strays, by drive number. The value is the fragment's length if it is an
/// old copy (see the module comment), and otherwise 0.
pub(crate) type Leftovers = BTreeMap<(u32, FragmentId), u64>;

static RECORD_ALL: ListSql = ListSql::new(
    &[
        Column::Number("drive_number"),
        Column::Bytes("blob_id"),
        Column::Text("region"),
        Column::Number("generation"),
        Column::Number("fragment_index"),
        Column::Number("len"),
    ],
    "INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, old_copy_bytes, \
     not_before_ms, doomed) \
     SELECT drive_number, blob_id, region, generation, fragment_index, NULLIF(len, 0), $2, 0 FROM listed \
     WHERE (SELECT duty FROM drives WHERE drives.drive_number = listed.drive_number) <> 'removed' \
     ON CONFLICT (drive_number, blob_id, region, generation, fragment_index) \
     DO UPDATE SET old_copy_bytes = excluded.old_copy_bytes, not_before_ms = CASE \
     WHEN strays.not_before_ms > excluded.not_before_ms \
     THEN strays.not_before_ms ELSE excluded.not_before_ms END \
     WHERE excluded.old_copy_bytes IS NOT NULL",
);

/// Records as strays the fragments that are on a drive, or may still reach one, although no
/// placement lists them there any more. They become due after the grace period, because earlier
/// readers and late writers may still access them. If an old copy already has a row, the later due
/// time applies.
pub(crate) async fn record_all(tx: &mut Tx<'_>, leftovers: &Leftovers) -> Result<()> {
    if leftovers.is_empty() {
        return Ok(());
    }
    let leftovers = list(leftovers.iter().map(|((drive, fragment), len)| {
        let (blob, region, generation, index) = listed_fragment(fragment);
        (*drive, blob, region, generation, index, *len)
    }))?;
    let sql = RECORD_ALL.text(tx.dialect());
    let not_before_ms = tx.garbage_not_before_ms();
    tx.execute(sql, values![&leftovers, not_before_ms])
        .await
        .map(drop)
}

/// Builds the statement that records one stray that is not an old copy.
pub(crate) fn insertion(drive: u32, fragment: &FragmentId, not_before_ms: u64) -> Statement<'_> {
    Statement::new(
        "INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, \
         not_before_ms, doomed) SELECT drives.drive_number, $2, $3, $4, $5, $6, 0 FROM drives \
         WHERE drives.drive_number = $1 AND drives.duty <> 'removed' \
         ON CONFLICT (drive_number, blob_id, region, generation, fragment_index) DO NOTHING",
        &row_values(drive, fragment, not_before_ms),
    )
}

/// Records strays for the fragments that late writers may still store, for debts that are about to
/// be deleted. See [`super::debts::delete_stale`].
pub(super) fn record_for_stale_debts<'v>(
    tx: &Tx<'_>,
    blob: &'v BlobId,
    region: &'v Region,
) -> Statement<'v> {
    let not_before_ms = tx.garbage_not_before_ms();
    Statement::new(
        "INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, \
         not_before_ms, doomed) SELECT debts.drive_number, debts.blob_id, debts.region, \
         debts.generation, debts.fragment_index, $3, 0 FROM debts \
         WHERE debts.blob_id = $1 AND debts.region = $2 AND debts.kind = 'unwritten' \
         AND debts.drive_number <> 0 AND NOT EXISTS (SELECT 1 FROM drives \
         WHERE drives.drive_number = debts.drive_number AND drives.duty = 'removed') \
         AND NOT EXISTS (SELECT 1 FROM blobs JOIN placements \
         ON placements.blob_id = blobs.blob_id WHERE blobs.blob_id = $1 \
         AND blobs.state = 'live' AND placements.region = debts.region \
         AND placements.generation = debts.generation) \
         ON CONFLICT (drive_number, blob_id, region, generation, fragment_index) DO NOTHING",
        values![blob, region.as_str(), not_before_ms],
    )
}

/// Makes the strays of one re-encode generation due after the grace period, if they would be due
/// later.
pub(crate) async fn expire_generation(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
    generation: Generation,
) -> Result<()> {
    let not_before_ms = tx.garbage_not_before_ms();
    tx.execute(
        "UPDATE strays SET not_before_ms = $4 \
         WHERE drive_number IN (SELECT drive_number FROM drives) AND blob_id = $1 \
         AND region = $2 AND generation = $3 AND not_before_ms > $4",
        values![blob, region.as_str(), generation.0, not_before_ms],
    )
    .await?;
    Ok(())
}

/// Like `expire_generation`, for all generations after `current`.
pub(crate) fn expire_later_generations<'v>(
    tx: &Tx<'_>,
    blob: &'v BlobId,
    region: &'v Region,
    current: Generation,
) -> Statement<'v> {
    Statement::new(
        "UPDATE strays SET not_before_ms = $4 \
         WHERE drive_number IN (SELECT drive_number FROM drives) AND blob_id = $1 \
         AND region = $2 AND generation > $3 AND not_before_ms > $4",
        values![blob, region.as_str(), current.0, tx.garbage_not_before_ms()],
    )
}

/// Returns a blob's strays in all regions, except the doomed ones.
pub(crate) async fn undoomed_of_blob(tx: &mut Tx<'_>, blob: &BlobId) -> Result<StrayKeys> {
    let sql = "SELECT blob_id, region, generation, fragment_index, drive_number FROM strays \
               WHERE drive_number IN (SELECT drive_number FROM drives) AND blob_id = $1 AND doomed = 0";
    read_keys(&tx.fetch(sql, values![blob]).await?)
}

/// The reservations of all fragments of one generation of a blob.
pub(crate) struct Reservation<'v> {
    pub(crate) blob: &'v BlobId,
    pub(crate) region: &'v Region,
    pub(crate) generation: Generation,
}

impl<'v> Reservation<'v> {
    /// Extends the reservations to at least `not_before_ms`. The caller must have locked the blob's
    /// row.
    pub(crate) fn renew(&self, not_before_ms: u64) -> Statement<'v> {
        Statement::new(
            "UPDATE strays SET not_before_ms = $4 \
             WHERE drive_number IN (SELECT drive_number FROM drives) AND blob_id = $1 \
             AND region = $2 AND generation = $3 AND not_before_ms < $4 AND doomed = 0",
            values![
                self.blob,
                self.region.as_str(),
                self.generation.0,
                not_before_ms
            ],
        )
    }
}

fn key_list_on_drive(drive: u32, fragments: &[FragmentId]) -> Result<String> {
    key_list(&fragments.iter().map(|it| (drive, it.clone())).collect())
}

/// The latest due times for which strays may be deleted now: `any_ms` for all strays, and
/// `old_copies_ms` for old copies, which may be deleted early.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Horizons {
    pub(crate) any_ms: u64,
    pub(crate) old_copies_ms: u64,
}

impl Horizons {
    /// Reads the horizons. Old copies may be deleted `sooner_ms` before their grace period ends.
    /// Returns `None` if nothing may be deleted.
    pub(crate) async fn read(tx: &mut Tx<'_>, sooner_ms: i64) -> Result<Option<Self>> {
        let any_ms = horizon::due_ms(tx).await?;
        if any_ms == horizon::NOTHING {
            return Ok(None);
        }
        let old_copies_ms = match sooner_ms > 0 {
            true => horizon::due_sooner_ms(tx, sooner_ms).await?,
            false => any_ms,
        };
        Ok(Some(Self {
            any_ms,
            old_copies_ms,
        }))
    }
}

static DOOM_ALL: ListSql = ListSql::new(
    KEY,
    "UPDATE strays SET doomed = 1 WHERE {ROW_IN_LIST strays} AND (doomed = 1 OR not_before_ms <= $2 \
     OR (old_copy_bytes IS NOT NULL AND not_before_ms <= $3)) \
     RETURNING blob_id, region, generation, fragment_index",
);

/// Sets `doomed` on the strays among `fragments` that are due. Returns those strays, and the ones
/// that were already doomed. The caller has locked the blobs' rows, and has checked that nothing
/// needs these fragments.
pub(crate) async fn doom_all(
    tx: &mut Tx<'_>,
    drive: u32,
    fragments: &[FragmentId],
    due: Horizons,
) -> Result<BTreeSet<FragmentId>> {
    let (sql, listed) = (
        DOOM_ALL.text(tx.dialect()),
        key_list_on_drive(drive, fragments)?,
    );
    let rows = tx
        .fetch(sql, values![&listed, due.any_ms, due.old_copies_ms])
        .await?;
    rows.iter().map(read_fragment).collect()
}

static DOOMED: ListSql = ListSql::new(
    KEY,
    "SELECT blob_id, region, generation, fragment_index FROM strays \
     WHERE {ROW_IN_LIST strays} AND doomed = 1",
);

/// Returns those of `fragments` that are doomed strays on `drive`.
pub(crate) async fn doomed_among(
    tx: &mut Tx<'_>,
    drive: u32,
    fragments: &[FragmentId],
) -> Result<Vec<FragmentId>> {
    let (sql, listed) = (
        DOOMED.text(tx.dialect()),
        key_list_on_drive(drive, fragments)?,
    );
    let rows = tx.fetch(sql, values![&listed]).await?;
    rows.iter().map(read_fragment).collect()
}

static FORGET_DELETED: ListSql = ListSql::new(
    KEY,
    "DELETE FROM strays WHERE {ROW_IN_LIST strays} AND doomed = 1",
);

/// Deletes the rows of doomed strays that were removed from their drive.
pub(crate) async fn forget_deleted(
    tx: &mut Tx<'_>,
    drive: u32,
    fragments: &[FragmentId],
) -> Result<()> {
    let (sql, listed) = (
        FORGET_DELETED.text(tx.dialect()),
        key_list_on_drive(drive, fragments)?,
    );
    tx.execute(sql, values![&listed]).await.map(drop)
}

/// Deletes the stray row of a fragment that its placement names on this drive.
pub(crate) async fn forget_placed(
    tx: &mut Tx<'_>,
    drive: u32,
    fragment: &FragmentId,
) -> Result<()> {
    tx.execute(
        "DELETE FROM strays WHERE drive_number = $1 AND blob_id = $2 AND region = $3 \
         AND generation = $4 AND fragment_index = $5",
        &key_values(drive, fragment),
    )
    .await?;
    Ok(())
}

/// Deletes a batch of stray rows and reservations of a removed drive, and returns whether more may
/// remain.
pub(crate) async fn delete_batch_of_drive(tx: &mut Tx<'_>, drive: u32) -> Result<bool> {
    let last = tx
        .fetch_one(
            "SELECT blob_id FROM strays WHERE drive_number = $1 \
             ORDER BY drive_number, blob_id LIMIT 1 OFFSET $2",
            values![drive, DELETE_BATCH_SIZE - 1],
        )
        .await?;
    let Some(last) = last else {
        tx.execute("DELETE FROM strays WHERE drive_number = $1", values![drive])
            .await?;
        return Ok(false);
    };
    tx.execute(
        "DELETE FROM strays WHERE drive_number = $1 AND blob_id <= $2",
        values![drive, &last.blob(0)?],
    )
    .await?;
    Ok(true)
}

/// Whether a fragment is recorded as a stray on a drive.
pub(crate) async fn is_recorded_stray(
    tx: &mut Tx<'_>,
    drive: u32,
    fragment: &FragmentId,
) -> Result<bool> {
    tx.exists(
        "SELECT doomed FROM strays WHERE drive_number = $1 AND blob_id = $2 AND region = $3 \
         AND generation = $4 AND fragment_index = $5",
        &key_values(drive, fragment),
    )
    .await
}

/// Returns the numbers of the drives that have strays.
pub(crate) async fn drives(tx: &mut Tx<'_>) -> Result<Vec<u32>> {
    let sql = "SELECT drive_number FROM drives WHERE (SELECT doomed FROM strays \
               WHERE strays.drive_number = drives.drive_number LIMIT 1) IS NOT NULL";
    let rows = tx.fetch(sql, values![]).await?;
    rows.iter().map(|row| row.small(0)).collect()
}

/// Returns the doomed or due strays on one drive, in order, starting after `after`. Corrupt rows
/// are logged and omitted.
pub(crate) async fn due_page(
    tx: &mut Tx<'_>,
    drive: DriveId,
    number: u32,
    after: Option<&FragmentId>,
    due: Horizons,
    limit: usize,
) -> Result<StrayPage> {
    let (blob, region, generation, index) = cursor_columns(after);
    let rows = tx
        .fetch(
            "SELECT blob_id, region, generation, fragment_index, doomed FROM strays \
             WHERE drive_number = $1 \
             AND (blob_id, region, generation, fragment_index) > ($2, $3, $4, $5) \
             AND (not_before_ms <= $6 OR doomed = 1 OR (old_copy_bytes IS NOT NULL AND not_before_ms <= $7)) \
             ORDER BY blob_id, region, generation, fragment_index LIMIT $8",
            values![number, blob, region, generation, index, due.any_ms, due.old_copies_ms, limit],
        )
        .await?;
    let mut page = StrayPage {
        strays: Vec::new(),
        is_last: rows.len() < limit,
    };
    for row in &rows {
        match read_fragment(row) {
            Ok(fragment) => page.strays.push(DueStray {
                fragment,
                is_doomed: row.truth(4)?,
            }),
            Err(error) => {
                tracing::warn!(%drive, %error, "a damaged row of the table `strays` is skipped");
            }
        }
    }
    Ok(page)
}

/// Counts the old copies per drive number. The drives that have strays share a limit of about
/// `limit` rows.
pub(crate) async fn old_copies(tx: &mut Tx<'_>, limit: u64) -> Result<Vec<(u32, OldCopies)>> {
    let drives = drives(tx).await?;
    let Some(rows_per_drive) = limit.checked_div(drives.len() as u64) else {
        return Ok(Vec::new());
    };
    let (mut reads, mut counts) = (Reads::new(), Vec::new());
    for drive in drives {
        let count = Statement::new(
            "SELECT COUNT(old_copy_bytes), CAST(COALESCE(SUM(old_copy_bytes), 0) AS BIGINT), COUNT(*) \
             FROM (SELECT old_copy_bytes FROM strays WHERE drive_number = $1 \
             ORDER BY drive_number, blob_id LIMIT $2) AS front",
            values![drive, rows_per_drive + 1],
        );
        counts.push((drive, reads.add(count)));
    }
    let (mut rows, mut all) = (tx.fetch_batch(&reads).await?, Vec::new());
    for (drive, count) in counts {
        if let Some(row) = rows.row(count) {
            let copies = OldCopies {
                fragments: row.number(0)?,
                bytes: row.number(1)?,
                is_partial: row.number(2)? > rows_per_drive,
            };
            all.push((drive, copies));
        }
    }
    Ok(all)
}

/// How many strays there are, on all drives, due or not.
#[query]
pub async fn stray_count(tx: &mut Tx<'_>) -> Result<u64> {
    let row = tx
        .fetch_one("SELECT COUNT(*) FROM strays", values![])
        .await?;
    row.ok_or_else(|| MetadataError::Corrupt("no count".to_owned()))?
        .number(0)
}
