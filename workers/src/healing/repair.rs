//! Rebuilds missing and damaged fragments, starting with the blobs that have the least redundancy
//! left.
//!
//! A *debt* is a row that queues a fragment for repair. A *placement set* is a group of blobs on
//! the same drives, and its *spares* are the further fragment losses that they can survive. A
//! *stray* is a leftover fragment that awaits deletion.
//!
//! A round counts the backlog (`count.rs`), then scans the placement sets with debts in order of
//! urgency and repairs their blobs. Finally it deletes strays (`strays.rs`). A long round restarts
//! every few seconds, so that a new urgent debt does not wait. A restart is cheap, because repaired
//! sets no longer appear.
//!
//! All state is in the metadata. After a crash at any point, the same debts are found again, and
//! every fragment that was written is committed, found intact, or recorded as a stray. This module
//! chooses the blobs, and `placement/moves.rs` writes their fragments.

mod count;
mod idle_clients;
mod pressure;
mod replacements;
mod status;
mod strays;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter};
use holdfast_metadata::repair::BlobWithDebts;
use holdfast_types::{Clock, Drive, DriveId, DriveState, FragmentIndex, FragmentStore};

use self::count::BacklogCount;
use self::idle_clients::ClientActivity;
use self::pressure::SpacePressure;
use self::strays::{StrayPass, StrayStep};
use crate::cleanup::sweep::{Cutoff, SweepPolicy};
use crate::cluster::marks::Marks;
use crate::placement::moves::{
    Chunks, Job, Kind, MOVE_LEASE, Mover, Outcome, Selection, chunk_bytes, is_large_cluster,
};
use crate::placement::task_queue::{PAGES_PER_STEP, TaskQueue};
use crate::worker::{DEFAULT_PACE_PERCENT, Progress, ProgressCounts, WorkError, Worker};

pub use self::status::{RepairBacklog, RepairHandle, RepairStatus};

/// The repair worker.
pub struct Repairer {
    task_queue: TaskQueue,
    clock: Arc<dyn Clock>,
    handle: RepairHandle,
    /// The drive states as of the last step.
    states: HashMap<DriveId, DriveState>,
    round: Option<Round>,
    /// A long count or stray pass runs alongside the repairs, one page per step.
    count: Option<BacklogCount>,
    strays: Option<StrayPass>,
    next_count: Instant,
    next_strays: Instant,
    chunks: Chunks,
    /// Time to wait before the next round.
    pause: Duration,
    marks: Option<Marks>,
    pressure: Option<SpacePressure>,
    clients: ClientActivity,
}

/// The state of the current round.
struct Round {
    selection: Selection,
    began: Instant,
    /// When the round restarts.
    restart: Instant,
    /// Time since the last restart spent on work that repaired nothing, including the rests after
    /// that work.
    wasted_time: Duration,
    /// Whether this round has reached its last phase, which deletes strays.
    has_begun_strays: bool,
    /// Number of debts that this round cleared, by a rebuild or because the fragment was intact.
    cleared_debts: u64,
    /// Number of fragments that could not be repaired, for lack of a target drive or of sources.
    blocked: u64,
    error: Option<String>,
    last_written: Option<Instant>,
}

impl Round {
    fn new() -> Self {
        Self {
            selection: Selection::new(SetFilter::Damaged),
            began: Instant::now(),
            restart: Instant::now() + RESTART_AFTER,
            wasted_time: Duration::ZERO,
            has_begun_strays: false,
            cleared_debts: 0,
            blocked: 0,
            error: None,
            last_written: None,
        }
    }

    /// Adds to `wasted_time` the part of a step that a restart would repeat: its failed jobs, or
    /// the entire step if it only read pages.
    fn count_step(&mut self, worked: Duration, pace_percent: u8, outcomes: &[Outcome]) {
        let took = worked * 100 / u32::from(pace_percent);
        let failed = outcomes.iter().filter(|it| it.error.is_some()).count();
        self.wasted_time += match outcomes.len() {
            0 if self.selection.is_at_end() => Duration::ZERO,
            0 => took,
            job_count => took * failed as u32 / job_count as u32,
        };
    }

    /// Restarts the scan at the most urgent blobs. Each restart retries the blobs that can't be
    /// repaired. The next restart is delayed in proportion to the time wasted on these blobs, so
    /// that the scan also reaches the blobs after them.
    fn restart_walk(&mut self) {
        self.selection = Selection::new(SetFilter::Damaged);
        self.restart = Instant::now() + RESTART_AFTER + std::mem::take(&mut self.wasted_time) * 4;
        self.blocked = 0;
    }
}

