//! Moves fragments to drives that have less than their share, and no more than it takes.
//!
//! New blobs go where room is, so drives even out by themselves; after a drive was added that would
//! take for ever. A *count* shows all placement sets to a [`DriveUsage`]; if a drive is far from its share, a
//! *move* pass shows them to the [`BalancePlan`] that comes of it, and does what that says. In a large cluster the plan
//! decides on whole sets, and only the members of those that move are read. The state is in the metadata: killed at any
//! point, the next count finds what is left. It rests while there are debts: repair comes first.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_erasure::{BalancePlan, Blobs, DriveUsage};
use holdfast_metadata::Metadata;
use holdfast_metadata::placement_index::{PlacementSet, SetFilter, SetWalk};
use holdfast_types::{BlobLocation, Drive, DriveClass, DriveId, DriveState, FragmentStore};

use crate::crew::Crew;
use crate::moves::{Chunks, Mover, Targets, is_large_cluster};
use crate::relocate::{MovePass, MovePlan, Planner, Relocator};
use crate::repair::RepairHandle;
use crate::status::StatusHandle;
use crate::worker::{Advance, Progress, WorkError};

/// The rebalancing as others see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Rebalancing {
    /// Bytes that are to be moved, by the last count: what the drives below their share lack.
    pub wanted_bytes: u64,
    /// Bytes that were moved since that count.
    pub moved_bytes: u64,
    /// Bytes that were moved since the process began.
    pub total_moved_bytes: u64,
    /// How far the drive that is furthest from its share was from it, in thousandths, by the last
    /// count.
    pub worst_permille: u64,
}

/// A live view of the rebalancing. Cheap to clone.
pub type RebalanceHandle = StatusHandle<Rebalancing>;

/// The worker that rebalances.
pub type Rebalancer = Relocator<RebalancePlanner>;

/// Plans the moves of a [`Rebalancer`].
pub struct RebalancePlanner {
    repair: RepairHandle,
    /// Less than this is not worth moving for.
    least_bytes: u64,
    handle: RebalanceHandle,
    drives: Known,
    pass: Pass,
    /// Until the next count when nothing happens.
    rest: Duration,
}

/// The drives as they were when they were last looked at.
#[derive(Default)]
struct Known {
    list: Arc<Vec<Drive>>,
    ids: BTreeSet<(DriveId, DriveClass)>,
    /// Whether each can be read and is to stay: one that is away, or is being emptied, would make all
    /// shares others.
    all_stay: bool,
}

enum Pass {
    Begin,
    Counting(Box<Counting>),
    Moving(Box<MovePass>, Box<Decisions>),
}

struct Counting {
    walk: SetWalk,
    usage: DriveUsage,
    blobs: u64,
    /// Of all fragments.
    bytes: u64,
}

/// The plan's moves, decided a chunk at a time.
struct Decisions {
    plan: BalancePlan,
    /// Bytes of a chunk on each of its drives; 0: each blob is decided by itself.
    chunk_bytes: u64,
}

impl MovePlan for Decisions {
    /// A set that fits into a chunk is decided here.
    fn concerns(&mut self, set: &PlacementSet, chunks: &mut Chunks) -> bool {
        if set.bytes > self.chunk_bytes {
            return true;
        }
        let targets = plan_moves(&mut self.plan, &set.sample, set.bytes);
        if !targets.is_empty() {
            chunks.begin(&set.sample, &[], &targets, set.bytes);
        }
        !targets.is_empty()
    }

    fn targets(&mut self, location: &BlobLocation, chunks: &mut Chunks) -> Targets {
        // Smaller than for a whole set, because the set may end before the chunk is full.
        let bytes =
            (self.chunk_bytes / 8).max(location.placement.layout.fragment_len(location.len));
        let plan = &mut self.plan;
        chunks.targets(location, &[], || (plan_moves(plan, location, bytes), bytes))
    }
}

