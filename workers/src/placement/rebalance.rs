//! Evens out the drives' usage. Moves fragments to drives that hold less than their fair *share* of
//! the data, and moves no more than necessary.
//!
//! New blobs go where there is free space, so drives even out by themselves, but after a drive is
//! New blobs go where there is free space, so drives even out by themselves, but after a drive is
//! added that would take too long. A *count* pass feeds all *placement sets* (groups of blobs on
//! the same drives) to a [`DriveUsage`]. If a drive is far from its share, a *move* pass feeds the
//! sets to the resulting [`BalancePlan`] and carries out its moves. In a large cluster the plan
//! decides on whole sets, and only the blobs of the sets that move are read.
//!
//! All state is in the metadata, so after a crash at any point the next count finds what is left.
//! Rebalancing pauses while repairs are pending.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::{BalancePlan, Blobs, DriveUsage};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter, SetWalk};
use holdfast_types::{BlobLocation, Drive, DriveClass, DriveId, DriveState, FragmentStore};

use crate::healing::repair::RepairHandle;
use crate::placement::moves::{Chunks, Mover, Targets, is_large_cluster};
use crate::placement::relocate::{MovePass, MovePlan, Planner, Relocator};
use crate::placement::task_queue::TaskQueue;
use crate::runner::status::StatusHandle;
use crate::worker::{Progress, ProgressCounts, WorkError};

/// The status of rebalancing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RebalanceStatus {
    /// Bytes to move according to the last count: the total by which drives are below their share.
    pub wanted_bytes: u64,
    /// Bytes that were moved since that count.
    pub moved_bytes: u64,
    /// Bytes that were moved since the process began.
    pub total_moved_bytes: u64,
    /// The largest deviation of a drive from its share at the last count, in thousandths.
    pub worst_permille: u64,
}

/// A live view of the rebalancing. Cheap to clone.
pub type RebalanceHandle = StatusHandle<RebalanceStatus>;

/// The worker that rebalances.
pub type Rebalancer = Relocator<RebalancePlanner>;

/// Plans the moves of a [`Rebalancer`].
pub struct RebalancePlanner {
    repair: RepairHandle,
    /// Minimum deviation in bytes that is worth moving fragments for.
    min_imbalance_bytes: u64,
    handle: RebalanceHandle,
    drives: DriveList,
    pass: Pass,
    /// The pause before the next count if nothing changes.
    rest: Duration,
}

/// The drives at the last check.
#[derive(Default)]
struct DriveList {
    list: Arc<Vec<Drive>>,
    ids: BTreeSet<(DriveId, DriveClass)>,
    /// Whether every drive is readable and not draining. Otherwise rebalancing waits, because
    /// losing a drive changes the shares of all the others.
    all_have_shares: bool,
}

enum Pass {
    Begin,
    Counting(Box<Counting>),
    Moving(Box<MovePass>, Box<ChunkedPlan>),
}

struct Counting {
    walk: SetWalk,
    usage: DriveUsage,
    blobs: u64,
    /// The total size of all fragments.
    bytes: u64,
}

/// The plan's moves. They are decided for a *chunk* at a time: a run of blobs of one set that move
/// together.
struct ChunkedPlan {
    plan: BalancePlan,
    /// Bytes of a chunk on each of its drives. With 0, each blob is decided separately.
    chunk_bytes: u64,
}

impl MovePlan for ChunkedPlan {
    /// Returns whether the set's blobs must be read. A set that fits into one chunk moves as a
    /// whole or not at all, which is decided here. A larger set is always read.
    fn needs_blobs_of(&mut self, set: &PlacementSet, chunks: &mut Chunks) -> bool {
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
        // Use a smaller chunk than for a whole set. The plan counts the full chunk as moved,
        // although the set may run out of blobs before it is full.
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

impl DriveList {
    /// Refreshes the list. Returns whether drives were added, were removed or changed their class.
    /// Cheap if nothing has changed.
    fn refresh(&mut self, store: &dyn FragmentStore) -> bool {
        let list = store.known_drives();
        if Arc::ptr_eq(&list, &self.list) {
            return false;
        }
        let ids = list.iter().map(|it| (it.id, it.class.clone())).collect();
        self.all_have_shares = list.iter().all(|drive| has_share(drive.state));
        self.list = list;
        let before = std::mem::replace(&mut self.ids, ids);
        before != self.ids
    }

    fn is_online(&self, drive: DriveId) -> bool {
        let is_online = |other: &Drive| other.id == drive && other.state == DriveState::Online;
        self.list.iter().any(is_online)
    }
}

impl Rebalancer {
    /// Rebalances the drives of `store` when one is at least `min_imbalance_bytes` from its share.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        store: Arc<dyn FragmentStore>,
        repair: RepairHandle,
        min_imbalance_bytes: u64,
    ) -> (Self, RebalanceHandle) {
        let handle = RebalanceHandle::default();
        let planner = RebalancePlanner {
            repair,
            min_imbalance_bytes,
            handle: handle.clone(),
            drives: DriveList::default(),
            pass: Pass::Begin,
            rest: RECOUNT_INTERVAL,
        };
        let mover = Mover::new(metadata, blobs, store);
        (planner.into_worker(mover), handle)
    }
}

impl RebalancePlanner {
    /// Returns whether all drives are readable and not draining, and no repair is pending.
    fn can_rebalance(&self) -> bool {
        let status = self.repair.status();
        let mut backlog = status.by_spares.values();
        self.drives.all_have_shares && backlog.all(|backlog| backlog.fragments == 0)
    }

