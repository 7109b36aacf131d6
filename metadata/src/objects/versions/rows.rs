//! All statements that write `versions`. A writer holds the key's lock, unless it only sets the
//! time of the next lifecycle check. Only `KeyChange` and the module `dating` (lifecycle due times)
//! use these statements.
//!
//! On PostgreSQL, concurrent commands may share one transaction. `in_sets` gives a statement a
//! second form, with array parameters, that does the work for all those commands at once.

use uuid::Uuid;

use crate::model::BucketId;
use crate::objects::object_lock::Unlocked;
use crate::objects::versions::LockEdit;
use crate::objects::versions::write::{NewVersion, WriteTarget};
use crate::sql::{Statement, values};

/// Inserts the key's current version. Earlier statements must have removed the previous current
/// version or made it noncurrent. `attributes` includes the row's checksum.
pub(super) fn insert<'w>(
    version: &'w NewVersion<'w>,
    target: &WriteTarget<'w>,
    attributes: &'w String,
    due_ms: Option<u64>,
) -> Statement<'w> {
    let sql = "INSERT INTO versions (uid, bucket_id, key, sequence, version_id, is_current, \
         is_marker, size, etag, last_modified_ms, parts, attributes, lifecycle_due_ms, \
         lock_mode, retain_until_ms, legal_hold) \
         SELECT $1, $2, $3, $4, $5, 1, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15 WHERE true";
    insertion(sql, version, target, attributes, due_ms)
}

fn insertion<'w>(
    sql: &'static str,
    version: &'w NewVersion<'w>,
    target: &WriteTarget<'w>,
    attributes: &'w String,
    date_ms: Option<u64>,
) -> Statement<'w> {
    let retention = version.lock.retention;
    Statement::new(
        sql,
        values![
            &version.uid,
            target.bucket.id.0,
            target.key,
            target.head.sequence,
            &version.version_id.0,
            version.is_marker,
            version.size,
            version.etag,
            target.head.last_modified_ms,
            version.parts,
            attributes,
            date_ms,
            retention.map(|retention| retention.mode.text()),
            retention.map(|retention| retention.until_ms),
            version.lock.legal_hold
        ],
    )
    .after_earlier_writes()
}

/// Inserts an imported or replicated version as a noncurrent version.
pub(super) fn insert_noncurrent<'w>(
    version: &'w NewVersion<'w>,
    target: &WriteTarget<'w>,
    attributes: &'w String,
    since_ms: u64,
) -> Statement<'w> {
    let sql = "INSERT INTO versions (uid, bucket_id, key, sequence, version_id, is_current, is_marker, size, etag, \
               last_modified_ms, parts, attributes, noncurrent_since_ms, lock_mode, retain_until_ms, legal_hold) \
               SELECT $1, $2, $3, $4, $5, 0, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15 WHERE true";
    insertion(sql, version, target, attributes, Some(since_ms))
}

/// Changes a version's sequence. `checksummed_json` is its attributes with the row's new checksum.
pub(super) fn set_sequence<'w>(
    uid: &'w Uuid,
    sequence: u64,
    checksummed_json: &'w str,
) -> Statement<'w> {
    let sql = "UPDATE versions SET sequence = $2, attributes = $3 WHERE uid = $1";
    Statement::new(sql, values![uid, sequence, checksummed_json])
}

pub(super) fn delete(old: &Unlocked) -> Statement<'_> {
    Statement::new("DELETE FROM versions WHERE uid = $1", values![old.uid()])
        .in_sets("DELETE FROM versions WHERE uid = ANY($1)")
}

pub(super) fn make_noncurrent(uid: &Uuid, since_ms: u64, due_ms: Option<u64>) -> Statement<'_> {
    Statement::new(
        "UPDATE versions SET is_current = 0, noncurrent_since_ms = $2, lifecycle_due_ms = $3 \
         WHERE uid = $1",
        values![uid, since_ms, due_ms],
    )
    .in_sets(
        "UPDATE versions SET is_current = 0, noncurrent_since_ms = $2[array_position($1, uid)], \
         lifecycle_due_ms = $3[array_position($1, uid)] WHERE uid = ANY($1)",
    )
}

