//! Batches of repairs, moves and copies that the holder of a lease hands to other processes (ADR 18).
//!
//! A task is posted, claimed once, and ends when the holder collects it. The claimer works under the holder's term
//! of the lease and under the task's row: once either is gone, it can change nothing.

use crate::lease::Fence;

/// How long a claim lasts unless it is renewed.
pub const CLAIM_MS: u64 = 20_000;

/// The worker whose tasks are copies from other regions.
pub const COPY_WORKER: &str = "copy";

/// A task that this process has claimed.
#[derive(Debug)]
pub struct ClaimedTask {
    /// What to do, as the poster wrote it.
    pub jobs: String,
    /// The fence to do it under.
    pub fence: Fence,
    /// The holder's term alone, for work that stays safe after the task was taken back.
    pub term: Fence,
}

/// The state of one worker's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CollectedTasks {
    /// The numbers and outcomes of the tasks that were finished. They no longer exist.
    pub finished: Vec<(u64, String)>,
    /// The numbers of those that a process is working on.
    pub running: Vec<u64>,
    /// The numbers of those that are not claimed yet.
    pub waiting: Vec<u64>,
}
