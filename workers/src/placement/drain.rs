//! Drains drives: moves all fragments off the drives that an operator wants to remove.
//!
//! There are two kinds of pass over the draining drives' *placement sets* (groups of blobs on the
//! same drives). A *count* finds what those drives still hold, and a *move* gives each such
//! fragment another drive (`moves.rs`). All state is in the metadata: which drives are draining,
//! and the placements that still name them. So after a crash at any point, the next pass finds the
//! rest.
//!
//! A drive is *drained* when a complete count found nothing. It is counted again periodically,
//! because a write that chose the drive earlier may commit late.
//!
//! Once a fragment on an unreadable drive has a *debt* (a row that queues its repair), only the
//! repair rebuilds it.
//!
//! Progress is saved in the metadata every few seconds, for processes that do not have the lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::{DriveDuty, DriveFragmentTotals, DriveRecord};
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter, SetWalk};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobLocation, Clock, Drive, DriveId, FragmentIndex, FragmentStore, Region};

use serde::{Deserialize, Serialize};

use crate::healing::repair::RepairHandle;
use crate::placement::moves::{Chunks, Mover, Outcome, Targets, chunk_bytes};
use crate::placement::relocate::{MovePass, MovePlan, Planner, Relocator};
use crate::placement::task_queue::TaskQueue;
use crate::runner::status::StatusHandle;
use crate::worker::{Progress, ProgressCounts, WorkError};

/// The progress of draining one drive.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Draining {
    /// The data left on the drive: the last complete count, minus the moves since.
    pub left: DriveFragmentTotals,
    /// When the last complete count ended, or 0 if there was none.
    pub counted_ms: u64,
    /// The data on the drive at this process's first count.
    pub first: DriveFragmentTotals,
    /// Why the remaining fragments can't be moved. Empty if nothing prevents it.
    pub obstacle: String,
    /// Number of placements that the last complete count could not read. Any of them may have a
    /// fragment on this drive, so the drive does not count as drained.
    pub unreadable: u64,
}

impl Draining {
    /// Returns whether it is certain that no placement names the drive.
    pub const fn is_drained(&self) -> bool {
        self.counted_ms > 0 && self.left.fragments == 0 && self.unreadable == 0
    }
}

/// A handle to the progress of all draining drives. Cheap to clone.
pub type DrainHandle = StatusHandle<BTreeMap<DriveId, Draining>>;

/// Returns the progress that the draining process last saved. Drives that have not been counted yet
/// are absent.
///
/// # Errors
/// `Unavailable`, `Database`, `Corrupt`.
#[boxed]
pub async fn saved_drain_progress(
    metadata: &Metadata,
) -> Result<BTreeMap<DriveId, Draining>, MetadataError> {
    saved_progress(metadata, metadata.region()).await
}

/// Returns the draining drives among `records`, of any region, that were empty at their last count.
///
/// # Errors
/// `Unavailable`, `Database`, `Corrupt`.
#[boxed]
pub async fn drained_drives(
    metadata: &Metadata,
    records: &[DriveRecord],
) -> Result<BTreeSet<DriveId>, MetadataError> {
    let mut by_region: BTreeMap<&Region, Vec<DriveId>> = BTreeMap::new();
    for record in records.iter().filter(|it| it.duty == DriveDuty::Draining) {
        let region = record
            .drive
            .as_ref()
            .map_or(metadata.region(), |it| &it.region);
        by_region.entry(region).or_default().push(record.id);
    }
    let mut drained = BTreeSet::new();
    for (region, mut drives) in by_region {
        let counts = saved_progress(metadata, region).await?;
        drives.retain(|id| counts.get(id).is_some_and(Draining::is_drained));
        drained.extend(drives);
    }
    Ok(drained)
}

