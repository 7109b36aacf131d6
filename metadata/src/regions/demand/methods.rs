//! The handle's methods for copies on demand. A *copy on demand* is a region's cached copy of a
//! blob. It can be evicted, unlike the *full copy* that a policy requires. See
//! [`crate::regions::demand`].

use std::collections::{BTreeMap, BTreeSet};

use holdfast_macros::boxed;
use holdfast_types::{BlobId, Region};

use super::queries;
use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, run_query, unpack_blob};
use crate::regions::demand::ColdCopy;

/// Copies on demand in this handle's region. All of these methods fail with `Unavailable` or
/// `Database` if the database cannot be queried.
impl Metadata {
    /// Up to `limit` copies of a policy, the oldest recorded read first.
    #[boxed]
    pub async fn coldest_copies(&self, policy: &str, limit: usize) -> Result<Vec<ColdCopy>> {
        let limit = limit.min(MAX_ROWS);
        let packed = run_query!(self.reader, queries::coldest(self.region(), policy, limit))?;
        let mut copies = Vec::with_capacity(packed.len());
        for (mut copy, placements) in packed {
            for placement in &placements {
                match self.named(|numbers| unpack_blob(numbers, placement)).await {
                    // One damaged row must not hold up the other copies.
                    Err(MetadataError::Corrupt(_)) => {}
                    placement => copy.full_copies.push(placement?),
                }
            }
            copies.push(copy);
        }
        Ok(copies)
    }

    /// Records later reads of copies, which moves them back in [`Metadata::coldest_copies`].
    #[boxed]
    pub async fn record_copy_reads(&self, read_ms: BTreeMap<BlobId, u64>) -> Result<()> {
        if read_ms.is_empty() {
            return Ok(());
        }
        self.record_reads(read_ms).await
    }

    /// Queues those of `blobs` that need a copy and fit into the policy's budget.
    ///
    /// # Errors
    /// The call is safe to repeat.
    #[boxed]
    pub async fn queue_demand_copies(
        &self,
        policy: &str,
        budget_bytes: u64,
        blobs: BTreeSet<BlobId>,
    ) -> Result<()> {
        if blobs.is_empty() {
            return Ok(());
        }
        self.queue_within_budget(policy, budget_bytes, blobs).await
    }

    /// Drops copies of a policy, and returns their number. A copy is dropped only if the region
    /// that `holders` names for it has an undamaged full copy.
    ///
    /// # Errors
    /// The call is safe to repeat.
    #[boxed]
    pub async fn drop_demand_copies(
        &self,
        policy: &str,
        holders: BTreeMap<BlobId, Region>,
    ) -> Result<u64> {
        if holders.is_empty() {
            return Ok(0);
        }
        self.drop_copies(policy, holders).await
    }
}
