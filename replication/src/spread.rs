//! Spreads blobs that lie too close together over zones and nodes.
//!
//! What was written or repaired while a zone was away lies in the others, and so does what a gateway
//! wrote that did not know of a new zone yet. The census counts such blobs. This worker then finds their placement
//! sets, and moves what would lie better elsewhere ([`Spread`]). Nothing has to be remembered over a crash, because the
//! placements say it themselves, and while no blob is misplaced nothing is read for this.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_erasure::{Blobs, Spread};
use holdfast_metadata::Metadata;
use holdfast_metadata::placement_index::{PlacementSet, SetFilter};
use holdfast_types::{BlobLocation, Drive, FragmentStore};
use tokio::sync::watch;

use crate::census::Risk;
use crate::crew::Crew;
use crate::moves::{Chunks, Mover, Targets, chunk_bytes};
use crate::relocate::{MovePass, MovePlan, Planner, Relocator};
use crate::repair::RepairHandle;
use crate::status::StatusHandle;
use crate::worker::{Advance, Progress, WorkError};

/// What was spread since the process began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Spreading {
    /// Fragments that were moved.
    pub moved_fragments: u64,
    /// Their bytes.
    pub moved_bytes: u64,
}

/// A live view of the spreading. Cheap to clone.
pub type SpreadHandle = StatusHandle<Spreading>;

/// The worker that spreads.
pub type Spreader = Relocator<SpreadPlanner>;

/// Plans the moves of a [`Spreader`].
pub struct SpreadPlanner {
    /// Told when much has moved, so that the census counts again.
    repair: RepairHandle,
    risk: watch::Receiver<Option<Risk>>,
    handle: SpreadHandle,
    pass: Option<MovePass>,
    /// Which count the last pass went by.
    counted_ms: u64,
    /// The movable blobs of that count.
    counted: u64,
    /// What stood in the way of the last pass; empty when nothing did.
    obstacle: String,
    /// Doubles with each pass that moves nothing, so a short outage causes only a short delay.
    backoff: Duration,
}

struct SpreadPlan<'a> {
    spread: Spread,
    drives: &'a [Drive],
}

impl MovePlan for SpreadPlan<'_> {
    fn concerns(&mut self, set: &PlacementSet, _: &mut Chunks) -> bool {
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
    /// Spreads over the drives of `store` what a census counts in `risk`.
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
            counted: 0,
            obstacle: String::new(),
            backoff: Duration::ZERO,
        };
        let mover = Mover::new(metadata, blobs, store);
        (planner.into_worker(mover), handle)
    }
}

impl SpreadPlanner {
    /// A pass over what was counted since the last one, if there is something to move.
    fn begin(&mut self) -> Option<MovePass> {
        let risk = self.risk.borrow_and_update().clone()?;
        if !has_work(&risk, self.counted_ms) {
            return None;
        }
        self.counted_ms = risk.as_of_ms;
        self.counted = risk.misplaced.movable;
        Some(MovePass::new(SetFilter::All))
    }

    fn end(&mut self, pass: MovePass) {
        if pass.moved_bytes > 0 {
            self.repair.debts_changed();
        }
        self.backoff = match pass.moved_bytes {
            0 => (self.backoff * 2).clamp(SETTLE, MAX_BACKOFF),
            _ => Duration::ZERO,
        };
        self.obstacle = pass.obstacle;
    }
}

/// Whether a count is newer than `counted_ms`, and has found blobs that can move.
const fn has_work(risk: &Risk, counted_ms: u64) -> bool {
    risk.as_of_ms > counted_ms && risk.misplaced.movable > 0
}

#[async_trait]
impl Planner for SpreadPlanner {
    const NAME: &'static str = "spread";

    fn lease_lost(&mut self) {
        self.pass = None;
    }

    async fn work(&mut self, crew: &mut Crew) -> Result<Progress, WorkError> {
        let drives = &crew.mover.store.drives();
        let Some(spread) = Spread::over(drives) else {
            self.pass = None;
            return Ok(Progress::Idle);
        };
        let Some(mut pass) = self.pass.take().or_else(|| self.begin()) else {
            return Ok(Progress::Idle);
        };
        // A step that fails ends the pass: the next count finds what it has left.
        let step = pass.step(crew, &mut SpreadPlan { spread, drives }).await;
        for outcome in step.inspect_err(|_| crew.drop_queued())? {
            pass.chunks.avoid(&outcome.refused);
            self.handle.change(|status| {
                status.moved_fragments += outcome.written();
                status.moved_bytes += outcome.bytes();
            });
        }
        if pass.is_finished(crew) {
            self.end(pass);
            return Ok(Progress::Idle);
        }
        self.pass = Some(pass);
        Ok(Progress::Busy)
    }

    /// Until a new count has found something.
    async fn wait(&mut self, _: &Mover) {
        tokio::time::sleep(self.backoff).await;
        let mut risk = self.risk.clone();
        let counted_ms = self.counted_ms;
        let is_due = |risk: &Option<Risk>| risk.as_ref().is_some_and(|it| has_work(it, counted_ms));
        if risk.wait_for(is_due).await.is_err() {
            // Nobody counts any more.
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(SETTLE).await;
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

    fn advance(&self) -> Option<Advance> {
        self.pass.as_ref().map(|pass| Advance {
            done: pass.finished_jobs,
            total: self.counted.max(pass.finished_jobs),
            unit: "blobs",
        })
    }
}

/// Between a count and the first move: drives of a zone come back one after another, and what the first
/// one took would have to move again.
const SETTLE: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests;
