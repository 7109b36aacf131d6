//! Runs a region's pending copies: starts them as their lanes have capacity, and collects their
//! results.
//!
//! A *lane* limits the concurrent copies from one source region. Copies that exceed it are
//! *offered* to the region's other worker processes (*helpers*). Blobs that a *safe point* (a fully
//! replicated snapshot) is waiting for come first.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::try_join;
use holdfast_erasure::Blobs;
use holdfast_metadata::regions::CopyPriority;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_runtime::{Backoff, Cooldowns};
use holdfast_types::BlobId;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep};

use super::CopyStats;
use super::copy_blob::{BlobCopy, Copied, Shared};
use super::offers::{Offer, Offers, POLL};
use super::pause::Pause;
use super::points::PointQueries;
use super::queue::{Backlog, Queue};
use crate::worker::{Progress, WorkError};

/// Duration of a step while there is work. Pending copies, policies and limits are read once per
/// step.
const STEP: Duration = Duration::from_millis(500);
/// Backoff for copies that fail after their bytes have crossed the link. A blob that always fails
/// must not saturate the link.
const RETRY: Backoff = Backoff::from_millis(2000, 3_600_000);
/// Limits of a task for another worker: this many copies, and about a third of the bytes that the
/// lane may have in progress.
const MAX_TASK_LEN: usize = 512;
const TASKS_PER_WINDOW: u64 = 3;

type FinishedCopy = (BlobId, Result<Copied, MetadataError>);

/// The queued, running and offered copies of one worker. Dropping it aborts all copies.
#[derive(Default)]
pub(super) struct Transfers {
    shared: Shared,
    offers: Offers,
    queue: Queue,
    points: PointQueries,
    tasks: JoinSet<FinishedCopy>,
    /// The blobs of `tasks` and `offers`.
    in_progress: HashSet<BlobId>,
    backoff: Cooldowns<BlobId>,
    /// Number of reachable drives as of the last step.
    reachable_drive_count: usize,
}

impl Transfers {
    pub(super) fn in_progress(&self) -> usize {
        self.in_progress.len()
    }

    /// Returns how many of the copies in progress are offered to other workers.
    pub(super) fn offered(&self) -> usize {
        self.in_progress.len() - self.tasks.len()
    }

    #[cfg(test)]
    pub(super) fn batches(&self) -> Arc<super::batch::Batches> {
        Arc::clone(&self.shared.batches)
    }

    #[cfg(test)]
    pub(super) const fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(super) const fn pause(&self) -> &Pause {
        &self.shared.pause
    }

    /// Stops all reads from the source after the lease was lost, until the next step.
    ///
    /// Large copies are not aborted. The lease may have been lost only because a broken link cut
    /// off the database, and they can resume when it returns. This is safe even if another worker
    /// copies the same blob meanwhile, because each attempt writes its own fragments.
    pub(super) fn suspend(&self) {
        self.shared.leased.send_replace(None);
        // End an operator's pause, so that paused copies notice the loss too. Without the lease
        // they could not renew the reservations of their drives.
        self.shared.pause.set(false);
    }

