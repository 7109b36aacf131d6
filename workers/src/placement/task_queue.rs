//! A task queue that shares a worker's repairs or moves with the other worker processes of its
//! region (ADR 18).
//!
//! The lease holder plans *jobs*, one per blob, and queues them in its [`TaskQueue`]. A *task* is a
//! batch of jobs. In each step the holder runs one task itself, and keeps enough tasks posted in
//! the metadata that every [`MoveWorker`] (a *helper*) finds its next one. It takes back unclaimed
//! tasks and reruns the jobs that a helper could not finish, so no job depends on a helper.

mod helper;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use holdfast_metadata::MetadataError;
use holdfast_types::BlobId;

pub use self::helper::MoveWorker;
pub(crate) use self::helper::keep_claim;
use crate::placement::moves::{Job, Kind, Mover, Outcome, Role, Task, TaskOptions};

/// Bounds on the number of jobs in a task. Tasks begin small, so that slow work shows progress
/// early, and grow while they are quick.
const MIN_JOBS: usize = 4;
const MAX_JOBS: usize = 256;
const QUICK_TASK: Duration = Duration::from_secs(2);
const SLOW_TASK: Duration = Duration::from_secs(6);
/// Maximum bytes in a task. Large blobs end a task early, so that no result waits long to be
/// committed.
const MAX_TASK_BYTES: u64 = 4 << 30;
/// Maximum number of pages of blobs that a worker reads in one step to fill its queue.
pub(crate) const PAGES_PER_STEP: usize = 32;
/// Maximum number of tasks that wait for a helper.
const MAX_WAITING: usize = 256;
/// Interval between checks of the posted tasks while there is nothing else to do.
const POLL: Duration = Duration::from_millis(50);

/// The jobs of one worker, from when they are planned until their outcome is known.
pub(crate) struct TaskQueue {
    pub(crate) mover: Mover,
    pub(crate) style: TaskOptions,
    worker: &'static str,
    /// Whether other processes can see posted tasks.
    is_shared: bool,
    queue: VecDeque<Job>,
    /// Jobs that helpers did not finish. Only this process runs them.
    returned: VecDeque<Job>,
    posted: BTreeMap<u64, Vec<Job>>,
    /// The blobs of all queued, returned and posted jobs.
    blobs: HashSet<BlobId>,
    task_len: usize,
    /// Number of tasks that helpers were working on at the last check.
    claimed_tasks: usize,
}

impl TaskQueue {
    pub(crate) fn new(mover: Mover, worker: &'static str, kind: Kind) -> Self {
        Self {
            is_shared: !mover.metadata.is_embedded(),
            mover,
            style: TaskOptions {
                kind,
                pace_percent: 100,
                rest_factor: 0,
            },
            worker,
            queue: VecDeque::new(),
            returned: VecDeque::new(),
            posted: BTreeMap::new(),
            blobs: HashSet::new(),
            task_len: MIN_JOBS,
            claimed_tasks: 0,
        }
    }

    /// Returns whether the caller should plan more jobs. Returns `false` if the queue is full, or
    /// while helpers give back more jobs than this process can run.
    pub(crate) fn wants_jobs(&self) -> bool {
        let wanted = self.task_len * (1 + self.wanted_posted_tasks());
        self.queue.len() < wanted && self.returned.len() < wanted
    }

    /// Queues a job, unless its blob has one.
    pub(crate) fn push(&mut self, job: Job) {
        if self.blobs.insert(job.blob) {
            self.queue.push_back(job);
        }
    }

    /// Whether the outcome of every job was returned.
    pub(crate) fn is_idle(&self) -> bool {
        self.blobs.is_empty()
    }

    /// Drops the jobs that have not started.
    pub(crate) fn drop_queued(&mut self) {
        for job in self.queue.drain(..).chain(self.returned.drain(..)) {
            self.blobs.remove(&job.blob);
        }
    }

    /// Forgets all jobs, after the loss of the lease. The posted tasks need not be withdrawn,
    /// because they can change nothing without that lease.
    pub(crate) fn reset(&mut self) {
        self.drop_queued();
        self.posted.clear();
        self.blobs.clear();
        (self.task_len, self.claimed_tasks) = (MIN_JOBS, 0);
    }