impl Repairer {
    /// Creates a worker that repairs the debts in `metadata`'s region.
    #[must_use]
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        store: Arc<dyn FragmentStore>,
        clock: Arc<dyn Clock>,
    ) -> (Self, RepairHandle) {
        let handle = RepairHandle::default();
        let mover = Mover::new(metadata, blobs, store);
        let repairer = Self {
            task_queue: TaskQueue::new(mover, NAME, Kind::Repair),
            clock,
            handle: handle.clone(),
            states: HashMap::new(),
            round: None,
            count: None,
            strays: None,
            next_count: Instant::now(),
            next_strays: Instant::now(),
            chunks: Chunks::default(),
            pause: PAUSE,
            marks: None,
            pressure: None,
            clients: ClientActivity::default(),
        };
        (repairer, handle)
    }

    /// Makes the worker check a drive's *mark*, a counter that the drive and the database both
    /// record, before it deletes strays. A database that was rolled back does not know the mark,
    /// and so deletes nothing.
    #[must_use]
    pub fn with_marks(mut self, marks: Option<Marks>) -> Self {
        self.marks = marks;
        self
    }

    /// Lets the worker delete the old copies of moved fragments before their grace period ends, on
    /// drives that are low on space.
    #[must_use]
    pub fn with_sweep_policy(mut self, sweep_policy: SweepPolicy) -> Self {
        self.pressure = Some(SpacePressure::new(sweep_policy));
        self
    }

    fn check_space(&mut self) {
        if let Some(pressure) = &mut self.pressure {
            pressure.check(&self.task_queue.mover);
        }
    }

    fn states_now(&self) -> HashMap<DriveId, DriveState> {
        let drives = self.task_queue.mover.store.known_drives();
        drives.iter().map(|drive| (drive.id, drive.state)).collect()
    }

    /// Restarts the round if the set of readable drives has changed. Other state changes don't
    /// affect urgency, and a nearly full drive alternates between two states.
    fn check_drive_states(&mut self) {
        let now = self.states_now();
        if now != self.states && readable_drives(&now) != readable_drives(&self.states) {
            (self.round, self.count) = (None, None);
            self.next_count = Instant::now();
            self.task_queue.drop_queued();
        }
        self.states = now;
    }

    async fn step_count(&mut self) -> Result<(), WorkError> {
        let Some(mut count) = self.count.take() else {
            return Ok(());
        };
        let (metadata, states) = (&self.task_queue.mover.metadata, &self.states);
        if !count.step(metadata, |it| is_readable(states, it)).await? {
            self.count = Some(count);
            return Ok(());
        }
        self.next_count = Instant::now() + count.pause();
        let (now_ms, found) = (self.clock.now_ms(), count.by_spares);
        if self.handle.status().by_spares != found {
            self.handle.debts_changed();
        }
        self.handle.change(|status| {
            status.as_of_ms = now_ms;
            status.remaining_bytes = found.values().map(|backlog| backlog.bytes).sum();
            status.by_spares = found;
        });
        Ok(())
    }

    fn begin_count(&mut self) {
        if self.count.is_none() && Instant::now() >= self.next_count {
            self.count = Some(BacklogCount::new());
        }
    }

    async fn step_strays(&mut self, has_repairs: bool) -> Result<(), WorkError> {
        // An error ends the pass, so that it can't block the repairs.
        let Some(mut pass) = self.strays.take() else {
            return Ok(());
        };
        let cutoff = match (&self.pressure, pass.next_drive()) {
            (Some(pressure), Some(drive)) => pressure.cutoff(&self.task_queue.mover, drive).await?,
            _ => Cutoff::after_grace(),
        };
        let step = StrayStep {
            cutoff,
            mover: &self.task_queue.mover,
            marks: self.marks.as_ref(),
            has_repairs,
        };
        if pass.step(&step).await? {
            self.next_strays = Instant::now() + pass.pause();
        } else {
            self.strays = Some(pass);
        }
        Ok(())
    }

    async fn begin_strays(&mut self) -> Result<(), WorkError> {
        if self.strays.is_none() && Instant::now() >= self.next_strays {
            let mut drives = self.task_queue.mover.metadata.drives_with_strays().await?;
            drives.retain(|drive| is_readable(&self.states, *drive));
            self.strays = (!drives.is_empty()).then(|| StrayPass::over(drives));
        }
        Ok(())
    }

    /// Queues the next blobs and runs one repair task. `began` is the start of the step.
    async fn repair(&mut self, round: &mut Round, began: Instant) -> Result<(), WorkError> {
        let drives = self.task_queue.mover.store.known_drives();
        for _ in 0..PAGES_PER_STEP {
            if round.selection.is_at_end() || !self.task_queue.wants_jobs() {
                break;
            }
            let (metadata, states) = (&self.task_queue.mover.metadata, &self.states);
            let rank = |set: &PlacementSet| match set.spares(|it| is_readable(states, it)) {
                // These blobs can be repaired only from another region, or when a drive returns.
                ..0 => Some(i16::MAX),
                spares => Some(spares),
            };
            for placed in round.selection.next(metadata, rank).await? {
                self.queue(placed, &drives);
            }
        }
        if !self.task_queue.is_idle() {
            self.clients.check(&self.task_queue.mover).await?;
        }
        let pace = u32::from(self.task_queue.style.pace_percent);
        self.task_queue.style.rest_factor = match self.is_urgent() {
            true => 0,
            false => REST_FACTOR_AT_HALF_PACE * (100 - pace) / pace,
        };
        let outcomes = self.task_queue.step().await?;
        self.record_outcomes(round, &outcomes, began);
        Ok(())
    }

    /// Returns whether losing one more drive would lose an object. Repair then has priority over
    /// clients.
    fn is_urgent(&self) -> bool {
        self.handle.status().by_spares.contains_key(&0)
    }

    fn queue(&mut self, placed: BlobWithDebts, drives: &[Drive]) {
        let (location, debts) = (placed.blob, placed.owed);
        if debts.is_empty() {
            return;
        }
        let drive = |index: FragmentIndex| location.placement.drives[usize::from(index.0)];
        let offline = debts.iter().filter(|debt| {
            let drive = drive(debt.index).or(debt.intended_drive_id);
            drive.is_none_or(|it| !is_readable(&self.states, it))
        });
        let offline: Vec<FragmentIndex> = offline.map(|debt| debt.index).collect();
        let mut targets = Vec::new();
        if is_large_cluster(drives) && !offline.is_empty() {
            targets = self.chunks.targets(&location, &offline, || {
                let excluded: Vec<DriveId> = debts
                    .iter()
                    .filter_map(|debt| debt.intended_drive_id)
                    .collect();
                let blobs = &self.task_queue.mover.blobs;
                let targets = blobs.choose_targets(&location, &offline, &excluded);
                let bytes = chunk_bytes(drives, &targets);
                (targets, bytes)
            });
        }
        self.task_queue.push(Job::new(location, targets));
    }

    fn record_outcomes(&mut self, round: &mut Round, outcomes: &[Outcome], began: Instant) {
        let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
        let (written, bytes) = (sum(Outcome::written), sum(Outcome::bytes));
        let found_intact = sum(|it| it.found_intact);
        let failed = sum(|it| u64::from(it.error.is_some()));
        let error = outcomes.iter().rev().find_map(|it| it.error.clone());
        let refused = outcomes.iter().flat_map(|it| it.refused.iter().copied());
        self.chunks.avoid(&refused.collect::<Vec<_>>());
        round.cleared_debts += written + found_intact;
        round.blocked += sum(|it| it.blocked);
        round.count_step(
            began.elapsed(),
            self.task_queue.style.pace_percent,
            outcomes,
        );
        // The rate includes the rest before this step.
        let rate = (bytes > 0).then(|| {
            let since = round.last_written.replace(Instant::now()).unwrap_or(began);
            bytes.saturating_mul(1000) / (since.elapsed().as_millis() as u64).max(1)
        });
        self.handle.change(|status| {
            status.repaired_fragments += written;
            status.repaired_bytes += bytes;
            status.intact_fragments += found_intact;
            status.remaining_bytes = status.remaining_bytes.saturating_sub(bytes);
            status.failures += failed;
            if let Some(error) = &error {
                status.last_error.clone_from(error);
            }
            status.bytes_per_second = match (status.bytes_per_second, rate) {
                (before, None) => before,
                (0, Some(now)) => now,
                // A moving average, so that one slow blob barely changes the estimate.
                (before, Some(now)) => before.saturating_mul(7).saturating_add(now) / 8,
            };
        });
        round.error = error.or(round.error.take());
    }

    /// Runs one step of a round. Returns whether the round is over.
    async fn step(&mut self, round: &mut Round) -> Result<bool, WorkError> {
        let began = Instant::now();
        self.step_count().await?;
        let has_repairs = !round.selection.is_at_end() || !self.task_queue.is_idle();
        self.step_strays(has_repairs).await?;
        if has_repairs {
            if Instant::now() >= round.restart {
                self.handle
                    .change(|it| it.blocked = it.blocked.max(round.blocked));
                round.restart_walk();
                self.task_queue.drop_queued();
                self.begin_count();
                self.begin_strays().await?;
            }
            self.repair(round, began).await?;
            return Ok(false);
        }
        if !std::mem::replace(&mut round.has_begun_strays, true) {
            self.begin_strays().await?;
        }
        // A slow count or stray pass continues during the next round.
        let is_all_done = self.count.is_none() && self.strays.is_none();
        Ok(is_all_done || Instant::now() >= round.restart)
    }

    /// Finishes a round. The next round starts immediately if this one made progress.
    fn end_round(&mut self, round: Round) -> Progress {
        self.pause = match round.blocked > MANY_BLOCKED {
            true => round.began.elapsed().clamp(PAUSE, MAX_PAUSE),
            false => PAUSE,
        };
        self.handle.change(|status| {
            status.blocked = round.blocked;
            status.last_error = round.error.unwrap_or_default();
        });
        if round.cleared_debts > 0 {
            self.next_count = Instant::now();
            self.handle.debts_changed();
        }
        Progress::busy_if(round.cleared_debts > 0 || self.count.is_some() || self.strays.is_some())
    }
}

