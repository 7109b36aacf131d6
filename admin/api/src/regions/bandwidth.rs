//! The API for bandwidth limits between regions.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Lists the bandwidth limits between regions.
    ListBandwidthLimits: GET "/admin/v1/replication/limits",
        () => BandwidthLimitsView;
    /// Sets a bandwidth limit, and returns all limits.
    SetBandwidthLimit(from, to): PUT "/admin/v1/replication/limits/{from}/{to}",
        SetBandwidthLimit => BandwidthLimitsView;
    /// Removes the all-day limit, or that of a period such as `during=08:00-18:00`.
    RemoveBandwidthLimit(from, to; during): DELETE "/admin/v1/replication/limits/{from}/{to}",
        () => BandwidthLimitsView;
}

/// The response of all three routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BandwidthLimitsView {
    /// All limits, by regions and time of day.
    pub limits: Vec<BandwidthLimitView>,
}

/// A limit for one direction between two regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BandwidthLimitView {
    /// The source region.
    pub from: String,
    /// The destination region.
    pub to: String,
    /// When it applies each day, in UTC: `08:00-18:00`.
    pub during: String,
    /// The maximum average rate.
    pub bytes_per_second: u64,
    /// Whether it is the one that applies now.
    pub in_force: bool,
}

/// The body of `PUT /admin/v1/replication/limits/FROM/TO`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetBandwidthLimit {
    /// The maximum average rate.
    pub bytes_per_second: u64,
    /// When it applies each day, in UTC; all day if left out.
    pub during: Option<String>,
}
