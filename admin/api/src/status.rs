//! The API for the status of the store.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *blob* is the stored bytes of one PUT or part. A *debt* is a missing fragment
//! that repair must rebuild. *Room* is the free space in object bytes, and the *promise* says which
//! drive losses the store survives. The *journal* is a continuous backup of the metadata on the
//! drives.

pub mod cluster;
pub mod probes;
pub mod promise;
pub mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::DriveClass;
use serde::{Deserialize, Serialize};

use self::cluster::{
    DatabaseStatus, DrillView, NodeStatus, ProcessStatus, RecoveryPointView, RegionStatus,
};
use crate::endpoint::endpoints;
use crate::findings::{Finding, Verdict};
use crate::maintenance::backups::RestorePointView;
use crate::maintenance::clock::ClockView;
use crate::maintenance::workers::WorkerView;
use crate::status::probes::Readiness;
use crate::status::promise::ProtectionView;
use crate::storage::drives::DriveView;
use crate::units::{bytes, count};

endpoints! {
    /// Shows the verdict, findings and state of the store. `brief` omits drives, nodes and, without `processes`, processes.
    GetStatus(; brief, processes): GET "/admin/v1/status",
        () => StatusView;
}

/// `GET /admin/v1/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatusView {
    /// The state of the store in one word.
    pub verdict: Verdict,
    /// The problems in groups, the most urgent group first. Each begins with its likely cause.
    pub findings: Vec<Finding>,
    /// The objects that no region can serve; `null` while they are being counted.
    pub unreadable: Option<UnreadableView>,
    /// The server's version.
    pub version: String,
    /// The oldest release that can start with this store.
    pub oldest_release: String,
    /// The cluster's id.
    pub cluster: String,
    /// This region.
    pub region: String,
    /// The default layout.
    pub layout: String,
    /// The loss of drives that the store survives, for the default policy; `null` if the metadata can't be read.
    pub promise: Option<ProtectionView>,
    /// Seconds since the process started.
    pub uptime_seconds: u64,
    /// Whether reads and writes work.
    pub readiness: Readiness,
    /// The drives of this region.
    pub drives: Vec<DriveView>,
    /// Their number, also with `brief`.
    pub drive_count: DriveCount,
    /// The space on the file systems of all readable drives.
    pub space: SpaceView,
    /// When the drives will be full; `null` for ten minutes after a start or a change of the drives.
    pub space_forecast: Option<ForecastView>,
    /// How much more can be stored under each policy.
    pub room: Vec<RoomView>,
    /// How many buckets.
    pub buckets: u64,
    /// Object versions and their bytes, as clients count them.
    pub objects: CountView,
    /// Multipart uploads that are neither completed nor aborted.
    pub open_uploads: u64,
    /// Blobs in this region with missing or unreachable fragments; `null` while they are being counted.
    pub at_risk: Option<RiskView>,
    /// Object versions that were lost with regions that were given up.
    pub lost_versions: u64,
    /// Blobs with at least one fragment that waits for repair.
    pub blobs_with_debts: u64,
    /// Fragments that wait for repair.
    pub debts: u64,
    /// Blobs that were removed and whose bytes are still on the drives.
    pub garbage: CountView,
    /// Old fragments of moved or re-encoded objects that wait to be deleted.
    pub old_copies: CountView,
    /// The versions that only snapshots, history windows and forks hold; `null` if no bucket has history.
    pub history: Option<CountView>,
    /// The metadata's journal on the drives; `null` with PostgreSQL.
    pub journal: Option<JournalView>,
    /// How much of PostgreSQL each region's drives can rebuild; empty with SQLite.
    pub recovery_points: Vec<RecoveryPointView>,
    /// The recovery drills of each region that has drives.
    pub drills: Vec<DrillView>,
    /// States that the database has lost. While there is one, it holds all of `garbage` and `old_copies` on the drives.
    pub restore_points: Vec<RestorePointView>,
    /// When the metadata was restored, if it has not been reconciled since. No data is deleted until then.
    pub reconcile_pending_since_ms: Option<u64>,
    /// The clock.
    pub clock: ClockView,
    /// Background work.
    pub workers: Vec<WorkerView>,
    /// All regions.
    pub regions: Vec<RegionStatus>,
    /// The storage nodes of all regions; empty for `serve`.
    pub nodes: Vec<NodeStatus>,
    /// The gateways and workers of all regions; empty for `serve`.
    pub processes: Vec<ProcessStatus>,
    /// The PostgreSQL servers; empty with SQLite.
    pub database_servers: Vec<DatabaseStatus>,
    /// Blobs that wait to be copied, counted once for each region that lacks them.
    pub replication_backlog: Option<CountView>,
    /// When the last complete metadata backup began, in milliseconds since 1970.
    pub last_backup_ms: Option<u64>,
    /// The fields whose numbers are too large to count exactly. All others are exact.
    pub inexact: BTreeMap<String, Inexact>,
    /// The ages of the parts that may come from an earlier query, such as `replication_backlog`.
    pub sample_ages_seconds: BTreeMap<String, u64>,
}