async fn saved_progress(
    metadata: &Metadata,
    region: &Region,
) -> Result<BTreeMap<DriveId, Draining>, MetadataError> {
    let Some(text) = metadata.setting(&progress_setting(region)).await? else {
        return Ok(BTreeMap::new());
    };
    let saved: Vec<(DriveId, Draining)> =
        serde_json::from_str(&text).map_err(|error| MetadataError::Corrupt(error.to_string()))?;
    Ok(saved.into_iter().collect())
}

/// The worker that empties drives.
pub type Drainer = Relocator<DrainPlanner>;

/// Plans the moves of a [`Drainer`].
pub struct DrainPlanner {
    clock: Arc<dyn Clock>,
    handle: DrainHandle,
    repair: RepairHandle,
    /// The drives of the current pass.
    drives: BTreeSet<DriveId>,
    /// The pass in progress. If it is `None`, the next step begins a count.
    pass: Option<Pass>,
    /// The drives as they were when the last count began.
    drives_at_count: Vec<Drive>,
    /// The progress that was last saved in the metadata, and when.
    last_saved: Option<(String, Instant)>,
    count_began: Instant,
    /// When a count last had a new result.
    progressed_ms: u64,
    /// Whether the last pass left fragments to the repair.
    awaits_repair: bool,
}

enum Pass {
    Counting(Box<SetWalk>, BTreeMap<DriveId, DriveFragmentTotals>),
    Moving(Box<MovePass>),
}

struct DrainPlan<'a> {
    draining: &'a BTreeSet<DriveId>,
    /// The draining drives that can't be read.
    offline: BTreeSet<DriveId>,
    drives: Arc<Vec<Drive>>,
    blobs: Blobs,
    obstacle: String,
}

impl MovePlan for DrainPlan<'_> {
    fn needs_blobs_of(&mut self, set: &PlacementSet, _: &mut Chunks) -> bool {
        let is_under_repair = |drive: &DriveId| {
            self.offline.contains(drive) && set.intact_drives().all(|it| it != *drive)
        };
        let mut drives = set.sample.placement.drives.iter().flatten();
        let has_moves = drives.any(|it| self.draining.contains(it) && !is_under_repair(it));
        if !has_moves {
            // Only the repair can move these fragments, but it needs target drives too. Choose
            // targets anyway, so that `obstacle` is set if there are none.
            self.targets(&set.sample, &mut Chunks::default());
        }
        has_moves
    }

    fn targets(&mut self, location: &BlobLocation, chunks: &mut Chunks) -> Targets {
        let leaving = location
            .fragments()
            .filter(|it| self.draining.contains(&it.0));
        let (from, indices): (Vec<DriveId>, Vec<FragmentIndex>) =
            leaving.map(|(drive, id)| (drive, id.index)).unzip();
        if indices.is_empty() {
            return Vec::new();
        }
        let targets = chunks.targets(location, &indices, || {
            let targets = self.blobs.choose_targets(location, &indices, &from);
            let bytes = chunk_bytes(&self.drives, &targets);
            (targets, bytes)
        });
        if targets.len() < indices.len() {
            self.obstacle = format!(
                "no drive can take a fragment of a blob: it needs an online drive of the same class with \
                 free space that holds none of the blob's {} fragments",
                location.placement.layout.width()
            );
        }
        targets
    }
}

impl Drainer {
    /// Creates a worker that moves fragments from draining drives to the other drives of `store`.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        store: Arc<dyn FragmentStore>,
        clock: Arc<dyn Clock>,
    ) -> (Self, DrainHandle) {
        let handle = DrainHandle::default();
        let planner = DrainPlanner {
            clock,
            handle: handle.clone(),
            repair: RepairHandle::default(),
            drives: BTreeSet::new(),
            pass: None,
            drives_at_count: Vec::new(),
            last_saved: None,
            count_began: Instant::now(),
            progressed_ms: 0,
            awaits_repair: false,
        };
        let mover = Mover::new(metadata, blobs, store);
        (planner.into_worker(mover), handle)
    }

    /// Adds the fragments that the drain rebuilds for an unreadable drive to the repair's totals.
    /// The totals then don't depend on which of the two workers reaches a fragment first.
    #[must_use]
    pub fn with_repair_totals(mut self, repair: RepairHandle) -> Self {
        self.planner.repair = repair;
        self
    }
}