    /// Starts and collects copies for the duration of one step. Copies keep running between steps.
    pub(super) async fn step(
        &mut self,
        metadata: &Metadata,
        blobs: &Blobs,
        stats: &mut CopyStats,
    ) -> Result<Progress, WorkError> {
        self.shared.leased.send_replace(Some(metadata.clone()));
        let before = std::mem::replace(
            &mut self.reachable_drive_count,
            blobs.reachable_drive_count(),
        );
        if self.reachable_drive_count > before {
            self.queue.retry_now();
        }
        self.refresh(metadata, blobs).await?;
        self.points
            .start(metadata, &self.queue.backlogged_buckets());
        let deadline = Instant::now() + STEP;
        let mut progress = Progress::Idle;
        loop {
            let is_due =
                |blob| !self.in_progress.contains(&blob) && !self.backoff.is_blocked(blob, now());
            let has_read = self
                .queue
                .read(metadata, blobs, self.in_progress.len(), is_due)
                .await?;
            self.collect_offers(stats);
            self.prioritize_safe_points(blobs);
            self.start(metadata, blobs);
            self.offer(metadata);
            if !self.in_progress.is_empty() {
                progress = Progress::Busy;
            } else if !has_read {
                return Ok(progress);
            }
            let mut ended = self.tasks.try_join_next();
            if ended.is_none() && !has_read {
                // Wake up periodically, because lanes also gain capacity as their copies read.
                ended = tokio::select! {
                    Some(next) = self.tasks.join_next() => Some(next),
                    () = sleep(POLL / 2) => None,
                };
            }
            self.collect_copies(ended, stats)?;
            if Instant::now() >= deadline {
                return Ok(Progress::Busy);
            }
        }
    }

    async fn refresh(&mut self, metadata: &Metadata, blobs: &Blobs) -> Result<(), MetadataError> {
        self.backoff.expire(RETRY, now());
        let count_workers = self.offers.count_workers(metadata).map(Ok);
        let settings = try_join(self.shared.refresh(metadata), count_workers);
        if !self.in_progress.is_empty() {
            let (queues, _) = try_join(metadata.copy_queues(), settings).await?;
            self.queue.set_queues(queues);
            return Ok(());
        }
        // An idle worker needs only one query. The first pages share a round trip with the
        // settings.
        let queues = metadata.copy_queues().await?;
        let has_work = !queues.is_empty();
        self.queue.set_queues(queues);
        if has_work {
            let is_due = |blob| !self.backoff.is_blocked(blob, now());
            try_join(self.queue.read(metadata, blobs, 0, is_due), settings).await?;
        }
        Ok(())
    }

    fn prioritize_safe_points(&mut self, blobs: &Blobs) {
        let found = self.points.take_found();
        if !found.is_empty() {
            self.offers
                .recall(&found.iter().map(|it| it.blob).collect());
            let is_due = |blob| !self.in_progress.contains(&blob);
            self.queue.prefer(found, blobs, is_due);
        }
    }

    fn start(&mut self, metadata: &Metadata, blobs: &Blobs) {
        let sharing = self.offers.sharing(metadata);
        for (lane, backlog) in self.queue.lanes() {
            lane.set_route_rate(lane.source().map_or(0, |from| blobs.far_rate(from)));
            let limit = self.shared.limit(lane, metadata);
            let has_capacity = |priority| lane.has_capacity(priority, limit, sharing);
            while let Some((priority, pending_copy)) = backlog
                .unshared
                .pop_front_if(|it| has_capacity(it.0))
                .or_else(|| {
                    backlog.take(has_capacity, |priority| lane.has_spare_capacity(priority))
                })
            {
                if self.backoff.is_blocked(pending_copy.blob, now())
                    || !self.in_progress.insert(pending_copy.blob)
                {
                    continue;
                }
                let copying = BlobCopy {
                    failures: self.backoff.failures(pending_copy.blob),
                    ..self
                        .shared
                        .admit(metadata, blobs, lane, priority, pending_copy.len)
                };
                self.tasks
                    .spawn(async move { (pending_copy.blob, copying.run(&pending_copy).await) });
            }
        }
    }

