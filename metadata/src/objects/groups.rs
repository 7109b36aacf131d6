//! Atomic groups: writes to several keys of a bucket that become visible together or not at all.
//!
//! Until the commit, a group's writes are *staged*: stored but invisible. A group is stored as a
//! multipart upload with an empty key, which no S3 object can have. The bytes of each staged write
//! are stored as one part of that upload. Quotas, expiry, aborts, bucket deletion and audits
//! therefore treat a group like any other upload. The commit turns each part into a version with
//! the same `uid`, so the references to its bytes need no update.

mod commit;
mod methods;
pub(crate) mod staging;
pub(crate) mod table;

use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::command::WriteCondition;
use crate::model::{Attributes, ChangeEvent, LockState, OpId, Origin, VersionId};

/// Maximum number of keys in a group.
pub const MAX_GROUP_WRITES: u64 = 1000;

/// The key of a group's upload.
pub(crate) const GROUP_KEY: &[u8] = b"";

/// The state of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// The group accepts writes.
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
    /// The id that owns the write's bytes. It becomes the version's `uid` at the commit.
    #[serde(skip)]
    pub uid: Uuid,
    /// The kind of operation. `Delete` creates a delete marker in a versioned bucket.
    pub event: ChangeEvent,
    /// The version id that was returned to the client. `None` in an unversioned bucket.
    pub version_id: Option<VersionId>,
    /// The object's size in bytes.
    pub size: u64,
    /// The ETag without quotes. Empty for a delete.
    pub etag: String,
    /// Number of parts, if the write completed a multipart upload.
    pub parts: Option<u32>,
    /// The attributes that the S3 layer stores with the object.
    pub attributes: Attributes,
    /// The condition that the key must meet at the commit.
    pub condition: WriteCondition,
    /// The requested object lock.
    pub lock: LockState,
}

/// A group that is open or committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The group's state.
    pub state: GroupState,
    /// Its writes, by key.
    pub writes: Vec<GroupWrite>,
    /// The regions that have all bytes of all its writes, by name.
    pub durable_in: Vec<Region>,
}

/// Publishes all writes of a group. A repeated commit changes nothing and returns the same result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitGroup {
    /// Identifies this attempt, so that its outcome can be looked up after a lost reply.
    pub op: OpId,
    /// The bucket's name.
    pub bucket: String,
    /// The group.
    pub group: Uuid,
    /// Set if the caller has waited for other regions to receive the group's bytes: the `uid`s of
    /// the writes that it waited for, in key order. If the group's writes have changed since, the
    /// regions may lack some bytes, so the commit fails with `SourceChanged`.
    pub awaited: Option<Vec<Uuid>>,
    /// The request that caused the commit.
    pub origin: Origin,
}

impl GroupWrite {
    /// Whether it deletes its key.
    pub fn is_delete(&self) -> bool {
        self.event == ChangeEvent::Delete
    }
}
