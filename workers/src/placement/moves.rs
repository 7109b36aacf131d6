//! Repairs and moves fragments of live blobs in batches. The steps are: plan, reserve, write, read
//! back, and *settle* (update the placements).
//!
//! A *placement* records which drive holds each fragment of a blob, and a *debt* is a row that
//! queues a fragment for repair.
//!
//! Each target is recorded as a *stray* (a fragment to delete unless a placement names it) before
//! its first byte is written. One transaction then puts the targets into the placements, if those
//! are unchanged since they were read. The old fragment stays as a stray until the grace period is
//! over and the new one has been read again. So after a crash between any two steps, each placement
//! names drives that have its fragments.

mod chunks;
mod old_copy;
mod plan;
mod selection;
mod write;

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::join_all;
use holdfast_erasure::Blobs;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::Debt;
use holdfast_metadata::repair::{
    BlobWithDebts, RepairedFragment, Reservation, ReserveTargets, SettleDebts, Settlement,
};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{
    BlobId, BlobLocation, DriveId, DriveState, FragmentIndex, FragmentStore, Generation,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

pub(crate) use self::chunks::{Chunks, Targets, chunk_bytes, is_large_cluster};
pub(crate) use self::selection::Selection;
pub(crate) use self::write::{check_new, read_back_result};

/// The name of the lease that the workers that move fragments share: repair, drain, rebalance and
/// spread.
///
/// A delayed delete could remove a fragment that another process has just written. So only the
/// lease holder deletes. Drives also remember the lease generation of their writes, and refuse
/// deletes from an earlier holder.
pub const MOVE_LEASE: &str = "moving";

/// The *window*: the bytes that one task may have in flight. Drives on the network need a larger
/// window to keep the links busy.
const LOCAL_WINDOW_BYTES: usize = 32 << 20;
const REMOTE_WINDOW_BYTES: usize = 128 << 20;
/// At full pace the window grows with the number of drives. Every drive then has work, and several
/// writes on one drive can share a sync.
const WINDOW_BYTES_PER_DRIVE: usize = 24 << 20;
const MAX_WINDOW_BYTES: usize = 512 << 20;
/// The most that one blob counts towards the window. A larger blob is read in pieces of at most
/// this size.
const MAX_BLOB_BYTES: u64 = 8 << 20;
/// The least that one blob counts towards the window, which bounds the number of requests in
/// flight.
const MIN_BLOB_BYTES: u64 = 2 << 20;

/// A batch of jobs, which any process of the region can run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) style: TaskOptions,
    pub(crate) jobs: Vec<Job>,
}

/// How the jobs of a task are done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskOptions {
    pub(crate) kind: Kind,
    /// The percentage of the time that a process works on such tasks. It rests for the remainder.
    pub(crate) pace_percent: u8,
    /// How long a rebuild pauses, as a multiple of the time that it worked. See
    /// [`Blobs::with_rest_factor`].
    pub(crate) rest_factor: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Clears the blob's debts. The job's targets are only suggestions.
    Repair,
    /// Copies fragments to the job's targets, unless the placement has changed.
    Move,
}

/// The work on one placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) blob: BlobId,
    pub(crate) generation: Generation,
    pub(crate) len: u64,
    /// The placement's drives when the targets were chosen.
    pub(crate) drives: Vec<Option<DriveId>>,
    pub(crate) targets: Targets,
}

impl Job {
    pub(crate) fn new(location: BlobLocation, targets: Targets) -> Self {
        Self {
            blob: location.blob,
            generation: location.placement.generation,
            len: location.len,
            drives: location.placement.drives,
            targets,
        }
    }
}

/// The result of a [`Job`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// One entry for each fragment that was written and put into the placement: the drive that the
    /// placement named before.
    pub(crate) written_from: Vec<Option<DriveId>>,
    /// The length of one fragment.
    pub(crate) fragment_bytes: u64,
    /// Number of debts that were cleared without a copy, because the fragment was intact.
    pub(crate) found_intact: u64,
    /// Number of fragments that could not be repaired or moved. `error` has the last reason.
    pub(crate) blocked: u64,
    pub(crate) error: Option<String>,
    /// The target drives that failed to store their fragment.
    pub(crate) refused: Vec<DriveId>,
    /// Whether the blob was deleted or its placement changed meanwhile.
    pub(crate) is_stale: bool,
}

