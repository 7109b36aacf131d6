//! The API for the space usage report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::status::SpaceView;

endpoints! {
    /// Shows the size of each kind of data, and how to free it. `count_all` lifts the limit on the rows that are read.
    GetSpace(; count_all): GET "/admin/v1/space",
        () => SpaceReportView, slow();
}

/// What uses the space of all regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SpaceReportView {
    /// One for each kind. A store with one region omits the empty kinds that concern regions.
    pub uses: Vec<SpaceUseView>,
    /// The file systems of the readable drives, by region.
    pub drives: BTreeMap<String, SpaceView>,
}

/// One kind of data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SpaceUseView {
    /// `objects`, `old-versions`, `open-uploads`, `snapshots`, `safe-points`, `fallbacks`, `metadata-backups`,
    /// `cached-copies`, `spool`, `garbage`, `moved-fragments`, `orphans` or, before their release, `minio-files`.
    pub kind: String,
    /// The kind's name for people.
    pub title: String,
    /// Without parity and replicas, except for `spool` and `moved-fragments`. Objects that share bytes count once each.
    pub bytes: u64,
    /// Set if counting stopped at a limit, or the kind is not counted.
    pub bound: Option<Bound>,
    /// The bucket that has most of it; for a cache, the region.
    pub largest: Option<LargestView>,
    /// How to free it. Backticks enclose commands.
    pub to_free: String,
}

/// How a size relates to the true one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Bound {
    /// The true size may be larger.
    AtLeast,
    /// The true size may be smaller.
    AtMost,
    /// The metadata does not have the size, and `bytes` is 0.
    NotCounted,
}

/// The largest share of a kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LargestView {
    /// A bucket or a region.
    pub name: String,
    /// Its share.
    pub bytes: u64,
}
