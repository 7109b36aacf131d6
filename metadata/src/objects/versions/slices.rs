//! All writes to `slices` and `object_parts`.
//!
//! The *owner* of a slice is a version or an upload's part. On PostgreSQL, concurrent commands may
//! share one transaction. A statement's *set form* does its work for all of them at once (see
//! [`crate::sql::set`]).
//!
//! A slice is a reference to a byte range of a blob. A writer that adds a slice must hold the
//! blob's lock in shared mode, or publish the blob. A writer that removes a slice must insert a row
//! into `garbage`.

use std::ops::Range;

use holdfast_types::BlobId;
use uuid::Uuid;

use crate::model::Part;
use crate::sql::{Statement, values};

/// Makes the first `len` bytes of a blob the only slice of `owner`.
pub(crate) fn insert<'w>(
    owner: &'w Uuid,
    part_number: Option<u32>,
    blob: &'w BlobId,
    len: u64,
) -> Statement<'w> {
    Statement::new(
        "INSERT INTO slices (owner, start, part_number, blob_id, blob_offset, len) \
         VALUES ($1, 0, $2, $3, 0, $4)",
        values![owner, part_number, blob, len],
    )
}

/// Copies the slices and the object parts of `from` to `to`.
pub(crate) fn copy<'w>(from: &'w Uuid, to: &'w Uuid) -> [Statement<'w>; 2] {
    [
        "INSERT INTO slices (owner, start, part_number, blob_id, blob_offset, len) \
         SELECT $2, start, part_number, blob_id, blob_offset, len FROM slices \
         WHERE owner = $1",
        "INSERT INTO object_parts (owner, part_number, start, size, checksum, default_checksum, etag) \
         SELECT $2, part_number, start, size, checksum, default_checksum, etag FROM object_parts \
         WHERE owner = $1",
    ]
    .map(|sql| Statement::new(sql, values![from, to]))
}

/// The set form of the statement that deletes an owner's last rows from `$table`. Nothing else
/// changes these rows, so their `ctid`s stay valid.
macro_rules! delete_last {
    ($table:literal, $order:literal) => {
        concat!(
            "DELETE FROM ",
            $table,
            " WHERE ctid = ANY(ARRAY(SELECT address FROM generate_subscripts($1, 1) AS member, \
             LATERAL (SELECT ctid AS address FROM ",
            $table,
            " WHERE owner = $1[member] ORDER BY ",
            $order,
            " DESC LIMIT $2[member] + 1) AS last))"
        )
    };
}

/// Inserts garbage rows for the owner's last `limit` slices, removes those slices, and removes its
/// last `limit` parts.
pub(super) fn remove_last(owner: &Uuid, limit: u64, not_before_ms: u64) -> [Statement<'_>; 3] {
    // A conflict is possible: an earlier call for this owner may have inserted a row for the same
    // blob in the same millisecond.
    let garbage = Statement::new(
        "INSERT INTO garbage (not_before_ms, blob_id, owner) \
         SELECT DISTINCT $2, blob_id, owner FROM slices WHERE owner = $1 AND start >= COALESCE(\
         (SELECT cut.start FROM slices AS cut WHERE cut.owner = $1 \
         ORDER BY cut.start DESC LIMIT 1 OFFSET $3), 0) \
         ON CONFLICT (not_before_ms, blob_id, owner) DO NOTHING",
        values![owner, not_before_ms, limit - 1],
    );
    let slices = Statement::new(
        "DELETE FROM slices WHERE owner = $1 AND start >= COALESCE(\
         (SELECT cut.start FROM slices AS cut WHERE cut.owner = $1 \
         ORDER BY cut.start DESC LIMIT 1 OFFSET $2), 0)",
        values![owner, limit - 1],
    );
    let parts = Statement::new(
        "DELETE FROM object_parts WHERE owner = $1 AND part_number >= COALESCE(\
         (SELECT cut.part_number FROM object_parts AS cut WHERE cut.owner = $1 \
         ORDER BY cut.part_number DESC LIMIT 1 OFFSET $2), 0)",
        values![owner, limit - 1],
    );
    let slices = slices.in_sets(delete_last!("slices", "start"));
    let parts = parts.in_sets(delete_last!("object_parts", "part_number"));
    [garbage, slices, parts].map(|write| write.counted_by("owner"))
}