    /// Offers the next copies of full lanes to other workers. Copies under a bandwidth limit are
    /// not offered, so that the limit holds for the entire region. Copies that a request is waiting
    /// for are not offered either, because waiting for a helper would delay them.
    fn offer(&mut self, metadata: &Metadata) {
        let Some(wanted) = self.offers.wanted(metadata) else {
            return;
        };
        let mut offers = Vec::new();
        let is_shared = |priority| priority != CopyPriority::Awaited;
        // If no helper is active, an offer may only delay its copies, so offer the least urgent
        // ones.
        let has_helpers = self.offers.are_claimed();
        let take = |backlog: &mut Backlog| match has_helpers {
            true => backlog.take(is_shared, |_| true),
            false => backlog.take_least_urgent(is_shared),
        };
        for _ in 0..wanted {
            for (lane, backlog) in self.queue.lanes() {
                if lane.source().is_none() || self.shared.limit(lane, metadata).is_some() {
                    continue;
                }
                let (mut jobs, mut bytes) = (Vec::new(), 0);
                while jobs.len() < MAX_TASK_LEN
                    && bytes < lane.window_bytes() / TASKS_PER_WINDOW
                    && backlog.unshared.is_empty()
                    && let Some((priority, pending_copy)) = take(backlog)
                {
                    if self.backoff.failures(pending_copy.blob) > 0 {
                        backlog.unshared.push_back((priority, pending_copy));
                    } else if self.in_progress.insert(pending_copy.blob) {
                        bytes += pending_copy.len;
                        jobs.push((priority, pending_copy));
                    }
                }
                if !jobs.is_empty() {
                    offers.push(Offer {
                        lane: Arc::clone(lane),
                        jobs,
                    });
                }
            }
            if offers.len() >= wanted {
                break;
            }
        }
        self.offers.exchange(metadata, offers);
    }

    /// Counts the copies that helpers completed and requeues the others, oldest first.
    fn collect_offers(&mut self, stats: &mut CopyStats) {
        for (Offer { lane, jobs }, outcomes) in self.offers.take_finished().into_iter().rev() {
            let backlog = self
                .queue
                .backlog(lane.id())
                .expect("lanes are never closed");
            for (at, (priority, pending_copy)) in jobs.into_iter().enumerate().rev() {
                self.in_progress.remove(&pending_copy.blob);
                match outcomes.as_ref().map(|all| all.get(at)) {
                    None => backlog.put_back(priority, pending_copy),
                    Some(Some(copied)) if !copied.has_failed() => stats.count(copied.clone()),
                    Some(_) => backlog.unshared.push_front((priority, pending_copy)),
                }
            }
        }
    }

    /// Processes all finished copies together, so that a failed batch counts as one worker failure
    /// instead of one per copy.
    fn collect_copies(
        &mut self,
        mut ended: Option<Result<FinishedCopy, JoinError>>,
        stats: &mut CopyStats,
    ) -> Result<(), WorkError> {
        let mut outcome = Ok(());
        while let Some(next) = ended.take().or_else(|| self.tasks.try_join_next()) {
            outcome = outcome.and(self.collect_copy(next, stats));
        }
        outcome
    }

    fn collect_copy(
        &mut self,
        ended: Result<FinishedCopy, JoinError>,
        stats: &mut CopyStats,
    ) -> Result<(), WorkError> {
        let (blob, copied) = ended.map_err(|panic| {
            // The blob of a panicked task is unknown, so restart all copies.
            *self = Self::default();
            WorkError::Panicked(panic.to_string())
        })?;
        self.in_progress.remove(&blob);
        if let Ok(Copied::Discarded(_)) = copied {
            self.backoff.record_failure(blob, RETRY, now());
        }
        if let Ok(Copied::Suspended) = copied {
            self.queue.retry_now();
        }
        let copied = match copied {
            // The copy may have begun under an earlier term of the lease, so this error does not
            // prove that the lease is lost now. The next renewal detects a real loss.
            Err(error @ MetadataError::LeaseLost(_)) => Copied::Failed(error.to_string()),
            copied => copied?,
        };
        if let Copied::Failed(reason) | Copied::Discarded(reason) = &copied {
            tracing::debug!(%blob, "can't copy a blob to this region yet: {reason}");
        }
        stats.count(copied);
        Ok(())
    }
}

/// Returns Tokio's time, which tests can simulate.
fn now() -> std::time::Instant {
    Instant::now().into_std()
}
