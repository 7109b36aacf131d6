//! The tables for copies on demand, their totals, and read reports.
//!
//! A *copy on demand* is a region's cached copy of a blob. It can be evicted, unlike the *full
//! copy* that a policy requires. A *placement* records which drives hold a blob's fragments in one
//! region.
//!
//! - **A copy on demand is an ordinary placement with a row in `demand_copies`**, so reads, repair,
//!   drain and the sweep need no special case. `intact.rs` excludes it wherever a copy counts as
//!   protection.
//! - **The row is inserted before the placement exists**, under the blob's lock, together with a
//!   pending copy in [`DEMAND_QUEUE`]. A full copy therefore never becomes a copy on demand.
//! - **A copy on demand does not count as the full copy that a bucket requires.** A version that
//!   needs the blob in the region queues a copy as if there were none. The copy worker then
//!   *promotes* the placement by setting `is_ended`.
//! - **Only the region's copy worker writes `demand_totals`.** Other transactions only set the
//!   copy's `is_ended`, and the worker subtracts it later. They therefore do not contend for the
//!   row of totals.
//! - **A blob's generation numbers are never reused**, because they are part of its fragments'
//!   names. Dropping a placement deletes its `last_generation`, so the totals keep the highest
//!   value. Every later copy to the region starts above that value.

use holdfast_types::{BlobId, Region};

use crate::placement::BLOB;
use crate::regions::demand::{DEMAND_QUEUE, ReadCount};
use crate::sql::{ListSql, Statement, values};

// SQL statements hard-code the queue's id.
const _: () = assert!(DEMAND_QUEUE.0 == 0);

/// Whether the copy of blob `$blob` in region `$region` is a copy on demand.
macro_rules! is_on_demand {
    ($blob:expr, $region:expr) => {
        concat!(
            "EXISTS (SELECT 1 FROM demand_copies AS demanded WHERE demanded.blob_id = ",
            $blob,
            " AND demanded.region = ",
            $region,
            " AND demanded.is_ended = 0)"
        )
    };
}

/// Whether a region has a placement of a blob, damaged or not, that is not a copy on demand.
macro_rules! has_full_copy {
    ($blob:literal, $region:literal) => {
        concat!(
            "EXISTS (SELECT 1 FROM placements WHERE placements.blob_id = ",
            $blob,
            " AND placements.region = ",
            $region,
            " AND NOT ",
            $crate::regions::demand::table::is_on_demand!(
                "placements.blob_id",
                "placements.region"
            ),
            ")"
        )
    };
}
pub(crate) use {has_full_copy, is_on_demand};

/// Marks a blob as a copy on demand and queues it. The caller must have locked its row and checked
/// that the region lacks it.
pub(crate) fn queue<'v>(
    blob: &'v BlobId,
    region: &'v Region,
    policy: &'v str,
    len: u64,
    now_ms: u64,
) -> [Statement<'v>; 2] {
    [
        "INSERT INTO demand_copies (blob_id, region, policy, len, read_ms, is_ended) \
         VALUES ($1, $2, $3, $4, $5, 0)",
        "INSERT INTO owed_copies (blob_id, region, policy, len, since_ms, bucket_id, turn) \
         VALUES ($1, $2, $3, $4, $5, 0, 2)",
    ]
    .map(|sql| Statement::new(sql, values![blob, region.as_str(), policy, len, now_ms]))
}

/// Cancels a pending copy on demand; a stored one stays. The caller has locked the blob's row.
pub(crate) fn cancel<'v>(blob: &'v BlobId, region: &'v Region) -> [Statement<'v>; 2] {
    [
        "DELETE FROM owed_copies WHERE blob_id = $1 AND region = $2 AND bucket_id = 0",
        "UPDATE demand_copies SET is_ended = 1 WHERE blob_id = $1 AND region = $2 AND is_ended = 0 \
         AND NOT EXISTS (SELECT 1 FROM placements WHERE placements.blob_id = $1 AND placements.region = $2)",
    ]
    .map(|sql| Statement::new(sql, values![blob, region.as_str()]))
}