fn plan_moves(plan: &mut BalancePlan, location: &BlobLocation, bytes: u64) -> Targets {
    let moves = plan.moves_of_bytes(location, bytes).into_iter();
    moves.map(|it| (it.index, it.to)).collect()
}

impl Known {
    /// Looks again; whether drives have come, gone or changed their class. Cheap as long as nothing is new.
    fn look(&mut self, store: &dyn FragmentStore) -> bool {
        let list = store.known_drives();
        if Arc::ptr_eq(&list, &self.list) {
            return false;
        }
        let ids = list.iter().map(|it| (it.id, it.class.clone())).collect();
        self.all_stay = list.iter().all(|drive| has_share(drive.state));
        self.list = list;
        let before = std::mem::replace(&mut self.ids, ids);
        before != self.ids
    }

    fn takes(&self, drive: DriveId) -> bool {
        let is_online = |other: &Drive| other.id == drive && other.state == DriveState::Online;
        self.list.iter().any(is_online)
    }
}

impl Rebalancer {
    /// Rebalances the drives of `store` when one is at least `least_bytes` from its share.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        store: Arc<dyn FragmentStore>,
        repair: RepairHandle,
        least_bytes: u64,
    ) -> (Self, RebalanceHandle) {
        let handle = RebalanceHandle::default();
        let planner = RebalancePlanner {
            repair,
            least_bytes,
            handle: handle.clone(),
            drives: Known::default(),
            pass: Pass::Begin,
            rest: REST,
        };
        let mover = Mover::new(metadata, blobs, store);
        (planner.into_worker(mover), handle)
    }
}

impl RebalancePlanner {
    /// Whether the drives are a whole set, and nothing is owed.
    fn is_settled(&self) -> bool {
        let status = self.repair.status();
        let mut owed = status.by_spares.values();
        self.drives.all_stay && owed.all(|owed| owed.fragments == 0)
    }

    async fn count(
        &mut self,
        crew: &Crew,
        mut counting: Box<Counting>,
    ) -> Result<Progress, WorkError> {
        let metadata = &crew.mover.metadata;
        for set in metadata.next_sets(&mut counting.walk).await? {
            counting.usage.count_bytes(&set.sample, set.bytes);
            counting.blobs += set.blobs;
            counting.bytes += set.bytes * u64::from(set.sample.placement.layout.width());
        }
        if !counting.walk.is_at_end() {
            self.pass = Pass::Counting(counting);
            return Ok(Progress::Busy);
        }
        let (usage, blobs, bytes) = (counting.usage, counting.blobs, counting.bytes);
        if blobs >= FEW_BLOBS && usage.waits_for_spread() {
            self.rest = REST_FOR_SPREAD;
            return Ok(Progress::Idle);
        }
        self.rest = if usage.waiting_bytes() > 0 {
            REST_FOR_SPREAD
        } else {
            REST
        };
        let plan = usage.plan(self.least_bytes);
        let wanted_bytes = plan.wanted_bytes();
        self.handle.change(|status| {
            status.wanted_bytes = wanted_bytes;
            status.moved_bytes = 0;
            status.worst_permille = plan.worst_permille();
        });
        if wanted_bytes == 0 {
            return Ok(Progress::Idle);
        }
        let chunk_bytes = match is_large_cluster(&self.drives.list) {
            true => bytes / self.drives.list.len() as u64 / CHUNKS_PER_DRIVE,
            false => 0,
        };
        let decisions = Box::new(Decisions { plan, chunk_bytes });
        self.pass = Pass::Moving(Box::new(MovePass::new(SetFilter::All)), decisions);
        Ok(Progress::Busy)
    }

