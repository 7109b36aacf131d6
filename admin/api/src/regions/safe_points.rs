//! The API for safe points.
//!
//! A bucket's *safe point* in a region is the newest automatic snapshot of the bucket for which
//! that region has the data of every object. If the other regions are destroyed, the bucket can be
//! restored to that state. When the operator gives up a destroyed region, the safe point is kept as
//! a named snapshot, called a *loss point*.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::snapshots::named::SnapshotView;
use crate::snapshots::restores::SkippedKeyView;
use crate::status::CountView;

endpoints! {
    /// Makes a snapshot of a bucket's current safe point in a region.
    NameSafePoint(bucket, region, name): POST "/admin/v1/buckets/{bucket}/safe-points/{region}/snapshots/{name}",
        () => SnapshotView, created();
    /// Gives each key of a snapshot whose object was lost with a region its newest surviving one, one page at a time.
    RecoverObjects(bucket; after): POST "/admin/v1/buckets/{bucket}/recover",
        RecoveryRequest => RecoveredView, all_rights();
}

/// The newest state of a bucket of which a region has every object that it is to get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SafePointView {
    /// The bucket.
    pub bucket: String,
    /// The region.
    pub region: String,
    /// The point has every write that was acknowledged before; `null` while there is no point.
    pub as_of_ms: Option<u64>,
    /// The first key of the next point that the region lacks. Invalid UTF-8 is replaced.
    pub waits_for: Option<String>,
    /// Whether the bucket's policy or rules select other objects than when the point was checked.
    pub is_outdated: bool,
    /// Since when the point is given up for lack of space.
    pub dropped_ms: Option<u64>,
    /// The deleted and overwritten objects that only the bucket's points hold, for all its regions together.
    pub kept: CountView,
    /// The database rows that record changes since the point. The count stops at 1,000.
    pub changes: u64,
    /// How many of the point's objects were lost with a region. The count stops at 10,000.
    pub lost: u64,
    /// Whether a copy of the bucket's objects in the region is damaged beyond its parity, and waits for repair.
    pub is_damaged: bool,
}

/// A safe point that `region forget` has made a snapshot of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LossPointView {
    /// The bucket.
    pub bucket: String,
    /// The snapshot's name.
    pub snapshot: String,
    /// It has no write that began later.
    pub taken_ms: u64,
    /// When the region was given up.
    pub named_ms: u64,
    /// How many of its objects are lost. The count stops at 10,000.
    pub lost: u64,
    /// The bytes that only the bucket's points hold, this one included.
    pub kept_bytes: u64,
    /// Whether `replication restore` takes deleted keys from it: it is of the last loss, and the bucket has no newer one
    /// without lost objects.
    pub is_used: bool,
}

/// The body of `POST /admin/v1/buckets/{bucket}/recover`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoveryRequest {
    /// The snapshot.
    pub snapshot: String,
    /// Also put back the keys that were deleted since.
    #[serde(default)]
    pub undelete: bool,
    /// Only deleted keys that begin with this are counted and put back.
    #[serde(default)]
    pub prefix: String,
    /// Report what would be done, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Whether objects return with their own ACL, tags and encryption, even if their keys were restricted since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub old_access: bool,
}

/// `POST /admin/v1/buckets/{bucket}/recover`: the result of one page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecoveredView {
    /// Keys whose lost object was replaced. Invalid UTF-8 is replaced.
    pub restored: Vec<String>,
    /// Deleted keys that were put back.
    pub undeleted: Vec<String>,
    /// The number of deleted keys that `undelete` would put back.
    pub left_deleted: u64,
    /// The objects that the keys of `restored` and `undeleted` got back.
    pub objects: Vec<ReturnedObjectView>,
    /// Keys that could not be put back.
    pub failed: Vec<SkippedKeyView>,
    /// The value of `after` for the next page; `null` at the end.
    pub next: Option<String>,
}

/// An object that a key got back after the loss of a region.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReturnedObjectView {
    /// The bucket.
    pub bucket: String,
    /// The key. Invalid UTF-8 is replaced.
    pub key: String,
    /// When the object was first written.
    pub written_ms: u64,
}
