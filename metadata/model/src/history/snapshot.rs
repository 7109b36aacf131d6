//! A snapshot and its copies in regions, and the states of restores and forks. A *fork* is a bucket
//! that inherits the objects of a past state of another bucket, its *base*.

use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use crate::history::point::SnapshotName;

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The snapshot's name.
    pub name: SnapshotName,
    /// The number of the snapshot's cut (a consistent state of the bucket). Later states have
    /// higher numbers.
    pub cut: u64,
    /// When the snapshot's state was fixed. The snapshot contains no write that began later.
    pub taken_ms: u64,
    /// The time until which the snapshot can't be deleted.
    pub locked_until_ms: Option<u64>,
    /// The interval of the schedule that took the snapshot, if any.
    pub every_seconds: Option<u64>,
    /// The regions that get a copy of the snapshot.
    pub copies: Vec<SnapshotCopy>,
}

/// A snapshot's copy in one region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotCopy {
    /// The region.
    pub region: Region,
    /// When the region was found to have all the snapshot's data.
    pub complete_ms: Option<u64>,
}

/// The state of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreState {
    /// The `history` worker is restoring keys.
    Running,
    /// The restore has processed every change.
    Done,
    /// An operator stopped the restore. Keys that were already restored stay restored.
    Cancelled,
}

/// The state of a fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForkState {
    /// The fork inherits objects from its base.
    Attached,
    /// The worker is copying the metadata of the inherited objects.
    Detaching,
    /// The fork is now an ordinary bucket, and the worker is removing its remaining fork records.
    Detached,
    /// The worker is deleting the fork's objects, and then the bucket.
    Deleting,
}
