//! The API for restores of past states.
//!
//! A *restore* puts a bucket or a prefix back to a point. A *point* is a snapshot's name, or a time
//! within the history window.

use holdfast_model::history::snapshot::RestoreState;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Starts to restore a bucket to a point. For a dry run, list the differences between the point and the present.
    StartRestore(bucket): POST "/admin/v1/buckets/{bucket}/restore",
        NewRestore => RestoreView, accepted(), all_rights(), slow();
    /// Shows the newest restore of a bucket.
    GetRestore(bucket): GET "/admin/v1/buckets/{bucket}/restore",
        () => RestoreView;
    /// Stops the running restore, without undoing its changes.
    CancelRestore(bucket): DELETE "/admin/v1/buckets/{bucket}/restore",
        () => RestoreView;
}

/// A restore to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRestore {
    /// A snapshot's name, or a time in the history window.
    pub point: String,
    /// Only keys that begin with this.
    #[serde(default)]
    pub prefix: String,
    /// Whether objects that did not exist then stay.
    #[serde(default)]
    pub keep_new: bool,
    /// Whether objects get the ACL and the encryption of that time, even if they were restricted since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub old_access: bool,
}

/// The newest restore of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestoreView {
    /// The bucket.
    pub bucket: String,
    /// The snapshot or the time that it goes back to. Empty if each deleted key gets its last object back.
    pub point: String,
    /// Only keys that begin with this.
    pub prefix: String,
    /// Whether an S3 request started it. A `prefix` that is not empty and does not end with `/` is then one key.
    #[serde(default)]
    pub is_s3_request: bool,
    /// Whether objects that did not exist then stay.
    pub keep_new: bool,
    /// The snapshot, or the point in the window, of the state before it. Restoring that with the same prefix undoes it.
    pub undo_snapshot: String,
    /// `running`, `done` or `cancelled`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub state: RestoreState,
    /// When it started, in milliseconds since 1970.
    pub started_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// The recorded changes that it has to examine; `null` until they are counted.
    pub changes_total: Option<u64>,
    /// Those that it has examined.
    pub changes_done: u64,
    /// Objects that it put back.
    pub restored: u64,
    /// Objects that it deleted.
    pub deleted: u64,
    /// Keys that it could not restore.
    pub skipped: u64,
    /// The first hundred of those.
    pub skipped_keys: Vec<SkippedKeyView>,
}

/// A key that a restore did not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SkippedKeyView {
    /// The key.
    pub key: String,
    /// Why.
    pub reason: String,
}
