//! The statements that begin and settle a batch of copies. `$1` is a list, and `$2` the destination
//! region.
//!
//! Each attempt to copy a blob has its own generation number. Beginning an attempt reserves the
//! target drives: each fragment gets a row in `strays`, the table of fragments that no placement
//! lists. A crash therefore leaves no untracked fragment. Settling (committing) the attempt
//! replaces those rows with a placement, the record of which drives hold the blob. A doomed stray
//! is already marked for deletion.
//!
//! A copy on demand is a region's cached copy of a blob. It can be evicted, unlike the full copy
//! that a policy requires.

use std::collections::BTreeMap;

use holdfast_types::{BlobId, FragmentIndex, Generation, Region};

use crate::error::{MetadataError, Result};
use crate::placement::{BLOB, blob_list, strays};
use crate::regions::objectives;
use crate::sql::Column::{Bytes, Number, Text};
use crate::sql::{Dialect, ListSql, Reads, Row, Statement, Tx, values};

/// The blobs of a batch, as read under their locks.
pub(crate) struct Batch<'r> {
    pub(crate) region: &'r Region,
    pub(crate) blobs: BTreeMap<BlobId, LockedBlob>,
    pub(crate) removed_drives: Vec<u32>,
}

#[derive(Default)]
pub(crate) struct LockedBlob {
    /// The blob's index in the command's list of copies.
    pub(crate) at: usize,
    /// Whether the blob is live and has no placement in the region.
    pub(crate) is_missing: bool,
    pub(crate) is_pending: bool,
    /// The highest generation of any attempt for the blob, or of any copy on demand that the region
    /// has dropped. An earlier attempt may settle after a later one has begun.
    pub(crate) highest_generation: u32,
    pub(crate) strays: Vec<StrayRow>,
    /// The buckets whose recovery point objective this copy has missed, each with the deadline.
    overdue: Vec<(i64, u64)>,
}

#[derive(PartialEq, Eq)]
pub(crate) struct StrayRow {
    pub(crate) generation: Generation,
    pub(crate) index: FragmentIndex,
    pub(crate) drive: u32,
    pub(crate) is_doomed: bool,
}

impl<'r> Batch<'r> {
    /// Locks the blobs in the order of their ids and reads them, in one round trip.
    pub(crate) async fn lock(
        tx: &mut Tx<'_>,
        region: &'r Region,
        indexes: BTreeMap<BlobId, usize>,
    ) -> Result<Self> {
        let listed = blob_list(&Vec::from_iter(indexes.keys().copied()))?;
        let mut reads = Reads::new();
        let states = reads.add(LOCK.with(tx, values![&listed]));
        let strays = match tx.dialect() {
            Dialect::Postgres => &STRAYS,
            Dialect::Sqlite => &STRAYS_ON_SQLITE,
        };
        let [placed, pending, strays] = [&PLACEMENTS, &PENDING, strays]
            .map(|sql| reads.add(sql.with(tx, values![&listed, region.as_str()])));
        let dropped = reads.add(Statement::new(
            "SELECT MAX(last_generation) FROM demand_totals WHERE region = $1 GROUP BY region",
            values![region.as_str()],
        ));
        // Read the removed drives last, after a row lock has given this transaction an id. The scan
        // that follows a drive's removal waits only for transactions that have an id (see
        // `cluster/drives/commands.rs`).
        let removed = reads.add(Statement::new(
            "SELECT drive_number FROM drives WHERE duty = 'removed'",
            values![],
        ));
        let mut rows = tx.fetch_batch(&reads).await?;
        let highest_generation = rows.row(dropped).map_or(Ok(0), |row| row.small(0))?;
        let initial_entry = |(blob, at)| {
            (
                blob,
                LockedBlob {
                    at,
                    highest_generation,
                    ..LockedBlob::default()
                },
            )
        };
        let removed = rows.take(removed);
        let mut batch = Self {
            region,
            blobs: indexes.into_iter().map(initial_entry).collect(),
            removed_drives: removed
                .iter()
                .map(|row| row.small(0))
                .collect::<Result<_, _>>()?,
        };
        for row in rows.take(states) {
            batch.blob_of(&row)?.is_missing = row.str(1)? == "live";
        }
        for row in rows.take(placed) {
            batch.blob_of(&row)?.is_missing = false;
        }
        for row in rows.take(pending) {
            let blob = batch.blob_of(&row)?;
            blob.is_pending = true;
            blob.highest_generation = blob.highest_generation.max(row.small(1)?);
            if let Some(due_ms) = row.optional_number(3)?.filter(|it| *it < tx.now_ms()) {
                blob.overdue.push((row.signed(2)?, due_ms));
            }
        }
        for row in rows.take(strays) {
            let (blob, generation) = (batch.blob_of(&row)?, Generation(row.small(1)?));
            blob.highest_generation = blob.highest_generation.max(generation.0);
            blob.strays.push(StrayRow {
                generation,
                index: FragmentIndex(row.small(2)?),
                drive: row.small(3)?,
                is_doomed: row.truth(4)?,
            });
        }
        Ok(batch)
    }

    fn blob_of(&mut self, row: &Row) -> Result<&mut LockedBlob> {
        self.blobs
            .get_mut(&row.blob(0)?)
            .ok_or(MetadataError::NotFound("blob"))
    }

