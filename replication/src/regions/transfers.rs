//! The copies that are under way: started as their lanes have room, and collected as they end.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::Blobs;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_runtime::{Backoff, Cooldowns};
use holdfast_types::BlobId;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::Done;
use super::batch::Batches;
use super::one::{Copied, Copying};
use super::queue::Queue;
use super::throttle::Throttles;
use crate::reencode::target::Policies;
use crate::worker::{Progress, WorkError};

/// How long a step lasts while there is work, and so how often new debts, policies and limits are read.
const STEP: Duration = Duration::from_millis(500);
/// For copies that fail after their bytes have crossed the link. A blob that always fails must not keep the link full.
const RETRY: Backoff = Backoff::from_millis(2000, 3_600_000);

type Ended = (BlobId, Result<Copied, MetadataError>);

/// See the module. Dropping it aborts all copies.
#[derive(Default)]
pub(super) struct Transfers {
    /// The handle under the worker's lease, while it has that.
    leased: watch::Sender<Option<Metadata>>,
    queue: Queue,
    tasks: JoinSet<Ended>,
    under_way: HashSet<BlobId>,
    backoff: Cooldowns<BlobId>,
    /// As of the last step.
    drives_in_reach: usize,
    policies: Arc<Policies>,
    batches: Arc<Batches>,
    throttles: Arc<Throttles>,
}

impl Transfers {
    pub(super) fn under_way(&self) -> usize {
        self.under_way.len()
    }

    #[cfg(test)]
    pub(super) fn batches(&self) -> Arc<Batches> {
        Arc::clone(&self.batches)
    }

    /// The lease is lost: nothing more is read until the next step. Large copies are kept, because a broken link may cut
    /// off the database too. That is safe whatever another worker does meanwhile: no two attempts share a generation.
    pub(super) fn suspend(&self) {
        self.leased.send_replace(None);
    }

    /// Starts and collects copies for a while. They go on between steps.
    pub(super) async fn step(
        &mut self,
        metadata: &Metadata,
        blobs: &Blobs,
        done: &mut Done,
    ) -> Result<Progress, WorkError> {
        self.leased.send_replace(Some(metadata.clone()));
        let before = std::mem::replace(&mut self.drives_in_reach, blobs.drives_in_reach());
        if self.drives_in_reach > before {
            self.queue.retry_now();
        }
        self.refresh(metadata).await?;
        let deadline = Instant::now() + STEP;
        let mut progress = Progress::Idle;
        loop {
            let is_due =
                |blob| !self.under_way.contains(&blob) && !self.backoff.is_blocked(blob, now());
            let has_read = self.queue.read(metadata, blobs, is_due).await?;
            self.start(metadata, blobs);
            if !self.tasks.is_empty() {
                progress = Progress::Busy;
            }
            let mut ended = self.tasks.try_join_next();
            if ended.is_none() && !has_read {
                match timeout_at(deadline, self.tasks.join_next()).await {
                    Ok(None) | Err(_) => return Ok(progress),
                    Ok(next) => ended = next,
                }
            }
            // All at once: a failed batch is one failure of the worker, not one for each of its copies.
            let mut outcome = Ok(());
            while let Some(next) = ended {
                outcome = outcome.and(self.conclude(next, done));
                ended = self.tasks.try_join_next();
            }
            outcome?;
            if Instant::now() >= deadline {
                return Ok(Progress::Busy);
            }
        }
    }

    async fn refresh(&mut self, metadata: &Metadata) -> Result<(), MetadataError> {
        self.backoff.expire(RETRY, now());
        let settings = async { tokio::try_join!(metadata.policies(), metadata.bandwidth_limits()) };
        // One query while there is nothing to copy, and one round trip while there is.
        let (lists, (policies, limits)) = if self.tasks.is_empty() {
            let lists = metadata.owed_lists().await?;
            match lists.is_empty() {
                true => (lists, Default::default()),
                false => (lists, settings.await?),
            }
        } else {
            tokio::try_join!(metadata.owed_lists(), settings)?
        };
        self.queue.set_lists(lists);
        self.policies = Arc::new(Policies::new(policies));
        self.throttles.set_limits(metadata.region(), limits);
        Ok(())
    }

    fn start(&mut self, metadata: &Metadata, blobs: &Blobs) {
        for (lane, backlog) in self.queue.lanes() {
            let rate = lane
                .source()
                .and_then(|from| self.throttles.rate(from, metadata.now_ms()));
            while let Some((turn, owed)) = backlog.take(|turn| lane.has_room(turn, rate)) {
                if self.backoff.is_blocked(owed.blob, now()) || !self.under_way.insert(owed.blob) {
                    continue;
                }
                let copying = Copying {
                    metadata: metadata.clone(),
                    leased: self.leased.subscribe(),
                    blobs: blobs.clone(),
                    policies: Arc::clone(&self.policies),
                    batches: Arc::clone(&self.batches),
                    throttles: Arc::clone(&self.throttles),
                    slot: lane.admit(turn, owed.len),
                    failures: self.backoff.failures(owed.blob),
                };
                self.tasks
                    .spawn(async move { (owed.blob, copying.run(&owed).await) });
            }
        }
    }

    fn conclude(
        &mut self,
        ended: Result<Ended, JoinError>,
        done: &mut Done,
    ) -> Result<(), WorkError> {
        let (blob, copied) = ended.map_err(|panic| {
            // Which blob it was is not known, so all begin again.
            *self = Self::default();
            WorkError::Panicked(panic.to_string())
        })?;
        self.under_way.remove(&blob);
        if let Ok(Copied::Discarded(_)) = copied {
            self.backoff.record_failure(blob, RETRY, now());
        }
        let copied = match copied {
            // It may be from an earlier term. If not, the next renewal finds out.
            Err(error @ MetadataError::LeaseLost(_)) => Copied::Not(error.to_string()),
            copied => copied?,
        };
        match copied {
            Copied::Whole { bytes } => {
                done.blobs += 1;
                done.bytes += bytes;
            }
            Copied::Needless => {}
            Copied::Not(why) | Copied::Discarded(why) => {
                tracing::debug!(%blob, "can't copy a blob to this region yet: {why}");
                done.failed += 1;
                done.last_failure = Some(why);
            }
        }
        Ok(())
    }
}

/// Follows the simulated time of tests.
fn now() -> std::time::Instant {
    Instant::now().into_std()
}
