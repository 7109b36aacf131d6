//! Writes to `slices` and `object_parts` that concern a whole owner.
//!
//! A slice is a reference to a blob. A writer that adds one shares the blob's lock or publishes the blob; one that
//! removes one leaves a row in `garbage`. The statements on parts of uploads are with their commands.

use holdfast_types::BlobId;
use uuid::Uuid;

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

/// Gives `to` the slices, then the parts, of `from`.
pub(crate) fn copy<'w>(from: &'w Uuid, to: &'w Uuid) -> [Statement<'w>; 2] {
    [
        "INSERT INTO slices (owner, start, part_number, blob_id, blob_offset, len) \
         SELECT $2, start, part_number, blob_id, blob_offset, len FROM slices \
         WHERE owner = $1",
        "INSERT INTO object_parts (owner, part_number, start, size, checksum) \
         SELECT $2, part_number, start, size, checksum FROM object_parts \
         WHERE owner = $1",
    ]
    .map(|sql| Statement::new(sql, values![from, to]))
}

/// Moves the slices and parts of `from` to `to`.
pub(crate) fn reassign<'w>(from: &'w Uuid, to: &'w Uuid) -> [Statement<'w>; 2] {
    [
        "UPDATE slices SET owner = $2 WHERE owner = $1",
        "UPDATE object_parts SET owner = $2 WHERE owner = $1",
    ]
    .map(|sql| Statement::new(sql, values![from, to]))
}

/// Inserts garbage rows for the owner's last `most` slices, removes those slices, and removes its last `most` parts.
pub(crate) fn remove_last(owner: &Uuid, most: u64, not_before_ms: u64) -> [Statement<'_>; 3] {
    // The step before may have been in the same millisecond and have met the same blob.
    let garbage = Statement::new(
        "INSERT INTO garbage (not_before_ms, blob_id, owner) \
         SELECT DISTINCT $2, blob_id, owner FROM slices WHERE owner = $1 AND start >= COALESCE(\
         (SELECT cut.start FROM slices AS cut WHERE cut.owner = $1 \
         ORDER BY cut.start DESC LIMIT 1 OFFSET $3), 0) \
         ON CONFLICT (not_before_ms, blob_id, owner) DO NOTHING",
        values![owner, not_before_ms, most - 1],
    );
    let slices = Statement::new(
        "DELETE FROM slices WHERE owner = $1 AND start >= COALESCE(\
         (SELECT cut.start FROM slices AS cut WHERE cut.owner = $1 \
         ORDER BY cut.start DESC LIMIT 1 OFFSET $2), 0)",
        values![owner, most - 1],
    );
    let parts = Statement::new(
        "DELETE FROM object_parts WHERE owner = $1 AND part_number >= COALESCE(\
         (SELECT cut.part_number FROM object_parts AS cut WHERE cut.owner = $1 \
         ORDER BY cut.part_number DESC LIMIT 1 OFFSET $2), 0)",
        values![owner, most - 1],
    );
    [garbage, slices, parts]
}
