//! Computes how many bytes each drive should hold, and which fragments to move to get there.
//!
//! Rebalancing takes two passes over the placements. In the first, [`DriveUsage`] counts the bytes
//! on each drive. It also computes how much each zone and node could hold without making any blob
//! less evenly spread (`occupancy.rs`). Within these limits, all drives should be filled to the
//! same fraction of their capacity. That defines each drive's *share* (`shares.rs`). In the second
//! pass, [`BalancePlan`] chooses the moves.
//!
//! Only drives that differ from their share by 10 % or more are corrected. Other drives give or
//! take fragments only as those corrections need. New writes even out the rest, because they prefer
//! drives with free space. Adding a node to a large cluster therefore moves only that node's share.
//! No drive is filled beyond its share, so rebalancing terminates. A blob that is in fewer zones or
//! nodes than it could be is *misplaced*. It is left to the `spread` task (`spread.rs`), and is
//! counted on the drives where that task will put it.
//!
//! The time to decide on a blob grows with its number of fragments, not with the number of drives.
//! Each drive class is balanced separately, so no fragment moves to another class.

mod occupancy;
mod pool;
mod shares;
mod targets;
mod tree;

use holdfast_types::{BlobLocation, Drive, DriveId};

use self::pool::{PoolPlan, PoolUsage};
use crate::placement::pools::Pools;
use crate::placement::spread::FragmentMove;

/// The bytes that placements occupy on each drive.
#[derive(Debug)]
pub struct DriveUsage(Pools<PoolUsage>);

impl DriveUsage {
    /// Starts with zero bytes on each of these drives.
    pub fn of(drives: &[Drive]) -> Self {
        Self(Pools::new(drives, PoolUsage::of))
    }

    /// Counts the fragments of a blob.
    pub fn count(&mut self, location: &BlobLocation) {
        let bytes = location.placement.layout.fragment_len(location.len);
        self.count_bytes(location, bytes);
    }

    /// Counts a set of blobs that share the drives of `location` and together have `bytes` on each
    /// drive.
    pub fn count_bytes(&mut self, location: &BlobLocation, bytes: u64) {
        if let Some(pool) = self.0.of_mut(&location.placement) {
            pool.count_bytes(location, bytes);
        }
    }

    /// Creates the plan. A drive that deviates from its share by less than `min_deviation_bytes` is not
    /// corrected.
    pub fn plan(self, min_deviation_bytes: u64) -> BalancePlan {
        BalancePlan(self.0.map(|pool| pool.plan(min_deviation_bytes)))
    }

    /// Returns the bytes of misplaced fragments, which are left to the `spread` task.
    pub fn waiting_bytes(&self) -> u64 {
        self.0.all().map(PoolUsage::waiting_bytes).sum()
    }

    /// Returns whether the `spread` task has more than a tenth of a pool's bytes to move, such as
    /// after a zone was added. The shares are then unreliable until that task finishes.
    pub fn waits_for_spread(&self) -> bool {
        self.0.all().any(PoolUsage::waits_for_spread)
    }
}

/// Chooses the fragment moves that bring drives to their shares. It assumes that every move it
/// returns is carried out.
#[derive(Debug)]
pub struct BalancePlan(Pools<PoolPlan>);

impl BalancePlan {
    /// Returns the number of bytes that must move, or 0 if no drive is far from its share.
    pub fn wanted_bytes(&self) -> u64 {
        self.0.all().map(PoolPlan::wanted_bytes).sum()
    }

    /// Returns the largest deviation of a drive from its share, in thousandths of that share.
    pub fn worst_permille(&self) -> u64 {
        let each = self.0.all().map(PoolPlan::worst_permille);
        each.max().unwrap_or_default()
    }

    /// Stops choosing a drive as a target, because it currently accepts no writes.
    pub fn close(&mut self, drive: DriveId) {
        if let Some(pool) = self.0.of_drive_mut(drive) {
            pool.close(drive);
        }
    }

    /// Returns the moves for the next blob. Moves are distributed evenly over the pass, so that a
    /// new drive does not receive only the oldest blobs.
    pub fn moves(&mut self, location: &BlobLocation) -> Vec<FragmentMove> {
        let bytes = location.placement.layout.fragment_len(location.len);
        self.moves_of_bytes(location, bytes)
    }

    /// Returns the moves for a set of blobs that share the drives of `location` and together have
    /// `bytes` on each drive. The blobs move together, and only to a drive that is at least `bytes`
    /// below its share.
    pub fn moves_of_bytes(&mut self, location: &BlobLocation, bytes: u64) -> Vec<FragmentMove> {
        match self.0.of_mut(&location.placement) {
            Some(pool) => pool.moves_of_bytes(location, bytes),
            None => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;