/// Matches the slices of $1 that overlap the range from $2 to $3. Slices are contiguous, so the
/// first byte is in the last slice that starts at or before it.
macro_rules! overlap {
    () => {
        "slices.owner = $1 AND slices.start < $3 AND slices.start + slices.len > $2 \
         AND slices.start >= COALESCE((SELECT MAX(first.start) FROM slices AS first \
         WHERE first.owner = $1 AND first.start <= $2), 0)"
    };
}

/// The number of a slice's bytes that are in the range.
macro_rules! overlap_len {
    () => {
        "CASE WHEN slices.start + slices.len < $3 THEN slices.start + slices.len ELSE $3 END \
         - CASE WHEN slices.start > $2 THEN slices.start ELSE $2 END"
    };
}
pub(crate) use {overlap, overlap_len};

/// Gives `part` slices that share the bytes of `source` in `range`.
pub(crate) fn share_slices<'s>(
    source: &'s Uuid,
    range: &Range<u64>,
    part: &'s Part,
) -> Statement<'s> {
    Statement::new(
        concat!(
            "INSERT INTO slices (owner, start, part_number, blob_id, blob_offset, len) \
             SELECT $4, CASE WHEN slices.start > $2 THEN slices.start - $2 ELSE 0 END, $5, \
             slices.blob_id, slices.blob_offset \
             + CASE WHEN slices.start > $2 THEN 0 ELSE $2 - slices.start END, ",
            overlap_len!(),
            " FROM slices WHERE ",
            overlap!()
        ),
        values![source, range.start, range.end, &part.uid, part.part_number],
    )
}

/// Completes an upload as the version `to`: copies the upload's parts to `object_parts`, and makes
/// `to` the owner of their slices.
pub(crate) fn join_parts<'w>(upload: &'w Uuid, to: &'w Uuid) -> [Statement<'w>; 2] {
    [
        "INSERT INTO object_parts (owner, part_number, start, size, checksum, default_checksum, etag) \
         SELECT $2, part_number, \
         CAST(SUM(size) OVER (ORDER BY part_number) AS BIGINT) - size, size, checksum, default_checksum, etag \
         FROM parts WHERE upload_id = $1",
        "UPDATE slices SET owner = $2, start = slices.start + placed.start, \
         part_number = placed.part_number FROM (SELECT uid, part_number, \
         CAST(SUM(size) OVER (ORDER BY part_number) AS BIGINT) - size AS start \
         FROM parts WHERE upload_id = $1) AS placed WHERE slices.owner = placed.uid",
    ]
    .map(|sql| Statement::new(sql, values![upload, to]))
}

/// Like [`remove_last`], for all rows of an upload's parts `first..=last`.
pub(crate) fn remove_parts(
    upload: &Uuid,
    first: u32,
    last: u32,
    not_before_ms: u64,
) -> [Statement<'_>; 3] {
    let garbage = Statement::new(
        "INSERT INTO garbage (not_before_ms, blob_id, owner) \
         SELECT DISTINCT $4, blob_id, owner FROM slices WHERE owner IN \
         (SELECT uid FROM parts WHERE upload_id = $1 AND part_number BETWEEN $2 AND $3) \
         ON CONFLICT (not_before_ms, blob_id, owner) DO NOTHING",
        values![upload, first, last, not_before_ms],
    );
    let [slices, parts] = [
        "DELETE FROM slices WHERE owner IN \
         (SELECT uid FROM parts WHERE upload_id = $1 AND part_number BETWEEN $2 AND $3)",
        "DELETE FROM object_parts WHERE owner IN \
         (SELECT uid FROM parts WHERE upload_id = $1 AND part_number BETWEEN $2 AND $3)",
    ]
    .map(|sql| Statement::new(sql, values![upload, first, last]));
    [garbage, slices, parts]
}
