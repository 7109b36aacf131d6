//! The worker behind drain, rebalance and spread.
//!
//! A [`Planner`] decides when a [`MovePass`] over the *placement sets* (groups of blobs on the same
//! drives) is due, and its [`MovePlan`] decides which fragments go where. The [`TaskQueue`] moves
//! them.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::BlobLocation;

use crate::placement::moves::{Chunks, Job, Kind, MOVE_LEASE, Mover, Outcome, Selection, Targets};
use crate::placement::task_queue::{PAGES_PER_STEP, TaskQueue};
use crate::worker::{Progress, ProgressCounts, WorkError, Worker};

/// Maximum pause after a step. It is long because a step with large fragments takes seconds, and
/// throttling needs a pause in proportion.
const MAX_REST: Duration = Duration::from_secs(10);

/// Moves fragments between the drives of a region, as `P` plans.
pub struct Relocator<P> {
    task_queue: TaskQueue,
    pub(crate) planner: P,
}

/// The methods of [`Worker`] in which the relocators differ.
#[boxed]
pub(crate) trait Planner: Sized + Send + 'static {
    const NAME: &'static str;

    async fn work(&mut self, task_queue: &mut TaskQueue) -> Result<Progress, WorkError>;
    async fn wait(&mut self, mover: &Mover);
    fn lease_lost(&mut self);
    fn doing(&self) -> String;
    fn advance(&self) -> Option<ProgressCounts>;

    fn wakeup_queue(&self) -> Option<Queue> {
        None
    }

    fn into_worker(self, mover: Mover) -> Relocator<Self> {
        Relocator {
            task_queue: TaskQueue::new(mover, Self::NAME, Kind::Move),
            planner: self,
        }
    }
}

#[boxed]
impl<P: Planner> Worker for Relocator<P> {
    fn name(&self) -> &'static str {
        P::NAME
    }

    fn lease(&self) -> &'static str {
        MOVE_LEASE
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.task_queue.mover.metadata)
    }

    fn lease_lost(&mut self) {
        self.planner.lease_lost();
        self.task_queue.reset();
    }

    fn set_pace(&mut self, percent: u8) {
        self.task_queue.style.pace_percent = percent;
    }

    fn max_rest(&self) -> Duration {
        MAX_REST
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.planner.work(&mut self.task_queue).await
    }

    async fn wait(&mut self) {
        self.planner.wait(&self.task_queue.mover).await;
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        self.planner.wakeup_queue()
    }

    fn doing(&self) -> String {
        self.planner.doing()
    }

    fn advance(&self) -> Option<ProgressCounts> {
        self.planner.advance()
    }
}

/// Chooses the moves of a pass.
pub(crate) trait MovePlan: Send {
    /// Returns whether the blobs of a placement set must be read.
    fn needs_blobs_of(&mut self, set: &PlacementSet, chunks: &mut Chunks) -> bool;
    /// Returns the moves for a blob's fragments, which are empty if the blob stays in place.
    fn targets(&mut self, location: &BlobLocation, chunks: &mut Chunks) -> Targets;
}

/// One pass over placement sets, and its totals.
pub(crate) struct MovePass {
    selection: Selection,
    pub(crate) chunks: Chunks,
    pub(crate) finished_jobs: u64,
    pub(crate) moved_bytes: u64,
    pub(crate) has_stale_jobs: bool,
    /// The most recent error message, or empty.
    pub(crate) obstacle: String,
}

impl MovePass {
    pub(crate) fn new(filter: SetFilter) -> Self {
        Self {
            selection: Selection::new(filter),
            chunks: Chunks::default(),
            finished_jobs: 0,
            moved_bytes: 0,
            has_stale_jobs: false,
            obstacle: String::new(),
        }
    }

    /// Queues the next blobs and runs one task. After an error, the caller starts a new pass.
    pub(crate) async fn step(
        &mut self,
        task_queue: &mut TaskQueue,
        plan: &mut impl MovePlan,
    ) -> Result<Vec<Outcome>, MetadataError> {
        for _ in 0..PAGES_PER_STEP {
            if self.selection.is_at_end() || !task_queue.wants_jobs() {
                break;
            }
            let rank = |set: &PlacementSet| plan.needs_blobs_of(set, &mut self.chunks).then_some(0);
            let page = self
                .selection
                .next(&task_queue.mover.metadata, rank)
                .await?;
            for placed in page {
                let targets = plan.targets(&placed.blob, &mut self.chunks);
                if !targets.is_empty() {
                    task_queue.push(Job::new(placed.blob, targets));
                }
            }
        }
        let outcomes = task_queue.step().await?;
        for outcome in &outcomes {
            self.finished_jobs += 1;
            self.moved_bytes += outcome.bytes();
            self.has_stale_jobs |= outcome.is_stale;
            if let Some(error) = &outcome.error {
                self.obstacle.clone_from(error);
            }
        }
        Ok(outcomes)
    }

    pub(crate) fn is_finished(&self, task_queue: &TaskQueue) -> bool {
        self.selection.is_at_end() && task_queue.is_idle()
    }
}
