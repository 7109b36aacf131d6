//! The API for caches.
//!
//! A *cache* is a read-only bucket that serves a bucket of a *link* (a registered S3 service), and
//! keeps copies of the objects that are read most, up to a budget.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Lists the caches with their counters.
    ListCaches: GET "/admin/v1/caches",
        () => CachesView;
    /// Makes a new or empty bucket a cache, or changes the given fields of a cache.
    SetCache(name): PUT "/admin/v1/caches/{name}",
        CacheFields => CacheView, all_rights(), slow();
    /// Ends a cache, and deletes its bucket in the background. Nothing is deleted at the source.
    RemoveCache(name): DELETE "/admin/v1/caches/{name}",
        () => DoneView, all_rights();
}

/// The settings of a cache. A new one needs `link` and `budget_bytes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CacheFields {
    /// The link that has the source. It can't be changed.
    pub link: Option<String>,
    /// The bucket at the link; by default the cache's name. It can't be changed.
    pub source_bucket: Option<String>,
    /// The most bytes to keep, before parity.
    pub budget_bytes: Option<u64>,
    /// How long a copy may be served without asking the source. By default 0.
    pub max_stale_seconds: Option<u64>,
}

/// All caches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CachesView {
    /// By name.
    pub caches: Vec<CacheView>,
}

/// A cache. Its counters start at its creation, and lag by a few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CacheView {
    /// The bucket here.
    pub bucket: String,
    /// The link that has the source.
    pub link: String,
    /// The bucket at the link.
    pub source_bucket: String,
    /// The region that stores the copies.
    pub region: String,
    /// The most bytes to keep, before parity.
    pub budget_bytes: u64,
    /// How long a copy may be served without asking the source.
    pub max_stale_seconds: u64,
    /// The stored copies.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// Reads that a stored copy served.
    pub hits: u64,
    /// Reads of an object without a usable copy.
    pub misses: u64,
    /// The bytes that were received from the source.
    pub fetched_bytes: u64,
    /// The bytes that were served, minus `fetched_bytes`; at least 0.
    pub saved_bytes: u64,
    /// Whether the bucket is being emptied and deleted.
    pub is_removed: bool,
    /// The latest failure of the last minute, or why nothing is copied.
    pub error: Option<String>,
}
