//! The status of the workers as shown to operators, and the settings that operators gave them.
//!
//! These *orders* are a pause and a *pace*, the share of the time that a worker may work. They are
//! kept by worker name and outlive the workers. They also apply to a worker that starts later under
//! the same name, such as the scrub of a newly added drive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::drives::WorkerSettings;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::worker::{ProgressCounts, Worker};

/// The state of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerState {
    /// The worker has work.
    Busy,
    /// The worker is waiting for work.
    Idle,
    /// The last step failed and will be retried.
    Failing,
    /// Another process holds the worker's lease.
    Standby,
    /// An operator paused the worker.
    Paused,
    /// The worker has exited, because the process is stopping.
    Stopped,
}

impl WorkerState {
    /// Returns the state's name as shown to users and programs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Idle => "idle",
            Self::Failing => "failing",
            Self::Standby => "standby",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        }
    }
}

/// A worker's status, as shown to operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerStatus {
    /// The worker's name.
    pub name: &'static str,
    /// The item that the worker handles, such as a drive, if there is one worker per item.
    pub subject: Option<String>,
    /// The worker's current state.
    pub state: WorkerState,
    /// The worker's own description of its progress.
    pub doing: String,
    /// The progress of the current job, if the worker reports it.
    pub advance: Option<ProgressCounts>,
    /// Estimated remaining time at the current rate.
    pub eta: Option<Duration>,
    /// Number of failed steps since the process started.
    pub errors: u64,
    /// The last failure, if the last step failed.
    pub last_error: Option<String>,
    /// The share of the time that the worker runs while it has work, in percent.
    pub pace_percent: u8,
    /// The lease holder, for a worker that may run in only one process at a time.
    pub lease: Option<LeaseStatus>,
}

/// The holder of a worker's lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The holding process's description of itself.
    pub holder: String,
    /// Whether this process is the holder.
    pub is_ours: bool,
    /// When the holder acquired the lease, in milliseconds since 1970.
    pub since_ms: u64,
}

/// An operator's settings for all workers with one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Orders {
    /// The share of the time to work, in percent, or `None` for the default.
    pub pace: Option<u8>,
    /// Whether the workers are paused until an operator resumes them.
    pub paused: bool,
}

impl Orders {
    /// Returns the effective pace in percent for a worker whose default is `default_percent`.
    pub fn pace_percent(self, default_percent: u8) -> u8 {
        self.pace.unwrap_or(default_percent).clamp(1, 100)
    }
}

/// A live view of all workers, cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct WorkerTable(Arc<Mutex<Rows>>);

#[derive(Debug, Default)]
struct Rows {
    next: u64,
    /// The workers, in the order they were started.
    rows: BTreeMap<u64, Row>,
    orders: BTreeMap<String, Orders>,
    saves_begun: u64,
    saves_ended: u64,
}

/// See [`WorkerTable::begin_save`].
struct Save<'t>(&'t WorkerTable);

impl Drop for Save<'_> {
    fn drop(&mut self) {
        self.0.0.lock().saves_ended += 1;
    }
}

#[derive(Debug)]
struct Row {
    status: WorkerStatus,
    wake_up: Arc<Notify>,
}

impl WorkerTable {
    /// Returns the current status of each worker, in the order they were started.
    pub fn list(&self) -> Vec<WorkerStatus> {
        let table = self.0.lock();
        let statuses = table.rows.values().map(|row| {
            let orders = table.orders.get(row.status.name).copied();
            let default_percent = row.status.pace_percent;
            WorkerStatus {
                pace_percent: orders.unwrap_or_default().pace_percent(default_percent),
                ..row.status.clone()
            }
        });
        statuses.collect()
    }

