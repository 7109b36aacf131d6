//! Re-encodes a bucket's existing objects to match its current storage policy.
//!
//! An operator creates a job, which is a row in the metadata. This worker takes it, holds its
//! lease, and saves a cursor and counts after every step, so that it or another worker can continue
//! after a restart. A job first counts all blobs and then moves them: the parts of open uploads,
//! then every version of every key.
//!
//! A blob is moved if its layout or drive class differs from the policy's for its key, storage
//! class and size. It is read and written as a new *generation* of its *placement* (the record of
//! its layout and drives), which becomes current once it is durable (`reencode_blob.rs`). Reads and
//! writes continue meanwhile.
//!
//! Several objects may share a blob. Those with the hottest (most frequently accessed) storage
//! class decide its layout (`target.rs`). Each placement records the job that created it, so that a
//! job moves a shared blob only once. With several regions, each region's worker handles its own
//! placements.
//!
//! Too few drives or a busy store only delay the job. An unreadable blob is counted, reported and
//! skipped.
//!
//! Between the steps of a job, the same worker moves the blobs whose storage class has changed, or
//! that have too little redundancy for one of the objects that share them (`checks.rs`, `scan.rs`).

use std::collections::HashSet;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::placement::reencode::{
    JobError, JobKind, JobProgress, JobState, ReencodeJob, SaveJob, Stage, VisitedBlob,
};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Region, Scheme};
use uuid::Uuid;

use crate::worker::{Progress, ProgressCounts, WorkError, Worker};

mod checks;
mod reencode_blob;
mod scan;
mod status;
pub(crate) mod target;

use self::reencode_blob::{Move, Outcome};
pub use self::status::{ReencodeHandle, ReencodeStatus};
use self::target::JobTargets;

/// The worker that re-encodes.
pub struct Reencoder {
    metadata: Metadata,
    blobs: Blobs,
    region: Region,
    handle: ReencodeHandle,
    /// The id under which this worker holds job leases. It differs between processes, and after a
    /// restart.
    holder: Uuid,
    active: Option<ActiveJob>,
    /// Why a layout check was last postponed, while some are pending.
    check_failure: Option<String>,
    is_scan_done: bool,
}

/// The job in progress.
struct ActiveJob {
    job: ReencodeJob,
    /// When the last step ended. Used to measure the job's duration, including pauses.
    since: Instant,
    /// Number of failed attempts on the blobs just after the cursor.
    attempts: u32,
}

/// The result of a step.
enum Step {
    /// There is more work.
    Continue,
    /// The job is complete.
    Done,
    /// The job can't continue now, for this reason.
    Blocked(String),
}

impl Reencoder {
    /// Creates a worker for the region of `metadata`, and a handle to its status.
    #[must_use]
    pub fn new(metadata: Metadata, blobs: Blobs, region: Region) -> (Self, ReencodeHandle) {
        let handle = ReencodeHandle::default();
        let reencoder = Self {
            metadata,
            blobs,
            region,
            handle: handle.clone(),
            holder: Uuid::now_v7(),
            active: None,
            check_failure: None,
            is_scan_done: false,
        };
        (reencoder, handle)
    }

    /// Takes a job, unless one is active. Returns whether one is active now.
    async fn activate(&mut self) -> Result<bool, WorkError> {
        if self.active.is_none() {
            let jobs = self.metadata.reencodes(MAX_JOBS).await?;
            if !jobs.iter().any(|job| job.state == JobState::Running) {
                return Ok(false);
            }
            let claimed_job = self.metadata.claim_reencode(self.holder, LEASE_MS).await?;
            let Some(job) = claimed_job else {
                return Ok(false);
            };
            self.active = Some(ActiveJob {
                job,
                since: Instant::now(),
                attempts: 0,
            });
        }
        Ok(true)
    }

