//! Regions: sites that have their own drives, gateways and workers but share one metadata database.
//!
//! A version's bytes are written in the region of the gateway that received them. Its policy names
//! the other regions that need them. The transaction that creates the version also records a
//! pending (*owed*) copy for each of those regions, so neither a crash nor a failover can lose one.
//!
//! The destination region makes the copy in three steps:
//!
//! 1. *Begin* allocates an unused generation number for the attempt. It reserves each target drive
//!    with a row in `strays` (fragments that no placement lists), so that the fragments are deleted
//!    if the attempt fails.
//! 2. The copy worker writes the fragments.
//! 3. *Settle* creates the placement (the record of the blob's drives in the region) and removes
//!    the pending copy in one transaction.

pub(crate) mod backfill;
pub mod bandwidth;
pub(crate) mod bucket_replication;
pub(crate) mod classes;
mod commands;
pub mod copying;
pub mod demand;
pub mod destinations;
pub(crate) mod fallbacks;
mod forget_region;
pub(crate) mod intact;
pub(crate) mod lag;
mod methods;
pub(crate) mod objectives;
pub mod pins;
pub(crate) mod queries;
pub(crate) mod replication_status;

pub use holdfast_model::regions::{Backfill, MAX_LOST_COUNTED, MissedObjective, Outage};
use holdfast_types::{BlobId, DriveId, FragmentIndex, Placement, Region};
use uuid::Uuid;

use crate::regions::destinations::Destination;

/// A region other than the first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownRegion {
    /// Its name.
    pub name: Region,
    /// When it was added.
    pub added_ms: u64,
}

/// An object version that would be lost with one region, because only that region has some of its
/// bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExposedVersion {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The version's id.
    pub version_id: String,
    /// Its length.
    pub size: u64,
}

/// The priority of a pending copy, highest first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
pub enum CopyPriority {
    /// A request is waiting for the copy.
    Awaited,
    /// An acknowledged write.
    Written,
    /// Backfill: objects that were written before their policy named the region. Also cached copies
    /// and the parts of open uploads.
    Older,
}

impl CopyPriority {
    /// All priorities, highest first.
    pub const ALL: [Self; 3] = [Self::Awaited, Self::Written, Self::Older];

    pub(crate) const fn number(self) -> u64 {
        self as u64
    }
}

/// A request to reserve drives for a copy of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginCopy {
    /// The blob.
    pub blob: BlobId,
    /// Its length.
    pub len: u64,
    /// The destination region.
    pub region: Region,
    /// The target drive of each fragment.
    pub targets: Vec<(FragmentIndex, DriveId)>,
}

/// Records a copy that has reached its write quorum as the blob's placement in its region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettleCopy {
    /// The blob.
    pub blob: BlobId,
    /// The new placement. Each of its drives was reserved with [`BeginCopy`].
    pub to: Placement,
    /// Fragments that were not written and need repair, each with its intended drive.
    pub debts: Vec<(FragmentIndex, Option<DriveId>)>,
}

/// Stored bytes that are about to become part of a new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredBytes {
    /// The bytes of a version that is being copied.
    Version(Uuid),
    /// The parts of an upload that is being completed.
    Upload(Uuid),
}

/// A requirement that stored bytes be in several regions before a request is acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitRequirement {
    /// The bytes.
    pub bytes: StoredBytes,
    /// The numbers of an upload's parts that the object will not contain, sorted. They are not
    /// waited for.
    pub unlisted_parts: Vec<u32>,
    /// The regions that count towards `least`.
    pub regions: Vec<Region>,
    /// Minimum number of those regions that must have each blob.
    pub least: usize,
    /// The policy that determines how the bytes are stored.
    pub policy: String,
    /// The regions that the bytes are copied to.
    pub destinations: Vec<Destination>,
}

impl CommitRequirement {
    /// Whether the requirement is met if `holders` have all the bytes.
    pub fn is_met_by(&self, holders: &[Region]) -> bool {
        self.regions
            .iter()
            .filter(|it| holders.contains(it))
            .count()
            >= self.least
    }
}

