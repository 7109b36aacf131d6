//! Moves fragments to drives that have less than their share, and no more than it takes.
//!
//! New blobs go where room is, so drives even out by themselves; after a drive was added that would
//! take for ever. A *count* shows all placement sets to a [`DriveUsage`]; if a drive is far from its share, a
//! *move* pass shows them to the [`BalancePlan`] that comes of it, and does what that says. In a large cluster the plan
//! decides on whole sets, and only the members of those that move are read. The state is in the metadata: killed at any
//! point, the next count finds what is left. It rests while there are debts: repair comes first.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_erasure::{BalancePlan, Blobs, DriveUsage};
use holdfast_metadata::Metadata;
use holdfast_metadata::placement_index::{PlacementSet, SetFilter, SetWalk};
use holdfast_types::{BlobLocation, Drive, DriveClass, DriveId, DriveState, FragmentStore};

use crate::crew::{Crew, PAGES_PER_STEP};
use crate::moves::{Chunks, Job, Kind, MOVING, Mover, Selection, Targets, is_large_cluster};
use crate::repair::RepairHandle;
use crate::worker::{Advance, Progress, WorkError, Worker};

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
#[derive(Debug, Clone, Default)]
pub struct RebalanceHandle(Arc<Mutex<Rebalancing>>);

impl RebalanceHandle {
    /// How it is now.
    #[must_use]
    pub fn status(&self) -> Rebalancing {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Rebalancing)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// The worker that rebalances.
pub struct Rebalancer {
    crew: Crew,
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
    Moving(Box<Moving>),
}

struct Counting {
    walk: SetWalk,
    usage: DriveUsage,
    blobs: u64,
    /// Of all fragments.
    bytes: u64,
}

struct Moving {
    selection: Selection,
    decisions: Decisions,
    wanted_bytes: u64,
    moved_bytes: u64,
}

/// The plan's moves, decided a chunk at a time.
struct Decisions {
    plan: BalancePlan,
    chunks: Chunks,
    /// Bytes of a chunk on each of its drives; 0: each blob is decided by itself.
    chunk_bytes: u64,
}

impl Decisions {
    /// Whether the members of a set must be read. A set that fits into a chunk is decided here.
    fn concerns(&mut self, set: &PlacementSet) -> bool {
        if set.bytes > self.chunk_bytes {
            return true;
        }
        let targets = plan_moves(&mut self.plan, &set.sample, set.bytes);
        if !targets.is_empty() {
            self.chunks.begin(&set.sample, &[], &targets, set.bytes);
        }
        !targets.is_empty()
    }

    fn targets(&mut self, location: &BlobLocation) -> Targets {
        // Smaller than for a whole set, because the set may end before the chunk is full.
        let bytes =
            (self.chunk_bytes / 8).max(location.placement.layout.fragment_len(location.len));
        let plan = &mut self.plan;
        (self.chunks).targets(location, &[], || (plan_moves(plan, location, bytes), bytes))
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
        let rebalancer = Self {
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
            least_bytes,
            handle: handle.clone(),
            drives: Known::default(),
            pass: Pass::Begin,
            rest: REST,
        };
        (rebalancer, handle)
    }

    /// Whether the drives are a whole set, and nothing is owed.
    fn is_settled(&self) -> bool {
        let status = self.repair.status();
        let mut owed = status.by_spares.values();
        self.drives.all_stay && owed.all(|owed| owed.fragments == 0)
    }

    async fn count(&mut self, mut counting: Box<Counting>) -> Result<Progress, WorkError> {
        let metadata = &self.crew.mover.metadata;
        for set in metadata.next_sets(&mut counting.walk).await? {
            counting.usage.count_bytes(&set.sample, set.bytes);
            counting.blobs += set.blobs;
            counting.bytes += set.bytes * u64::from(set.sample.placement.layout.width());
        }
        if !counting.walk.is_at_end() {
            self.pass = Pass::Counting(counting);
            return Ok(Progress::Busy);
        }
        let Counting {
            usage,
            blobs,
            bytes,
            ..
        } = *counting;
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
        self.pass = Pass::Moving(Box::new(Moving {
            selection: Selection::new(SetFilter::All),
            decisions: Decisions {
                plan,
                chunks: Chunks::default(),
                chunk_bytes,
            },
            wanted_bytes,
            moved_bytes: 0,
        }));
        Ok(Progress::Busy)
    }

