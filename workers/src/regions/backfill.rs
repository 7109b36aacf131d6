//! Backfill: finds the objects that were stored before a policy named this region, and queues their
//! copies.

use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::model::BucketId;
use tokio::time::Instant;

use crate::worker::WorkError;

/// The state of the backfill.
#[derive(Debug)]
pub(super) struct Search {
    looked: Option<Instant>,
    bucket: Option<BucketId>,
    /// Number of versions per transaction. Each may have thousands of parts.
    at_once: usize,
}

impl Default for Search {
    fn default() -> Self {
        Self {
            looked: None,
            bucket: None,
            at_once: FIRST,
        }
    }
}

impl Search {
    /// Returns whether the backfill may have more work now.
    pub(super) const fn goes_on(&self) -> bool {
        self.bucket.is_some()
    }

    /// Runs one step of the backfill, if any is pending.
    pub(super) async fn step(&mut self, metadata: &Metadata) -> Result<(), WorkError> {
        if self.looked.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) {
            self.looked = Some(Instant::now());
            if metadata.is_destination().await? {
                metadata.note_searches().await?;
            }
        } else if self.bucket.is_none() {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            self.bucket = None;
            let sent = Instant::now();
            match metadata.search_on(self.at_once).await {
                Ok(bucket) => self.bucket = bucket,
                Err(error) => {
                    // The transaction may have timed out, so use smaller batches.
                    self.at_once = (self.at_once / 4).max(1);
                    return Err(error.into());
                }
            }
            self.at_once = match self.bucket.is_some() && sent.elapsed() < SLOW {
                true => (self.at_once * 2).min(MOST),
                false => (self.at_once / 2).max(FIRST).min(self.at_once * 2),
            };
            if self.bucket.is_none() || began.elapsed() >= STEP {
                return Ok(());
            }
        }
    }
}

/// Interval between checks for changed policies.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Initial batch size. A transaction takes a second if the database is 100 ms away, so batches grow
/// until one takes [`SLOW`].
const FIRST: usize = 100;
const MOST: usize = 1600;
const SLOW: Duration = Duration::from_secs(3);
/// Duration of a step. Copies continue concurrently.
const STEP: Duration = Duration::from_millis(200);
