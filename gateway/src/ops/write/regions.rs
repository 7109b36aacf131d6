//! Stores data in the other regions that must have it before a write is acknowledged.
//!
//! If the commit mode can't be met, the write fails with a 503 that names the region, and nothing
//! becomes visible. It never falls back to a weaker mode.

use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use holdfast_erasure::{MultiRegionPutError, PutError, PutSpec, Receipt};
use holdfast_metadata::model::Bucket;
use holdfast_metadata::regions::{CommitRequirement, StoredBytes};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_types::{BlobId, Region};
use tokio::time::Instant;

use super::Unpublished;
use super::plan::WritePlan;
use crate::metrics::PutFailure;
use crate::ops::Handler;
use crate::ops::error::{Target, provoked, put_error};
use crate::outcomes::RegionFailed;

impl Handler {
    /// Fails if the bucket is confined to other regions.
    pub(crate) fn check_region(&self, bucket: &Bucket) -> Result<(), S3Error> {
        let own = self.metadata.region();
        if bucket.admits(own) {
            return Ok(());
        }
        let names: Vec<&str> = bucket.regions.iter().map(Region::as_str).collect();
        let names = names.join(", ");
        let message = format!(
            "This bucket is confined to {names}, and this endpoint is in {own}. Use an endpoint in {names}."
        );
        Err(S3Error::message(ErrorCode::AccessDenied, message).with("Regions", names))
    }

    /// Writes a body durably to this region and to the other regions that must have it before it is
    /// published.
    pub(crate) async fn put(
        &self,
        plan: &WritePlan,
        len: u64,
        body: impl Stream<Item = Result<Bytes, S3Error>> + Send,
    ) -> Result<(Receipt, Vec<Receipt>), (PutFailure, S3Error)> {
        let policy = &plan.policy;
        let (blob, here) = (BlobId::generate(), self.metadata.region());
        let in_region = |region: &Region| PutSpec::new(blob, len, policy.scheme_in(region, len));
        let own = in_region(here);
        let (mut others, least) = plan.awaited(here);
        if least == 0 {
            return match self.blobs.put(own, body).await {
                Ok(receipt) => Ok((receipt, Vec::new())),
                Err(error) => Err(self.give_up(error, &[])),
            };
        }
        // Prefer regions that can accept the write now, and among those the nearest.
        others.sort_by_cached_key(|region| {
            let is_unable = self.blobs.choose(&in_region(region)).is_err();
            (is_unable, self.blobs.round_trip(region))
        });
        let others = others.iter().take(least).map(in_region);
        let specs = std::iter::once(own).chain(others).collect();
        match self.blobs.put_together(specs, body).await {
            Ok(mut receipts) => {
                let others = receipts.split_off(1);
                match receipts.pop() {
                    Some(receipt) => Ok((receipt, others)),
                    None => Err(self.give_up(PutError::Empty, &others)),
                }
            }
            Err(MultiRegionPutError {
                region,
                error,
                left,
            }) => {
                let is_elsewhere = region != *here && !is_of_body(&error);
                let why = error.to_string();
                let (failure, error) = self.give_up(error, &left);
                match is_elsewhere {
                    true => Err((failure, not_in(&region, &why))),
                    false => Err((failure, error)),
                }
            }
        }
    }

    /// Discards the fragments that a failed write left behind, and converts its error.
    fn give_up(&self, error: PutError<S3Error>, left: &[Receipt]) -> (PutFailure, S3Error) {
        let lost = match &error {
            PutError::Quorum(lost) => Unpublished::left_by(lost),
            _ => None,
        };
        let left = left.iter().map(Unpublished::of);
        self.discard(lost.into_iter().chain(left).reduce(Unpublished::and));
        put_error(error)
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
        match plan.promise(bytes, self.metadata.region()) {
            Some(promise) => self.await_promises(vec![promise], bucket, target).await,
            None => Ok(()),
        }
    }

    /// Like `await_regions`, for many objects. They are copied concurrently and share one deadline.
    pub(crate) async fn await_promises(
        &self,
        mut open: Vec<CommitRequirement>,
        bucket: &Bucket,
        target: Target<'_>,
    ) -> Result<(), S3Error> {
        let deadline = Instant::now() + PATIENCE;
        let mut is_owed = false;
        loop {
            open = self
                .metadata
                .unkept(open)
                .await
                .map_err(|e| target.error(e))?;
            let Some(CommitRequirement { regions, least, .. }) = open.first() else {
                return Ok(());
            };
            if !is_owed {
                let owed = self.metadata.owe_early(bucket.id, &open);
                owed.await.map_err(|e| target.error(e))?;
                is_owed = true;
            }
            if Instant::now() >= deadline {
                let names: Vec<&str> = regions.iter().map(Region::as_str).collect();
                return Err(provoked(format!(
                    "The commit mode requires the data in {least} of the regions {}, and it is still being \
                     copied. Please retry.",
                    names.join(", ")
                )));
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
}

const fn is_of_body(error: &PutError<S3Error>) -> bool {
    matches!(
        error,
        PutError::Body(_) | PutError::LengthMismatch { .. } | PutError::Busy(_)
    )
}

/// Returns the 503 error for a required region that is unavailable. `cause` names drives and hosts,
/// so it goes only to the log.
fn not_in(region: &Region, cause: &str) -> S3Error {
    let message = format!(
        "Region {region} is unavailable for writes, and the commit mode requires a copy there. Please retry later."
    );
    S3Error::message(ErrorCode::ServiceUnavailable, message)
        .because(RegionFailed(format!("region {region}: {cause}")))
}

/// How long a request waits for its data to be copied.
const PATIENCE: Duration = Duration::from_secs(20);
const ASK_EVERY: Duration = Duration::from_millis(200);
