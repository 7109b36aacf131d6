//! The rules and the progress of replication between regions.
//!
//! A *copy on demand* is a region's cached copy of a blob. It can be evicted, unlike the *full
//! copy* that a policy requires. A *pin* keeps the objects under a prefix in a region's cache.

use std::collections::BTreeMap;

use holdfast_types::Region;
use serde::{Deserialize, Serialize};

/// The progress of copying objects that were stored before a policy or rule added the region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// Bytes copied so far.
    pub copied_bytes: u64,
    /// Total bytes to copy. This is an estimate while the bucket is still being scanned.
    pub total_bytes: u64,
    /// Estimated time left at the average speed so far. `None` until something has been copied.
    pub left_seconds: Option<u64>,
}

/// How long a bucket has missed its recovery point objective in a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedObjective {
    /// The region.
    pub region: Region,
    /// The bucket's name.
    pub bucket: String,
    /// Number of minutes in which a copy was overdue, since the bucket was created.
    pub minutes: u64,
}

/// What happens to writes that would wait for a region that is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// They fail until the region accepts them again.
    Stop,
    /// They are acknowledged without the region, which gets their data later.
    Continue,
}

/// Lost versions are counted only up to this number. Every metrics scrape repeats the count, so it
/// must stay cheap.
pub const MAX_LOST_COUNTED: u64 = 10_000;

/// A rule for copies on demand: when a region gets copies of a policy's objects, and how much space
/// they may take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandRule {
    /// The region.
    pub region: Region,
    /// Number of reads in the region that trigger a copy, or [`DemandRule::NEVER`].
    pub reads: u32,
    /// Maximum total size of such copies, excluding parity.
    pub budget_bytes: u64,
}

impl DemandRule {
    /// The highest value of `reads`.
    pub const MAX_READS: u32 = 1000;
    /// The value of `reads` for which reads never trigger a copy. The whole budget is then left for
    /// pins.
    pub const NEVER: u32 = 0;
}

/// The progress of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PinState {
    /// The pinned objects are being counted.
    #[default]
    Listing,
    /// The region does not have all the objects yet.
    Copying,
    /// The region has all the objects.
    Ready,
    /// The objects don't fit into the budget. Copying resumes if that changes.
    OverBudget,
    /// The region has all the objects except those that were lost with another region.
    Lost,
    /// The region has all the objects except those that keep being replaced before they arrive.
    Changing,
}

impl PinState {
    /// Returns the name used in responses.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Listing => "listing",
            Self::Copying => "copying",
            Self::Ready => "ready",
            Self::OverBudget => "over-budget",
            Self::Lost => "lost",
            Self::Changing => "changing",
        }
    }
}

/// The status of a pin, which keeps copies of a prefix's objects in a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinStatus {
    /// The bucket.
    pub bucket: String,
    /// The region.
    pub region: Region,
    /// The prefix.
    pub prefix: String,
    /// A name that distinguishes the pins of several jobs on one prefix. It may be empty.
    pub name: String,
    /// When the pin is released, unless it is renewed.
    pub expires_ms: u64,
    /// The pin's progress.
    pub state: PinState,
    /// Number of objects found under the prefix.
    pub objects: u64,
    /// Total size of those objects.
    pub bytes: u64,
    /// Bytes that are known to be in the region.
    pub ready_bytes: u64,
    /// Bytes that the pin needs from the budget for copies on demand.
    pub needed_bytes: u64,
}

impl PinStatus {
    /// Default lifetime of a pin.
    pub const DEFAULT_SECONDS: u64 = 7 * 24 * 3600;
    /// Maximum lifetime of a pin between two renewals.
    pub const MAX_SECONDS: u64 = 365 * 24 * 3600;
}

/// Selects the objects that meet all its conditions. The default selects all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ObjectFilter {
    /// Matches keys with this prefix.
    pub prefix: String,
    /// Objects that have all these tags.
    pub tags: BTreeMap<String, String>,
    /// Objects of at least this many bytes.
    pub at_least_bytes: u64,
    /// Objects of fewer bytes than this.
    pub below_bytes: Option<u64>,
    /// Objects of this storage class, in any spelling.
    pub storage_class: Option<String>,
}
