//! Operator settings for drives and background workers.
//!
//! A drive's health is observed, but its duty (whether it should be used) is set by an operator and
//! stored here. A safe removal has three steps. First *drain* the drive, so that placement skips it
//! and its fragments are moved away. Then count the placements that still name it. Finally *remove*
//! it.

pub(crate) mod commands;
mod methods;
pub(crate) mod queries;
pub(crate) mod registration;

use holdfast_types::{Drive, DriveId};
use serde::{Deserialize, Serialize};

/// The role that the operator gave a drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriveDuty {
    /// The drive stores fragments and accepts new ones.
    InUse,
    /// The drive accepts no new fragments, and its fragments are moved to other drives.
    Draining,
    /// The drive has permanently left the store. Its id is never reused.
    Removed,
}

impl DriveDuty {
    /// Returns the name that is shown to users and programs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InUse => "in-use",
            Self::Draining => "draining",
            Self::Removed => "removed",
        }
    }
}

/// The record of a current or former drive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriveRecord {
    /// The drive's id.
    pub id: DriveId,
    /// The drive's last observed state, or `None` if only its number is known.
    pub drive: Option<Drive>,
    /// The role that the operator gave the drive.
    pub duty: DriveDuty,
    /// When the drive got this duty.
    pub since_ms: u64,
}

/// The range of transaction ids that were running at one moment.
///
/// A transaction that begins later sees all commits from before that moment. So once the
/// transactions in this range have ended, no transaction acts on data from before that moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Running {
    /// All transactions below this one had ended.
    pub(crate) oldest: u64,
    /// The id of the query's own transaction. All transactions that had begun are below it.
    pub(crate) next: u64,
}

impl Running {
    /// Returns whether all transactions that were running at `earlier` have ended.
    pub const fn are_later_than(self, earlier: Self) -> bool {
        self.oldest >= earlier.next
    }
}

/// Totals of the fragments that placements assign to a drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DriveFragmentTotals {
    /// Fragments of live blobs, of any generation.
    pub fragments: u64,
    /// Total size of those fragments.
    pub bytes: u64,
}

/// The operator's settings for all background workers with one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerSettings {
    /// The workers' name.
    pub name: String,
    /// The share of the time that they may work, in percent. `None` means the default.
    pub pace_percent: Option<u8>,
    /// Whether the workers are paused.
    pub paused: bool,
}

/// A change of [`WorkerSettings`]. `None` keeps the stored value, which another process may just have
/// set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerSettingsChange {
    /// The workers' name.
    pub name: String,
    /// The new share of the time that the workers may work, in percent, or 0 for the default.
    pub pace_percent: Option<u8>,
    /// Whether to pause or to resume.
    pub paused: Option<bool>,
}