impl DrainPlanner {
    /// Returns the draining drives of this region. The contents of other regions' drives are not
    /// known here.
    async fn draining_drives(metadata: &Metadata) -> Result<BTreeSet<DriveId>, WorkError> {
        let records = metadata.drive_records().await?;
        let is_in_own_region = |record: &DriveRecord| {
            let drive = record.drive.as_ref();
            drive.is_none_or(|drive| drive.region == *metadata.region())
        };
        let draining = records
            .into_iter()
            .filter(|record| record.duty == DriveDuty::Draining && is_in_own_region(record));
        Ok(draining.map(|record| record.id).collect())
    }

    /// Saves the progress in the metadata if it has changed. While there is work, saves at most
    /// every `REPORT_INTERVAL`.
    async fn save_progress(
        &mut self,
        metadata: &Metadata,
        progress: Progress,
    ) -> Result<(), WorkError> {
        let is_recent = |(_, at): &(String, Instant)| at.elapsed() < REPORT_INTERVAL;
        if progress == Progress::Busy && self.last_saved.as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        let all: Vec<(DriveId, Draining)> = self.handle.status().into_iter().collect();
        let text = serde_json::to_string(&all)
            .map_err(|error| MetadataError::Corrupt(error.to_string()))?;
        if self
            .last_saved
            .as_ref()
            .is_none_or(|(saved, _)| *saved != text)
        {
            metadata
                .put_setting(&progress_setting(metadata.region()), &text)
                .await?;
            self.last_saved = Some((text, Instant::now()));
        }
        Ok(())
    }

    fn filter(&self) -> SetFilter {
        SetFilter::OnDrives(self.drives.iter().copied().collect())
    }

    async fn count(
        &mut self,
        metadata: &Metadata,
        mut walk: SetWalk,
        mut found: BTreeMap<DriveId, DriveFragmentTotals>,
    ) -> Result<Progress, WorkError> {
        for set in metadata.next_sets(&mut walk).await? {
            let drives = set.sample.placement.drives.iter().flatten();
            for drive in drives.filter(|it| self.drives.contains(it)) {
                let placed = found.entry(*drive).or_default();
                placed.fragments += set.blobs;
                placed.bytes += set.bytes;
            }
        }
        if !walk.is_at_end() {
            self.pass = Some(Pass::Counting(Box::new(walk), found));
            return Ok(Progress::Busy);
        }
        for drive in &self.drives {
            if !walk.is_complete() && walk.unreadable() == 0 && !found.contains_key(drive) {
                found.insert(*drive, metadata.placed_on(*drive).await?);
            }
        }
        self.publish_count(&found, walk.unreadable());
        if found.values().all(|left| left.fragments == 0) {
            return Ok(Progress::Idle);
        }
        self.pass = Some(Pass::Moving(Box::new(MovePass::new(self.filter()))));
        Ok(Progress::Busy)
    }

    fn publish_count(
        &mut self,
        found: &BTreeMap<DriveId, DriveFragmentTotals>,
        unreadable_placements: u64,
    ) {
        let now_ms = self.clock.now_ms();
        self.handle.change(|all| {
            for drive in &self.drives {
                let left = found.get(drive).copied().unwrap_or_default();
                let progress = all.entry(*drive).or_default();
                if progress.counted_ms == 0 {
                    progress.first = left;
                }
                if progress.left != left {
                    self.progressed_ms = now_ms;
                }
                progress.left = left;
                progress.counted_ms = now_ms;
                progress.unreadable = unreadable_placements;
                if left.fragments == 0 {
                    progress.obstacle = unreadable_obstacle(progress.unreadable);
                }
            }
        });
    }

