//! The API for the conflicts of a link or an import.
//!
//! A *link* is another S3 service, registered with its address and a key. A *difference* (or
//! conflict) is a key or setting that differs between the two sides and waits for the operator's
//! choice. *Here* is this store, and *there* is the other one. A *mirror* is the route that sends
//! an imported bucket's changes back to its source.

use holdfast_model::links::{Choice, DifferenceKind};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Lists a bucket's conflicts with its import's source and its destinations, 500 a page. `only_import` omits those of links.
    ListLinkDifferences(name; after, limit, only_import): GET "/admin/v1/buckets/{name}/differences",
        () => DifferencesView;
    /// Chooses a side for one conflict or for a page of open ones, or accepts them.
    ResolveDifferences(name): POST "/admin/v1/buckets/{name}/differences",
        Resolution => ResolvedView, accepted(), all_rights();
}

/// A page of conflicts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DifferencesView {
    /// Those of the import first, then by destination.
    pub differences: Vec<LinkDifferenceView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// A key or a setting that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkDifferenceView {
    /// `LINK/BUCKET`, or a bucket of this store; `null` for the source of an import.
    pub destination: Option<String>,
    /// The key; `null` for a setting.
    pub key: Option<String>,
    /// The bucket setting; `null` for a key.
    pub setting: Option<String>,
    /// `conflict`, `mismatch`, `only_there` or `left_out`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub kind: DifferenceKind,
    /// How the sides differ.
    pub reason: String,
    /// `both` if it is accepted; `here` or `there` until that choice is carried out.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub keep: Option<Choice>,
    /// When it was first found.
    pub at_ms: u64,
}

/// A choice. It needs exactly one of `key`, `setting` and `all`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Resolution {
    /// `here`, `there`, or `both` to accept the conflict.
    #[cfg_attr(test, schemars(with = "String"))]
    pub keep: Choice,
    /// One key.
    pub key: Option<String>,
    /// One bucket setting.
    pub setting: Option<String>,
    /// All conflicts that are not accepted.
    #[serde(default)]
    pub all: bool,
    /// Only conflicts with this destination.
    pub destination: Option<String>,
    /// Only conflicts with the source of the import, including its mirror.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_import: bool,
    /// With `all`: the `next` of the response before.
    pub after: Option<String>,
}

/// The choices that were stored. Workers carry them out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ResolvedView {
    /// Conflicts that got the choice.
    pub chosen: u64,
    /// Conflicts that changed meanwhile, or objects that can't be sent and can only be accepted.
    pub skipped: u64,
    /// The value of `after` for the next request; `null` after the last.
    pub next: Option<String>,
}