/// The number of drives in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DriveCount {
    /// All drives.
    pub total: u64,
    /// Those whose state is `online`.
    pub online: u64,
}

/// How a number that is not exact relates to the true one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Inexact {
    /// It is an estimate.
    About,
    /// It is a lower bound.
    AtLeast,
}

/// Space on the drives' file systems, before redundancy. A shared file system counts once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SpaceView {
    /// Total bytes.
    pub capacity_bytes: u64,
    /// Bytes that are free.
    pub free_bytes: u64,
}

/// The result of the last complete count of blobs at risk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RiskView {
    /// When the count ended, in milliseconds since 1970.
    pub as_of_ms: u64,
    /// All blobs.
    pub blobs: u64,
    /// Blobs with missing or unreachable fragments.
    pub at_risk: u64,
    /// Blobs that can't be read now.
    pub unreadable: u64,
    /// How many more fragments the worst blob at risk can lose; negative: it can't be read now.
    pub fewest_spares: Option<i16>,
    /// Blobs at risk by how many more fragments they can lose.
    pub by_spares: BTreeMap<i16, u64>,
    /// Blobs that are in fewer zones or nodes than they could be with all drives online.
    pub misplaced: u64,
}

/// A count and its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CountView {
    /// How many.
    pub count: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// The state of the metadata journal: a part of `GET /admin/v1/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JournalView {
    /// `whole`; `degraded`: on fewer drives than it should be, and writes continue; `stopped`: on too
    /// few for anything to be committed.
    pub state: String,
    /// Why it is degraded or stopped; otherwise empty.
    pub reason: String,
    /// The drives that it is on.
    pub holders: Vec<String>,
    /// How many it should be on.
    pub holders_wanted: u64,
    /// Increases whenever its drives change.
    pub term: u64,
    /// Groups that were committed.
    pub group: u64,
    /// Bytes of records since the last image: a start without a database reads the image and these.
    pub record_bytes: u64,
    /// Bytes of the last image that this process has made; 0: none.
    pub image_bytes: u64,
    /// When the last image was started, in milliseconds since 1970.
    pub image_ms: Option<u64>,
    /// Since when it is degraded or stopped; otherwise `null`.
    pub not_whole_since_ms: Option<u64>,
}

/// A part of `GET /admin/v1/status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForecastView {
    /// The time over which the growth was measured: since the process started or the drives changed, up to a week.
    pub measured_seconds: u64,
    /// When no space is left if it keeps shrinking at that rate; `null` if it has not shrunk.
    pub full_in_seconds: Option<u64>,
}

/// The space available under a policy, on one class of drives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RoomView {
    /// The policy.
    pub policy: String,
    /// Its layout.
    pub layout: String,
    /// The class of the drives. A policy is listed once for each class that it uses.
    #[cfg_attr(test, schemars(with = "String"))]
    pub drive_class: DriveClass,
    /// Bytes of objects that fit with full redundancy, until the fullest zone is full.
    pub bytes: u64,
    /// The same after the loss of the node that matters most; `null` if there is only one node.
    pub bytes_without_a_node: Option<u64>,
}

/// The object versions that no region can serve now, including those in history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnreadableView {
    /// Their number.
    pub objects: u64,
    /// The sum of their sizes.
    pub bytes: u64,
    /// The regions that store their unreachable data.
    pub regions: BTreeSet<String>,
    /// Whether there may be more, because not all blobs were checked.
    pub is_partial: bool,
}

impl UnreadableView {
    /// Returns a summary such as `1 object, 20.0 MiB, is unreadable`, or `None` if no unreadable
    /// object was found.
    pub fn headline(&self) -> Option<String> {
        let at_least = if self.is_partial { "at least " } else { "" };
        let verb = if self.objects == 1 { "is" } else { "are" };
        let (objects, size) = (count(self.objects, "object"), bytes(self.bytes));
        (self.objects > 0).then(|| format!("{at_least}{objects}, {size}, {verb} unreadable"))
    }
}
