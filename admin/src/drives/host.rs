//! Who has the drives: this process, or storage nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_admin_api::drives::AddDrive;
use holdfast_storage_node::disk::Space;
use holdfast_storage_node::{DriveStats, ScrubProgress, ShelfFolder};
use holdfast_types::{Drive, DriveClass, DriveId, Shelf};

use crate::orders::NotDone;

/// What a new drive must not be.
#[derive(Debug, Clone, Default)]
pub struct Taken {
    /// Every drive that the store has or had.
    pub known: BTreeSet<DriveId>,
    /// Drives that it had.
    pub removed: BTreeSet<DriveId>,
    /// Drives whose folders and file systems are taken.
    pub others: Vec<Drive>,
    /// The drive that the new one replaces.
    pub replaced: Option<DriveId>,
    /// Whether the metadata has gone back in time, so that the store may have drives that are not in `known`.
    pub is_incomplete: bool,
}

/// What a change of the set of drives is done with, and what only the machine with the drives knows.
#[async_trait]
pub trait DriveHost: Send + Sync + 'static {
    /// Sees what another process may just have changed of the set.
    async fn see_changes(&self) {}

    /// Checks now whether the drives are still there, where that is possible.
    async fn check_drives(&self) {}

    /// The number of disks that these drives are on, if some are known to share one.
    fn shared_disks(&self, drives: &[Drive]) -> Option<usize> {
        let surplus = self.surplus_drives(drives);
        (surplus > 0).then(|| drives.len().saturating_sub(surplus).max(1))
    }

    /// How many more these drives are than the disks that they are on.
    fn surplus_drives(&self, drives: &[Drive]) -> usize;

    /// The drives as they are now.
    fn drives(&self) -> Vec<Drive>;

    /// The room on the file systems of `drives`, which are all there are, each counted once.
    fn space(&self, drives: &[Drive]) -> Space;

    /// Free bytes on the file systems of each node's drives, each counted once.
    fn free_by_node(&self) -> BTreeMap<String, u64>;

    /// Makes a drive of a folder, or takes up one that was made of it and never recorded.
    async fn make(&self, new: &AddDrive, taken: Taken) -> Result<Drive, NotDone>;

    /// Takes a drive into use that was made and is recorded.
    async fn open(&self, drive: &Drive) -> Result<(), NotDone>;

    /// Parts with a drive that is recorded as removed. Nothing on it is touched.
    async fn close(&self, drive: DriveId);

    /// Has a drive take nothing new, or take it again.
    fn set_draining(&self, drive: DriveId, is_draining: bool);

    /// Uses the class that was just recorded for a drive.
    async fn set_class(&self, drive: DriveId, class: DriveClass);

    /// Starts a scrub cycle on every drive.
    async fn request_scrub(&self) -> Result<(), NotDone>;

    /// Each drive's counters, and how far its scrub is.
    async fn stats(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)>;

    /// A folder of small files on each drive, for threads that may block.
    fn shelves(&self, _: ShelfFolder) -> Vec<Arc<dyn Shelf>> {
        Vec::new()
    }
}
