//! Background work: how far it is, and what it is told.

use std::collections::BTreeMap;

use holdfast_metadata::{Metadata, MetadataError};
use serde::{Deserialize, Serialize};

use crate::Admin;
use crate::error::AdminError;
use crate::route::{Answered, Asked, Route, done, ok, routes};
use crate::upkeep::WorkerOrder;

pub(crate) const REPAIR_PATH: &str = "/admin/v1/repair";

pub(crate) const ROUTES: &[Route] = routes![
    GET "/admin/v1/workers" => list,
    POST "/admin/v1/workers/{name}/pace" => pace,
    POST "/admin/v1/workers/{name}/pause" => pause,
    POST "/admin/v1/workers/{name}/resume" => resume,
    POST "/admin/v1/workers/{name}/run" => run,
    GET "/admin/v1/repair" => repair,
];

/// `GET /admin/v1/workers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkersView {
    /// All workers, in the order they were started.
    pub workers: Vec<WorkerView>,
}

/// A background worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerView {
    /// Its name.
    pub name: String,
    /// What it works on, where there is one for each of several things.
    #[serde(default)]
    pub subject: Option<String>,
    /// `busy`, `idle`, `failing`, `standby` (another process runs it), `paused` or `stopped`.
    pub state: String,
    /// What it has done or is doing.
    pub doing: String,
    /// How far it is, where it knows.
    #[serde(default)]
    pub progress: Option<ProgressView>,
    /// The share of the time that it works while it has work, in percent.
    #[serde(default)]
    pub pace_percent: u8,
    /// Steps that failed since the process began.
    pub errors: u64,
    /// The last failure, if the last step failed.
    pub last_error: Option<String>,
    /// Who may run it, where only one process at a time may.
    #[serde(default)]
    pub lease: Option<LeaseView>,
}

/// How far a piece of background work is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressView {
    /// How much of it is done.
    pub done: u64,
    /// How much it is in all.
    pub total: u64,
    /// Of what, in the plural.
    pub unit: String,
    /// Seconds that the rest will take at the present rate; `null`: not known.
    pub eta_seconds: Option<u64>,
}

/// Whose a worker's lease is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseView {
    /// The process that holds it.
    pub holder: String,
    /// Whether that is the one that was asked.
    pub here: bool,
    /// Since when, in milliseconds since 1970.
    pub since_ms: u64,
}

/// The body of `POST /admin/v1/workers/NAME/pace`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetPace {
    /// The share of the time, 1 to 100.
    pub percent: u8,
}

/// `GET /admin/v1/repair`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairView {
    /// `busy`, `idle`, `failing` or `paused`.
    pub state: String,
    /// When the debts were last counted whole, in milliseconds since 1970; 0: not yet.
    pub as_of_ms: u64,
    /// What was owed then, by how many more fragments the blobs could lose; negative: they can't
    /// be read.
    pub by_spares: BTreeMap<i16, OwedView>,
    /// Bytes owed by that count, and how many of them are repaired.
    pub progress: ProgressView,
    /// Fragments that were made anew since the process began.
    pub repaired_fragments: u64,
    /// Bytes of these.
    pub repaired_bytes: u64,
    /// Debts that ended without a copy, because the fragment was found whole.
    pub found_whole: u64,
    /// Fragments that could not be repaired in the last round, for want of drives or sources.
    pub blocked: u64,
    /// Attempts that failed since the process began.
    pub failures: u64,
    /// Bytes a second while there is something to repair, rests included.
    pub bytes_per_second: u64,
    /// The share of the time that it works while it has work, in percent.
    pub pace_percent: u8,
    /// What last stood in the way; empty when the last round went well.
    pub last_error: String,
}

/// Fragments that are owed by blobs which can all lose as many more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OwedView {
    /// Blobs.
    pub blobs: u64,
    /// Their owed fragments.
    pub fragments: u64,
    /// Bytes of these.
    pub bytes: u64,
    /// For how long the oldest of them is owed.
    pub oldest_seconds: u64,
}

/// The name of the process that has a lease now. Only that process knows the status of the work.
pub(crate) async fn lease_holder(
    metadata: &Metadata,
    name: &str,
) -> Result<Option<String>, MetadataError> {
    let mut leases = metadata.worker_leases().await?.into_iter();
    let held = leases.find(|lease| lease.name == name && lease.left_ms > 0);
    Ok(held.map(|lease| lease.holder_name))
}

async fn list(admin: &Admin, _: &Asked) -> Answered {
    let workers = admin.upkeep.workers();
    ok(&WorkersView { workers })
}

async fn pace(admin: &Admin, asked: &Asked) -> Answered {
    let SetPace { percent } = asked.body()?;
    if !(1..=100).contains(&percent) {
        return Err(AdminError::invalid("percent is 1 to 100"));
    }
    let words = format!("works {percent} % of the time");
    order(admin, asked, WorkerOrder::Pace(percent), &words).await
}

async fn pause(admin: &Admin, asked: &Asked) -> Answered {
    order(admin, asked, WorkerOrder::Pause, "is paused").await
}

async fn resume(admin: &Admin, asked: &Asked) -> Answered {
    order(admin, asked, WorkerOrder::Resume, "goes on").await
}

async fn run(admin: &Admin, asked: &Asked) -> Answered {
    order(admin, asked, WorkerOrder::Run, "looks for work now").await
}

async fn order(admin: &Admin, asked: &Asked, order: WorkerOrder, words: &str) -> Answered {
    let name = asked.at("name");
    admin.upkeep.order(name, order).await?;
    tracing::info!(worker = name, ?order, "an operator told a worker");
    done(format!("{name} {words}"))
}

async fn repair(admin: &Admin, _: &Asked) -> Answered {
    ok(&admin.upkeep.repair())
}