impl Outcome {
    pub(crate) fn written(&self) -> u64 {
        self.written_from.len() as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.written() * self.fragment_bytes
    }

    fn block(&mut self, target: Option<DriveId>, error: String) {
        self.blocked += 1;
        self.refused.extend(target);
        self.error = Some(error);
    }
}

/// Whether a process may delete fragments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The process holds the lease, and may delete.
    Holder,
    /// The process runs a task for the lease holder, and may not delete. A job that needs a delete
    /// is returned as blocked.
    Helper,
}

/// Runs tasks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Mover {
    pub(crate) metadata: Metadata,
    pub(crate) blobs: Blobs,
    pub(crate) store: Arc<dyn FragmentStore>,
}

/// The state that the jobs of one task share.
struct Run<'a> {
    metadata: &'a Metadata,
    blobs: Blobs,
    store: &'a Arc<dyn FragmentStore>,
    states: HashMap<DriveId, DriveState>,
    role: Role,
    window: Semaphore,
}

/// A job in progress.
struct JobState {
    placed: BlobWithDebts,
    steps: Vec<Step>,
    /// Fragments that were to be copied and turned out to be missing or corrupt.
    debts: Vec<Debt>,
    outcome: Outcome,
}

/// One fragment of a job.
#[derive(Debug, Clone, Copy)]
struct Step {
    index: FragmentIndex,
    from: Option<DriveId>,
    to: DriveId,
    action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// The fragment is already intact on the target.
    Keep,
    Copy,
    Rebuild,
    /// The target has a corrupt copy, which must be deleted first.
    Replace,
}

impl Mover {
    pub(crate) fn new(metadata: Metadata, blobs: Blobs, store: Arc<dyn FragmentStore>) -> Self {
        Self {
            metadata,
            blobs,
            store,
        }
    }

    fn window_bytes(&self, style: TaskOptions, drives: usize) -> usize {
        let min_bytes = match self.store.is_remote() {
            true => REMOTE_WINDOW_BYTES,
            false => LOCAL_WINDOW_BYTES,
        };
        match style.pace_percent {
            100 => (drives * WINDOW_BYTES_PER_DRIVE).clamp(min_bytes, MAX_WINDOW_BYTES),
            _ => min_bytes,
        }
    }

    /// Runs a task; the outcomes are in the order of its jobs.
    pub(crate) async fn run(&self, task: &Task, role: Role) -> Result<Vec<Outcome>, MetadataError> {
        let blobs = self.blobs.under(self.metadata.term()?);
        let drives = self.store.known_drives();
        let run = Run {
            metadata: &self.metadata,
            blobs: blobs.with_rest_factor(task.style.rest_factor),
            store: &self.store,
            states: drives.iter().map(|it| (it.id, it.state)).collect(),
            role,
            window: Semaphore::new(self.window_bytes(task.style, drives.len())),
        };
        let ids: Vec<BlobId> = task.jobs.iter().map(|job| job.blob).collect();
        let placed = self.metadata.placed_blobs(&ids).await?.into_iter();
        let key = |it: &BlobWithDebts| (it.blob.blob, it.blob.placement.generation);
        let mut placed: HashMap<_, _> = placed.map(|it| (key(&it), it)).collect();
        let plans = task.jobs.iter().map(|job| {
            let placed = placed.remove(&(job.blob, job.generation));
            run.in_window(job.len, run.plan(task.style.kind, job, placed))
        });
        let mut all: Vec<Option<JobState>> = join_all(plans).await;
        let mut job_states: Vec<&mut JobState> = all.iter_mut().flatten().collect();
        run.reserve(&mut job_states).await?;
        let writes = job_states.iter_mut().map(|work| {
            let len = work.placed.blob.len;
            run.in_window(len, run.write(work))
        });
        join_all(writes).await;
        run.commit_placements(&mut job_states).await?;
        let stale = || Outcome {
            is_stale: true,
            ..Outcome::default()
        };
        let outcome = |work: Option<JobState>| work.map_or_else(stale, |it| it.outcome);
        Ok(all.into_iter().map(outcome).collect())
    }
}

