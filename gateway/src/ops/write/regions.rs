//! Waits until other regions have data that is already stored here or elsewhere, before a copy, a
//! multipart upload or an atomic group of writes makes it visible.
//!
//! The *commit mode* says which regions must have a write before it is acknowledged. Missing copies
//! are queued for the replication task. If they don't arrive in time, the write fails with a 503
//! that names the region, and nothing becomes visible. It never falls back to a weaker mode.

use std::time::Duration;

use holdfast_metadata::model::Bucket;
use holdfast_metadata::regions::{CommitRequirement, StoredBytes};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_types::Region;
use tokio::time::Instant;

use super::plan::WritePlan;
use crate::ops::Handler;
use crate::ops::error::{Target, provoked};

impl Handler {
    /// Fails if the bucket's data may be stored only in other regions.
    pub(crate) fn check_region(&self, bucket: &Bucket) -> Result<(), S3Error> {
        let local_region = self.metadata.region();
        if bucket.admits(local_region) {
            return Ok(());
        }
        let names: Vec<&str> = bucket.regions.iter().map(Region::as_str).collect();
        let names = names.join(", ");
        let message = format!(
            "This bucket is confined to {names}, and this endpoint is in {local_region}. Use an endpoint in {names}."
        );
        Err(S3Error::message(ErrorCode::AccessDenied, message).with("Regions", names))
    }

    /// Waits until the regions that the plan requires have the data that is about to become a
    /// version in `bucket`.
    pub(crate) async fn await_regions(
        &self,
        plan: &WritePlan,
        bucket: &Bucket,
        bytes: StoredBytes,
        target: Target<'_>,
    ) -> Result<(), S3Error> {
        match plan.requirement(bytes, self.metadata.region()) {
            Some(requirement) => {
                self.await_requirements(vec![requirement], bucket, target)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Like `await_regions`, for many objects. They are copied concurrently and share one deadline.
    pub(crate) async fn await_requirements(
        &self,
        mut unmet: Vec<CommitRequirement>,
        bucket: &Bucket,
        target: Target<'_>,
    ) -> Result<(), S3Error> {
        let deadline = Instant::now() + COPY_TIMEOUT;
        let mut is_queued = false;
        loop {
            unmet = self
                .metadata
                .unmet_requirements(unmet)
                .await
                .map_err(|e| target.error(e))?;
            let Some(CommitRequirement {
                regions,
                least: min_copies,
                ..
            }) = unmet.first()
            else {
                return Ok(());
            };
            if !is_queued {
                let queued = self.metadata.queue_awaited_copies(bucket.id, &unmet);
                queued.await.map_err(|e| target.error(e))?;
                is_queued = true;
            }
            if Instant::now() >= deadline {
                let names: Vec<&str> = regions.iter().map(Region::as_str).collect();
                return Err(provoked(format!(
                    "The commit mode requires the data in {min_copies} of the regions {}, and it is still being \
                     copied. Please retry.",
                    names.join(", ")
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// How long a request waits for its data to be copied.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
