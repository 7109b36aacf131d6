//! The history of a key: what happened to it, when, and by whom. S3 clients get these types as
//! JSON, and the undo log stores an [`Event`] as JSON.

use serde::{Deserialize, Serialize};

/// One change of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it happened.
    pub time_ms: u64,
    /// What happened.
    pub action: Action,
    /// Why it happened, if that is known.
    pub cause: Option<Cause>,
    /// Who requested it, if anyone did and that is known.
    pub author: Option<Author>,
    /// The size of the object that was written or deleted.
    pub size: Option<u64>,
}

/// The effect of an [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// The key got a new object.
    Written,
    /// The object was deleted, or hidden by a delete marker.
    Deleted,
    /// The current version was deleted by its id.
    VersionDeleted,
    /// The current delete marker was deleted.
    MarkerDeleted,
    /// The object's tags, ACL or storage class changed.
    Changed,
}

/// The trigger of an [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Any request that the other variants don't name.
    Request,
    /// CopyObject.
    Copy,
    /// RenameObject, from or to the key.
    Rename,
    /// A lifecycle rule.
    Lifecycle,
    /// A restore, or the recovery from the loss of a region.
    Restore,
    /// A replication rule of another bucket.
    Replication,
    /// An import from another store.
    Import,
}

/// The sender of a request, as named at that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The id of the sender's account. `None` if the request was anonymous, or the reader may not
    /// know the account.
    pub account: Option<String>,
    /// The user, role session or root key.
    pub name: String,
}

/// An event in a key's history, with the object that it wrote or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// The key.
    pub key: String,
    /// Set if the entry stands for a deleted folder. `key` is then one of its deleted files.
    pub folder: Option<String>,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
    /// A past state of the bucket (a snapshot or a point in time) at which the object can be read
    /// and restored.
    pub point: Option<String>,
    /// The id of the version or delete marker, while a versioned bucket has it.
    pub version_id: Option<String>,
    /// Whether the object is the key's current one.
    pub is_current: bool,
    /// Number of changes just before this one that were not recorded.
    pub omitted: u64,
}

/// The history of a file, the newest entry first, or one page of the deleted files in a folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// For how long the bucket keeps deleted and overwritten files.
    pub window_seconds: Option<u64>,
    /// The earliest moment that can be read.
    pub window_from_ms: Option<u64>,
    /// The entries. A folder's page may be empty although more follow.
    pub entries: Vec<HistoryEntry>,
    /// The continuation token of a folder's next page.
    pub next: Option<String>,
    /// Whether a file has older entries, which can't be listed.
    pub is_truncated: bool,
}

/// Whether a path names a folder or the whole bucket. Any other path names exactly one file.
pub fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}
