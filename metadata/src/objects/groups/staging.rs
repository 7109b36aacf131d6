//! Opens an atomic group and stages writes in it. See [`crate::objects::groups`].
//!
//! An atomic *group* is a set of writes that become visible together. Until its commit, the writes
//! are *staged*: stored but invisible.
//!
//! Staging locks no key and evaluates no condition. Each kind of write is staged by a [`Staged`]
//! wrapper, which is implemented next to the command that would otherwise publish the write.

use holdfast_macros::boxed;
use uuid::Uuid;

use super::table;
use crate::command::{CreateUpload, Published};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{Attributes, Bucket, ChangeEvent, LockState, Part, VersionId, Versioning};
use crate::objects::groups::{GROUP_KEY, GroupState, GroupWrite, MAX_GROUP_WRITES};
use crate::objects::lock_key::BucketRead;
use crate::objects::locks;
use crate::objects::versions::write;
use crate::regions::copying::table::Policies;
use crate::sql::{Counts, FetchedRows, Reads, RowsHandle, Statement, Tx, Writes};
use crate::uploads;
use crate::uploads::commands::BeginUpload;

/// Opens a group.
pub(crate) struct OpenGroup {
    pub(crate) bucket: String,
    pub(crate) group: Uuid,
}

#[boxed]
impl Apply for OpenGroup {
    type Outcome = ();

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let create = CreateUpload {
            bucket: self.bucket.clone(),
            key: GROUP_KEY.to_vec(),
            attributes: Attributes::default(),
            checksum: None,
            lock: LockState::default(),
        };
        BeginUpload {
            id: self.group,
            create,
        }
        .apply(tx)
        .await
        .map(drop)
    }
}

/// A write that is published with its group.
pub(crate) struct Staged<C> {
    pub(crate) group: Uuid,
    pub(crate) write: C,
}

/// An open group that can accept another key. The group stays open until the transaction ends.
pub(crate) struct Staging<'s> {
    pub(crate) bucket: Bucket,
    /// The id that owns the write's slices (its references to stored bytes).
    pub(crate) uid: Uuid,
    pub(crate) policies: Policies,
    group: &'s Uuid,
    key: &'s [u8],
}

/// The reads from which a [`Staging`] is built.
pub(crate) struct StagingRead<'s> {
    group: &'s Uuid,
    key: &'s [u8],
    bucket: BucketRead,
    state: RowsHandle,
    other_writes: RowsHandle,
    policies: Option<RowsHandle>,
}

impl<'s> StagingRead<'s> {
    /// Adds the locks of the bucket and the group, then `lock`, then the reads.
    pub(crate) fn add(
        tx: &Tx<'_>,
        reads: &mut Reads<'s>,
        (bucket, group, key): (&'s str, &'s Uuid, &'s [u8]),
        lock: Option<Statement<'s>>,
    ) -> Self {
        let locks = std::iter::once(locks::share_upload(group)).chain(lock);
        Self {
            group,
            key,
            bucket: BucketRead::add(tx.pin, reads, bucket, locks),
            state: reads.add(table::state(bucket, group)),
            other_writes: reads.add(table::count_others(group, key)),
            policies: Policies::all(tx).map(|read| reads.add(read)),
        }
    }

    /// Fails unless the group is open and can take another key.
    pub(crate) fn read(self, rows: &mut FetchedRows) -> Result<Staging<'s>> {
        let bucket = self.bucket.read(rows)?;
        if table::read_state(&rows.take(self.state))? != GroupState::Open {
            return Err(MetadataError::NoSuchGroup);
        }
        // Concurrent writes do not see each other, so each of them may exceed the limit by one. The
        // group's commit still publishes all of them.
        let others = rows.row(self.other_writes);
        if others.map_or(Ok(0), |row| row.number(0))? >= MAX_GROUP_WRITES {
            return Err(MetadataError::GroupFull);
        }
        Ok(Staging {
            bucket,
            uid: Uuid::now_v7(),
            policies: Policies::read(self.policies.map(|read| rows.take(read)))?,
            group: self.group,
            key: self.key,
        })
    }
}

impl<'s> Staging<'s> {
    /// Runs a [`StagingRead`] in a batch of its own.
    pub(crate) async fn begin(
        tx: &mut Tx<'_>,
        group_key: (&'s str, &'s Uuid, &'s [u8]),
        lock: Option<Statement<'s>>,
    ) -> Result<Self> {
        let mut reads = Reads::new();
        let staging = StagingRead::add(tx, &mut reads, group_key, lock);
        staging.read(&mut tx.fetch_batch(&reads).await?)
    }

    /// Returns a new write that has no bytes, attributes or conditions yet.
    pub(crate) fn write(&self, event: ChangeEvent) -> GroupWrite {
        GroupWrite {
            key: self.key.to_vec(),
            uid: self.uid,
            event,
            version_id: shown_version_id(&self.bucket, &self.uid),
            size: 0,
            etag: String::new(),
            parts: None,
            attributes: Attributes::default(),
            condition: Default::default(),
            lock: LockState::default(),
        }
    }

    /// Stages the write, replacing any earlier write to the same key. `other_writes` holds the
    /// statements that insert its slices. Returns the row counts of those statements and the
    /// response for the client.
    pub(crate) async fn finish(
        &self,
        tx: &mut Tx<'_>,
        write: GroupWrite,
        other_writes: Writes<'_>,
    ) -> Result<(Counts, Published)> {
        let detail = crate::engine::apply::json(&write)?;
        let part = Part {
            part_number: table::upsert(tx, self.group, &write, &detail).await?,
            uid: write.uid,
            size: write.size,
            etag: write.etag,
            last_modified_ms: tx.now_ms(),
            checksum: None,
        };
        // The bytes of a completed upload already count against the bucket's quota, because they
        // were counted when its parts were uploaded.
        let already_counted_bytes = if write.event == ChangeEvent::Complete {
            write.size
        } else {
            0
        };
        let row_counts = uploads::commands::insert_part(
            tx,
            &self.bucket,
            self.group,
            (&part, None),
            already_counted_bytes,
            other_writes,
        )
        .await?;
        let staged = Published {
            version_id: write.version_id,
            last_modified_ms: part.last_modified_ms,
            etag: part.etag,
            sequence: 0,
        };
        Ok((row_counts, staged))
    }
}

/// Returns the version id that clients see for a new version.
pub(crate) fn shown_version_id(bucket: &Bucket, uid: &Uuid) -> Option<VersionId> {
    (bucket.versioning != Versioning::Unversioned)
        .then(|| write::new_version_id(bucket.versioning, uid))
}