/// Makes the key's newest version other than `removed` current.
pub(super) fn promote_next<'w>(
    bucket: BucketId,
    key: &'w [u8],
    removed: &'w Uuid,
) -> Statement<'w> {
    Statement::new(
        "UPDATE versions SET is_current = 1, noncurrent_since_ms = NULL, \
         lifecycle_due_ms = NULL WHERE uid = (SELECT next.uid FROM versions AS next \
         WHERE next.bucket_id = $1 AND next.key = $2 AND next.uid <> $3 \
         ORDER BY next.sequence DESC LIMIT 1)",
        values![bucket.0, key, removed],
    )
    .in_sets(
        "UPDATE versions SET is_current = 1, noncurrent_since_ms = NULL, lifecycle_due_ms = NULL \
         WHERE uid = ANY(ARRAY(SELECT (SELECT next.uid FROM versions AS next \
         WHERE next.bucket_id = $1[member] AND next.key = $2[member] AND next.uid <> $3[member] \
         ORDER BY next.sequence DESC LIMIT 1) FROM generate_subscripts($1, 1) AS member))",
    )
    .after_earlier_writes()
}

/// Replaces a version's attributes. `checksummed_json` includes the row's checksum.
pub(super) fn set_attributes<'w>(uid: &'w Uuid, checksummed_json: &'w str) -> Statement<'w> {
    let sql = "UPDATE versions SET attributes = $2 WHERE uid = $1";
    Statement::new(sql, values![uid, checksummed_json])
        .in_sets("UPDATE versions SET attributes = $2[array_position($1, uid)] WHERE uid = ANY($1)")
}

pub(super) fn set_lock(uid: &Uuid, edit: LockEdit) -> Statement<'_> {
    match edit {
        LockEdit::Retention(new) => Statement::new(
            "UPDATE versions SET lock_mode = $2, retain_until_ms = $3 WHERE uid = $1",
            values![uid, new.map(|it| it.mode.text()), new.map(|it| it.until_ms)],
        ),
        LockEdit::LegalHold(is_on) => Statement::new(
            "UPDATE versions SET legal_hold = $2 WHERE uid = $1",
            values![uid, is_on],
        ),
    }
}

pub(super) fn set_lifecycle_due(uid: &Uuid, due_ms: Option<u64>) -> Statement<'_> {
    let sql = "UPDATE versions SET lifecycle_due_ms = $2 WHERE uid = $1";
    Statement::new(sql, values![uid, due_ms]).in_sets(
        "UPDATE versions SET lifecycle_due_ms = $2[array_position($1, uid)] WHERE uid = ANY($1)",
    )
}

/// Sets the lifecycle due time to `due_ms`, unless it is already earlier.
pub(super) fn advance_lifecycle_due(uid: &Uuid, due_ms: u64) -> Statement<'_> {
    Statement::new(
        "UPDATE versions SET lifecycle_due_ms = $2 WHERE uid = $1 \
         AND (lifecycle_due_ms IS NULL OR lifecycle_due_ms > $2)",
        values![uid, due_ms],
    )
}

/// Like `advance_lifecycle_due`, for the key's version that has exactly `newer_count` newer versions.
/// `due_ms` is the transaction's time, so it is the same for all commands that share the
/// transaction.
pub(super) fn advance_lifecycle_due_of_nth(
    bucket: BucketId,
    key: &[u8],
    newer_count: u64,
    due_ms: u64,
) -> Statement<'_> {
    Statement::new(
        "UPDATE versions SET lifecycle_due_ms = $4 WHERE uid = (SELECT uid FROM versions \
         WHERE bucket_id = $1 AND key = $2 ORDER BY sequence DESC LIMIT 1 OFFSET $3) \
         AND (lifecycle_due_ms IS NULL OR lifecycle_due_ms > $4)",
        values![bucket.0, key, newer_count, due_ms],
    ).in_sets(
        "UPDATE versions SET lifecycle_due_ms = $4[1] WHERE uid = ANY(ARRAY(SELECT (SELECT uid FROM versions \
         WHERE bucket_id = $1[member] AND key = $2[member] ORDER BY sequence DESC LIMIT 1 OFFSET $3[member]) \
         FROM generate_subscripts($1, 1) AS member)) AND (lifecycle_due_ms IS NULL OR lifecycle_due_ms > $4[1])",
    )
}