    async fn move_some(&mut self, mut moving: Box<Moving>) -> Result<Progress, WorkError> {
        let Moving {
            selection,
            decisions,
            ..
        } = &mut *moving;
        for _ in 0..PAGES_PER_STEP {
            if selection.is_at_end() || !self.crew.wants_jobs() {
                break;
            }
            let concerns = |set: &PlacementSet| decisions.concerns(set).then_some(0);
            let page = selection.next(&self.crew.mover.metadata, concerns).await?;
            for placed in page {
                let targets = decisions.targets(&placed.blob);
                if !targets.is_empty() {
                    self.crew.push(Job::new(placed.blob, targets));
                }
            }
        }
        for mut outcome in self.crew.step().await? {
            let bytes = outcome.bytes();
            moving.moved_bytes += bytes;
            self.handle.change(|status| {
                status.moved_bytes += bytes;
                status.total_moved_bytes += bytes;
            });
            outcome.refused.retain(|drive| !self.drives.takes(*drive));
            moving.decisions.chunks.avoid(&outcome.refused);
            for drive in outcome.refused {
                moving.decisions.plan.close(drive);
            }
        }
        if !moving.selection.is_at_end() || !self.crew.is_idle() {
            self.pass = Pass::Moving(moving);
            return Ok(Progress::Busy);
        }
        // The next count says what is left, unless it would find the same again.
        if moving.has_helped() {
            return Ok(Progress::Busy);
        }
        self.handle.change(|status| status.wanted_bytes = 0);
        Ok(Progress::Idle)
    }
}

impl Moving {
    /// Whether the pass has done a good part of what it was for. Otherwise something is in the way.
    const fn has_helped(&self) -> bool {
        self.moved_bytes > 0 && self.moved_bytes >= self.wanted_bytes / HELPS
    }
}

const fn has_share(state: DriveState) -> bool {
    matches!(state, DriveState::Online | DriveState::ReadOnly)
}

#[async_trait]
impl Worker for Rebalancer {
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

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let are_others = self.drives.look(&*self.crew.mover.store);
        let pass = std::mem::replace(&mut self.pass, Pass::Begin);
        if !self.is_settled() {
            // It goes on where it was: in a large store something is always owed for a while.
            if !are_others {
                self.pass = pass;
            }
            return Ok(Progress::Idle);
        }
        match pass {
            Pass::Counting(counting) if !are_others => self.count(counting).await,
            Pass::Moving(moving) if !are_others => self.move_some(moving).await,
            _ => {
                self.crew.drop_queued();
                let counting = Counting {
                    walk: SetWalk::new(SetFilter::All),
                    usage: DriveUsage::of(&self.drives.list),
                    blobs: 0,
                    bytes: 0,
                };
                self.count(Box::new(counting)).await
            }
        }
    }

    /// Another process moves fragments from now on: what was counted is old.
    fn lease_lost(&mut self) {
        self.pass = Pass::Begin;
        self.crew.reset();
    }

    fn set_pace(&mut self, percent: u8) {
        self.crew.style.pace_percent = percent;
    }

    /// Until drives have come or gone, nothing is owed any more, or a long while has passed.
    async fn wait(&mut self) {
        let until = tokio::time::Instant::now() + self.rest;
        let was_settled = self.is_settled();
        while tokio::time::Instant::now() < until {
            tokio::time::sleep(LOOK_EVERY).await;
            if self.drives.look(&*self.crew.mover.store) || (!was_settled && self.is_settled()) {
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

    fn longest_rest(&self) -> Duration {
        LONGEST_REST
    }
}

impl fmt::Debug for Rebalancer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rebalancer").finish_non_exhaustive()
    }
}

const NAME: &str = "rebalance";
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
/// A step may take seconds (big fragments), and is to be followed by a rest of its share.
const LONGEST_REST: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
