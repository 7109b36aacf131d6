//! Statements on the table `group_writes`, which holds the staged writes of atomic groups. See
//! [`crate::objects::groups`].
//!
//! An atomic *group* is a set of writes that become visible together. Until its commit, the writes
//! are *staged*: stored but invisible. A group is stored as a multipart upload, so its state is in
//! the table `uploads`. Each write has a row in `group_writes`, and its bytes are one part of that
//! upload.
//!
//! - A group has one write per key. A later write replaces the earlier one, so that clients can
//!   retry.
//! - A write is added or replaced only while the group is open (not yet committed, aborted or
//!   expired), and only under the shared lock of the group's upload.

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
    // `write_number` is a store-wide counter that the database allocates, so concurrent writes need
    // no exclusive lock on the group. The part number is its low 32 bits. Two writes of one group
    // get the same part number only if 2^32 writes were staged between them. One of them would then
    // have no part, and the commit would reject the group (see `lost`).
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

/// Selects the key of one write of the group whose bytes are lost, if there is such a write. Either
/// its part is missing, or its data was only in a region that was given up for good.
pub(crate) fn lost(group: &Uuid) -> Statement<'_> {
    Statement::new(
        "SELECT staged.key FROM group_writes AS staged WHERE staged.group_id = $1 \
         AND (NOT EXISTS (SELECT 1 FROM parts WHERE parts.uid = staged.uid) \
         OR EXISTS (SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
         WHERE slices.owner = staged.uid)) LIMIT 1",
        values![group],
    )
}

/// Whether any of a group's bytes still have to be copied to another region.
pub(crate) async fn has_pending_copies(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    group: &Uuid,
) -> Result<bool> {
    let sql = "SELECT 1 FROM group_writes JOIN slices ON slices.owner = group_writes.uid \
               JOIN owed_copies ON owed_copies.blob_id = slices.blob_id \
               WHERE group_writes.group_id = $1 AND owed_copies.bucket_id = $2 LIMIT 1";
    tx.exists(sql, values![group, bucket.0]).await
}

/// Returns a group's state, its writes, and the regions that have all of its bytes.
///
/// # Errors
/// `NoSuchGroup`, `Corrupt`.
#[query]
pub async fn group(tx: &mut Tx<'_>, bucket: &str, id: Uuid) -> Result<Group> {
    let id = &id;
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

/// Deletes the `group_writes` rows of groups that ended long ago, and returns how many it deleted.
///
/// Only uploads that entered `state` at or before `before_ms` are considered. To bound the work,
/// one call looks at the oldest `limit` of those uploads, and deletes at most `limit` rows.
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