/// Frees the budget used by dead blobs in all regions. Each region's sweep deletes the fragments.
pub(crate) static END_DEAD: ListSql = ListSql::new(
    BLOB,
    "UPDATE demand_copies SET is_ended = 1 WHERE blob_id {IN_LIST} AND is_ended = 0",
);

/// Deletes a copy's placement and its row. The caller records the fragments in `strays`, from where
/// they are deleted later.
pub(crate) fn remove<'v>(blob: &'v BlobId, region: &'v Region) -> [Statement<'v>; 2] {
    [
        "DELETE FROM placements WHERE blob_id = $1 AND region = $2",
        "DELETE FROM demand_copies WHERE blob_id = $1 AND region = $2",
    ]
    .map(|sql| Statement::new(sql, values![blob, region.as_str()]))
}

pub(crate) fn record_read<'v>(blob: &'v BlobId, region: &'v Region, read_ms: u64) -> Statement<'v> {
    Statement::new(
        "UPDATE demand_copies SET read_ms = $3 WHERE blob_id = $1 AND region = $2 AND read_ms < $3",
        values![blob, region.as_str(), read_ms],
    )
}

/// Deletes up to `limit` ended rows and returns the policy and length of each.
pub(crate) fn delete_ended(region: &Region, limit: usize) -> Statement<'_> {
    Statement::new(
        "DELETE FROM demand_copies WHERE (blob_id, region) IN (SELECT blob_id, region FROM demand_copies \
         WHERE region = $1 AND is_ended = 1 LIMIT $2) RETURNING policy, len",
        values![region.as_str(), limit],
    )
}

/// A change to one row of `demand_totals`.
#[derive(Debug, Default)]
pub(crate) struct TotalsChange {
    pub(crate) blobs: i64,
    pub(crate) bytes: i64,
    pub(crate) dropped: u64,
    pub(crate) last_generation: u32,
}

impl TotalsChange {
    pub(crate) const fn add(&mut self, len: u64) {
        self.blobs += 1;
        self.bytes += len.cast_signed();
    }

    pub(crate) const fn subtract(&mut self, len: u64) {
        self.blobs -= 1;
        self.bytes -= len.cast_signed();
    }

    pub(crate) fn write<'v>(&self, region: &'v Region, policy: &'v str) -> Statement<'v> {
        Statement::new(
            "INSERT INTO demand_totals (region, policy, blobs, bytes, dropped, last_generation) \
             VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (region, policy) DO UPDATE SET \
             blobs = demand_totals.blobs + excluded.blobs, bytes = demand_totals.bytes + excluded.bytes, \
             dropped = demand_totals.dropped + excluded.dropped, \
             last_generation = CASE WHEN excluded.last_generation > demand_totals.last_generation \
             THEN excluded.last_generation ELSE demand_totals.last_generation END",
            values![
                region.as_str(),
                policy,
                self.blobs,
                self.bytes,
                self.dropped,
                self.last_generation
            ],
        )
    }
}

/// The statements that remove all rows of the region `$1`.
pub(crate) const FORGET_REGION: [&str; 5] = [
    "DELETE FROM pinned_blobs WHERE pin_id IN (SELECT pin_id FROM pins WHERE region = $1)",
    "DELETE FROM pins WHERE region = $1",
    "DELETE FROM demand_copies WHERE region = $1",
    "DELETE FROM demand_totals WHERE region = $1",
    "DELETE FROM read_reports WHERE region = $1",
];

const PACKED_READ_LEN: usize = 20;

/// Encodes the column `read_reports.reads`.
pub(crate) fn pack_reads(reads: &[(BlobId, ReadCount)]) -> Vec<u8> {
    let mut packed = Vec::with_capacity(reads.len() * PACKED_READ_LEN);
    for (blob, count) in reads {
        packed.extend(blob.as_bytes());
        packed.extend(count.0.to_be_bytes());
    }
    packed
}

pub(crate) fn unpack_reads(packed: &[u8]) -> Vec<(BlobId, ReadCount)> {
    let unpack = |&[blob @ .., a, b, c, d]: &[u8; PACKED_READ_LEN]| {
        let count = ReadCount(u32::from_be_bytes([a, b, c, d]));
        (BlobId::from_bytes(blob), count)
    };
    packed.as_chunks().0.iter().map(unpack).collect()
}
