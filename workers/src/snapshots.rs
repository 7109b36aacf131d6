//! The two workers for snapshots and forks. A *cut* is a consistent state of a bucket, on which
//! snapshots are built. Cuts have their own worker, so that a long restore or clean-up never delays
//! one.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::snapshots::RestoreCheck;

use crate::worker::{Progress, WorkError, Worker};

/// Takes the cuts that are due: those of *history windows*, which let a bucket be restored to any
/// second, and those of scheduled snapshots.
pub struct HistoryCuts {
    metadata: Metadata,
    cut_count: usize,
    has_timed_cuts: bool,
}

impl HistoryCuts {
    /// The worker `history-cuts`.
    pub const fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            cut_count: 0,
            has_timed_cuts: false,
        }
    }
}

#[boxed]
impl Worker for HistoryCuts {
    fn name(&self) -> &'static str {
        "history-cuts"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let cut_count = self.metadata.take_due_cuts().await?;
        self.has_timed_cuts = cut_count.is_some();
        self.cut_count += cut_count.unwrap_or(0);
        Ok(Progress::busy_if(cut_count > Some(0)))
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        (!self.has_timed_cuts).then_some(Queue::Histories)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(Duration::from_millis(if self.has_timed_cuts {
            200
        } else {
            1000
        }))
        .await;
    }

    fn doing(&self) -> String {
        format!("{} cuts taken", self.cut_count)
    }
}

/// Runs restores, detaches and deletes forks, copies snapshots to regions, and frees the data that
/// no snapshot needs.
pub struct HistoryJobs {
    metadata: Metadata,
    check: RestoreCheck,
    steps: usize,
}

impl HistoryJobs {
    /// The worker `history`. `check` authorizes the keys of restores that S3 requests started.
    pub const fn new(metadata: Metadata, check: RestoreCheck) -> Self {
        Self {
            metadata,
            check,
            steps: 0,
        }
    }
}

#[boxed]
impl Worker for HistoryJobs {
    fn name(&self) -> &'static str {
        "history"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let steps = self.metadata.maintain_history(self.check).await?;
        self.steps += steps;
        Ok(Progress::busy_if(steps > 0))
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        Some(Queue::Histories)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    fn doing(&self) -> String {
        format!(
            "{} steps of pruning, restores, forks and snapshot copies done",
            self.steps
        )
    }
}
