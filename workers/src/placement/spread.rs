//! Moves the fragments of misplaced blobs, which occupy fewer zones or nodes than they could.
//!
//! A blob is misplaced if it was written or repaired while a zone was offline, or written by a
//! gateway that did not yet know a new zone. The *census* (`healing/census.rs`) counts such blobs
//! periodically. This worker then finds their *placement sets* (groups of blobs on the same drives)
//! and moves fragments to better drives ([`Spread`]). It keeps no state across a crash, because the
//! placements show what is left to do. While no blob is misplaced, it reads nothing.

use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::{Blobs, Spread};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter};
use holdfast_types::{BlobLocation, Drive, FragmentStore};
use tokio::sync::watch;

use crate::healing::census::Risk;
use crate::healing::repair::RepairHandle;
use crate::placement::moves::{Chunks, Mover, Targets, chunk_bytes};
use crate::placement::relocate::{MovePass, MovePlan, Planner, Relocator};
use crate::placement::task_queue::TaskQueue;
use crate::runner::status::StatusHandle;
use crate::worker::{Progress, ProgressCounts, WorkError};

/// Spreading statistics since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SpreadStats {
    /// Number of fragments moved.
    pub moved_fragments: u64,
    /// Total size of the moved fragments, in bytes.
    pub moved_bytes: u64,
}

/// A live view of the spreading statistics. Cheap to clone.
pub type SpreadHandle = StatusHandle<SpreadStats>;

/// The `spread` worker.
pub type Spreader = Relocator<SpreadPlanner>;

/// Plans the moves of a [`Spreader`].
pub struct SpreadPlanner {
    /// The repair's handle. The census subscribes to its changes, so a signal after a pass triggers
    /// a new census count.
    repair: RepairHandle,
    risk: watch::Receiver<Option<Risk>>,
    handle: SpreadHandle,
    pass: Option<MovePass>,
    /// The time of the census count on which the last pass was based.
    counted_ms: u64,
    /// Number of movable blobs in that count.
    movable_blobs: u64,
    /// The last pass's error, or empty if it had none.
    obstacle: String,
    /// The delay before the next pass. It doubles with each pass that moves nothing, so it is still
    /// short after a short outage.
    backoff: Duration,
}

struct SpreadPlan<'a> {
    spread: Spread,
    drives: &'a [Drive],
}

impl MovePlan for SpreadPlan<'_> {
    fn needs_blobs_of(&mut self, set: &PlacementSet, _: &mut Chunks) -> bool {
        !self.spread.moves(&set.sample).is_empty()
    }

    fn targets(&mut self, location: &BlobLocation, chunks: &mut Chunks) -> Targets {
        chunks.targets(location, &[], || {
            let moves = self.spread.moves(location).into_iter();
            let targets: Targets = moves.map(|it| (it.index, it.to)).collect();
            let bytes = chunk_bytes(self.drives, &targets);
            (targets, bytes)
        })
    }
}

impl Spreader {
    /// Creates a worker that spreads the misplaced blobs counted in `risk` over the drives of
    /// `store`.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        store: Arc<dyn FragmentStore>,
        repair: RepairHandle,
        risk: watch::Receiver<Option<Risk>>,
    ) -> (Self, SpreadHandle) {
        let handle = SpreadHandle::default();
        let planner = SpreadPlanner {
            repair,
            risk,
            handle: handle.clone(),
            pass: None,
            counted_ms: 0,
            movable_blobs: 0,
            obstacle: String::new(),
            backoff: Duration::ZERO,
        };
        let mover = Mover::new(metadata, blobs, store);
        (planner.into_worker(mover), handle)
    }
}

impl SpreadPlanner {
    /// Starts a pass if a census count since the last pass found movable blobs.
    fn begin(&mut self) -> Option<MovePass> {
        let risk = self.risk.borrow_and_update().clone()?;
        if !has_work(&risk, self.counted_ms) {
            return None;
        }
        self.counted_ms = risk.as_of_ms;
        self.movable_blobs = risk.misplaced.movable;
        Some(MovePass::new(SetFilter::All))
    }

    fn end(&mut self, pass: MovePass) {
        if pass.moved_bytes > 0 {
            self.repair.debts_changed();
        }
        self.backoff = match pass.moved_bytes {
            0 => (self.backoff * 2).clamp(START_DELAY, MAX_BACKOFF),
            _ => Duration::ZERO,
        };
        self.obstacle = pass.obstacle;
    }
}

/// Returns whether a count is newer than `counted_ms` and found movable blobs.
const fn has_work(risk: &Risk, counted_ms: u64) -> bool {
    risk.as_of_ms > counted_ms && risk.misplaced.movable > 0
}

#[boxed]
impl Planner for SpreadPlanner {
    const NAME: &'static str = "spread";

    fn lease_lost(&mut self) {
        self.pass = None;
    }

    async fn work(&mut self, task_queue: &mut TaskQueue) -> Result<Progress, WorkError> {
        let drives = &task_queue.mover.store.drives();
        let Some(spread) = Spread::over(drives) else {
            self.pass = None;
            return Ok(Progress::Idle);
        };
        let Some(mut pass) = self.pass.take().or_else(|| self.begin()) else {
            return Ok(Progress::Idle);
        };
        // A failed step ends the pass. The next count finds the remaining blobs.
        let step = pass
            .step(task_queue, &mut SpreadPlan { spread, drives })
            .await;
        for outcome in step.inspect_err(|_| task_queue.drop_queued())? {
            pass.chunks.avoid(&outcome.refused);
            self.handle.change(|status| {
                status.moved_fragments += outcome.written();
                status.moved_bytes += outcome.bytes();
            });
        }
        if pass.is_finished(task_queue) {
            self.end(pass);
            return Ok(Progress::Idle);
        }
        self.pass = Some(pass);
        Ok(Progress::Busy)
    }

    /// Waits until a new count finds movable blobs.
    async fn wait(&mut self, _: &Mover) {
        tokio::time::sleep(self.backoff).await;
        let mut risk = self.risk.clone();
        let counted_ms = self.counted_ms;
        let is_due = |risk: &Option<Risk>| risk.as_ref().is_some_and(|it| has_work(it, counted_ms));
        if risk.wait_for(is_due).await.is_err() {
            // The census has stopped.
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(START_DELAY).await;
    }

    fn doing(&self) -> String {
        let moved_fragments = self.handle.status().moved_fragments;
        let mut text = format!("{moved_fragments} fragments moved to other zones or nodes");
        let misplaced = self.risk.borrow().as_ref().map(|risk| risk.misplaced);
        let misplaced = misplaced.unwrap_or_default();
        if misplaced.blobs > misplaced.movable {
            let waiting = misplaced.blobs - misplaced.movable;
            text += &format!("; {waiting} blobs are waiting for drives that are offline or full");
        }
        if !self.obstacle.is_empty() {
            text += &format!("; {}", self.obstacle);
        }
        text
    }

    fn advance(&self) -> Option<ProgressCounts> {
        self.pass.as_ref().map(|pass| ProgressCounts {
            done: pass.finished_jobs,
            total: self.movable_blobs.max(pass.finished_jobs),
            unit: "blobs",
        })
    }
}

/// Delay between a count and the first move. A zone's drives come back one by one, and fragments
/// moved to the first would have to move again.
const START_DELAY: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests;
