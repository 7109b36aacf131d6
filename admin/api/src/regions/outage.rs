//! The API for region outages.
//!
//! The operator declares a region *down*, and chooses for each bucket whether its writes continue
//! without that region or stop. A bucket's *commit mode* says how many other regions must have an
//! object before its write is acknowledged.

use std::collections::BTreeMap;

use holdfast_model::regions::Outage;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Shows the buckets whose writes may wait for a region, and whether they stop or continue while it is down.
    GetRegionOutage(name): GET "/admin/v1/regions/{name}/outage",
        () => OutageView;
    /// Declares a region down. The writes of each named bucket `stop` or `continue`; other buckets are unchanged.
    DeclareRegionDown(name): POST "/admin/v1/regions/{name}/down",
        RegionDown => OutageView;
    /// Declares a region up, so that writes wait for it again.
    DeclareRegionUp(name): POST "/admin/v1/regions/{name}/up",
        () => DoneView;
}

/// `GET /admin/v1/regions/{name}/outage`: what an outage of the region means.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutageView {
    /// The effect of its loss on the metadata. Only in the response to a GET.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<MetadataLossView>,
    /// Since when it is declared down.
    pub down_since_ms: Option<u64>,
    /// The buckets whose writes may wait for it.
    pub buckets: Vec<PromiseView>,
    /// Whether the database's leader is there; `null` if `[metadata] servers` does not tell.
    pub has_database_leader: Option<bool>,
    /// The longest time, once the database has a leader, until other workers take over its leases.
    pub lease_seconds: u64,
}

/// A bucket whose writes may wait for a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PromiseView {
    /// The bucket.
    pub bucket: String,
    /// The commit mode of its policy; `null` if only writes with a storage class of their own wait.
    pub commit: Option<String>,
    /// What those writes do while the region is down.
    #[cfg_attr(test, schemars(with = "String"))]
    pub writes: Outage,
}

/// The body of `POST /admin/v1/regions/{name}/down`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RegionDown {
    /// What the writes of these buckets do from now on. Other buckets stay as they are.
    #[cfg_attr(test, schemars(with = "BTreeMap<String, String>"))]
    pub buckets: BTreeMap<String, Outage>,
}

/// The effect of a loss on the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MetadataLossView {
    /// The lost region; `null` for a drive, node or zone.
    pub region: Option<String>,
    /// The effect on the database.
    pub database: DatabaseEffect,
    /// The age of the newest complete journal of PostgreSQL on the drives outside `region`; `null` without one.
    pub recovery_point_age_ms: Option<u64>,
    /// The same in words.
    pub summary: String,
}

/// The effect of a loss on the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DatabaseEffect {
    /// Enough servers remain for a leader and its synchronous standbys.
    Survives,
    /// A server remains, but too few to confirm commits.
    Stops,
    /// No working server remains.
    Lost,
    /// The location or the state of its servers is unknown.
    #[serde(other)]
    Unknown,
}