    /// Builds the statements that remove the pending copies of `blobs` for all buckets. `listed` is
    /// their [`blob_list`].
    ///
    /// The statements must run in order: they record missed deadlines, promote copies on demand to
    /// full copies, and delete the pending rows. Another transaction may queue a copy for a bucket
    /// between the last two steps. That row is not deleted, so that the worker promotes the copy on
    /// demand later.
    pub(crate) fn end_pending<'v>(
        &'v self,
        tx: &Tx<'_>,
        blobs: &'v [BlobId],
        listed: &'v str,
    ) -> Vec<Statement<'v>> {
        if blobs.is_empty() {
            return Vec::new();
        }
        // Record only each bucket's earliest missed deadline. The minutes from then until now
        // include those of all its later deadlines.
        let mut earliest = BTreeMap::new();
        for blob in blobs {
            for &(bucket, due_ms) in &self.blobs[blob].overdue {
                let first = earliest.entry(bucket).or_insert((due_ms, blob));
                *first = (due_ms, blob).min(*first);
            }
        }
        let missed = earliest
            .into_values()
            .map(|(_, blob)| objectives::record_missed(blob, tx.now_ms()));
        let end = END_PENDING.with(tx, values![listed, self.region.as_str()]);
        missed
            .chain([promote(tx, listed, self.region), end])
            .collect()
    }
}

/// Promotes stored copies on demand to full copies if a bucket needs them. The caller must have
/// locked the listed blobs.
pub(crate) fn promote<'v>(tx: &Tx<'_>, blobs: &'v str, region: &'v Region) -> Statement<'v> {
    static PROMOTE: ListSql = ListSql::new(
        BLOB,
        "UPDATE demand_copies SET is_ended = 1 WHERE blob_id {IN_LIST} AND region || '' = $2 AND is_ended + 0 = 0 \
         AND (SELECT 1 FROM placements WHERE placements.blob_id = demand_copies.blob_id \
         AND placements.region = $2 LIMIT 1) = 1 \
         AND (SELECT 1 FROM owed_copies WHERE owed_copies.blob_id = demand_copies.blob_id \
         AND owed_copies.region || '' = $2 AND owed_copies.bucket_id <> 0 LIMIT 1) = 1",
    );
    PROMOTE.with(tx, values![blobs, region.as_str()])
}

static LOCK: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, state FROM blobs WHERE blob_id {IN_LIST} ORDER BY blob_id FOR UPDATE",
);

// In this file, `|| ''` keeps the planner from using the region as an index condition. With that
// index, it would read all rows of the region.
static PLACEMENTS: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id FROM placements WHERE blob_id {IN_LIST} AND region || '' = $2",
);

static PENDING: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, last_generation, bucket_id, due_ms FROM owed_copies \
     WHERE blob_id {IN_LIST} AND region || '' = $2",
);

/// `OFFSET 0` forces one probe for each blob and drive. Otherwise the planner would scan `strays`,
/// because its statistics usually say that the table is empty.
static STRAYS: ListSql = ListSql::new(
    BLOB,
    "SELECT found.* FROM drives, listed, LATERAL (SELECT blob_id, generation, fragment_index, drive_number, doomed \
     FROM strays WHERE drive_number = drives.drive_number AND blob_id = listed.blob_id AND region = $2 OFFSET 0) AS found",
);

static STRAYS_ON_SQLITE: ListSql = ListSql::new(
    BLOB,
    "SELECT blob_id, generation, fragment_index, drive_number, doomed FROM strays \
     WHERE drive_number IN (SELECT drive_number FROM drives) AND blob_id {IN_LIST} AND region = $2",
);

static END_PENDING: ListSql = ListSql::new(
    BLOB,
    "DELETE FROM owed_copies WHERE blob_id {IN_LIST} AND region || '' = $2 AND (bucket_id = 0 \
     OR COALESCE((SELECT is_ended FROM demand_copies WHERE demand_copies.blob_id = owed_copies.blob_id \
     AND demand_copies.region || '' = $2), 1) = 1)",
);

/// Records that attempts were given the generation `$3`.
pub(crate) static SET_GENERATION: ListSql = ListSql::new(
    BLOB,
    "UPDATE owed_copies SET last_generation = $3 WHERE blob_id {IN_LIST} AND region || '' = $2",
);

/// Reserves drives for the fragments of newly allocated generations.
pub(crate) static RESERVE: ListSql = ListSql::new(
    &[
        Number("drive_number"),
        Bytes("blob_id"),
        Number("generation"),
        Number("fragment_index"),
        Number("not_before_ms"),
    ],
    "INSERT INTO strays (drive_number, blob_id, generation, fragment_index, not_before_ms, region, doomed) \
     SELECT listed.*, $2, 0 FROM listed",
);

/// Deletes reservations. The caller has checked under the blobs' locks that each exists and is not
/// doomed.
pub(crate) static TAKE_RESERVED: ListSql =
    ListSql::new(strays::KEY, "DELETE FROM strays WHERE {ROW_IN_LIST strays}");

/// Inserts the first placement of each blob in the region.
pub(crate) static INSERT_PLACEMENTS: ListSql = ListSql::new(
    &[
        Bytes("blob_id"),
        Number("generation"),
        Text("layout"),
        Bytes("drives"),
        Number("last_generation"),
    ],
    "INSERT INTO placements (blob_id, generation, layout, drives, last_generation, region, made_by) \
     SELECT listed.*, $2, 0 FROM listed",
);

/// Removes the blobs from `lost_blobs`. They are listed there if an operator gave up the source
/// region while they were being copied.
pub(crate) static CLEAR_LOST: ListSql =
    ListSql::new(BLOB, "DELETE FROM lost_blobs WHERE blob_id {IN_LIST}");