    async fn advance_job(&mut self) -> Result<Progress, WorkError> {
        if !self.activate().await? {
            self.handle.set_progress(None);
            return Ok(Progress::Idle);
        }
        let Some(mut active) = self.active.take() else {
            return Ok(Progress::Idle);
        };
        // If this step fails, nothing is saved, and the job is taken again from its last saved
        // state.
        let step = self.step(&mut active).await?;
        let worked = active.since.elapsed();
        active.since = Instant::now();
        let progress = &mut active.job.progress;
        if progress.stage == Stage::Moving {
            progress.worked_ms += u64::try_from(worked.as_millis()).unwrap_or(u64::MAX);
        }
        progress.waiting_for = match &step {
            Step::Blocked(reason) => reason.clone(),
            Step::Continue | Step::Done => String::new(),
        };
        let done = matches!(step, Step::Done);
        let state = self
            .metadata
            .save_reencode(self.save(&active.job, done))
            .await?;
        self.handle.set_progress(Some(&active.job.progress));
        match state {
            Some(JobState::Running) => self.active = Some(active),
            Some(state) => {
                let bucket = &active.job.bucket_name;
                tracing::info!(
                    bucket,
                    state = state.as_str(),
                    "a re-encode is no longer running"
                );
            }
            None => tracing::info!("another worker has taken over a re-encode"),
        }
        match step {
            Step::Blocked(reason) => Err(WorkError::Waiting(reason)),
            Step::Continue | Step::Done => Ok(Progress::Busy),
        }
    }

    async fn step(&self, active: &mut ActiveJob) -> Result<Step, WorkError> {
        let bucket = match self.metadata.bucket(&active.job.bucket_name).await {
            Ok(bucket) if bucket.id == active.job.bucket => bucket,
            Ok(_) | Err(MetadataError::NoSuchBucket) => return Ok(Step::Done),
            Err(error) => return Err(error.into()),
        };
        let page = self
            .metadata
            .visited_blobs(
                active.job.bucket,
                &active.job.prefix,
                active.job.progress.cursor.as_ref(),
                PAGE,
            )
            .await?;
        let progress = &mut active.job.progress;
        if page.is_empty() {
            return Ok(match (progress.stage, active.job.kind) {
                (Stage::Counting, JobKind::Reencode) => {
                    progress.stage = Stage::Moving;
                    progress.cursor = None;
                    Step::Continue
                }
                (Stage::Counting, JobKind::DryRun) | (Stage::Moving, _) => Step::Done,
            });
        }
        let targets = JobTargets::read(
            &self.metadata,
            self.blobs.drives(),
            bucket.policy,
            active.job.number,
            &page,
        )
        .await?;
        match progress.stage {
            Stage::Counting => {
                count(progress, &targets, page);
                Ok(Step::Continue)
            }
            Stage::Moving => self.move_batch(active, &targets, page).await,
        }
    }

    /// Moves the first blobs of a page that need it, a few at once, and skips the others.
    async fn move_batch(
        &self,
        active: &mut ActiveJob,
        targets: &JobTargets,
        page: Vec<VisitedBlob>,
    ) -> Result<Step, WorkError> {
        let ActiveJob { job, attempts, .. } = active;
        let batch = Batch::of(page, targets, job.number);
        let moving = self.run(job.number, batch.moves);
        let outcomes = self.with_lease_renewal(job, moving).await;
        let mut blocked = None;
        let progress = &mut job.progress;
        let mut failed = Vec::new();
        for (visited, outcome) in outcomes {
            match outcome? {
                Outcome::Moved { stored_bytes } => {
                    progress.moved.add(visited.blob.len);
                    self.handle.moved(visited.blob.len, stored_bytes);
                }
                Outcome::Skipped => {}
                Outcome::Blocked(_) if *attempts >= MAX_BLOCKED_ATTEMPTS => {
                    failed.push((visited, "too many attempts failed".to_owned()));
                }
                Outcome::Blocked(reason) => blocked = Some(reason),
                Outcome::Unreadable(reason) if *attempts < UNREADABLE_ATTEMPTS => {
                    blocked = Some(reason);
                }
                Outcome::Unreadable(reason) | Outcome::Refused(reason) => {
                    failed.push((visited, reason));
                }
            }
        }
        if let Some(reason) = blocked {
            // Retry the same page. Blobs that were moved are then skipped, and unreadable ones are
            // looked up again.
            *attempts += 1;
            return Ok(Step::Blocked(reason));
        }
        *attempts = 0;
        for (visited, reason) in failed {
            record_failure(progress, &visited, reason);
            self.handle.failed();
        }
        for bytes in batch.met {
            progress.met.add(bytes);
        }
        for bytes in batch.settled {
            progress.settled.add(bytes);
        }
        progress.cursor = batch.cursor;
        Ok(Step::Continue)
    }

