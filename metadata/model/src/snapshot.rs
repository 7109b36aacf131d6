//! A snapshot and its copies in regions.

use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use crate::point::SnapshotName;

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// Its name.
    pub name: SnapshotName,
    /// Its cut's number. A later state of the bucket has a higher one.
    pub cut: u64,
    /// When its cut was confirmed. It has no write that began later.
    pub taken_ms: u64,
    /// Until then it can't be deleted.
    pub locked_until_ms: Option<u64>,
    /// The interval of the schedule that took it.
    pub every_seconds: Option<u64>,
    /// The regions that it names.
    pub copies: Vec<SnapshotCopy>,
}

/// A snapshot in a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotCopy {
    /// The region.
    pub region: Region,
    /// When the region was found to have all its bytes.
    pub complete_ms: Option<u64>,
}

/// The state of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreState {
    /// The worker `history` is working on it.
    Running,
    /// It has examined every change.
    Done,
    /// An operator stopped it. The keys that it had restored stay so.
    Cancelled,
}

/// The state of a fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForkState {
    /// It inherits objects.
    Attached,
    /// The worker is copying their metadata.
    Detaching,
    /// It is an ordinary bucket, and the worker is removing its last rows as a fork.
    Detached,
    /// The worker is removing its objects, and then the bucket.
    Deleting,
}
