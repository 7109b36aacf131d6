//! Tasks that processes share: see [`crate::move_tasks`].

use async_recursion::async_recursion as boxed;

use super::{Metadata, Result};
use crate::error::MetadataError;
use crate::lease::Fence;
use crate::move_tasks::{ClaimedTask, CollectedTasks};
use crate::tables::move_tasks::{self, ClaimTask, CollectTasks, PostTasks, Poster, ReportTask};

/// Shared tasks.
impl Metadata {
    fn poster(&self, worker: &'static str) -> Result<Poster> {
        let (fence, generation) =
            (self.fence.as_ref().zip(self.term()?)).ok_or(MetadataError::NotFound("lease"))?;
        Ok(Poster {
            region: self.inner.region.clone(),
            worker,
            lease: fence.name().to_owned(),
            generation,
        })
    }

    /// Offers tasks of `worker` to the processes of this region, under this handle's lease. Returns their numbers.
    ///
    /// # Errors
    /// `LeaseLost`, `Unavailable`, `Database`; `NotFound` for a handle under no lease.
    #[boxed]
    pub async fn post_tasks(&self, worker: &'static str, tasks: Vec<String>) -> Result<Vec<u64>> {
        self.run(PostTasks(self.poster(worker)?, tasks)).await
    }

    /// Collects the finished tasks of `worker`, and takes back the oldest unclaimed one and those whose claim has
    /// expired. A posted task that the result does not name is the caller's to do.
    ///
    /// # Errors
    /// As [`Metadata::post_tasks`].
    #[boxed]
    pub async fn collect_tasks(&self, worker: &'static str) -> Result<CollectedTasks> {
        self.run(CollectTasks(self.poster(worker)?)).await
    }

    /// Claims the next task of this region, if there is one.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn claim_task(&self) -> Result<Option<ClaimedTask>> {
        let region = &self.inner.region;
        if !query!(self.reader, move_tasks::any_waiting(region))? {
            return Ok(None);
        }
        let claimed = self.run(ClaimTask(region.clone())).await?;
        Ok(claimed.map(|(task, lease, generation, jobs)| ClaimedTask {
            jobs,
            fence: Fence::of_task(lease, generation, task),
        }))
    }

    /// Renews the claim that this handle is under. With an `outcome` the task is finished.
    ///
    /// # Errors
    /// `LeaseLost` if the task was taken back, `Unavailable`, `Database`; `NotFound` for a handle under no claim.
    #[boxed]
    pub async fn report_task(&self, outcome: Option<String>) -> Result<()> {
        let task = self.fence.as_ref().and_then(Fence::task);
        let task = task.ok_or(MetadataError::NotFound("task"))?;
        self.run(ReportTask { task, outcome }).await
    }
}
