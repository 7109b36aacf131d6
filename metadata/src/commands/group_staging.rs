//! An atomic group is opened, and writes are staged in it: see [`crate::groups`].
//!
//! Staging takes no key's lock and decides no condition. Each kind of write is staged beside the command that would
//! publish it, as [`Staged`] of that command.

use async_trait::async_trait;
use uuid::Uuid;

use crate::command::{CreateUpload, Published};
use crate::commands::locks::{self, Lock};
use crate::commands::multipart::{self, BeginUpload};
use crate::commands::{Apply, buckets, oldest_binary, write};
use crate::error::MetadataError;
use crate::groups::{GROUP_KEY, GroupState, GroupWrite, MAX_GROUP_WRITES};
use crate::model::{Attributes, Bucket, ChangeEvent, LockState, Part, VersionId, Versioning};
use crate::schema::OLDEST_WITH_GROUPS;
use crate::sql::{Row, Statement, Tx};
use crate::tables::group_writes;

/// Opens a group.
pub(crate) struct OpenGroup {
    pub(crate) bucket: String,
    pub(crate) group: Uuid,
}

#[async_trait]
impl Apply for OpenGroup {
    type Outcome = ();

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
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
        .await?;
        oldest_binary::require(tx, OLDEST_WITH_GROUPS).await
    }
}

/// A write that is published with its group.
pub(crate) struct Staged<C> {
    pub(crate) group: Uuid,
    pub(crate) write: C,
}

/// An open group that has room for a key. It stays open until the transaction ends.
pub(crate) struct Staging<'s> {
    pub(crate) bucket: Bucket,
    /// The owner of the write's slices.
    pub(crate) uid: Uuid,
    group: &'s Uuid,
    key: &'s [u8],
}

impl<'s> Staging<'s> {
    /// Locks the bucket and the group, takes `lock` too, and returns the rows of `reads`.
    pub(crate) async fn begin(
        tx: &mut Tx<'_>,
        (bucket, group, key): (&'s str, &'s Uuid, &'s [u8]),
        lock: Option<Statement<'s>>,
        reads: Vec<Statement<'s>>,
    ) -> Result<(Self, Vec<Vec<Row>>), MetadataError> {
        let mut statements = vec![Lock::bucket(bucket).share(), locks::share_upload(group)];
        statements.extend(lock);
        let locks = statements.len();
        statements.extend([
            buckets::by_name(bucket),
            group_writes::state(bucket, group),
            group_writes::count_others(group, key),
        ]);
        statements.extend(reads);
        let mut answers = tx.fetch_in_turn(&statements).await?.split_off(locks);
        let bucket = buckets::read(answers[0].first().ok_or(MetadataError::NoSuchBucket)?)?;
        if group_writes::read_state(&answers[1])? != GroupState::Open {
            return Err(MetadataError::NoSuchGroup);
        }
        // Writes under way do not see each other, and may pass the limit by their number. The commit takes them all.
        if answers[2].first().map_or(Ok(0), |row| row.number(0))? >= MAX_GROUP_WRITES {
            return Err(MetadataError::GroupFull);
        }
        let uid = Uuid::now_v7();
        Ok((
            Self {
                bucket,
                uid,
                group,
                key,
            },
            answers.split_off(3),
        ))
    }

    /// The write, so far without bytes, attributes and conditions.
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

    /// Stages the write, in place of an earlier one to its key. `with` gives it its slices; returns how many rows each
    /// of those has changed, and the answer for the client.
    pub(crate) async fn finish(
        &self,
        tx: &mut Tx<'_>,
        write: GroupWrite,
        with: Vec<Statement<'_>>,
    ) -> Result<(Vec<u64>, Published), MetadataError> {
        let detail = super::json(&write)?;
        let part = Part {
            part_number: group_writes::upsert(tx, self.group, &write, &detail).await?,
            uid: write.uid,
            size: write.size,
            etag: write.etag,
            last_modified_ms: tx.now_ms(),
            checksum: None,
        };
        let changed = multipart::insert_part(tx, &self.bucket, self.group, &part, with).await?;
        let staged = Published {
            version_id: write.version_id,
            last_modified_ms: part.last_modified_ms,
            etag: part.etag,
            sequence: 0,
        };
        Ok((changed, staged))
    }
}

/// The id that clients are told of a new version.
pub(crate) fn shown_version_id(bucket: &Bucket, uid: &Uuid) -> Option<VersionId> {
    (bucket.versioning != Versioning::Unversioned)
        .then(|| write::new_version_id(bucket.versioning, uid))
}
