//! The API for regions and their replication.
//!
//! A *blob* is the stored bytes of one PUT or part. A blob is *owed* to a region if its policy
//! requires a copy there that does not exist yet.
//!
//! When a policy or rule adds a region, the existing objects are copied there, which is called
//! *backfill*. A bucket is *unsearched* until all its existing objects have been scanned for
//! missing copies.
//!
//! A region is *forgotten* when the operator declares it permanently lost.
//!
//! A *copy on demand* is a region's cached copy of an object that is often read there. A *pin*
//! keeps copies of a prefix's objects in a region's cache until it expires.

pub mod backlog_totals;
pub mod bandwidth;
pub mod outage;
pub mod safe_points;

use std::collections::BTreeMap;

use holdfast_model::regions::{Backfill, MissedObjective, PinStatus};
use holdfast_types::{DriveClass, Region};
use serde::{Deserialize, Serialize};

use self::backlog_totals::BacklogTotals;
use self::safe_points::{LossPointView, ReturnedObjectView, SafePointView};
use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;
use crate::findings::RegionState;
use crate::status::UnreadableView;
use crate::storage::policies::DemandUsageView;

endpoints! {
    /// Lists the regions.
    ListRegions: GET "/admin/v1/regions",
        () => RegionsView;
    /// Adds a region.
    AddRegion: POST "/admin/v1/regions",
        AddRegion => DoneView, created();
    /// Removes a region that never had drives.
    RemoveRegion(name): DELETE "/admin/v1/regions/{name}",
        () => DoneView;
    /// Lists one page of the versions that would be lost with a region. Those that only history holds have the
    /// `version_id` `in-history`.
    ListVersionsOnlyInRegion(name; bucket, after): GET "/admin/v1/regions/{name}/alone",
        () => AloneView;
    /// Gives up a lost region, one page at a time.
    ForgetRegion(name; after): POST "/admin/v1/regions/{name}/forget",
        () => ForgottenView;
    /// Shows the backlog by region and bucket, and the budgets for copies on demand; with `limit`, the most urgent
    /// rows and totals; with `minutes`, the recent lag.
    GetReplication(; limit, minutes): GET "/admin/v1/replication",
        () => ReplicationView;
    /// Lists one page of the versions that a region lacks.
    ListPendingVersions(; region, after, limit): GET "/admin/v1/replication/pending",
        () => PendingView;
    /// Lists one page of the versions that were lost with a region.
    ListLostVersions(; after, limit): GET "/admin/v1/replication/lost",
        () => PendingView;
    /// Replaces each lost object with the newest one of its key that has survived, one page at a time.
    RestoreLostObjects(; bucket, after, old_access): POST "/admin/v1/replication/restore",
        () => RestoredView, all_rights();
    /// Confines the data of an empty bucket to some regions. An empty list allows all.
    SetBucketRegions(bucket): PUT "/admin/v1/buckets/{bucket}/regions",
        BucketRegions => DoneView;
}

/// `GET /admin/v1/regions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RegionsView {
    /// The objects that no region can serve; `null` while they are being counted.
    pub unreadable: Option<UnreadableView>,
    /// The region of the responding worker. Drives and repair are managed per region.
    pub here: String,
    /// All regions, the first one first.
    pub regions: Vec<RegionView>,
}

/// A region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RegionView {
    /// Its name.
    pub name: String,
    /// Whether it is the first region, whose name S3 clients sign with.
    pub is_first: bool,
    /// Its drives.
    pub drives: u64,
    /// Policies that have their objects copied there.
    pub policies: Vec<String>,
    /// Since when it is declared down.
    pub down_since_ms: Option<u64>,
    /// The state of its drives, as the responding worker sees them.
    pub state: RegionState,
    /// The folders of its drives by node, without drives that are being drained.
    pub nodes: BTreeMap<String, Vec<String>>,
    /// The classes of those drives by node and folder, without the class `default`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, BTreeMap<String, String>>"))]
    pub drive_classes: BTreeMap<String, BTreeMap<String, DriveClass>>,
}

/// The body of `POST /admin/v1/regions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddRegion {
    /// Its name: 1 to 32 of a-z, 0-9 and `-`.
    pub name: String,
}

/// `GET /admin/v1/regions/{name}/alone`: one page of the versions that would be lost with the region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AloneView {
    /// The number of object versions checked.
    pub looked_at: u64,
    /// Those of which no other region has all bytes.
    pub versions: Vec<AloneVersionView>,
    /// Drives of the other regions that can't be read now. The list assumes that they come back.
    pub offline_drives: u64,
    /// The value of `after` for the next page; `null` at the bucket's end.
    pub next: Option<String>,
}

/// An object version with bytes that no other region has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AloneVersionView {
    /// The key. Invalid UTF-8 is replaced.
    pub key: String,
    /// The version's id.
    pub version_id: String,
    /// Its length.
    pub size: u64,
    /// Whether it can't be read even now: no region has enough fragments of some of its bytes.
    pub is_lost: bool,
}