    async fn move_batch(
        &mut self,
        task_queue: &mut TaskQueue,
        mut pass: Box<MovePass>,
    ) -> Result<Progress, WorkError> {
        let drives = task_queue.mover.store.known_drives();
        let mut offline = self.drives.clone();
        offline.retain(|id| !drives.iter().any(|it| it.id == *id && it.state.readable()));
        let mut plan = DrainPlan {
            draining: &self.drives,
            offline,
            drives,
            blobs: task_queue.mover.blobs.clone(),
            obstacle: String::new(),
        };
        for outcome in pass.step(task_queue, &mut plan).await? {
            pass.chunks.avoid(&outcome.refused);
            self.subtract_moved(&outcome);
            self.count_rebuilt(&outcome, &plan.offline);
        }
        if pass.obstacle.is_empty() {
            pass.obstacle = plan.obstacle;
        }
        if !pass.is_finished(task_queue) {
            self.pass = Some(Pass::Moving(pass));
            return Ok(Progress::Busy);
        }
        // The next count finds what is left. If nothing could be moved, the worker waits first.
        let has_moved = pass.moved_bytes > 0 || pass.has_stale_jobs;
        self.awaits_repair = !has_moved && !plan.offline.is_empty() && pass.obstacle.is_empty();
        if self.awaits_repair {
            let orders = task_queue.mover.metadata.worker_orders().await?;
            if orders.iter().any(|it| it.name == "repair" && it.paused) {
                pass.obstacle = REPAIR_PAUSED.to_owned();
            } else if self.clock.now_ms() > self.progressed_ms + STALLED_AFTER_MS {
                pass.obstacle = REPAIR_STALLED.to_owned();
            }
        }
        self.handle.change(|all| {
            for progress in all.values_mut() {
                progress.obstacle.clone_from(&pass.obstacle);
            }
        });
        Ok(Progress::busy_if(has_moved))
    }

    fn count_rebuilt(&self, outcome: &Outcome, offline: &BTreeSet<DriveId>) {
        let sources = outcome.written_from.iter().flatten();
        let rebuilt = sources.filter(|it| offline.contains(it)).count() as u64;
        self.repair.change(|status| {
            status.repaired_fragments += rebuilt;
            status.repaired_bytes += rebuilt * outcome.fragment_bytes;
        });
    }

    fn subtract_moved(&self, outcome: &Outcome) {
        self.handle.change(|all| {
            for from in outcome.written_from.iter().flatten() {
                // Never subtract the last fragment: only a count may declare the drive drained.
                if let Some(progress) = all.get_mut(from).filter(|it| it.left.fragments > 1) {
                    progress.left.fragments -= 1;
                    progress.left.bytes =
                        progress.left.bytes.saturating_sub(outcome.fragment_bytes);
                }
            }
        });
    }
}

/// Describes the obstacle that unreadable placements pose to draining a drive. Empty if there are
/// none.
fn unreadable_obstacle(placements: u64) -> String {
    match placements {
        0 => String::new(),
        _ => format!(
            "{placements} placements are unreadable and may refer to this drive: `holdfast admin \
             verify` names the objects"
        ),
    }
}

#[boxed]
impl Planner for DrainPlanner {
    const NAME: &'static str = "drain";

    async fn work(&mut self, task_queue: &mut TaskQueue) -> Result<Progress, WorkError> {
        let metadata = &task_queue.mover.metadata.clone();
        let draining_now = Self::draining_drives(metadata).await?;
        if draining_now != self.drives {
            self.handle
                .change(|all| all.retain(|drive, _| draining_now.contains(drive)));
            self.drives = draining_now;
            self.pass = None;
            task_queue.drop_queued();
            self.save_progress(metadata, Progress::Idle).await?;
        }
        if self.drives.is_empty() {
            return Ok(Progress::Idle);
        }
        let progress = match self.pass.take() {
            Some(Pass::Counting(walk, found)) => self.count(metadata, *walk, found).await?,
            Some(Pass::Moving(pass)) => self.move_batch(task_queue, pass).await?,
            None => {
                (self.count_began, self.awaits_repair) = (Instant::now(), false);
                self.drives_at_count = task_queue.mover.store.drives();
                self.count(metadata, SetWalk::new(self.filter()), BTreeMap::new())
                    .await?
            }
        };
        self.save_progress(metadata, progress).await?;
        Ok(progress)
    }

