//! The worker that runs the copies that another process of its region [offers](super::offers).
//!
//! That process holds the lease for copying, and posts *tasks* (batches of copies) in the metadata.
//! This worker claims tasks while its own *lanes* (the queues for each source region) need work, so
//! each worker takes as much as its bandwidth allows.
//!
//! The database accepts this worker's commits only while that process keeps its lease. The commits
//! don't check the claim on the task, so that the copies of all tasks can share transactions. If a
//! task is withdrawn, two workers may attempt the same blob. Each writes separate fragments, and
//! only one can commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_erasure::Blobs;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::repair::move_tasks::{COPY_WORKER, ClaimedTask};
use holdfast_metadata::{Metadata, MetadataError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::copy_blob::{BlobCopy, Copied, Shared};
use super::lane::{Lane, LaneId};
use super::offers::{Jobs, POLL};
use super::{CopyStats, PAUSE};
use crate::placement::moves::Role;
use crate::placement::task_queue::keep_claim;
use crate::runner::{WorkerTable, Workers};
use crate::worker::{Progress, WorkError, Worker};

/// Pause after a task in which every copy failed. Without it, a process that can't reach the
/// storage nodes would claim and fail one task after another, delaying each.
const REST_AFTER_FAILURE: Duration = Duration::from_secs(15);

/// Runs in every worker process of a cluster, without a lease.
pub struct CopyHelper {
    metadata: Metadata,
    blobs: Blobs,
    workers: WorkerTable,
    shared: Shared,
    lanes: BTreeMap<LaneId, Arc<Lane>>,
    tasks: JoinSet<Vec<Copied>>,
    rests_until: Instant,
    stats: CopyStats,
}

impl CopyHelper {
    /// Creates a helper that claims tasks of `metadata`'s region, unless one of `workers` holds the
    /// lease that offers them.
    pub fn new(metadata: Metadata, blobs: &Blobs, workers: &Workers) -> Self {
        Self {
            metadata,
            blobs: blobs.for_region_copies(),
            workers: workers.table(),
            shared: Shared::default(),
            lanes: BTreeMap::new(),
            tasks: JoinSet::new(),
            rests_until: Instant::now(),
            stats: CopyStats::default(),
        }
    }

    fn wants_task(&self) -> bool {
        Instant::now() >= self.rests_until
            && !self.shared.pause.is_set()
            && self.lanes.values().all(|lane| lane.needs_work())
            && !self.workers.holds_lease(&[COPY_WORKER])
    }

    fn start(&mut self, task: &ClaimedTask) {
        let (claim, term) = (
            self.metadata.under(&task.fence),
            self.metadata.under(&task.term),
        );
        self.shared.leased.send_replace(Some(term.clone()));
        // A newer release may write a task that can't be parsed. It gets no outcomes, so the lease
        // holder runs it.
        let jobs: Jobs = serde_json::from_str(&task.jobs).unwrap_or_default();
        let mut copies = Vec::new();
        for (priority, pending_copy) in jobs {
            let lane = self.lanes.entry(LaneId::of(&pending_copy, &self.blobs));
            let lane = lane.or_insert_with_key(|id| Lane::new(id.clone()));
            let copying = BlobCopy {
                role: Role::Helper,
                ..self
                    .shared
                    .admit(&term, &self.blobs, lane, priority, pending_copy.len)
            };
            copies.push(AbortOnDropHandle::new(tokio::spawn(async move {
                copying.run(&pending_copy).await
            })));
        }
        self.tasks.spawn(finish(claim, copies));
    }

    fn collect(&mut self) {
        while let Some(outcomes) = self.tasks.try_join_next() {
            let outcomes = outcomes.unwrap_or_default();
            if outcomes.iter().all(Copied::has_failed) {
                self.rests_until = Instant::now() + REST_AFTER_FAILURE;
            }
            outcomes.into_iter().for_each(|it| self.stats.count(it));
        }
    }
}

/// Waits for a task's copies and reports their outcomes. Aborts the copies if the claim is lost.
async fn finish(
    claim: Metadata,
    copies: Vec<AbortOnDropHandle<Result<Copied, MetadataError>>>,
) -> Vec<Copied> {
    let ended = tokio::select! {
        ended = join_all(copies) => ended,
        lost = keep_claim(&claim) => return vec![Copied::Failed(lost.to_string())],
    };
    let outcomes = Vec::from_iter(ended.into_iter().map(|ended| match ended {
        Ok(Ok(copied)) => copied,
        Ok(Err(error)) => Copied::Failed(error.to_string()),
        Err(panic) => Copied::Failed(panic.to_string()),
    }));
    if let Err(error) = claim
        .report_task(serde_json::to_string(&outcomes).ok())
        .await
    {
        tracing::debug!("can't report a task of copies, so its claim will expire: {error}");
    }
    outcomes
}

#[boxed]
impl Worker for CopyHelper {
    fn name(&self) -> &'static str {
        "copy-tasks"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    fn default_pace(&self) -> u8 {
        100
    }

    /// Aborts the running copies, because a paused worker no longer reads the settings and would
    /// miss a new bandwidth limit. The claims expire, and the lease holder takes the tasks back.
    fn set_paused(&mut self, _paused: bool) {
        self.tasks = JoinSet::new();
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.collect();
        self.shared
            .pause
            .set(self.workers.orders(COPY_WORKER).paused);
        let task = match self.wants_task() {
            true => self.metadata.claim_copy_task().await?,
            false => None,
        };
        if task.is_none() && self.tasks.is_empty() {
            return Ok(Progress::Idle);
        }
        self.shared.refresh(&self.metadata).await?;
        match task {
            Some(task) => self.start(&task),
            None => sleep(POLL).await,
        }
        Ok(Progress::Busy)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        Some(Queue::MoveTasks)
    }

    async fn wait(&mut self) {
        sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        self.stats.describe(&format!(
            "for another process, {} tasks in progress",
            self.tasks.len()
        ))
    }
}