/// `POST /admin/v1/regions/{name}/forget`: the result of one page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForgottenView {
    /// Objects, or parts of objects, that were forgotten.
    pub blobs: u64,
    /// Those of them that no other region has.
    pub lost: u64,
    /// On the last page: all objects or parts that are lost with the region, including those of earlier requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_lost: Option<u64>,
    /// The value of `after` for the next page; `null` when the region is forgotten.
    pub next: Option<String>,
}

/// `GET /admin/v1/replication`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplicationView {
    /// The objects that no region can serve; `null` while they are being counted.
    pub unreadable: Option<UnreadableView>,
    /// When it was counted. For a bucket in neither list, all earlier writes are fully replicated.
    pub as_of_ms: u64,
    /// The backlog by region and bucket.
    pub owed: Vec<LagView>,
    /// Buckets of which it is not known yet what a region lacks, usually because a backfill is still scanning them.
    pub unsearched: Vec<UnsearchedView>,
    /// Where a recovery point objective was ever missed.
    #[cfg_attr(test, schemars(with = "Vec<crate::api::JsonObject>"))]
    pub missed: Vec<MissedObjective>,
    /// By region that is down: the buckets whose writes continue without it.
    pub going_on_without: BTreeMap<String, Vec<String>>,
    /// Object versions that were lost with regions that were given up. No region is waiting for them. The count stops
    /// at 10,000.
    pub lost_versions: u64,
    /// The budgets for copies on demand and their use. These copies are not part of the backlog.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_demand: Vec<DemandUsageView>,
    /// The safe points of replicated buckets, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub safe_points: Vec<SafePointView>,
    /// The safe points that were kept when a region was given up: by bucket, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loss_points: Vec<LossPointView>,
    /// The prefixes that are pinned to regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<crate::api::JsonObject>"))]
    pub pins: Vec<PinStatus>,
    /// Present with `limit`, which shortens each list above. A bucket that is not listed may then have a backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<BacklogTotals>,
    /// With `minutes`: the responding worker's readings in that time, oldest first. A restart loses them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lag_history: Vec<LagReading>,
}

/// The replication lag at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LagReading {
    /// When it was read, in milliseconds since 1970.
    pub at_ms: u64,
    /// The largest lag of any bucket; `null` if that of some bucket was unknown.
    pub largest_lag_ms: Option<u64>,
}

/// The backlog of one bucket in one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LagView {
    /// The region.
    pub region: String,
    /// The bucket.
    pub bucket: String,
    /// Objects, or parts of objects.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How many of them were there before the policy named the region.
    pub older: u64,
    /// Everything that was acknowledged before is there; `null` while `older` ones are missing.
    pub complete_until_ms: Option<u64>,
    /// Since when the recovery point objective is missed, if it is now.
    pub overdue_since_ms: Option<u64>,
    /// How far the copying of the `older` ones is.
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub backfill: Option<Backfill>,
    /// Whether the backlog is too long to count, so that its blobs and bytes are estimates.
    pub is_estimate: bool,
}

/// A bucket that a backfill is still scanning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnsearchedView {
    /// The region.
    pub region: String,
    /// The bucket.
    pub bucket: String,
    /// The number of versions scanned.
    pub versions: u64,
    /// Whether the cause is not a backfill, but that the region has too much damage to find every unreadable copy.
    pub is_damaged: bool,
}

/// `GET /admin/v1/replication/pending`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingView {
    /// The pending or lost versions.
    pub versions: Vec<PendingVersionView>,
    /// Where the next page begins, if there is one.
    pub next: Option<String>,
}

/// An object version of which a region does not have all bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingVersionView {
    /// The bucket.
    pub bucket: String,
    /// The key. Invalid UTF-8 is replaced.
    pub key: String,
    /// The version's id.
    pub version_id: String,
    /// Its length.
    pub size: u64,
    /// Since when the region waits for it, or since when it is lost.
    pub since_ms: u64,
    /// Of a lost one: when the object was written that `replication restore` would put in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback_ms: Option<u64>,
}

/// `POST /admin/v1/replication/restore`: the result of one page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestoredView {
    /// The number of objects whose previous version was restored.
    pub restored: u64,
    /// Those previous versions.
    pub objects: Vec<ReturnedObjectView>,
    /// The objects that could not be restored, with the reason.
    pub failed: Vec<String>,
    /// The value of `after` for the next page; `null` at the end.
    pub next: Option<String>,
}

/// The body of `PUT /admin/v1/buckets/{bucket}/regions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BucketRegions {
    /// The regions that may store its data; empty: all regions.
    pub regions: Vec<String>,
}

/// Parses the name of a region in a request.
pub fn parse_region(name: &str) -> Result<Region, InvalidRegionName> {
    Region::parse(name).map_err(|_| InvalidRegionName(name.to_owned()))
}

/// The error for an invalid region name.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a valid region name: use 1 to {max} of a-z, 0-9 and `-`", max = Region::MAX_LEN)]
pub struct InvalidRegionName(String);
