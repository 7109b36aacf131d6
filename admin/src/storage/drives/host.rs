//! The interface to the host of the drives, which is either this process or a set of storage nodes.
//!
//! A *drain* moves all fragments off a drive. A *scrub* reads all of its blocks to check their
//! checksums.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_admin_api::storage::drives::AddDrive;
use holdfast_macros::boxed;
use holdfast_storage_node::disk::Space;
use holdfast_storage_node::{DriveStats, FileStoreFolder, ScrubProgress};
use holdfast_types::{Drive, DriveClass, DriveId, FileStore};

use crate::maintenance::orders::CommandError;

/// The drive ids, folders and file systems that a new drive must not reuse.
#[derive(Debug, Clone, Default)]
pub struct ExistingDrives {
    /// Every drive that the store has or had.
    pub known: BTreeSet<DriveId>,
    /// The drives that were removed from the store.
    pub removed: BTreeSet<DriveId>,
    /// The drives whose folders and file systems are in use.
    pub others: Vec<Drive>,
    /// The drive that the new drive replaces.
    pub replaced: Option<DriveId>,
    /// Whether the metadata was restored or rolled back, so that the store may have drives that are
    /// not in `known`.
    pub is_incomplete: bool,
}

/// The operations that change the set of drives, and the information that only the drives' machine
/// has.
#[boxed]
pub trait DriveHost: Send + Sync + 'static {
    /// Reloads the set of drives, which another process may just have changed.
    async fn reload(&self) {}

    /// Checks immediately whether the drives are still present, if the host supports that.
    async fn check_drives(&self) {}

    /// Returns the number of disks that hold `drives`, or `None` if no two drives are known to
    /// share a disk.
    fn shared_disks(&self, drives: &[Drive]) -> Option<usize> {
        let surplus = self.surplus_drives(drives);
        (surplus > 0).then(|| drives.len().saturating_sub(surplus).max(1))
    }

    /// Returns the number of `drives` minus the number of disks that hold them.
    fn surplus_drives(&self, drives: &[Drive]) -> usize;

    /// Returns the drives in their current state.
    fn drives(&self) -> Vec<Drive>;

    /// Returns the capacity and free space of the drives' file systems, counting each file system
    /// once. `drives` must list all drives.
    fn space(&self, drives: &[Drive]) -> Space;

    /// Returns the free bytes of each node's drives, counting each file system once.
    fn free_by_node(&self) -> BTreeMap<String, u64>;

    /// Formats a folder as a drive, or reuses a drive that was formatted there but never recorded.
    async fn make(&self, new: &AddDrive, existing: ExistingDrives) -> Result<Drive, CommandError>;

    /// Starts to use a drive that was formatted and recorded.
    async fn open(&self, drive: &Drive) -> Result<(), CommandError>;

    /// Stops using a drive that is recorded as removed. Its files are left untouched.
    async fn close(&self, drive: DriveId);

    /// Stops or resumes placing new fragments on a drive.
    fn set_draining(&self, drive: DriveId, is_draining: bool);

    /// Applies the class that was just recorded for a drive.
    async fn set_class(&self, drive: DriveId, class: DriveClass);

    /// Starts a scrub cycle on every drive.
    async fn request_scrub(&self) -> Result<(), CommandError>;

    /// Returns each drive's counters and scrub progress.
    async fn stats(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)>;

    /// Returns each drive's store of small files in the given folder. The stores are for threads
    /// that may block.
    fn file_stores(&self, _: FileStoreFolder) -> Vec<Arc<dyn FileStore>> {
        Vec::new()
    }
}
