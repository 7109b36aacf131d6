//! The rules and the progress of replication between regions.

use std::collections::BTreeMap;

use holdfast_types::Region;
use serde::{Deserialize, Serialize};

/// The progress of copying what was stored before a policy or rule named the region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// What has arrived.
    pub copied_bytes: u64,
    /// All that is to be copied: an estimate while the bucket is still searched.
    pub total_bytes: u64,
    /// At the average speed so far; `None` before anything has arrived.
    pub left_seconds: Option<u64>,
}

/// How long a bucket has missed its recovery point objective in a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedObjective {
    /// The region.
    pub region: Region,
    /// The bucket's name.
    pub bucket: String,
    /// The minutes in which a copy was overdue, since the bucket was made.
    pub minutes: u64,
}

/// What happens to writes that would wait for a region that is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// They fail as long as the region does not take them.
    Stop,
    /// They are acknowledged without it, and it is owed their bytes.
    Continue,
}

/// Where the count of lost versions stops. Every scrape of the metrics counts them.
pub const MOST_LOST_COUNTED: u64 = 10_000;

/// When a region gets copies of a policy's objects, and how many.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandRule {
    /// The region.
    pub region: Region,
    /// How many reads in the region cause a copy, or [`DemandRule::NEVER`].
    pub reads: u32,
    /// The most bytes of such copies, without parity.
    pub budget_bytes: u64,
}

impl DemandRule {
    /// The highest value of `reads`.
    pub const MAX_READS: u32 = 1000;
    /// The value of `reads` that leaves the whole budget to pins.
    pub const NEVER: u32 = 0;
}

/// How far a pin is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PinState {
    /// Its objects are being counted.
    #[default]
    Listing,
    /// The region does not have all of them yet.
    Copying,
    /// The region has all of them.
    Ready,
    /// They don't fit into the budget. It continues if that changes.
    OverBudget,
    /// The region has all that were not lost with another region.
    Lost,
    /// The region has all but those that keep being replaced before they arrive.
    Changing,
}

impl PinState {
    /// Its name in responses.
    #[must_use]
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

/// A prefix that is kept in a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinStatus {
    /// The bucket.
    pub bucket: String,
    /// The region.
    pub region: Region,
    /// The prefix.
    pub prefix: String,
    /// Tells apart the pins of several jobs on one prefix. It may be empty.
    pub name: String,
    /// When it is released, unless it is renewed.
    pub expires_ms: u64,
    /// Its state.
    pub state: PinState,
    /// The objects that were found.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The bytes that are known to be in the region.
    pub ready_bytes: u64,
    /// The bytes that it needs of the budget for copies on demand.
    pub needed_bytes: u64,
}

impl PinStatus {
    /// How long a pin lasts unless its request says otherwise.
    pub const DEFAULT_SECONDS: u64 = 7 * 24 * 3600;
    /// The longest time between two renewals.
    pub const MAX_SECONDS: u64 = 365 * 24 * 3600;
}

/// Selects the objects that meet all its conditions. The default selects all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ObjectFilter {
    /// Keys that begin with this.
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