    /// Runs one task, and returns the outcomes that have become known. After an error the jobs of that task are dropped.
    pub(crate) async fn step(&mut self) -> Result<Vec<Outcome>, MetadataError> {
        let mut outcomes = Vec::new();
        let waiting = self.collect(&mut outcomes).await?;
        let jobs = match self.returned.is_empty() {
            true => next_task(&mut self.queue, self.task_len),
            false => next_task(&mut self.returned, self.task_len),
        };
        for job in &jobs {
            self.blobs.remove(&job.blob);
        }
        self.post(waiting).await?;
        if !jobs.is_empty() {
            outcomes.extend(self.run(jobs).await?);
        } else if outcomes.is_empty() && !self.posted.is_empty() {
            tokio::time::sleep(POLL).await;
        }
        if self.is_idle() {
            self.claimed_tasks = 0;
        }
        Ok(outcomes)
    }

    async fn run(&mut self, jobs: Vec<Job>) -> Result<Vec<Outcome>, MetadataError> {
        let (began, is_full) = (Instant::now(), jobs.len() >= self.task_len);
        let style = self.style;
        let outcomes = self.mover.run(&Task { style, jobs }, Role::Holder).await?;
        // Include the pause that follows the task at a pace below 100%.
        let took = began.elapsed() * 100 / u32::from(style.pace_percent.clamp(1, 100));
        if took > SLOW_TASK {
            self.task_len = (self.task_len / 2).max(MIN_JOBS);
        } else if took < QUICK_TASK && is_full {
            self.task_len = (self.task_len * 2).min(MAX_JOBS);
        }
        Ok(outcomes)
    }

    /// Returns how many tasks to keep posted: enough that no helper idles while this process runs
    /// its own task, plus one for a new helper.
    fn wanted_posted_tasks(&self) -> usize {
        let is_leased = matches!(self.mover.metadata.term(), Ok(Some(_)));
        match self.is_shared && is_leased {
            true => (2 * self.claimed_tasks + 1).min(MAX_WAITING),
            false => 0,
        }
    }

    /// Collects the outcomes of finished tasks, and takes back unfinished jobs. Returns the number
    /// of tasks that still wait.
    async fn collect(&mut self, outcomes: &mut Vec<Outcome>) -> Result<usize, MetadataError> {
        if self.posted.is_empty() {
            return Ok(0);
        }
        let tasks = self.mover.metadata.collect_tasks(self.worker).await?;
        self.claimed_tasks = tasks.running.len() + tasks.finished.len();
        for (number, text) in &tasks.finished {
            let results: Vec<Outcome> = serde_json::from_str(text).unwrap_or_default();
            let mut results = results.into_iter();
            for job in self.posted.remove(number).unwrap_or_default() {
                let result = results.next();
                if result.as_ref().is_some_and(|it| it.blocked == 0) {
                    self.blobs.remove(&job.blob);
                } else {
                    self.returned.push_back(job);
                }
                outcomes.extend(result.map(without_failures));
            }
        }
        let is_withdrawn = |number: &u64, _: &mut Vec<Job>| {
            !tasks.running.contains(number) && !tasks.waiting.contains(number)
        };
        let withdrawn = self.posted.extract_if(.., is_withdrawn);
        self.returned.extend(withdrawn.flat_map(|(_, jobs)| jobs));
        Ok(tasks.waiting.len())
    }

    async fn post(&mut self, waiting: usize) -> Result<(), MetadataError> {
        let mut tasks = Vec::new();
        while waiting + tasks.len() < self.wanted_posted_tasks() && !self.queue.is_empty() {
            let (style, jobs) = (self.style, next_task(&mut self.queue, self.task_len));
            tasks.push(Task { style, jobs });
        }
        if tasks.is_empty() {
            return Ok(());
        }
        let texts = tasks
            .iter()
            .map(|it| serde_json::to_string(it).unwrap_or_default());
        let posted = self.mover.metadata.post_tasks(self.worker, texts.collect());
        let jobs = tasks.into_iter().map(|task| task.jobs);
        match posted.await {
            Ok(numbers) => self.posted.extend(numbers.into_iter().zip(jobs)),
            Err(error) => {
                self.returned.extend(jobs.flatten());
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Removes the failures from a helper's outcome, because this process retries the failed job
/// itself.
fn without_failures(outcome: Outcome) -> Outcome {
    Outcome {
        blocked: 0,
        error: None,
        refused: Vec::new(),
        ..outcome
    }
}

fn next_task(jobs: &mut VecDeque<Job>, max_jobs: usize) -> Vec<Job> {
    let (mut task, mut bytes) = (Vec::new(), 0);
    while task.len() < max_jobs
        && (bytes < MAX_TASK_BYTES || task.len() < MIN_JOBS)
        && let Some(job) = jobs.pop_front()
    {
        bytes += job.len;
        task.push(job);
    }
    task
}

#[cfg(test)]
mod tests;
