//! The worker that runs the repairs and moves that another process has planned.
//!
//! The process that holds the lease for moving fragments posts *tasks* (batches of blobs) in the
//! metadata. This worker *claims* one, renews the claim while it works, and reports the outcomes. A
//! task whose claim expires goes back to the lease holder.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::repair::move_tasks::CLAIM_MS;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::FragmentStore;

use crate::placement::moves::{MOVE_LEASE, Mover, Outcome, Role, Task};
use crate::runner::{WorkerTable, Workers};
use crate::worker::{Progress, WorkError, Worker};

/// Intervals between polls for tasks: `BUSY_POLL` shortly after a task, and `IDLE_POLL` otherwise.
const BUSY_POLL: Duration = Duration::from_millis(50);
const IDLE_POLL: Duration = Duration::from_secs(1);
const BUSY_FOR: Duration = Duration::from_secs(5);
/// Interval between renewals of a claim. Two renewals may be lost before the claim expires.
const RENEW_EVERY: Duration = Duration::from_millis(CLAIM_MS / 4);
/// The longest pause after a task, at a pace of 50%.
const MAX_REST: Duration = Duration::from_secs(10);

/// Runs in every worker process of a cluster, without a lease.
pub struct MoveWorker {
    mover: Mover,
    /// The other workers of this process, to check whether one of them holds the lease.
    local_workers: Option<WorkerTable>,
    last_task: Option<Instant>,
    /// The pause before the next task. It follows from the last task's *pace*, the share of the
    /// time that may be spent working.
    rest: Duration,
    fragments: u64,
    bytes: u64,
}

impl MoveWorker {
    /// Creates a worker that takes the tasks of the region of `metadata`.
    pub fn new(metadata: Metadata, blobs: Blobs, store: Arc<dyn FragmentStore>) -> Self {
        Self {
            mover: Mover::new(metadata, blobs, store),
            local_workers: None,
            last_task: None,
            rest: Duration::ZERO,
            fragments: 0,
            bytes: 0,
        }
    }

    /// Makes the worker take no tasks while one of `workers` holds the lease. This process then
    /// already runs tasks itself, for the configured share of the time.
    #[must_use]
    pub fn beside(mut self, workers: &Workers) -> Self {
        self.local_workers = Some(workers.table());
        self
    }

    fn holds_lease(&self) -> bool {
        let movers = ["repair", "drain", "rebalance", "spread"];
        self.local_workers.iter().any(|it| it.holds_lease(&movers))
    }

    /// Claims and runs a task; `None` if there is none.
    async fn run_next(&mut self) -> Result<Option<(Task, Vec<Outcome>)>, WorkError> {
        let Some(claimed) = self.mover.metadata.claim_task().await? else {
            return Ok(None);
        };
        let mover = Mover {
            metadata: self.mover.metadata.under(&claimed.fence),
            ..self.mover.clone()
        };
        let Ok(task) = serde_json::from_str::<Task>(&claimed.jobs) else {
            mover.metadata.report_task(Some("[]".to_owned())).await?;
            return Err(WorkError::Waiting(format!(
                "can't read a task of the process with the lease `{MOVE_LEASE}`, which may run a newer release"
            )));
        };
        let outcomes = tokio::select! {
            outcomes = mover.run(&task, Role::Helper) => outcomes?,
            lost = keep_claim(&mover.metadata) => return Err(lost.into()),
        };
        let text = serde_json::to_string(&outcomes).unwrap_or_default();
        mover.metadata.report_task(Some(text)).await?;
        Ok(Some((task, outcomes)))
    }
}

/// Renews a claim until it is lost.
pub(crate) async fn keep_claim(metadata: &Metadata) -> MetadataError {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        if let Err(lost @ MetadataError::LeaseLost(_)) = metadata.report_task(None).await {
            return lost;
        }
    }
}

#[boxed]
impl Worker for MoveWorker {
    fn name(&self) -> &'static str {
        "move-tasks"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    /// Returns 100%, because each task carries the throttle of the worker that posted it.
    fn default_pace(&self) -> u8 {
        100
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        if self.holds_lease() {
            return Ok(Progress::Idle);
        }
        let began = Instant::now();
        let (task, outcomes) = match self.run_next().await {
            Ok(Some(done)) => done,
            Ok(None) | Err(WorkError::Metadata(MetadataError::LeaseLost(_))) => {
                return Ok(Progress::Idle);
            }
            Err(error) => return Err(error),
        };
        self.last_task = Some(Instant::now());
        self.fragments += outcomes.iter().map(Outcome::written).sum::<u64>();
        self.bytes += outcomes.iter().map(Outcome::bytes).sum::<u64>();
        // A process that is cut off from the nodes would otherwise take task after task, only to give each back.
        if outcomes
            .iter()
            .all(|it| it.blocked > 0 && it.written() == 0)
        {
            self.rest = MAX_REST;
            return Ok(Progress::Idle);
        }
        let pace = u32::from(task.style.pace_percent.clamp(1, 100));
        self.rest = began.elapsed().min(MAX_REST) * (100 - pace) / pace;
        Ok(Progress::busy_if(self.rest.is_zero()))
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        let is_busy = self.last_task.is_some_and(|at| at.elapsed() < BUSY_FOR);
        (!is_busy).then_some(Queue::MoveTasks)
    }

    async fn wait(&mut self) {
        let pause = match std::mem::take(&mut self.rest) {
            rest if !rest.is_zero() => rest,
            _ if self.last_task.is_some_and(|at| at.elapsed() < BUSY_FOR) => BUSY_POLL,
            _ => IDLE_POLL,
        };
        tokio::time::sleep(pause).await;
    }

    fn doing(&self) -> String {
        let (fragments, bytes) = (self.fragments, self.bytes);
        format!("{fragments} fragments ({bytes} bytes) repaired or moved for other processes")
    }
}
