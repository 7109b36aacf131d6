//! The API for the buckets that links replicate.
//!
//! A *link* is another S3 service, registered with its address and a key. A *route* is the
//! replication of one bucket to one destination bucket. A *mirror* is the route that sends an
//! imported bucket's changes back to its source.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Shows lag, pending keys and failed keys by bucket and destination.
    GetLinkStatus(; bucket): GET "/admin/v1/link-status",
        () => RoutesView;
    /// Retries a bucket's failed keys now.
    RetryLinks(name): POST "/admin/v1/buckets/{name}/links/retry",
        () => DoneView, accepted();
    /// Starts to compare a bucket with its destinations and send missing objects; with `replicas=true`, replicas too.
    CompareLinks(name; replicas): POST "/admin/v1/buckets/{name}/links/compare",
        () => DoneView, accepted();
    /// Lists the replicas that lost against a concurrent local write, 500 a page.
    ListConflicts(name; after, limit): GET "/admin/v1/buckets/{name}/conflicts",
        () => ConflictsView;
}

/// Buckets and their destinations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RoutesView {
    /// One for each bucket and destination.
    pub routes: Vec<RouteView>,
}

/// A bucket and one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RouteView {
    /// The source bucket.
    pub bucket: String,
    /// `LINK/BUCKET`, or a bucket of this store.
    pub destination: String,
    /// Whether the destination is the source of an import with a mirror.
    pub is_mirror: bool,
    /// Keys that wait, failed ones included. Counting stops at about 100,000.
    pub pending: u64,
    /// Keys that keep failing or that differ, and are set aside.
    pub failed: u64,
    /// Keys with a conflict that is neither repaired nor accepted.
    pub differences: u64,
    /// The age of the oldest change that has not been sent.
    pub lag_seconds: u64,
    /// The shortest `ReplicationTime` of its rules.
    pub objective_seconds: Option<u64>,
    /// Whether a comparison is running, which may find more to send.
    pub is_comparing: bool,
    /// Why the destination takes nothing.
    pub error: Option<String>,
    /// The first failed keys.
    pub failures: Vec<KeyProblem>,
}

/// A key that could not be transferred, or that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyProblem {
    /// The key.
    pub key: String,
    /// The reason.
    pub reason: String,
}

/// A page of conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConflictsView {
    /// The oldest first.
    pub conflicts: Vec<ConflictView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// Two concurrent writes to a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConflictView {
    /// The key.
    pub key: String,
    /// The id of the replica that arrived as a noncurrent version.
    pub loser: String,
    /// The id of the version above it.
    pub winner: String,
    /// When the replica arrived.
    pub at_ms: u64,
}
