//! The two workers for snapshots and forks. A *cut* is a consistent state of a bucket, on which
//! snapshots are built. Cuts have their own worker, so that a long restore or clean-up never delays
//! one.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;

use crate::worker::{Progress, WorkError, Worker};

/// Takes the cuts that are due: those of *history windows*, which let a bucket be restored to any
/// second, and those of scheduled snapshots.
pub struct HistoryCuts {
    metadata: Metadata,
    taken: usize,
    is_any_timed: bool,
}

impl HistoryCuts {
    /// The worker `history-cuts`.
    pub const fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            taken: 0,
            is_any_timed: false,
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
        let taken = self.metadata.take_due_cuts().await?;
        self.is_any_timed = taken.is_some();
        self.taken += taken.unwrap_or(0);
        Ok(if taken > Some(0) {
            Progress::Busy
        } else {
            Progress::Idle
        })
    }

    fn idle_until(&mut self) -> Option<Queue> {
        (!self.is_any_timed).then_some(Queue::Histories)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(Duration::from_millis(if self.is_any_timed {
            200
        } else {
            1000
        }))
        .await;
    }

    fn doing(&self) -> String {
        format!("{} cuts taken", self.taken)
    }
}

/// Runs restores, detaches and deletes forks, copies snapshots to regions, and frees the data that
/// no snapshot needs.
pub struct HistoryJobs {
    metadata: Metadata,
    steps: usize,
}

impl HistoryJobs {
    /// The worker `history`.
    pub const fn new(metadata: Metadata) -> Self {
        Self { metadata, steps: 0 }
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
        let steps = self.metadata.maintain_history().await?;
        self.steps += steps;
        Ok(if steps > 0 {
            Progress::Busy
        } else {
            Progress::Idle
        })
    }

    fn idle_until(&mut self) -> Option<Queue> {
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
