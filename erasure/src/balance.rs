//! How full each drive should be, and which fragments move to get there.
//!
//! A [`DriveUsage`] counts every placement once: what each drive holds, and how much each zone and node
//! could hold without any blob lying closer together (`occupancy.rs`). Within these limits all drives should
//! be equally full by fraction of their capacity: that gives each its share (`shares.rs`). The
//! [`BalancePlan`] is then shown every placement again and names the moves.
//!
//! Only a drive that is a tenth or more from its share is brought to it. The others give or take what
//! that needs, and are left to new writes, which go where room is. So a node that joins a large cluster
//! costs its own share, and not the small differences of all other drives too. No drive is filled past its share,
//! so moves come to an end. Blobs that lie too close together are left to the worker `spread`, and counted
//! where it will put them.
//!
//! The time to decide on a blob grows with its number of fragments, not with the number of drives.
//! Each drive class is balanced by itself: no fragment moves to another class.

mod occupancy;
mod pool;
mod shares;
mod takers;
mod tree;

use holdfast_types::{BlobLocation, Drive, DriveId};

use self::pool::{PoolPlan, PoolUsage};
use crate::pools::Pools;
use crate::spread::BetterPlace;

/// What placements have on each drive.
#[derive(Debug)]
pub struct DriveUsage(Pools<PoolUsage>);

impl DriveUsage {
    /// Nothing on any of these drives yet.
    #[must_use]
    pub fn of(drives: &[Drive]) -> Self {
        Self(Pools::new(drives, PoolUsage::of))
    }

    /// Counts the fragments of a blob.
    pub fn count(&mut self, location: &BlobLocation) {
        let bytes = location.placement.layout.fragment_len(location.len);
        self.count_bytes(location, bytes);
    }

    /// Counts many blobs on the drives of `location`, which together have `bytes` on each of these drives.
    pub fn count_bytes(&mut self, location: &BlobLocation, bytes: u64) {
        if let Some(pool) = self.0.of_mut(&location.placement) {
            pool.count_bytes(location, bytes);
        }
    }

    /// What is to be moved. A drive that is less than `least_bytes` from its share is not far from it.
    #[must_use]
    pub fn plan(self, least_bytes: u64) -> BalancePlan {
        BalancePlan(self.0.map(|pool| pool.plan(least_bytes)))
    }

    /// Bytes that lie too close together now, and are left to the worker `spread`.
    #[must_use]
    pub fn waiting_bytes(&self) -> u64 {
        self.0.all().map(PoolUsage::waiting_bytes).sum()
    }

    /// Whether so much is left to `spread` that shares mean little before it is done, as after a zone was added.
    #[must_use]
    pub fn waits_for_spread(&self) -> bool {
        self.0.all().any(PoolUsage::waits_for_spread)
    }
}

/// Which fragments move so that drives come to their shares. It takes what it has named for moved.
#[derive(Debug)]
pub struct BalancePlan(Pools<PoolPlan>);

impl BalancePlan {
    /// Bytes that have to move; 0 if no drive is far from its share.
    #[must_use]
    pub fn wanted_bytes(&self) -> u64 {
        self.0.all().map(PoolPlan::wanted_bytes).sum()
    }

    /// How far the drive that is furthest from its share is from it, in thousandths.
    #[must_use]
    pub fn worst_permille(&self) -> u64 {
        let each = self.0.all().map(PoolPlan::worst_permille);
        each.max().unwrap_or_default()
    }

    /// Gives a drive no more: it takes no writes now.
    pub fn close(&mut self, drive: DriveId) {
        if let Some(pool) = self.0.of_drive_mut(drive) {
            pool.close(drive);
        }
    }

    /// The moves of the next blob. Those of all blobs are spread evenly over the walk, so that a new drive
    /// does not get just the oldest.
    pub fn moves(&mut self, location: &BlobLocation) -> Vec<BetterPlace> {
        let bytes = location.placement.layout.fragment_len(location.len);
        self.moves_of_bytes(location, bytes)
    }

    /// The moves of many blobs on the drives of `location`, which together have `bytes` on each of these drives.
    /// They all move alike, and only to a drive that lacks at least `bytes`.
    pub fn moves_of_bytes(&mut self, location: &BlobLocation, bytes: u64) -> Vec<BetterPlace> {
        match self.0.of_mut(&location.placement) {
            Some(pool) => pool.moves_of_bytes(location, bytes),
            None => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;