/// A version's replication status: whether its destination regions have all its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// A destination region lacks some bytes.
    Pending,
    /// All destination regions have all bytes.
    Completed,
    /// Some bytes were lost with a region and will never arrive.
    Failed,
}

/// A region's replication backlog for one bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lag {
    /// The region.
    pub region: Region,
    /// The bucket's name.
    pub bucket: String,
    /// Number of blobs that the region lacks. An object has one blob, or one per part.
    pub blobs: u64,
    /// Total size of those blobs.
    pub bytes: u64,
    /// How many of those blobs were written before the policy named the region.
    pub older: u64,
    /// The time since which the oldest of the other blobs is pending.
    pub oldest_ms: Option<u64>,
    /// The time since which the recovery point objective is missed, if it currently is.
    pub overdue_since_ms: Option<u64>,
    /// Progress of the backfill of the `older` blobs.
    pub backfill: Option<Backfill>,
    /// Whether the numbers of blobs and bytes are estimates. `oldest_ms` never is.
    pub is_estimate: bool,
}

/// A region's state as declared by an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegionState {
    Up,
    Down,
}

/// The replication backlog of all regions at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lags {
    /// The time of the report. Every write acknowledged before it is in all its regions, unless
    /// `owed` or `unsearched` covers it.
    pub as_of_ms: u64,
    /// The backlog per region and bucket. Empty backlogs are omitted.
    pub owed: Vec<Lag>,
    /// The buckets and regions whose scan for missing older objects has not finished.
    pub unsearched: Vec<PendingBackfill>,
    /// The regions and buckets of `owed` that have a copy which is damaged beyond its parity.
    pub damaged: std::collections::BTreeSet<(Region, String)>,
    /// The regions and buckets that have ever missed an objective.
    pub missed: Vec<MissedObjective>,
    /// Number of versions that were lost when their regions were given up, up to
    /// [`MAX_LOST_COUNTED`].
    pub lost_versions: u64,
}

/// A cursor in a list of pending versions: the blob and version of the last entry.
pub type PendingCursor = (BlobId, Uuid);

/// An object version of which a region does not have all bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingVersion {
    /// The bucket's name.
    pub bucket: String,
    /// The key.
    pub key: Vec<u8>,
    /// The version's id.
    pub version_id: String,
    /// The version's length.
    pub size: u64,
    /// The time since which one of its blobs is pending or lost.
    pub since_ms: u64,
    /// Whether the version is the newest of its key.
    pub is_current: bool,
    /// For a lost version, the write time of the object that a recovery would restore in its place.
    pub fallback_ms: Option<u64>,
    /// The cursor of this entry.
    pub place: PendingCursor,
}

/// The result of one step in giving up (*forgetting*) a region, which removes the records of one
/// page of its blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForgetProgress {
    /// Number of blobs in the page.
    pub blobs: u64,
    /// Number of those blobs that no other region has.
    pub lost: u64,
    /// The cursor for the next page, if there is one.
    pub next: Option<BlobId>,
}

/// One page of a scan for the versions that would be lost with a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExposedPage {
    /// Number of versions examined.
    pub looked_at: u64,
    /// The versions with bytes that no other region has.
    pub versions: Vec<StoredVersion>,
    /// The key and sequence after which the next page starts, if there is one.
    pub next: Option<(Vec<u8>, u64)>,
}

/// An object version, as it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredVersion {
    /// The key.
    pub key: Vec<u8>,
    /// The version's id.
    pub version_id: String,
    /// The version's length.
    pub size: u64,
    /// Whether some of its bytes are in no region at all.
    pub is_lost: bool,
}

/// A bucket whose backfill scan for a region has not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingBackfill {
    /// The region.
    pub region: Region,
    /// The bucket's name.
    pub bucket: String,
    /// Number of versions scanned so far.
    pub versions: u64,
    /// True if the bucket is listed for another reason than a backfill: the region has so much
    /// damage that not every unreadable copy could be found.
    pub is_damaged: bool,
}