    async fn count(
        &mut self,
        task_queue: &TaskQueue,
        mut counting: Box<Counting>,
    ) -> Result<Progress, WorkError> {
        let metadata = &task_queue.mover.metadata;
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
        if blobs >= MIN_BLOBS_TO_AWAIT_SPREAD && usage.waits_for_spread() {
            self.rest = PAUSE_FOR_SPREAD;
            return Ok(Progress::Idle);
        }
        self.rest = if usage.waiting_bytes() > 0 {
            PAUSE_FOR_SPREAD
        } else {
            RECOUNT_INTERVAL
        };
        let plan = usage.plan(self.min_imbalance_bytes);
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
        let decisions = Box::new(ChunkedPlan { plan, chunk_bytes });
        self.pass = Pass::Moving(Box::new(MovePass::new(SetFilter::All)), decisions);
        Ok(Progress::Busy)
    }

    async fn move_batch(
        &mut self,
        task_queue: &mut TaskQueue,
        mut pass: Box<MovePass>,
        mut decisions: Box<ChunkedPlan>,
    ) -> Result<Progress, WorkError> {
        for mut outcome in pass.step(task_queue, &mut *decisions).await? {
            self.handle.change(|status| {
                status.moved_bytes += outcome.bytes();
                status.total_moved_bytes += outcome.bytes();
            });
            outcome
                .refused
                .retain(|drive| !self.drives.is_online(*drive));
            pass.chunks.avoid(&outcome.refused);
            for drive in outcome.refused {
                decisions.plan.close(drive);
            }
        }
        if !pass.is_finished(task_queue) {
            self.pass = Pass::Moving(pass, decisions);
            return Ok(Progress::Busy);
        }
        // Count again at once to find what is left, unless the pass moved too little to change the
        // result.
        if pass.moved_bytes >= (self.handle.status().wanted_bytes / MIN_PROGRESS_DIVISOR).max(1) {
            return Ok(Progress::Busy);
        }
        self.handle.change(|status| status.wanted_bytes = 0);
        Ok(Progress::Idle)
    }
}

const fn has_share(state: DriveState) -> bool {
    matches!(state, DriveState::Online | DriveState::ReadOnly)
}

#[boxed]
impl Planner for RebalancePlanner {
    const NAME: &'static str = "rebalance";

    async fn work(&mut self, task_queue: &mut TaskQueue) -> Result<Progress, WorkError> {
        let have_drives_changed = self.drives.refresh(&*task_queue.mover.store);
        let pass = std::mem::replace(&mut self.pass, Pass::Begin);
        if !self.can_rebalance() {
            // Keep the position, because a large store often has pending repairs for a while.
            if !have_drives_changed {
                self.pass = pass;
            }
            return Ok(Progress::Idle);
        }
        match pass {
            Pass::Counting(counting) if !have_drives_changed => {
                self.count(task_queue, counting).await
            }
            Pass::Moving(pass, plan) if !have_drives_changed => {
                self.move_batch(task_queue, pass, plan).await
            }
            _ => {
                task_queue.drop_queued();
                let counting = Counting {
                    walk: SetWalk::new(SetFilter::All),
                    usage: DriveUsage::of(&self.drives.list),
                    blobs: 0,
                    bytes: 0,
                };
                self.count(task_queue, Box::new(counting)).await
            }
        }
    }

    /// Discards the count, because another process moves fragments from now on.
    fn lease_lost(&mut self) {
        self.pass = Pass::Begin;
    }

    /// Waits until the set of drives changes, the pending repairs are done, or the pause ends.
    async fn wait(&mut self, mover: &Mover) {
        let until = tokio::time::Instant::now() + self.rest;
        let could_rebalance = self.can_rebalance();
        while tokio::time::Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.drives.refresh(&*mover.store) || (!could_rebalance && self.can_rebalance()) {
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

    fn advance(&self) -> Option<ProgressCounts> {
        let status = self.handle.status();
        (status.wanted_bytes > 0).then(|| ProgressCounts {
            done: status.moved_bytes.min(status.wanted_bytes),
            total: status.wanted_bytes,
            unit: "bytes",
        })
    }
}

/// A chunk is a drive's mean load divided by this. A drive then ends within 2 % of its share, and
/// most sets fit into one chunk.
const CHUNKS_PER_DRIVE: u64 = 50;
/// Rebalancing waits for the worker `spread` if a large fraction of the blobs is in too few zones
/// or nodes. If the store has fewer blobs than this, that fraction is not meaningful, and
/// rebalancing does not wait.
const MIN_BLOBS_TO_AWAIT_SPREAD: u64 = 500;
/// A pass is repeated at once only if it moved at least a tenth of the wanted bytes.
const MIN_PROGRESS_DIVISOR: u64 = 10;
/// Interval between checks for new drives and finished repairs.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between two counts if nothing changes.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The pause while the worker `spread` has fragments to move, because its moves may leave the
/// drives uneven.
const PAUSE_FOR_SPREAD: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests;