    async fn move_some(
        &mut self,
        crew: &mut Crew,
        mut pass: Box<MovePass>,
        mut decisions: Box<Decisions>,
    ) -> Result<Progress, WorkError> {
        for mut outcome in pass.step(crew, &mut *decisions).await? {
            self.handle.change(|status| {
                status.moved_bytes += outcome.bytes();
                status.total_moved_bytes += outcome.bytes();
            });
            outcome.refused.retain(|drive| !self.drives.takes(*drive));
            pass.chunks.avoid(&outcome.refused);
            for drive in outcome.refused {
                decisions.plan.close(drive);
            }
        }
        if !pass.is_finished(crew) {
            self.pass = Pass::Moving(pass, decisions);
            return Ok(Progress::Busy);
        }
        // The next count says what is left, unless it would find the same again.
        if pass.moved_bytes >= (self.handle.status().wanted_bytes / HELPS).max(1) {
            return Ok(Progress::Busy);
        }
        self.handle.change(|status| status.wanted_bytes = 0);
        Ok(Progress::Idle)
    }
}

const fn has_share(state: DriveState) -> bool {
    matches!(state, DriveState::Online | DriveState::ReadOnly)
}

#[async_trait]
impl Planner for RebalancePlanner {
    const NAME: &'static str = "rebalance";

    async fn work(&mut self, crew: &mut Crew) -> Result<Progress, WorkError> {
        let are_others = self.drives.look(&*crew.mover.store);
        let pass = std::mem::replace(&mut self.pass, Pass::Begin);
        if !self.is_settled() {
            // It goes on where it was: in a large store something is always owed for a while.
            if !are_others {
                self.pass = pass;
            }
            return Ok(Progress::Idle);
        }
        match pass {
            Pass::Counting(counting) if !are_others => self.count(crew, counting).await,
            Pass::Moving(pass, plan) if !are_others => self.move_some(crew, pass, plan).await,
            _ => {
                crew.drop_queued();
                let counting = Counting {
                    walk: SetWalk::new(SetFilter::All),
                    usage: DriveUsage::of(&self.drives.list),
                    blobs: 0,
                    bytes: 0,
                };
                self.count(crew, Box::new(counting)).await
            }
        }
    }

    /// Another process moves fragments from now on: what was counted is old.
    fn lease_lost(&mut self) {
        self.pass = Pass::Begin;
    }

    /// Until drives have come or gone, nothing is owed any more, or a long while has passed.
    async fn wait(&mut self, mover: &Mover) {
        let until = tokio::time::Instant::now() + self.rest;
        let was_settled = self.is_settled();
        while tokio::time::Instant::now() < until {
            tokio::time::sleep(LOOK_EVERY).await;
            if self.drives.look(&*mover.store) || (!was_settled && self.is_settled()) {
                return;
            }
        }
    }

    fn doing(&self) -> String {
        let status = self.handle.status();
        match status.wanted_bytes {
            0 => format!(
                "drives are within {}.{} % of their shares; {} bytes moved",
                status.worst_permille / 10,
                status.worst_permille % 10,
                status.total_moved_bytes
            ),
            wanted => format!("{} of {wanted} bytes moved", status.moved_bytes),
        }
    }

    fn advance(&self) -> Option<Advance> {
        let status = self.handle.status();
        (status.wanted_bytes > 0).then(|| Advance {
            done: status.moved_bytes.min(status.wanted_bytes),
            total: status.wanted_bytes,
            unit: "bytes",
        })
    }
}

/// A chunk is this part of a drive's mean load: a drive ends within 2 % of its share, and most sets fit into one.
const CHUNKS_PER_DRIVE: u64 = 50;
/// With fewer blobs, the share that is misplaced says too little to wait for `spread`.
const FEW_BLOBS: u64 = 500;
/// A pass that moves less than this part of what is wanted, a tenth, is not followed by another at once.
const HELPS: u64 = 10;
/// How soon a drive that came, or a repair that ended, is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Between two counts when nothing has happened.
const REST: Duration = Duration::from_secs(24 * 3600);
/// The same while the worker `spread` has something to move: where that goes may not be quite even.
const REST_FOR_SPREAD: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests;
