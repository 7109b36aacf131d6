//! Batches of repairs, moves and copies that the holder of a lease hands to other processes (ADR
//! 18).
//!
//! A *lease* is a time-limited right of one process to run a background task. Its *generation*
//! rises with each new holder. A *fence* is the token that makes a command fail once its lease is
//! lost.
//!
//! The lease holder *posts* a task (a batch of work) to a table. One other process *claims* it,
//! which reserves it for that process, and runs it. The task ends when the holder *collects* its
//! outcome. The claiming process is fenced by both the lease's generation and the task's row. If
//! the lease changes hands or the holder takes the task back, that process can change nothing more.

mod methods;
pub(crate) mod table;

use crate::cluster::lease::Fence;

/// How long a claim lasts unless it is renewed.
pub const CLAIM_MS: u64 = 20_000;

/// The worker whose tasks are copies from other regions.
pub const COPY_WORKER: &str = "copy";

/// A task that this process has claimed.
#[derive(Debug)]
pub struct ClaimedTask {
    /// The work to do, in the poster's format.
    pub jobs: String,
    /// The fence under which the work must run.
    pub fence: Fence,
    /// A fence that checks only the lease's generation and not the task's row. It is for work that
    /// is still safe after the holder has taken the task back.
    pub term: Fence,
}

/// The state of one worker's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CollectedTasks {
    /// The numbers and outcomes of the finished tasks, whose rows were deleted.
    pub finished: Vec<(u64, String)>,
    /// The numbers of the tasks that a process is working on.
    pub running: Vec<u64>,
    /// The numbers of the tasks that are not claimed yet.
    pub waiting: Vec<u64>,
}