impl Run<'_> {
    async fn in_window<T>(&self, blob_len: u64, work: impl Future<Output = T>) -> T {
        let bytes = blob_len.clamp(MIN_BLOB_BYTES, MAX_BLOB_BYTES) as u32;
        let _permit = self.window.acquire_many(bytes).await;
        work.await
    }

    /// Records the new drives before anything is written there, and drops the steps that are refused.
    async fn reserve(&self, job_states: &mut [&mut JobState]) -> Result<(), MetadataError> {
        let mut job_states: Vec<&mut JobState> =
            job_states.iter_mut().map(|it| &mut **it).collect();
        job_states.retain(|work| work.steps.iter().any(Step::changes_drive));
        if job_states.is_empty() {
            return Ok(());
        }
        let requests = job_states.iter().map(|work| work.reservation()).collect();
        let results = self.metadata.reserve_all(requests).await?;
        for (work, result) in job_states.into_iter().zip(results) {
            let Reservation::Applied(accepted) = result else {
                work.steps.clear();
                work.outcome = Outcome::default();
                work.outcome.is_stale = true;
                continue;
            };
            let (blob, mut accepted) = (work.placed.blob.blob, accepted.into_iter());
            for step in std::mem::take(&mut work.steps) {
                if !step.changes_drive() || accepted.next() == Some(true) {
                    work.steps.push(step);
                } else {
                    let error = format!(
                        "drive {} can't take a fragment of blob {blob}: it is not in use, or still has one",
                        step.to
                    );
                    work.outcome.block(Some(step.to), error);
                }
            }
        }
        Ok(())
    }

    /// Puts the durable fragments into their placements, and reports the damage that was found.
    async fn commit_placements(
        &self,
        job_states: &mut [&mut JobState],
    ) -> Result<(), MetadataError> {
        let debts: Vec<Debt> = job_states.iter().flat_map(|it| it.debts.clone()).collect();
        let mut job_states: Vec<&mut JobState> =
            job_states.iter_mut().map(|it| &mut **it).collect();
        job_states.retain(|work| !work.steps.is_empty());
        if !job_states.is_empty() {
            let requests = job_states.iter().map(|work| work.settlement()).collect();
            let results = self.metadata.settle_all(requests).await?;
            for (work, result) in job_states.into_iter().zip(results) {
                work.count(result);
            }
        }
        if !debts.is_empty() {
            self.metadata.report_debts(ReportDebts { debts }).await?;
        }
        Ok(())
    }
}

impl Step {
    fn changes_drive(&self) -> bool {
        self.from != Some(self.to)
    }
}

impl JobState {
    fn reservation(&self) -> ReserveTargets {
        let location = &self.placed.blob;
        let steps = self.steps.iter().filter(|step| step.changes_drive());
        ReserveTargets {
            blob: location.blob,
            region: location.placement.region.clone(),
            generation: location.placement.generation,
            targets: steps.map(|step| (step.index, step.to)).collect(),
        }
    }

    fn settlement(&self) -> SettleDebts {
        let location = &self.placed.blob;
        let settled = self.steps.iter().map(|step| RepairedFragment {
            index: step.index,
            from: step.from,
            to: step.to,
        });
        SettleDebts {
            blob: location.blob,
            region: location.placement.region.clone(),
            generation: location.placement.generation,
            settled: settled.collect(),
        }
    }

    fn count(&mut self, settlement: Settlement) {
        let Settlement::Applied(accepted) = settlement else {
            self.outcome.is_stale = true;
            return;
        };
        for (step, is_accepted) in self.steps.iter().zip(accepted) {
            match (is_accepted, step.action) {
                (false, _) => self.outcome.is_stale = true,
                (true, Action::Keep) => self.outcome.found_intact += 1,
                (true, _) => self.outcome.written_from.push(step.from),
            }
        }
    }
}
