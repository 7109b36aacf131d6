//! The queue of blobs whose layout may no longer match the owner with the hottest storage class.
//!
//! A blob's *owners* are the versions and parts that refer to it. They can be in different storage
//! classes, and the *hottest* (the one meant for the most frequent reads) decides the layout.
//!
//! - **A transaction that changes a blob's owners or their classes adds a row.** Such changes are a
//!   lifecycle transition, a copy into another class or policy, and a rename to a key that the
//!   policy stores differently. Garbage collection also adds a row when it finds a deleted object's
//!   blob still in use. Each region that has the blob or a pending copy of it gets a row.
//! - **A row names no layout.** The region's re-encode worker reads the owners and policies
//!   afterwards. An extra row is therefore harmless, and processing a blob's last row leaves it
//!   with the right layout.
//! - **A row may name an owner** that needs more [protection](crate::objects::protection). That
//!   owner may not refer to the blob yet.
//! - Requests only add rows, and completing a check removes only its own row. A change that happens
//!   during a check therefore causes another check.

use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::model::{Attributes, Bucket};
use crate::placement::BLOB;
use crate::placement::placements::{self, PackedBlob};
use crate::placement::reencode::LayoutCheck;
use crate::regions::copying;
use crate::sql::{ListSql, Row, Statement, Tx, values};

/// Queues the blobs of the slices (references to blobs) that match `$slices`, if `$condition`
/// holds.
macro_rules! check_slices {
    ($slices:expr, $condition:expr) => {
        concat!(
            "INSERT INTO layout_checks (region, blob_id) SELECT held.region, held.blob_id FROM ( \
             SELECT placements.region, placements.blob_id FROM slices \
             JOIN placements ON placements.blob_id = slices.blob_id WHERE ",
            $slices,
            " UNION SELECT owed_copies.region, owed_copies.blob_id FROM slices \
             JOIN owed_copies ON owed_copies.blob_id = slices.blob_id WHERE ",
            $slices,
            ") AS held WHERE ",
            $condition
        )
    };
}

/// Whether the attributes that a query returns include a storage class. A tag named `storage_class`
/// also matches, which only costs an extra check.
macro_rules! has_class {
    ($attributes:literal) => {
        concat!("(", $attributes, ") LIKE '%\"storage_class\":%'")
    };
}

/// Whether the bucket of the version `$1` has another policy than `$policy`.
macro_rules! has_other_policy {
    ($policy:literal) => {
        concat!(
            "(SELECT buckets.policy FROM versions JOIN buckets ON buckets.bucket_id = versions.bucket_id \
             WHERE versions.uid = $1) <> ",
            $policy
        )
    };
}
pub(crate) use {check_slices, has_class, has_other_policy};

/// The storage classes before and after a change, each as the name of the policy that would store
/// it. Those policies need not exist.
pub(crate) struct ClassChange([String; 2]);

impl ClassChange {
    pub(crate) fn between(before: &Attributes, after: &Attributes) -> Self {
        Self([before, after].map(copying::table::class_of))
    }

    /// Queues the blobs of a version, unless both classes are stored by the same policy.
    pub(crate) fn check_blobs_of<'v>(&'v self, version: &'v Uuid) -> Option<Statement<'v>> {
        let [before, after] = &self.0;
        let sql = check_slices!(
            "slices.owner = $1",
            "EXISTS (SELECT 1 FROM policies WHERE name IN ($2, $3))"
        );
        (before != after).then(|| Statement::new(sql, values![version, before, after]))
    }
}

/// Queues the blobs of a version.
pub(crate) fn check_version(version: &Uuid) -> Statement<'_> {
    Statement::new(check_slices!("slices.owner = $1", "true"), values![version])
}

/// Queues the blobs of a version that is copied into a bucket with another policy. A running
/// re-encode that does not know of the copy may be about to give the blobs less redundancy than the
/// copy needs.
pub(crate) fn check_copied<'v>(version: &'v Uuid, to: &'v Bucket) -> Statement<'v> {
    let sql = check_slices!("slices.owner = $1", has_other_policy!("$2"));
    Statement::new(sql, values![version, &to.policy])
}

/// Queues a blob that has too little redundancy for `owner`, which is given as JSON. `is_stored`
/// says whether that owner is already committed.
pub(crate) fn for_owner<'v>(
    blob: &'v BlobId,
    region: &'v Region,
    owner: &'v str,
    is_stored: bool,
) -> Statement<'v> {
    Statement::new(
        "INSERT INTO layout_checks (region, blob_id, owner, is_underprotected) VALUES ($1, $2, $3, $4)",
        values![region.as_str(), blob, owner, is_stored],
    )
}

