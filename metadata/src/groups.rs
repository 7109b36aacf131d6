//! Atomic groups: writes to several keys of a bucket that become visible together or not at all.
//!
//! A group is stored as a multipart upload whose key is empty, which no S3 key is, and the bytes of each *staged*
//! write as one of its parts. So quotas, expiry, aborts, deleted buckets and audits treat it as they treat any upload.
//! The commit turns each part into a version of the same `uid`, and moves no slice.

use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::command::WriteCondition;
use crate::model::{Attributes, ChangeEvent, LockState, OpId, Origin, VersionId};

/// The most keys of a group.
pub const MAX_GROUP_WRITES: u64 = 1000;

/// The key of a group's upload.
pub(crate) const GROUP_KEY: &[u8] = b"";

/// How a group stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// It takes writes.
    Open,
    /// Its writes are published.
    Committed,
}

/// A write of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupWrite {
    /// Its key.
    #[serde(skip)]
    pub key: Vec<u8>,
    /// The owner of its slices.
    #[serde(skip)]
    pub uid: Uuid,
    /// The operation that it is. `Delete` makes a marker where the bucket has versions.
    pub event: ChangeEvent,
    /// The id that its client was told; `None` in an unversioned bucket.
    pub version_id: Option<VersionId>,
    /// Bytes.
    pub size: u64,
    /// Without quotes; empty for a delete.
    pub etag: String,
    /// How many parts it was completed from.
    pub parts: Option<u32>,
    /// What the edge keeps with it.
    pub attributes: Attributes,
    /// What must hold of its key at the commit.
    pub condition: WriteCondition,
    /// What it is to be locked with.
    pub lock: LockState,
}

/// A group that is open or committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// How it stands.
    pub state: GroupState,
    /// Its writes, by key.
    pub writes: Vec<GroupWrite>,
    /// The regions that have all bytes of all its writes, by name.
    pub durable_in: Vec<Region>,
}

/// Publishes all writes of a group. A repeated commit changes nothing, and answers the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitGroup {
    /// The attempt.
    pub op: OpId,
    /// The bucket's name.
    pub bucket: String,
    /// The group.
    pub group: Uuid,
    /// The `uid`s of its writes by key, if the caller has waited for regions to get them. With any other write the
    /// commit would break that promise, and fails with `SourceChanged`.
    pub awaited: Option<Vec<Uuid>>,
    /// Who asked for it.
    pub origin: Origin,
}

impl GroupWrite {
    /// Whether it deletes its key.
    #[must_use]
    pub fn is_delete(&self) -> bool {
        self.event == ChangeEvent::Delete
    }
}
