//! Copies on demand: a region gets its own copy of a blob that is often read there, within a byte
//! budget.
//!
//! Gateways count reads in memory and send a [`ReadReport`] every [`REPORT_INTERVAL`]. The region's
//! copy worker adds the reports up, drops the least recently read copies, and queues new ones like
//! any other copy. Unlike a copy on demand, a full copy is required by a policy and is never
//! dropped. See ADR 21.

mod commands;
mod methods;
mod queries;
pub(crate) mod table;

use std::time::Duration;

pub use holdfast_model::regions::DemandRule;
use holdfast_types::{BlobId, BlobLocation, Region};

use crate::model::BucketId;

/// How often a gateway reports its reads.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The id under which pending copies on demand are queued. No bucket has it, so they count towards
/// no bucket's backlog.
pub const DEMAND_QUEUE: BucketId = BucketId(0);

/// A number of reads in millionths: a range counts as its share of the blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ReadCount(pub(crate) u32);

const ONE_READ: u32 = 1_000_000;
const _: () = assert!(DemandRule::MAX_READS < u32::MAX / ONE_READ);

impl ReadCount {
    /// Creates a count of `reads` complete reads.
    pub const fn whole(reads: u32) -> Self {
        Self(reads.saturating_mul(ONE_READ))
    }

    /// Counts a read of `bytes` out of `len`. Rounds up, so that the ranges of a download add up to
    /// at least one read.
    pub fn of_range(bytes: u64, len: u64) -> Self {
        let share = (u128::from(bytes) * u128::from(ONE_READ)).div_ceil(len.max(1).into());
        Self(share.min(ONE_READ.into()) as u32)
    }

    /// Returns the sum, which saturates above [`DemandRule::MAX_READS`].
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

/// The blobs that one gateway has read in one interval, in the buckets of one policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadReport {
    /// The policy's name.
    pub policy: String,
    /// When the interval ended.
    pub made_ms: u64,
    /// Each blob with its count of reads from other regions. The count is zero if the gateway's own
    /// region has the blob.
    pub reads: Vec<(BlobId, ReadCount)>,
}

/// The copies on demand of one policy in one region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DemandUsage {
    /// The region.
    pub region: Region,
    /// The policy's name. It may have been deleted.
    pub policy: String,
    /// `None` if the policy has no rule for the region any more: the remaining copies are to be
    /// dropped.
    pub rule: Option<DemandRule>,
    /// Number of copies, including pending copies.
    pub blobs: u64,
    /// Total size of those copies.
    pub bytes: u64,
    /// Number of copies that are queued or being transferred.
    pub pending: u64,
    /// Number of copies dropped so far.
    pub dropped: u64,
    /// Whether the policy also requires full copies in the region, and the scan of its existing
    /// objects has not finished. That scan may turn some of these cached copies into full copies.
    pub awaits_backfill: bool,
    /// Whether some copies wait to be dropped because the pin (an operator's request to keep a
    /// prefix in the region) that kept them was released.
    pub has_released: bool,
}

impl DemandUsage {
    /// Returns the budget, or 0 if there is no rule.
    pub fn budget_bytes(&self) -> u64 {
        self.rule.as_ref().map_or(0, |rule| rule.budget_bytes)
    }
}

/// A copy on demand, as a candidate for being dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColdCopy {
    /// The blob.
    pub blob: BlobId,
    /// Its length.
    pub len: u64,
    /// The last read that is recorded in the metadata.
    pub read_ms: u64,
    /// The blob's undamaged full copies in regions that are not declared down. Empty while this
    /// copy is pending or is being promoted to a full copy.
    pub full_copies: Vec<BlobLocation>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_of_a_download_count_as_one_read() {
        let len = 1_000_003;
        let ranges = (0..len).step_by(7001).map(|at| (len - at).min(7001));
        let counts = ranges.map(|bytes| ReadCount::of_range(bytes, len));
        let sum = counts.fold(ReadCount::default(), ReadCount::plus);
        assert!((ReadCount::whole(1)..ReadCount::whole(2)).contains(&sum));
        assert_eq!(ReadCount::of_range(u64::MAX, u64::MAX), ReadCount::whole(1));
    }
}
