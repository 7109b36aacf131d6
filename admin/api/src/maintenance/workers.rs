//! The API for background work.
//!
//! A *worker* is a background task, such as repair. A worker's *pace* is the percentage of time for
//! which it may work. A *lease* is the right to run a background task, which one process holds at a
//! time. A *blob* is the stored bytes of one PUT or part.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::endpoint::route::DoneView;
use crate::endpoint::{WorkerChoice, endpoints};

endpoints! {
    /// Lists the background workers.
    ListWorkers: GET "/admin/v1/workers",
        () => WorkersView;
    /// Sets the share of the time that a worker works.
    SetWorkerPace(name): POST "/admin/v1/workers/{name}/pace",
        SetPace => DoneView;
    /// Pauses a worker, also across restarts.
    PauseWorker(name): POST "/admin/v1/workers/{name}/pause",
        () => DoneView;
    /// Resumes a worker.
    ResumeWorker(name): POST "/admin/v1/workers/{name}/resume",
        () => DoneView;
    /// Starts a pass of a worker now.
    RunWorker(name): POST "/admin/v1/workers/{name}/run",
        () => DoneView, worker(WorkerChoice::All);
    /// Shows the repair backlog and its progress.
    GetRepair: GET "/admin/v1/repair",
        () => RepairView, worker(WorkerChoice::Repairer);
}

/// `GET /admin/v1/workers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WorkersView {
    /// All workers, in the order they were started.
    pub workers: Vec<WorkerView>,
    /// The paces that an operator has set, in percent, by worker.
    pub paces: BTreeMap<String, u8>,
}

/// A background worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WorkerView {
    /// Its name.
    pub name: String,
    /// The item that it works on, if there is one worker for each of several items.
    pub subject: Option<String>,
    /// `busy`, `idle`, `failing`, `standby` (another process runs it), `paused` or `stopped`.
    pub state: String,
    /// What it has done or is doing.
    pub doing: String,
    /// Its progress, if known.
    pub progress: Option<ProgressView>,
    /// The share of the time that it may work, in percent.
    pub pace_percent: u8,
    /// Steps that failed since the process began.
    pub errors: u64,
    /// The last failure, if the last step failed.
    pub last_error: Option<String>,
    /// Its lease, if only one process at a time may run it.
    pub lease: Option<LeaseView>,
}

/// The progress of background work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProgressView {
    /// The amount that is done.
    pub done: u64,
    /// The total amount.
    pub total: u64,
    /// The unit of both, in the plural.
    pub unit: String,
    /// Seconds that the rest will take at the present rate; `null`: not known.
    pub eta_seconds: Option<u64>,
}

/// The holder of a worker's lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeaseView {
    /// The process that holds it.
    pub holder: String,
    /// Whether that is the process that responded.
    pub here: bool,
    /// Since when, in milliseconds since 1970.
    pub since_ms: u64,
}

/// The body of `POST /admin/v1/workers/NAME/pace`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetPace {
    /// The share of the time, 1 to 100. `null` returns to the worker's default.
    #[serde(deserialize_with = "Option::deserialize")]
    pub percent: Option<u8>,
}

/// `GET /admin/v1/repair`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RepairView {
    /// `busy`, `idle`, `failing` or `paused`.
    pub state: String,
    /// When the backlog was last counted completely, in milliseconds since 1970; 0 if never.
    pub as_of_ms: u64,
    /// The backlog at that time, by how many more fragments the blobs can lose. Negative means
    /// unreadable.
    pub by_spares: BTreeMap<i16, OwedView>,
    /// Bytes in that backlog, and how many of them are repaired.
    pub progress: ProgressView,
    /// Fragments rebuilt since the process started.
    pub repaired_fragments: u64,
    /// The size of these fragments in bytes.
    pub repaired_bytes: u64,
    /// Repairs that were not needed because the fragment was found intact.
    pub found_whole: u64,
    /// Fragments that could not be repaired in the last pass, for lack of target drives or sources.
    pub blocked: u64,
    /// Attempts that failed since the process began.
    pub failures: u64,
    /// Bytes a second while there is a backlog, including pauses for throttling.
    pub bytes_per_second: u64,
    /// The share of the time that it may work, in percent.
    pub pace_percent: u8,
    /// The last error; empty if the last pass succeeded.
    pub last_error: String,
}

/// The repair backlog of blobs with the same remaining redundancy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwedView {
    /// Blobs.
    pub blobs: u64,
    /// Their fragments that need repair.
    pub fragments: u64,
    /// The size of these fragments in bytes.
    pub bytes: u64,
    /// The age of the oldest pending repair.
    pub oldest_seconds: u64,
}
