//! Decides whether a copy or a rename may reuse stored blobs. They must have the redundancy that a
//! PUT would give them.
//!
//! A blob is underprotected if it has less redundancy than the storage policy requires for the new
//! key. A copy then rewrites the data. A rename instead queues the blob for re-encoding by a
//! background task, and waits.

use std::ops::Range;
use std::time::Duration;

use holdfast_metadata::objects::protection::{QueueUnderprotected, UnderprotectedBlob, protects};
use holdfast_metadata::placement::reencode::BlobOwner;
use holdfast_s3::error::S3Error;
use holdfast_types::BlobLocation;
use tokio::time::{Instant, sleep};

use crate::ops::Handler;
use crate::ops::error::{Target, provoked};
use crate::ops::get::version::FoundObject;
use crate::ops::write::plan::WritePlan;

/// How long a rename waits for its object to be re-encoded.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(200);

impl Handler {
    /// Whether `range` of a version has the redundancy that `plan` requires, in every region that
    /// stores it. `found` must come from [`Self::find_to_share`].
    pub(crate) async fn is_protected(
        &self,
        plan: &WritePlan,
        found: &FoundObject,
        range: Range<u64>,
        target: Target<'_>,
    ) -> Result<bool, S3Error> {
        if range.is_empty() {
            return Ok(true);
        }
        // Most objects have one blob, which the lookup has returned.
        if let Some(first) = found.first.as_ref().filter(|it| range.end <= it.len) {
            return Ok(self.meets_redundancy(&first.blob, plan));
        }
        Ok(self
            .underprotected(plan, found, range, target)
            .await?
            .is_empty())
    }

    /// Makes sure that a version has the redundancy that `plan` requires. Queues its underprotected
    /// blobs for re-encoding, and waits for the result. `owner` describes the object after the
    /// rename, which determines the new layout.
    pub(super) async fn await_protection(
        &self,
        plan: &WritePlan,
        found: &FoundObject,
        owner: BlobOwner,
        target: Target<'_>,
    ) -> Result<(), S3Error> {
        let full_range = || 0..found.version.size;
        if self.is_protected(plan, found, full_range(), target).await? {
            return Ok(());
        }
        let underprotected_blobs = self
            .underprotected(plan, found, full_range(), target)
            .await?;
        let blobs = underprotected_blobs
            .into_iter()
            .map(|it| UnderprotectedBlob {
                blob: it.blob,
                region: it.placement.region,
                owner: owner.clone(),
            });
        let queued = self.metadata.queue_underprotected(QueueUnderprotected {
            blobs: blobs.collect(),
            are_owners_stored: false,
        });
        queued.await.map_err(|error| target.error(error))?;
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            sleep(POLL_EVERY).await;
            let underprotected_blobs = self
                .underprotected(plan, found, full_range(), target)
                .await?;
            if underprotected_blobs.is_empty() {
                return Ok(());
            }
        }
        Err(provoked(format!(
            "The policy {} requires more redundancy for the new key, and the object is still being re-encoded. \
             Please retry, or copy the object instead.",
            plan.policy.name
        )))
    }

    async fn underprotected(
        &self,
        plan: &WritePlan,
        found: &FoundObject,
        range: Range<u64>,
        target: Target<'_>,
    ) -> Result<Vec<BlobLocation>, S3Error> {
        let locations = self.metadata.placements_of_range(found.version.uid, range);
        let mut locations = locations.await.map_err(|error| target.error(error))?;
        locations.retain(|blob| !self.meets_redundancy(blob, plan));
        Ok(locations)
    }

    fn meets_redundancy(&self, blob: &BlobLocation, plan: &WritePlan) -> bool {
        let scheme = plan.policy.scheme_in(&blob.placement.region, blob.len);
        protects(&blob.placement, &scheme, &self.blobs.known_drives())
    }
}
