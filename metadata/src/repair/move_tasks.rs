//! Batches of repairs, moves and copies that the holder of a lease hands to other processes (ADR
//! 18).
//!
//! A *lease* is a time-limited right of one process to run a background task. Its *generation*
//! rises with each new holder. A *fence* is the token that makes a command fail once its lease is
//! lost.
//!
//! A task is posted, is claimed once, and ends when the holder collects it. The claiming process is
//! fenced by both the holder's term of the lease and the task's row. Once either is gone, it can
//! change nothing.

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
    /// A fence with only the holder's term, for work that stays safe after the task was taken back.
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
