//! The API for diffs and change feeds.
//!
//! A *diff* lists the keys that differ between two points. A *point* is a snapshot's name, or a
//! time within the history window. The *change feed* is a bucket's log of written and deleted keys.

use holdfast_model::change::{Change, ChangeEvent, ChangeKind};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Lists one page of the keys that differ between the points `from` and `to`; without `to`, the present.
    ListDifferences(bucket; from, to, prefix, after, limit): GET "/admin/v1/buckets/{bucket}/diff",
        () => DiffView;
    /// Lists one page of a bucket's change feed; without `after`, from its oldest change.
    ListChanges(bucket; after, limit): GET "/admin/v1/buckets/{bucket}/changes",
        () => FeedView;
}

/// A page of a diff.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiffView {
    /// In the order of the keys' first changes. There may be none although more follow.
    pub entries: Vec<DiffEntryView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// A key that differs between two points.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiffEntryView {
    /// The key.
    pub key: String,
    /// How it differs.
    pub change: Difference,
    /// Its object at `from`; `null` if it was added.
    pub from: Option<DiffObjectView>,
    /// Its object at `to`; `null` if it was removed.
    pub to: Option<DiffObjectView>,
    /// What can restrict access at `to`, and would be undone by going back to `from`: `tags`, `encryption` or `ACL`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protections: Vec<String>,
}

/// How a key differs between two points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Difference {
    /// It has an object only at `to`.
    Added,
    /// It has an object only at `from`.
    Removed,
    /// Its content, metadata or tags differ.
    Changed,
}

/// An object at one point of a diff.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiffObjectView {
    /// Its size in bytes.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// When it was written, in milliseconds since 1970.
    pub last_modified_ms: u64,
}

/// A page of a change feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FeedView {
    /// The changes of a key are in their order. There may be none although more follow.
    pub changes: Vec<ChangeView>,
    /// The value of `after` for the next request, also if this is the last page for now.
    pub next: String,
    /// Whether the next page can be read at once.
    pub has_more: bool,
}

/// A change of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChangeView {
    /// The key.
    pub key: String,
    /// A later change of the key has a higher one.
    pub sequence: u64,
    /// `put`, `marker` (a delete marker was added), `delete`, or `update` (of tags, locks or the storage class).
    #[cfg_attr(test, schemars(with = "String"))]
    pub kind: ChangeKind,
    /// The operation, such as `put`, `copy`, `complete` or `expire_delete`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub event: ChangeEvent,
    /// The version that changed.
    pub version_id: String,
    /// That version's size in bytes.
    pub size: u64,
    /// That version's ETag, without quotes; empty for a delete marker.
    pub etag: String,
    /// When it happened, in milliseconds since 1970.
    pub at_ms: u64,
}

impl From<Change> for ChangeView {
    fn from(change: Change) -> Self {
        Self {
            key: String::from_utf8_lossy(&change.key).into_owned(),
            sequence: change.sequence,
            kind: change.kind,
            event: change.event,
            version_id: change.version_id.0,
            size: change.size,
            etag: change.etag,
            at_ms: change.at_ms,
        }
    }
}
