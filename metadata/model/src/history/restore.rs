//! The progress of a restore, and its preview. S3 clients get these types as JSON.

use serde::{Deserialize, Serialize};

use crate::history::snapshot::RestoreState;

/// The newest restore of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The snapshot or point in time that is restored. Empty if each deleted key gets its last
    /// object back.
    pub point: String,
    /// Only keys with this prefix are restored.
    pub prefix: String,
    /// Whether an S3 request started the restore. `prefix` is then a path, which names exactly one
    /// key unless it [is a folder](super::log::is_folder).
    #[serde(default)]
    pub is_s3_request: bool,
    /// Whether the objects that did not exist at that point are kept.
    pub keep_new: bool,
    /// The bucket's state before the restore: a snapshot's name, or a point in the history window.
    /// Restoring that state undoes the restore.
    pub undo_snapshot: String,
    /// Its state.
    pub state: RestoreState,
    /// When it started.
    pub started_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// Number of recorded changes to examine, or `None` until they are counted.
    pub changes_total: Option<u64>,
    /// Number of changes examined so far.
    pub changes_done: u64,
    /// Number of objects restored.
    pub restored: u64,
    /// Number of objects deleted.
    pub deleted: u64,
    /// Number of keys left unchanged. See `skipped_keys`.
    pub skipped: u64,
    /// The first 100 skipped keys.
    pub skipped_keys: Vec<SkippedKey>,
}

/// A key that a restore did not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedKey {
    /// The key. Invalid UTF-8 is replaced.
    pub key: String,
    /// Why the key was skipped.
    pub reason: String,
}

/// One page of the keys that a restore would change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePreview {
    /// The keys. May be empty although more pages follow.
    pub entries: Vec<PlannedKey>,
    /// The continuation token of the next page.
    pub next: Option<String>,
}

/// A key that a restore would change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedKey {
    /// The key.
    pub key: String,
    /// The size of the object that it would get. `None` if it would be deleted.
    pub restored_size: Option<u64>,
    /// The size of its current object, if it has one.
    pub current_size: Option<u64>,
    /// Why the restore would skip the key, as far as that is known in advance.
    pub skipped: Option<String>,
}