    async fn run(&self, job: u64, moves: Vec<PlannedMove>) -> Vec<Done> {
        let mover = Move {
            metadata: &self.metadata,
            blobs: &self.blobs,
            region: &self.region,
            job,
        };
        let mover = &mover;
        stream::iter(moves)
            .map(|planned| async move {
                let outcome = mover.run(&planned.met.blob, &planned.target).await;
                (planned.met, outcome)
            })
            .buffer_unordered(CONCURRENT_MOVES)
            .collect()
            .await
    }

    /// Runs `work` while renewing the job's lease, because a big blob takes longer than a lease
    /// lasts.
    async fn with_lease_renewal<T>(&self, job: &ReencodeJob, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                () = tokio::time::sleep(Duration::from_millis(LEASE_MS / 3)) => {
                    // If the lease is lost, another worker repeats the work, which is wasteful but
                    // harmless.
                    if let Err(error) = self.metadata.save_reencode(self.save(job, false)).await {
                        tracing::debug!(%error, "can't renew a re-encode's lease");
                    }
                }
            }
        }
    }

    fn save(&self, job: &ReencodeJob, done: bool) -> SaveJob {
        SaveJob {
            number: job.number,
            holder: self.holder,
            progress: job.progress.clone(),
            done,
            lease_ms: LEASE_MS,
        }
    }
}

#[boxed]
impl Worker for Reencoder {
    fn name(&self) -> &'static str {
        "re-encode"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let (checks, scan) = (self.check_layouts().await?, self.scan().await?);
        Ok(match (self.advance_job().await?, checks, scan) {
            (Progress::Idle, Progress::Idle, Progress::Idle) => Progress::Idle,
            _ => Progress::Busy,
        })
    }

    fn lease_lost(&mut self) {
        self.handle.set_pending_checks(0);
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        (self.is_scan_done && self.handle.status().pending_checks == 0).then_some(Queue::Reencodes)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        let status = self.handle.status();
        let mut text = match &self.active {
            None => format!("{} blobs moved", status.moved_blobs),
            Some(active) => {
                let progress = &active.job.progress;
                let planned = progress.planned_in_all();
                let verb = match progress.stage {
                    Stage::Counting => "counting",
                    Stage::Moving => "moving",
                };
                format!(
                    "{verb} in bucket {}: {} of {} blobs done, {} failed",
                    active.job.bucket_name,
                    progress.settled.blobs,
                    planned.blobs,
                    progress.failed.blobs
                )
            }
        };
        if status.pending_checks > 0 {
            let pending = status.pending_checks;
            text.push_str(&format!("; {pending} blobs queued for another layout"));
        }
        if let Some(reason) = &self.check_failure {
            text.push_str(&format!(", last postponed because: {reason}"));
        }
        text
    }

    fn advance(&self) -> Option<ProgressCounts> {
        let progress = &self.active.as_ref()?.job.progress;
        (progress.stage == Stage::Moving).then(|| ProgressCounts {
            done: progress.settled.bytes,
            total: progress.planned_in_all().bytes,
            unit: "bytes",
        })
    }

    fn max_rest(&self) -> Duration {
        MAX_REST
    }
}

