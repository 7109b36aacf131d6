//! The worker that copies blobs from other regions into its own. A write records a *pending copy*
//! for each region that lacks its blob: see [`holdfast_metadata::regions`].
//!
//! The destination region pulls each blob. The blob's data crosses the link once, without parity,
//! and is erasure-coded at the destination. If the worker is killed at any point, the pending copy
//! remains in the database, and the fragments already written are deleted later.
//!
//! Each source region has its own [lanes](lane) (queues with their own concurrency limits), so a
//! slow, throttled or offline source delays no other. One worker of the region holds the lease and
//! [offers] the other workers the copies that exceed its own bandwidth.

mod backfill;
mod batch;
mod copy_blob;
pub(crate) mod demand;
mod helper;
mod lane;
mod offers;
mod pause;
mod points;
mod queue;
mod rate;
pub(crate) mod safe_points;
mod source;
mod throttle;
mod transfers;

use std::time::Duration;

use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::repair::move_tasks::COPY_WORKER;
use tokio_util::sync::CancellationToken;

use self::backfill::Backfill;
use self::copy_blob::Copied;
use self::demand::Demand;
pub use self::helper::CopyHelper;
use self::transfers::Transfers;
use crate::worker::{Progress, WorkError, Worker};

/// Copy statistics since the process started.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct CopyStats {
    blobs: u64,
    /// Total size of the copied blobs, which equals the bytes transferred over the link.
    bytes: u64,
    /// Number of failed attempts. They are retried.
    failed: u64,
    /// The error of the most recent failed attempt.
    last_failure: Option<String>,
}

impl CopyStats {
    fn count(&mut self, copied: Copied) {
        match copied {
            Copied::Complete { bytes } => {
                self.blobs += 1;
                self.bytes += bytes;
            }
            Copied::NotNeeded | Copied::Suspended => {}
            Copied::Failed(reason) | Copied::Discarded(reason) => {
                self.failed += 1;
                self.last_failure = Some(reason);
            }
        }
    }

    fn describe(&self, state: &str) -> String {
        let (blobs, mib, failed) = (self.blobs, self.bytes >> 20, self.failed);
        let counts = format!("{blobs} blobs ({mib} MiB) copied {state}, {failed} attempts failed");
        match &self.last_failure {
            Some(reason) => format!("{counts}; last failure: {reason}"),
            None => counts,
        }
    }
}

/// The worker that copies to the region of its metadata handle.
pub struct Copier {
    metadata: Metadata,
    blobs: Blobs,
    backfill: Backfill,
    demand: Demand,
    transfers: Transfers,
    stats: CopyStats,
}

impl Copier {
    /// Creates a worker that copies the pending blobs of `metadata`'s region from other regions'
    /// drives to its own.
    pub fn new(metadata: Metadata, blobs: Blobs) -> Self {
        Self {
            metadata,
            blobs: blobs.for_region_copies(),
            backfill: Backfill::default(),
            demand: Demand::default(),
            transfers: Transfers::default(),
            stats: CopyStats::default(),
        }
    }

    /// Sets how often the worker polls for pinned prefixes and for the gateways' reports of reads.
    #[must_use]
    pub const fn with_demand_interval(mut self, interval: Duration) -> Self {
        self.demand.interval = Some(interval);
        self
    }
}

#[boxed]
impl Worker for Copier {
    fn name(&self) -> &'static str {
        COPY_WORKER
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    fn lease_lost(&mut self) {
        self.transfers.suspend();
    }

    fn set_paused(&mut self, paused: bool) {
        self.transfers.pause().set(paused);
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let was_idle = self.transfers.in_progress() == 0;
        let queued = CancellationToken::new();
        let queue = async {
            let backfilled = self.backfill.step(&self.metadata).await;
            let demand_result = self.demand.step(&self.metadata, &self.blobs).await;
            queued.cancel();
            (backfilled, demand_result)
        };
        // The backfill and the cache take seconds to queue new copies if the database is remote.
        // Keep starting the copies that are already queued meanwhile.
        let copy = async {
            if was_idle {
                let _late = tokio::time::timeout(QUEUEING_HEAD_START, queued.cancelled()).await;
            }
            loop {
                let was_queued = queued.is_cancelled();
                let step = self
                    .transfers
                    .step(&self.metadata, &self.blobs, &mut self.stats);
                match step.await {
                    Ok(Progress::Busy) if !queued.is_cancelled() => {}
                    Ok(Progress::Idle) if !was_queued => queued.cancelled().await,
                    copied => break copied,
                }
            }
        };
        let ((backfilled, demand_result), copied) = tokio::join!(queue, copy);
        if let Err(error) = backfilled {
            // Copies that are already queued need not wait for the backfill.
            self.stats.last_failure = Some(format!("backfill of older objects failed: {error}"));
        }
        if let Err(error) = demand_result {
            self.stats.last_failure = Some(format!("can't update the copies on demand: {error}"));
        }
        Ok(match copied? {
            Progress::Idle if !self.backfill.has_more() && !self.demand.has_more() => {
                Progress::Idle
            }
            _ => Progress::Busy,
        })
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        Some(Queue::Copies)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    /// Blobs with pending copies are at risk, so the worker rests only long enough for other
    /// workers to run.
    fn default_pace(&self) -> u8 {
        90
    }

    fn doing(&self) -> String {
        if self.transfers.pause().is_set() {
            // Copies that finish during the pause are counted after it.
            return self.stats.describe("to this region before the pause");
        }
        let offered = self.transfers.offered();
        let mut state = format!(
            "to this region, {} in progress",
            self.transfers.in_progress() - offered
        );
        if offered > 0 {
            state += &format!(", {offered} offered to other workers");
        }
        if self.backfill.has_more() {
            state += ", backfilling older objects";
        }
        self.stats.describe(&state)
    }
}

/// How long an idle worker waits for the backfill and the cache to queue new copies before it reads
/// the queues. With a nearby database, this saves reading them a second time.
const QUEUEING_HEAD_START: Duration = Duration::from_millis(50);
const PAUSE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests;