fn is_readable(states: &HashMap<DriveId, DriveState>, drive: DriveId) -> bool {
    states.get(&drive).is_some_and(|state| state.readable())
}

fn readable_drives(states: &HashMap<DriveId, DriveState>) -> HashSet<DriveId> {
    let readable = states.iter().filter(|(_, state)| state.readable());
    readable.map(|(drive, _)| *drive).collect()
}

#[boxed]
impl Worker for Repairer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn lease(&self) -> &'static str {
        MOVE_LEASE
    }

    /// Returns the default share of the time that the repair may work. The repair works without
    /// rests if clients are idle or it is urgent, but only once the round has repaired something.
    /// Otherwise a round of blocked fragments would spin.
    fn default_pace(&self) -> u8 {
        let is_repairing = self.round.as_ref().is_some_and(|it| it.cleared_debts > 0);
        match is_repairing && (self.clients.are_idle() || self.is_urgent()) {
            true => 100,
            false => DEFAULT_PACE_PERCENT,
        }
    }

    fn set_pace(&mut self, percent: u8) {
        self.task_queue.style.pace_percent = percent.clamp(1, 100);
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.task_queue.mover.metadata)
    }

    fn lease_lost(&mut self) {
        (self.round, self.count, self.strays) = (None, None, None);
        self.task_queue.reset();
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.check_drive_states();
        self.check_space();
        let Some(mut round) = self.round.take() else {
            self.begin_count();
            self.step_count().await?;
            self.round = Some(Round::new());
            return Ok(Progress::Busy);
        };
        let step = self.step(&mut round).await;
        if matches!(step, Ok(true)) {
            return Ok(self.end_round(round));
        }
        // After an error, the round continues after the failed task. Otherwise every round would
        // start with that task.
        self.round = Some(round);
        step.map(|_| Progress::Busy)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        let status = self.handle.status();
        (status.by_spares.is_empty() && status.blocked == 0).then_some(Queue::Repairs)
    }

    /// Waits until the set of readable drives changes or the pause has elapsed.
    async fn wait(&mut self) {
        let until = tokio::time::Instant::now() + self.pause;
        while tokio::time::Instant::now() < until {
            for _ in 0..SPACE_CHECKS_PER_POLL {
                tokio::time::sleep(POLL_INTERVAL / SPACE_CHECKS_PER_POLL).await;
                self.check_space();
            }
            if readable_drives(&self.states_now()) != readable_drives(&self.states) {
                return;
            }
        }
    }

    /// Returns the progress through the backlog of the last count, in bytes.
    fn advance(&self) -> Option<ProgressCounts> {
        let status = self.handle.status();
        let total: u64 = status.by_spares.values().map(|backlog| backlog.bytes).sum();
        (total > 0).then(|| ProgressCounts {
            done: total.saturating_sub(status.remaining_bytes),
            total,
            unit: "bytes",
        })
    }

    fn max_rest(&self) -> Duration {
        MAX_REST
    }

    fn doing(&self) -> String {
        let status = self.handle.status();
        let backlog: u64 = status
            .by_spares
            .values()
            .map(|backlog| backlog.fragments)
            .sum();
        format!(
            "{} fragments repaired, {} found intact, {backlog} pending at the last count",
            status.repaired_fragments, status.intact_fragments
        )
    }
}

const NAME: &str = "repair";
/// How long a new urgent debt waits behind a backlog that is being repaired.
const RESTART_AFTER: Duration = Duration::from_secs(10);
/// The ratio of rest to work within a rebuild task at a pace (share of the time spent working) of
/// 50%. It is 2 for the pace, times the 4 large blobs that are rebuilt concurrently. While clients
/// are busy, each rebuild rests within its task, because rests between tasks don't improve client
/// latency.
const REST_FACTOR_AT_HALF_PACE: u32 = 8;
/// Pause after a round that repaired nothing. With many blocked fragments, the pause is as long as
/// the round took.
const PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(60);
const MANY_BLOCKED: u64 = 2000;
/// Interval between checks for drives that went offline or came back.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SPACE_CHECKS_PER_POLL: u32 = 4;
/// Maximum rest after a step. It is long because a step with a large blob may take seconds, and the
/// rest must be proportional to the step.
const MAX_REST: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
