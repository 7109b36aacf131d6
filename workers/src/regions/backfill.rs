//! Backfill: finds the objects that were stored before a policy named this region, and queues their
//! copies.

use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::model::BucketId;
use tokio::time::Instant;

use crate::worker::WorkError;

/// The state of the backfill.
#[derive(Debug)]
pub(super) struct Backfill {
    checked_at: Option<Instant>,
    bucket: Option<BucketId>,
    /// Number of versions per transaction. Each may have thousands of parts.
    batch_size: usize,
}

impl Default for Backfill {
    fn default() -> Self {
        Self {
            checked_at: None,
            bucket: None,
            batch_size: MIN_BATCH,
        }
    }
}

impl Backfill {
    /// Returns whether the backfill may have more work now.
    pub(super) const fn has_more(&self) -> bool {
        self.bucket.is_some()
    }

    /// Runs one step of the backfill, if any is pending.
    pub(super) async fn step(&mut self, metadata: &Metadata) -> Result<(), WorkError> {
        if self
            .checked_at
            .is_none_or(|at| at.elapsed() >= POLL_INTERVAL)
        {
            self.checked_at = Some(Instant::now());
            if metadata.is_destination().await? {
                metadata.register_backfills().await?;
            }
        } else if self.bucket.is_none() {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            self.bucket = None;
            let sent = Instant::now();
            match metadata.continue_backfill(self.batch_size).await {
                Ok(bucket) => self.bucket = bucket,
                Err(error) => {
                    // The transaction may have timed out, so use smaller batches.
                    self.batch_size = (self.batch_size / 4).max(1);
                    return Err(error.into());
                }
            }
            self.batch_size = match self.bucket.is_some() && sent.elapsed() < SLOW_TRANSACTION {
                true => (self.batch_size * 2).min(MAX_BATCH),
                false => (self.batch_size / 2)
                    .max(MIN_BATCH)
                    .min(self.batch_size * 2),
            };
            if self.bucket.is_none() || began.elapsed() >= STEP_TIME {
                return Ok(());
            }
        }
    }
}

/// Interval between checks for changed policies.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Initial batch size. A transaction takes a second if the database is 100 ms away, so batches grow
/// until one takes [`SLOW_TRANSACTION`].
const MIN_BATCH: usize = 100;
const MAX_BATCH: usize = 1600;
const SLOW_TRANSACTION: Duration = Duration::from_secs(3);
/// How long one step keeps queueing. The copies themselves continue meanwhile.
const STEP_TIME: Duration = Duration::from_millis(200);