/// A blob, and the result of its move.
type Done = (VisitedBlob, Result<Outcome, MetadataError>);

/// A blob that is to be moved.
struct PlannedMove {
    /// The blob, with the object through which the scan found it.
    met: VisitedBlob,
    target: Scheme,
}

/// The part of a page that one step handles.
struct Batch {
    moves: Vec<PlannedMove>,
    /// The length of each blob that the step examines, whether or not it must move.
    met: Vec<u64>,
    /// The lengths of the examined blobs that count towards the job's progress, because they must
    /// move or this job has already moved them.
    settled: Vec<u64>,
    cursor: Option<holdfast_metadata::placement::reencode::Cursor>,
}

impl Batch {
    fn of(page: Vec<VisitedBlob>, targets: &JobTargets, job: u64) -> Self {
        let mut batch = Self {
            moves: Vec::new(),
            met: Vec::new(),
            settled: Vec::new(),
            cursor: None,
        };
        let mut batched_blobs = HashSet::new();
        let mut bytes = 0;
        for visited in page {
            let planned = targets.of(&visited);
            let is_new = planned.is_some() && !batched_blobs.contains(&visited.blob.blob);
            let is_full = batch.moves.len() >= STEP_BLOBS || bytes >= STEP_BYTES;
            if is_new && is_full {
                break;
            }
            batch.cursor = Some(visited.cursor.clone());
            batch.met.push(visited.blob.len);
            if planned.is_some() || visited.made_by == job {
                batch.settled.push(visited.blob.len);
            }
            if let Some(target) = planned
                && is_new
            {
                batched_blobs.insert(visited.blob.blob);
                bytes += visited.blob.len;
                batch.moves.push(PlannedMove {
                    met: visited,
                    target,
                });
            }
        }
        batch
    }
}

fn count(progress: &mut JobProgress, targets: &JobTargets, page: Vec<VisitedBlob>) {
    for visited in page {
        if let Some(change) = targets.change_of(&visited) {
            progress
                .planned
                .entry(change)
                .or_default()
                .add(visited.blob.len);
        }
        progress.cursor = Some(visited.cursor);
    }
}

fn record_failure(progress: &mut JobProgress, visited: &VisitedBlob, reason: String) {
    let key = String::from_utf8_lossy(&visited.key).into_owned();
    tracing::warn!(blob = %visited.blob.blob, key, reason, "a blob could not be re-encoded");
    progress.failed.add(visited.blob.len);
    progress.errors.push(JobError {
        key,
        blob: visited.blob.blob,
        reason,
    });
    let too_many = progress.errors.len().saturating_sub(MAX_ERRORS);
    progress.errors.drain(..too_many);
}

/// Maximum number of jobs that are scanned for a running one.
const MAX_JOBS: usize = 1000;
/// Number of blobs per query.
const PAGE: usize = 256;
/// Maximum number of blobs in a step, and the bytes after which it takes no more.
const STEP_BLOBS: usize = 32;
const STEP_BYTES: u64 = 32 << 20;
/// Number of blobs that are moved at once: enough to keep drives and processors busy while one
/// commits.
const CONCURRENT_MOVES: usize = 4;
/// Maximum number of errors that a job keeps. A few are enough to show the cause.
const MAX_ERRORS: usize = 20;
/// Number of attempts while drives or memory are lacking, before a blob counts as failed. Each is
/// followed by a pause of up to a minute.
const MAX_BLOCKED_ATTEMPTS: u32 = 60;
/// Number of attempts before an unreadable blob counts as failed. The blob may only have moved
/// while it was being read.
const UNREADABLE_ATTEMPTS: u32 = 2;
/// Duration of a job's lease, which is how long a dead worker blocks its job.
const LEASE_MS: u64 = 10_000;
/// Interval between checks for a job.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum pause after a step. It is long because a step may take seconds, and throttling needs a
/// pause in proportion.
const MAX_REST: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