    /// Changes the orders of all workers with this name, effective from their next step. Returns
    /// the new orders, or `None` if there is no such worker.
    pub fn order(&self, name: &str, change: impl FnOnce(&mut Orders)) -> Option<Orders> {
        let mut table = self.0.lock();
        if !table.rows.values().any(|row| row.status.name == name) {
            return None;
        }
        let orders = table.orders.entry(name.to_owned()).or_default();
        let before = *orders;
        change(orders);
        let updated = *orders;
        if updated.paused != before.paused {
            table.wake_up(name);
        }
        Some(updated)
    }

    /// Sets the pace of all workers with this name (1 to 100 percent), effective from their next
    /// step. Returns whether there is such a worker.
    pub fn set_pace(&self, name: &str, percent: u8) -> bool {
        let pace = Some(percent.clamp(1, 100));
        self.order(name, |orders| orders.pace = pace).is_some()
    }

    /// Restores orders that were given before the process restarted. They also apply to workers
    /// that have not started yet.
    pub fn remember(&self, name: &str, orders: Orders) {
        self.0.lock().orders.insert(name.to_owned(), orders);
    }

    /// Returns a guard that stops a background read of the stored orders from undoing a new one.
    /// Hold it from before [`WorkerTable::order`] until that order is saved in the metadata.
    pub fn begin_save(&self) -> impl Send + '_ {
        self.0.lock().saves_begun += 1;
        Save(self)
    }

    /// Applies the stored orders, which an operator may have given to another process. A `read` that overlaps a save
    /// is ignored, because it could undo the new order.
    pub(super) async fn adopt(
        &self,
        read: impl Future<Output = Result<Vec<WorkerSettings>, MetadataError>>,
    ) -> Result<(), MetadataError> {
        let ended_before = self.0.lock().saves_ended;
        let stored = read.await?;
        let mut table = self.0.lock();
        if table.saves_begun != ended_before {
            return Ok(());
        }
        for row in stored {
            let orders = Orders {
                pace: row.pace_percent,
                paused: row.paused,
            };
            let before = table.orders.insert(row.name.clone(), orders);
            if before.unwrap_or_default().paused != orders.paused {
                table.wake_up(&row.name);
            }
        }
        Ok(())
    }

    /// Makes all workers with this name check for work now. Returns whether there is such a worker.
    pub fn wake(&self, name: &str) -> bool {
        self.0.lock().wake_up(name)
    }

    /// Returns the orders for workers with this name.
    pub fn orders(&self, name: &str) -> Orders {
        self.0.lock().orders.get(name).copied().unwrap_or_default()
    }

    /// Returns whether this process holds the lease of one of these workers.
    pub(crate) fn holds_lease(&self, names: &[&str]) -> bool {
        let mut named = self
            .list()
            .into_iter()
            .filter(|it| names.contains(&it.name));
        named.any(|it| it.lease.is_some_and(|lease| lease.is_ours))
    }

    pub(super) fn add(&self, worker: &dyn Worker) -> (u64, Arc<Notify>) {
        let wake_up = Arc::new(Notify::new());
        let status = WorkerStatus {
            name: worker.name(),
            subject: worker.subject(),
            state: WorkerState::Idle,
            doing: worker.doing(),
            advance: worker.advance(),
            eta: None,
            errors: 0,
            last_error: None,
            pace_percent: worker.default_pace(),
            lease: None,
        };
        let row = Row {
            status,
            wake_up: Arc::clone(&wake_up),
        };
        let mut table = self.0.lock();
        let number = table.next;
        table.next += 1;
        table.rows.insert(number, row);
        (number, wake_up)
    }

    pub(super) fn change(&self, row: u64, change: impl FnOnce(&mut WorkerStatus)) {
        if let Some(row) = self.0.lock().rows.get_mut(&row) {
            change(&mut row.status);
        }
    }

    pub(super) fn remove(&self, row: u64) {
        self.0.lock().rows.remove(&row);
    }
}

impl Rows {
    fn wake_up(&self, name: &str) -> bool {
        let named = self.rows.values().filter(|row| row.status.name == name);
        named.map(|row| row.wake_up.notify_one()).count() > 0
    }
}
