//! The staged writes of atomic groups. See [`crate::objects::groups`].
//!
//! An atomic *group* is a set of writes that become visible together. Until its commit, the writes
//! are *staged*: stored but invisible. A group is stored as a multipart upload, with one part per
//! write.
//!
//! - A group has one write per key. A later write replaces the earlier one, so that clients can
//!   retry.
//! - Rows change only while the group is open, under its upload's shared lock.

use holdfast_metadata_macros::query;
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::model::BucketId;
use crate::objects::groups::{GROUP_KEY, Group, GroupState, GroupWrite};
use crate::regions::copying;
use crate::regions::intact::protects;
use crate::sql::{Reads, Row, Statement, Tx, values};

/// Selects the state of a bucket's group, for [`read_state`].
pub(crate) fn state<'v>(bucket: &'v str, group: &'v Uuid) -> Statement<'v> {
    Statement::new(
        "SELECT state FROM uploads WHERE upload_id = $1 AND key = $2 \
         AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = $3)",
        values![group, GROUP_KEY, bucket],
    )
}

/// Parses a group's state. An aborted or expired group gives `NoSuchGroup`.
pub(crate) fn read_state(rows: &[Row]) -> Result<GroupState> {
    match rows.first().map(|row| row.text(0)).transpose()?.as_deref() {
        Some("open") => Ok(GroupState::Open),
        Some("completed") => Ok(GroupState::Committed),
        _ => Err(MetadataError::NoSuchGroup),
    }
}

/// Returns a group's state.
///
/// # Errors
/// `NoSuchGroup`.
#[query]
pub async fn group_state(tx: &mut Tx<'_>, bucket: &str, group: Uuid) -> Result<GroupState> {
    read_state(&tx.fetch_statement(&state(bucket, &group)).await?)
}

/// Counts a group's writes to other keys than this one.
pub(crate) fn count_others<'v>(group: &'v Uuid, key: &'v [u8]) -> Statement<'v> {
    Statement::new(
        "SELECT COUNT(*) FROM group_writes WHERE group_id = $1 AND key <> $2",
        values![group, key],
    )
}

/// Reads a group's writes in the order of their keys, for [`read`].
pub(crate) fn all(group: &Uuid) -> Statement<'_> {
    Statement::new(
        "SELECT key, uid, detail FROM group_writes WHERE group_id = $1 ORDER BY key",
        values![group],
    )
}

/// Parses the rows of [`all`].
pub(crate) fn read(rows: &[Row]) -> Result<Vec<GroupWrite>> {
    let write = |row: &Row| {
        Ok(GroupWrite {
            key: row.bytes(0)?,
            uid: row.uuid(1)?,
            ..row.json(2)?
        })
    };
    rows.iter().map(write).collect()
}

/// Records a write, whose JSON is `detail`. Returns its part number, which stays the same when its
/// key is written again.
pub(crate) async fn upsert(
    tx: &mut Tx<'_>,
    group: &Uuid,
    write: &GroupWrite,
    detail: &str,
) -> Result<u32> {
    // The database allocates the numbers, so the group needs no lock. Part numbers have 32 bits.
    // Two in one group collide only with 2^32 staged writes between them, and the commit would
    // reject that group.
    let row = tx
        .fetch_one(
            "INSERT INTO group_writes (group_id, key, uid, detail) VALUES ($1, $2, $3, $4) \
             ON CONFLICT (group_id, key) DO UPDATE SET uid = excluded.uid, detail = excluded.detail \
             RETURNING write_number % 4294967296",
            values![group, &write.key, &write.uid, detail],
        )
        .await?;
    row.ok_or(MetadataError::SourceChanged)?.small(0)
}

/// Selects the key of a write whose bytes are gone, for example with a forgotten region.
pub(crate) fn lost(group: &Uuid) -> Statement<'_> {
    Statement::new(
        "SELECT staged.key FROM group_writes AS staged WHERE staged.group_id = $1 \
         AND (NOT EXISTS (SELECT 1 FROM parts WHERE parts.uid = staged.uid) \
         OR EXISTS (SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
         WHERE slices.owner = staged.uid)) LIMIT 1",
        values![group],
    )
}

/// Whether a group has pending copies to any region.
pub(crate) async fn is_owed(tx: &mut Tx<'_>, bucket: BucketId, group: &Uuid) -> Result<bool> {
    let sql = "SELECT 1 FROM group_writes JOIN slices ON slices.owner = group_writes.uid \
               JOIN owed_copies ON owed_copies.blob_id = slices.blob_id \
               WHERE group_writes.group_id = $1 AND owed_copies.bucket_id = $2 LIMIT 1";
    tx.exists(sql, values![group, bucket.0]).await
}

/// Returns a bucket's group.
pub(crate) async fn group(tx: &mut Tx<'_>, bucket: &str, id: &Uuid) -> Result<Group> {
    let regions = Statement::new(
        concat!(
            "WITH own AS (SELECT DISTINCT slices.blob_id FROM group_writes \
         JOIN slices ON slices.owner = group_writes.uid WHERE group_writes.group_id = $1) \
         SELECT placements.region FROM own JOIN placements ON placements.blob_id = own.blob_id \
         WHERE ",
            protects!("placements"),
            " GROUP BY placements.region HAVING COUNT(DISTINCT own.blob_id) = (SELECT COUNT(*) FROM own) \
         ORDER BY placements.region"
        ),
        values![id],
    );
    let mut reads = Reads::new();
    let state = reads.add(state(bucket, id));
    let writes = reads.add(all(id));
    let regions = reads.add(regions);
    let mut rows = tx.fetch_batch(&reads).await?;
    let mut durable_in = Vec::new();
    for row in rows.take(regions) {
        durable_in.extend(copying::table::parse_names(&row.text(0)?)?);
    }
    Ok(Group {
        state: read_state(&rows.take(state))?,
        writes: read(&rows.take(writes))?,
        durable_in,
    })
}

/// Removes up to `limit` writes of the groups among the first `limit` uploads that ended in `state`
/// by `before_ms`.
pub(crate) async fn forget(
    tx: &mut Tx<'_>,
    state: &str,
    before_ms: u64,
    limit: usize,
) -> Result<u64> {
    tx.execute(
        "DELETE FROM group_writes WHERE write_number IN (SELECT write_number FROM group_writes \
         WHERE group_id IN (SELECT upload_id FROM uploads WHERE state = $1 AND since_ms > 0 \
         AND since_ms <= $2 ORDER BY since_ms LIMIT $3) LIMIT $3)",
        values![state, before_ms, limit],
    )
    .await
}