/// Queues blobs that have lost an owner, possibly their hottest. An owner without a storage class
/// is `STANDARD`, and while one remains the layout need not change. So the query looks at one
/// remaining owner, and skips the blob if that owner has no class.
pub(crate) static CHECK_AFTER_DROP: ListSql = ListSql::new(
    BLOB,
    concat!(
        "INSERT INTO layout_checks (region, blob_id) SELECT held.region, held.blob_id FROM ( \
         SELECT region, blob_id FROM placements WHERE blob_id {IN_LIST} \
         UNION SELECT region, blob_id FROM owed_copies WHERE blob_id {IN_LIST}) AS held WHERE ",
        has_class!(
            "SELECT versions.attributes FROM slices JOIN versions ON versions.uid = slices.owner \
             WHERE slices.blob_id = held.blob_id LIMIT 1"
        )
    ),
);

/// Returns a region's due checks, new checks first. Each comes with its blob's placement, which
/// still has drive numbers in place of drive ids.
pub(crate) async fn due(
    tx: &mut Tx<'_>,
    region: &Region,
    limit: usize,
) -> Result<Vec<(LayoutCheck, Option<PackedBlob>)>> {
    let now_ms = tx.now_ms();
    let rows = tx
        .fetch(
            "SELECT due.check_number, due.attempts, CAST(CASE WHEN EXISTS (SELECT 1 FROM owed_copies \
             WHERE owed_copies.blob_id = due.blob_id AND owed_copies.region = $1) \
             THEN 1 ELSE 0 END AS BIGINT), \
             due.blob_id, blobs.len, placements.generation, placements.layout, placements.drives, due.owner, \
             COALESCE(due.is_underprotected, 0) \
             FROM (SELECT check_number, blob_id, due_ms, attempts, owner, is_underprotected FROM layout_checks \
             WHERE region = $1 AND due_ms <= $2 ORDER BY due_ms, check_number LIMIT $3) AS due \
             LEFT JOIN blobs ON blobs.blob_id = due.blob_id AND blobs.state = 'live' \
             LEFT JOIN placements ON placements.blob_id = blobs.blob_id AND placements.region = $1 \
             AND placements.generation = (SELECT MAX(newest.generation) FROM placements AS newest \
             WHERE newest.blob_id = due.blob_id AND newest.region = $1) \
             ORDER BY due.due_ms, due.check_number",
            values![region.as_str(), now_ms, limit],
        )
        .await?;
    let read = |row: &Row| {
        let check = LayoutCheck {
            number: row.number(0)?,
            attempts: row.small(1)?,
            has_pending_copies: row.truth(2)?,
            placed: None,
            owner: row.optional_json(8)?,
            is_underprotected: row.truth(9)?,
        };
        // A damaged placement must not stop the queue: `verify` reports it.
        let placed = match placements::read(row, 5, region) {
            Ok(placement) => Some((row.blob(3)?, row.number(4)?, placement)),
            Err(_) => None,
        };
        Ok((check, placed))
    };
    rows.iter().map(read).collect()
}

/// How many layout checks this region has, postponed ones included. The count stops at 10,000.
#[query]
pub async fn pending_layout_checks(tx: &mut Tx<'_>) -> Result<u64> {
    let region = tx.region.clone();
    let sql =
        "SELECT COUNT(*) FROM (SELECT 1 FROM layout_checks WHERE region = $1 LIMIT $2) AS pending";
    tx.number_or_zero(sql, values![region.as_str(), MAX_ROWS])
        .await
}

/// Counts a region's checks that name a committed owner with too little redundancy, up to `limit`.
pub(crate) async fn count_underprotected(
    tx: &mut Tx<'_>,
    region: &Region,
    limit: u64,
) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM (SELECT 1 FROM layout_checks WHERE region = $1 AND is_underprotected = 1 \
               LIMIT $2) AS pending";
    tx.number_or_zero(sql, values![region.as_str(), limit])
        .await
}

pub(crate) fn remove(check: u64) -> Statement<'static> {
    Statement::new(
        "DELETE FROM layout_checks WHERE check_number = $1",
        values![check],
    )
}

pub(crate) fn postpone(check: u64, due_ms: u64) -> Statement<'static> {
    Statement::new(
        "UPDATE layout_checks SET due_ms = $2, attempts = attempts + 1 WHERE check_number = $1",
        values![check, due_ms],
    )
}
