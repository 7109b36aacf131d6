//! The API for forks.
//!
//! A *fork* is a writable bucket that starts as a past state of another bucket, its *base*. A
//! *point* is a snapshot's name, or a time within the history window.

use holdfast_model::history::snapshot::ForkState;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Creates a private bucket from a past point of another bucket.
    CreateFork: POST "/admin/v1/forks",
        NewFork => ForkView, created(), all_rights();
    /// Lists forks by name, 500 a page.
    ListForks(; after, limit): GET "/admin/v1/forks",
        () => ForksView;
    /// Shows a fork. The status is 404 once it has been detached or deleted.
    GetFork(name): GET "/admin/v1/forks/{name}",
        () => ForkView;
    /// Starts to make a fork an ordinary bucket, which no longer needs its base.
    DetachFork(name): POST "/admin/v1/forks/{name}/detach",
        () => DoneView, accepted();
    /// Chooses whether the base's Denies on reading hold in a fork. A detached fork can only drop them.
    SetForkDenies(name): PUT "/admin/v1/forks/{name}/denies",
        ForkDenies => DoneView, all_rights();
    /// Starts to delete a fork with all its objects.
    DeleteFork(name): DELETE "/admin/v1/forks/{name}",
        () => DoneView, accepted();
}

/// A fork to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewFork {
    /// The name of the new bucket.
    pub name: String,
    /// The bucket that it inherits from.
    pub base: String,
    /// The name of a snapshot of the base, or a time in its history window.
    pub point: String,
    /// Whether the base's Denies on reading don't hold in the fork.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drop_denies: bool,
}

/// What a fork does with its base's Denies on reading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ForkDenies {
    /// Whether they don't hold in the fork.
    pub drop_denies: bool,
}

/// A page of forks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForksView {
    /// By name.
    pub forks: Vec<ForkView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// A fork.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForkView {
    /// Its name as a bucket.
    pub name: String,
    /// The bucket that it inherits from; `null` once it no longer does.
    pub base: Option<String>,
    /// The snapshot or the time that it started as.
    pub point: String,
    /// `attached`, `detaching`, `detached` or `deleting`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub state: ForkState,
    /// The objects that detaching has copied, or deleting has removed.
    pub objects_done: u64,
    /// Whether the base's Denies on reading hold in it.
    pub keeps_denies: bool,
}
