//! Lets the process that plans repairs, moves and copies hand batches of them (*tasks*) to other
//! processes. The planner *posts* a task. Another process *claims* (reserves) it, runs it and
//! *reports* the outcome, which the planner then *collects*. See [`crate::repair::move_tasks`].

use holdfast_macros::boxed;
use tokio::time::Instant;

use super::table;
use crate::cluster::lease::Fence;
use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_query};
use crate::repair::move_tasks::table::{CollectTasks, PostTasks, TaskOwner};
use crate::repair::move_tasks::{COPY_WORKER, ClaimedTask, CollectedTasks};

/// Shared tasks.
impl Metadata {
    fn copy_queue(&self) -> String {
        format!("{}/{COPY_WORKER}", self.inner.region)
    }

    fn task_owner(&self, worker: &'static str) -> Result<TaskOwner> {
        let (fence, generation) =
            (self.fence.as_ref().zip(self.term()?)).ok_or(MetadataError::NotFound("lease"))?;
        Ok(TaskOwner {
            queue: match worker {
                COPY_WORKER => self.copy_queue(),
                _ => self.inner.region.to_string(),
            },
            worker,
            lease: fence.name().to_owned(),
            generation,
        })
    }

    /// Offers tasks of `worker` to the processes of this region, under this handle's lease. Returns
    /// their numbers.
    ///
    /// # Errors
    /// `LeaseLost`; `NotFound` if this handle does not run under a lease.
    #[boxed]
    pub async fn post_tasks(&self, worker: &'static str, tasks: Vec<String>) -> Result<Vec<u64>> {
        self.run(PostTasks(self.task_owner(worker)?, tasks)).await
    }

    /// Collects the finished tasks of `worker`. Also takes back the oldest unclaimed task, and the
    /// tasks whose claim has expired. A posted task that is missing from the result was taken back,
    /// and the caller must run it.
    ///
    /// # Errors
    /// As [`Metadata::post_tasks`].
    #[boxed]
    pub async fn collect_tasks(&self, worker: &'static str) -> Result<CollectedTasks> {
        self.run(CollectTasks(self.task_owner(worker)?, None)).await
    }

    /// Like `collect_tasks`, for [`COPY_WORKER`]. Takes back the unclaimed tasks up to the number
    /// `last`.
    ///
    /// # Errors
    /// As [`Metadata::post_tasks`].
    #[boxed]
    pub async fn collect_copy_tasks(&self, last: u64) -> Result<CollectedTasks> {
        self.run(CollectTasks(self.task_owner(COPY_WORKER)?, Some(last)))
            .await
    }

    /// Claims the next repairs or moves of this region, if there are any.
    #[boxed]
    pub async fn claim_task(&self) -> Result<Option<ClaimedTask>> {
        self.claim_from(self.inner.region.as_str()).await
    }

    /// Like `claim_task`, for copies to this region.
    #[boxed]
    pub async fn claim_copy_task(&self) -> Result<Option<ClaimedTask>> {
        self.claim_from(&self.copy_queue()).await
    }

    async fn claim_from(&self, queue: &str) -> Result<Option<ClaimedTask>> {
        if !run_query!(self.reader, table::has_claimable(queue))? {
            return Ok(None);
        }
        let claimed = self.claim_next_task(queue).await?;
        Ok(claimed.map(|(task, lease, generation, jobs)| ClaimedTask {
            jobs,
            term: Fence::held(lease.clone(), generation, Instant::now()),
            fence: Fence::of_task(lease, generation, task),
        }))
    }

    /// Extends the claim of the task whose fence this handle has. Passing an `outcome` also marks
    /// the task as finished.
    ///
    /// # Errors
    /// `LeaseLost` if the task was taken back; `NotFound` if this handle does not have a
    /// task's fence.
    #[boxed]
    pub async fn report_task(&self, outcome: Option<String>) -> Result<()> {
        let task = self.fence.as_ref().and_then(Fence::task);
        let task = task.ok_or(MetadataError::NotFound("task"))?;
        self.renew_task_claim(task, outcome).await
    }
}
