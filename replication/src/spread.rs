//! Spreads blobs that lie too close together over zones and nodes.
//!
//! What was written or repaired while a zone was away lies in the others, and so does what a gateway
//! wrote that did not know of a new zone yet. The census counts such blobs. This worker then finds their placement
//! sets, and moves what would lie better elsewhere ([`Spread`]). Nothing has to be remembered over a crash, because the
//! placements say it themselves, and while no blob is misplaced nothing is read for this.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_erasure::{Blobs, Spread};
use holdfast_metadata::placement_index::{PlacementSet, SetFilter};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, FragmentStore};
use tokio::sync::watch;

use crate::census::Risk;
use crate::crew::{Crew, PAGES_PER_STEP};
use crate::moves::{Chunks, Job, Kind, MOVING, Mover, Outcome, Selection, Targets, chunk_bytes};
use crate::repair::RepairHandle;
use crate::worker::{Advance, Progress, WorkError, Worker};

/// What was spread since the process began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Spreading {
    /// Fragments that were moved.
    pub moved_fragments: u64,
    /// Their bytes.
    pub moved_bytes: u64,
}

/// A live view of the spreading. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SpreadHandle(Arc<Mutex<Spreading>>);

impl SpreadHandle {
    /// How it is now.
    #[must_use]
    pub fn status(&self) -> Spreading {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, moved: &Outcome) {
        let mut status = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        status.moved_fragments += moved.written();
        status.moved_bytes += moved.bytes();
    }
}

/// The worker that spreads.
pub struct Spreader {
    crew: Crew,
    /// Told when much has moved, so that the census counts again.
    repair: RepairHandle,
    risk: watch::Receiver<Option<Risk>>,
    handle: SpreadHandle,
    pass: Option<Pass>,
    /// Which count the last pass went by.
    counted_ms: u64,
    /// What stood in the way of the last pass; empty when nothing did.
    obstacle: String,
    /// Whether the last pass has moved nothing.
    is_in_vain: bool,
}

/// A pass over the misplaced sets.
struct Pass {
    selection: Selection,
    chunks: Chunks,
    /// Blobs that were dealt with, and how many were counted.
    done: u64,
    counted: u64,
    moved: u64,
    obstacle: String,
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
        let spreader = Self {
            crew: Crew::new(
                Mover {
                    metadata,
                    blobs,
                    store,
                },
                NAME,
                Kind::Move,
            ),
            repair,
            risk,
            handle: handle.clone(),
            pass: None,
            counted_ms: 0,
            obstacle: String::new(),
            is_in_vain: false,
        };
        (spreader, handle)
    }

    /// A pass over what was counted since the last one, if there is something to move.
    fn begin(&mut self) -> Option<Pass> {
        let risk = self.risk.borrow_and_update().clone()?;
        if !has_work(&risk, self.counted_ms) {
            return None;
        }
        self.counted_ms = risk.as_of_ms;
        Some(Pass {
            selection: Selection::new(SetFilter::All),
            chunks: Chunks::default(),
            done: 0,
            counted: risk.misplaced.movable,
            moved: 0,
            obstacle: String::new(),
        })
    }

    /// Queues the next misplaced blobs, and moves a task of them.
    async fn move_some(
        &mut self,
        pass: &mut Pass,
        spread: &Spread,
        drives: &[Drive],
    ) -> Result<(), MetadataError> {
        for _ in 0..PAGES_PER_STEP {
            if pass.selection.is_at_end() || !self.crew.wants_jobs() {
                break;
            }
            let is_misplaced =
                |set: &PlacementSet| (!spread.moves(&set.sample).is_empty()).then_some(0);
            let page = pass.selection.next(&self.crew.mover.metadata, is_misplaced);
            for placed in page.await? {
                let targets = pass.chunks.targets(&placed.blob, &[], || {
                    let moves = spread.moves(&placed.blob).into_iter();
                    let targets: Targets = moves.map(|it| (it.index, it.to)).collect();
                    let bytes = chunk_bytes(drives, &targets);
                    (targets, bytes)
                });
                if !targets.is_empty() {
                    self.crew.push(Job::new(placed.blob, targets));
                }
            }
        }
        for outcome in self.crew.step().await? {
            self.handle.add(&outcome);
            pass.done += 1;
            pass.moved += outcome.written();
            pass.chunks.avoid(&outcome.refused);
            if let Some(obstacle) = outcome.error {
                pass.obstacle = obstacle;
            }
        }
        Ok(())
    }

    fn end(&mut self, pass: Pass) {
        if pass.moved > 0 {
            self.repair.debts_changed();
        }
        self.is_in_vain = pass.moved == 0;
        self.obstacle = pass.obstacle;
    }
}

/// Whether a count is newer than `counted_ms`, and has found blobs that can move.
const fn has_work(risk: &Risk, counted_ms: u64) -> bool {
    risk.as_of_ms > counted_ms && risk.misplaced.movable > 0
}

#[async_trait]
impl Worker for Spreader {
    fn name(&self) -> &'static str {
        NAME
    }

    fn lease(&self) -> &'static str {
        MOVING
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.crew.mover.metadata)
    }

    fn lease_lost(&mut self) {
        self.pass = None;
        self.crew.reset();
    }

    fn set_pace(&mut self, percent: u8) {
        self.crew.style.pace_percent = percent;
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let drives = self.crew.mover.store.drives();
        let Some(spread) = Spread::over(&drives) else {
            self.pass = None;
            return Ok(Progress::Idle);
        };
        let Some(mut pass) = self.pass.take().or_else(|| self.begin()) else {
            return Ok(Progress::Idle);
        };
        // A step that fails ends the pass: the next count finds what it has left.
        let step = self.move_some(&mut pass, &spread, &drives).await;
        step.inspect_err(|_| self.crew.drop_queued())?;
        if pass.selection.is_at_end() && self.crew.is_idle() {
            self.end(pass);
            return Ok(Progress::Idle);
        }
        self.pass = Some(pass);
        Ok(Progress::Busy)
    }

    /// Until a new count has found something.
    async fn wait(&mut self) {
        if self.is_in_vain {
            tokio::time::sleep(AGAIN).await;
        }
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
        let Spreading {
            moved_fragments, ..
        } = self.handle.status();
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
            done: pass.done,
            total: pass.counted.max(pass.done),
            unit: "blobs",
        })
    }

    fn longest_rest(&self) -> Duration {
        LONGEST_REST
    }
}

impl fmt::Debug for Spreader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spreader").finish_non_exhaustive()
    }
}

const NAME: &str = "spread";
/// Between a count and the first move: drives of a zone come back one after another, and what the first
/// one took would have to move again.
const SETTLE: Duration = Duration::from_secs(10);
/// Between two passes of which the first could move nothing.
const AGAIN: Duration = Duration::from_secs(600);
/// A step may take seconds (big fragments), and is to be followed by a rest of its share.
const LONGEST_REST: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