    /// Forgets the progress, which the new lease holder maintains from now on.
    fn lease_lost(&mut self) {
        self.handle.change(BTreeMap::clear);
        self.drives.clear();
        self.last_saved = None;
    }

    fn wakeup_queue(&self) -> Option<Queue> {
        self.drives.is_empty().then_some(Queue::LeavingDrives)
    }

    /// Waits until the set of draining drives changes, a drive is added or changes its state, or a
    /// timeout passes.
    async fn wait(&mut self, mover: &Mover) {
        if self.drives.is_empty() {
            return tokio::time::sleep(POLL_INTERVAL).await;
        }
        // While the repair is emptying an unreadable drive, only a new count shows its progress. So
        // count more often, but for at most a tenth of the time.
        let pause = match self.awaits_repair {
            true => (self.count_began.elapsed() * 10).clamp(POLL_INTERVAL, IDLE_PAUSE),
            false => IDLE_PAUSE,
        };
        let until = tokio::time::Instant::now() + pause;
        let states = |drives: &[Drive]| -> Vec<_> {
            drives.iter().map(|drive| (drive.id, drive.state)).collect()
        };
        while tokio::time::Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            let has_draining_set_changed = Self::draining_drives(&mover.metadata)
                .await
                .is_ok_and(|now| now != self.drives);
            let have_states_changed =
                states(&mover.store.drives()) != states(&self.drives_at_count);
            if has_draining_set_changed || have_states_changed {
                return;
            }
        }
    }

    fn doing(&self) -> String {
        let all = self.handle.status();
        if all.is_empty() {
            return "no drive is draining".to_owned();
        }
        let left: u64 = all.values().map(|progress| progress.left.fragments).sum();
        let drained = all
            .values()
            .filter(|progress| progress.is_drained())
            .count();
        let obstacle = all
            .values()
            .map(|progress| progress.obstacle.as_str())
            .max();
        let obstacle = obstacle.filter(|text| !text.is_empty());
        format!(
            "{} drives to drain, {drained} drained; {left} fragments left{}",
            all.len(),
            obstacle.map_or_else(String::new, |text| format!("; {text}"))
        )
    }

    fn advance(&self) -> Option<ProgressCounts> {
        let all = self.handle.status();
        let total: u64 = all.values().map(|progress| progress.first.bytes).sum();
        let left: u64 = all.values().map(|progress| progress.left.bytes).sum();
        (total > 0).then(|| ProgressCounts {
            done: total.saturating_sub(left),
            total,
            unit: "bytes",
        })
    }
}

/// Returns the name of the setting that holds a region's drain progress.
fn progress_setting(region: &Region) -> String {
    format!("draining@{region}")
}

/// Maximum age of the saved progress while there is work.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks for new draining drives and new target drives.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a pass that had nothing to do.
const IDLE_PAUSE: Duration = Duration::from_secs(30);
/// Time without progress after which the repair is reported as stalled. It exceeds the duration of
/// a repair task with large blobs.
const STALLED_AFTER_MS: u64 = 10 * 60 * 1000;
const REPAIR_PAUSED: &str = "only the repair can empty an unreadable drive, and it is paused: run `holdfast admin repair resume`";
const REPAIR_STALLED: &str = "the repair is not rebuilding the fragments of an unreadable drive: see `holdfast admin status`";

#[cfg(test)]
mod tests;
