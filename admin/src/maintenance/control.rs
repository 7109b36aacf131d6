//! The operator's interface to background maintenance and the set of drives: their status, and
//! commands to them. The handlers call [`Maintenance`].
//!
//! A worker's *pace* is the percentage of time for which it may work. A *lease* is the right to run
//! a background task, which one process holds at a time. *Draining* moves all fragments off a
//! drive, so that it can be removed. A blob's *spares* are the number of further fragments that it
//! can lose and still be read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::maintenance::workers::{
    LeaseView, OwedView, ProgressView, RepairView, WorkerView,
};
use holdfast_admin_api::storage::drives::{AddDrive, AddedView, DrainView, RemovedView};
use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::{
    DriveDuty, DriveRecord, WorkerSettings, WorkerSettingsChange,
};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Clock, DriveId};
use holdfast_workers::recovery::drill::DRILL;
use holdfast_workers::runner::WorkerTable;
use holdfast_workers::{
    DrainHandle, Draining, Orders, RepairHandle, WorkerStatus, saved_drain_progress,
};

use crate::maintenance::orders::{CommandError, REPAIR, RemovalMode, SCRUB, WorkerCommand};
use crate::storage::drives::set::DriveSet;

/// The background workers and the set of drives of this process.
pub struct Maintenance {
    /// The metadata, which persists the operator's commands across restarts.
    pub metadata: Metadata,
    /// The background workers.
    pub workers: WorkerTable,
    /// The status of repair.
    pub repair: RepairHandle,
    /// The progress of the drives that are being drained.
    pub drain: DrainHandle,
    /// The set of drives.
    pub drives: Arc<DriveSet>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
}

/// Loads the stored pace and pause settings into `workers`, before the workers start.
///
/// # Errors
/// The metadata could not be read.
#[boxed]
pub async fn load_worker_settings(
    metadata: &Metadata,
    workers: &WorkerTable,
) -> Result<(), MetadataError> {
    for WorkerSettings {
        name,
        pace_percent,
        paused,
    } in metadata.worker_orders().await?
    {
        if paused {
            tracing::warn!(worker = name, "worker is paused by an operator");
        }
        workers.remember(
            &name,
            Orders {
                pace: pace_percent,
                paused,
            },
        );
    }
    Ok(())
}

/// Converts a worker's status to its view in the admin API.
fn worker_view(worker: WorkerStatus) -> WorkerView {
    let eta_seconds = worker.eta.map(|eta| eta.as_secs());
    // If another process holds the lease, this process's last result may be out of date.
    let is_leased_elsewhere = worker.lease.as_ref().is_some_and(|lease| !lease.is_ours);
    WorkerView {
        name: worker.name.to_owned(),
        subject: worker.subject,
        state: worker.state.as_str().to_owned(),
        doing: match is_leased_elsewhere {
            true => "another worker runs it".to_owned(),
            false => worker.doing,
        },
        progress: worker.advance.map(|advance| ProgressView {
            done: advance.done,
            total: advance.total,
            unit: advance.unit.to_owned(),
            eta_seconds,
        }),
        pace_percent: worker.pace_percent,
        errors: worker.errors,
        last_error: worker.last_error,
        lease: worker.lease.map(|lease| LeaseView {
            holder: lease.holder,
            here: lease.is_ours,
            since_ms: lease.since_ms,
        }),
    }
}

fn drain_view(drain_state: Draining, eta: Option<Duration>) -> DrainView {
    let is_counted = drain_state.counted_ms > 0;
    let total = drain_state.first.bytes.max(drain_state.left.bytes);
    DrainView {
        fragments_left: is_counted.then_some(drain_state.left.fragments),
        progress: ProgressView {
            done: total.saturating_sub(drain_state.left.bytes),
            total,
            unit: "bytes".to_owned(),
            eta_seconds: eta.map(|eta| eta.as_secs()),
        },
        drained: drain_state.is_drained(),
        obstacle: drain_state.obstacle,
    }
}

impl Maintenance {
    /// Returns the current status of the workers.
    pub(crate) fn workers(&self) -> Vec<WorkerView> {
        self.workers.list().into_iter().map(worker_view).collect()
    }

    /// Sends a command to all workers with the name `worker`. Pace and pause settings persist
    /// across restarts.
    pub(crate) async fn order(
        &self,
        worker: &str,
        order: WorkerCommand,
    ) -> Result<(), CommandError> {
        let unknown = || CommandError::NotFound(format!("there is no worker {worker}"));
        let (pace, paused) = match order {
            WorkerCommand::Run if worker == SCRUB => return self.drives.host.request_scrub().await,
            WorkerCommand::Run if worker == DRILL => {
                let saved = self.metadata.request_drill().await;
                saved.map_err(|error| {
                    CommandError::Failed(format!("can't request a drill: {error}"))
                })?;
                return self.workers.wake(worker).then_some(()).ok_or_else(unknown);
            }
            WorkerCommand::Run => {
                return self.workers.wake(worker).then_some(()).ok_or_else(unknown);
            }
            WorkerCommand::Pace(percent) => (Some(percent), None),
            WorkerCommand::Pause => (None, Some(true)),
            WorkerCommand::Resume => (None, Some(false)),
        };
        let _save = self.workers.begin_save();
        let updated = self.workers.order(worker, |orders| {
            orders.pace = pace.unwrap_or(orders.pace);
            orders.paused = paused.unwrap_or(orders.paused);
        });
        updated.ok_or_else(unknown)?;
        let orders = WorkerSettingsChange {
            name: worker.to_owned(),
            pace_percent: pace.map(Option::unwrap_or_default),
            paused,
        };
        self.metadata
            .put_worker_settings(orders)
            .await
            .map_err(|error| {
                CommandError::Failed(format!(
                    "the change could not be saved and may not last, so repeat it: {error}"
                ))
            })
    }

    /// Returns the status of repair.
    pub(crate) fn repair(&self) -> RepairView {
        let status = self.repair.status();
        let worker = self.workers.list();
        let worker = worker.into_iter().find(|worker| worker.name == REPAIR);
        let now_ms = self.clock.now_ms();
        let total: u64 = status.by_spares.values().map(|pending| pending.bytes).sum();
        let state = worker
            .as_ref()
            .map_or("stopped", |worker| worker.state.as_str());
        let is_paused = self.workers.orders(REPAIR).paused;
        RepairView {
            state: if is_paused { "paused" } else { state }.to_owned(),
            as_of_ms: status.as_of_ms,
            by_spares: status
                .by_spares
                .iter()
                .map(|(spares, pending)| {
                    let view = OwedView {
                        blobs: pending.blobs,
                        fragments: pending.fragments,
                        bytes: pending.bytes,
                        oldest_seconds: now_ms.saturating_sub(pending.oldest_ms) / 1000,
                    };
                    (*spares, view)
                })
                .collect(),
            progress: ProgressView {
                done: total.saturating_sub(status.remaining_bytes),
                total,
                unit: "bytes".to_owned(),
                eta_seconds: status.eta_seconds().filter(|_| !is_paused),
            },
            repaired_fragments: status.repaired_fragments,
            repaired_bytes: status.repaired_bytes,
            found_whole: status.intact_fragments,
            blocked: status.blocked,
            failures: status.failures,
            bytes_per_second: status.bytes_per_second,
            pace_percent: worker.as_ref().map_or(0, |worker| worker.pace_percent),
            last_error: match worker.and_then(|worker| worker.last_error) {
                Some(error) => error,
                None => status.last_error,
            },
        }
    }

    /// Returns the progress of each draining drive. The list of such drives comes from the
    /// metadata, because the drain worker learns of a drain a little later and may run in another
    /// process.
    pub(crate) async fn draining(&self) -> BTreeMap<DriveId, DrainView> {
        let mut progress = self.local_drain_progress();
        let Ok(records) = self.metadata.drive_records().await else {
            return progress;
        };
        if progress.is_empty() {
            let reported = saved_drain_progress(&self.metadata)
                .await
                .unwrap_or_default();
            let reported = reported.into_iter();
            progress = reported
                .map(|(drive, drain_state)| (drive, drain_view(drain_state, None)))
                .collect();
        }
        let draining_records = records.iter().filter(|it| it.duty == DriveDuty::Draining);
        let view = |record: &DriveRecord| {
            let progress = progress.remove(&record.id);
            (record.id, progress.unwrap_or_else(DrainView::uncounted))
        };
        draining_records.map(view).collect()
    }

    /// Returns the drain progress that this process's own worker knows.
    fn local_drain_progress(&self) -> BTreeMap<DriveId, DrainView> {
        let drain = self.workers.list().into_iter();
        let eta = drain
            .filter(|worker| worker.name == "drain")
            .find_map(|worker| worker.eta);
        let all = self.drain.status().into_iter();
        all.map(|(drive, drain_state)| (drive, drain_view(drain_state, eta)))
            .collect()
    }

    /// Formats an empty folder as a drive and starts to use it.
    pub(crate) async fn add_drive(&self, new: AddDrive) -> Result<AddedView, CommandError> {
        let drives = Arc::clone(&self.drives);
        run_to_completion(async move { drives.add(&new).await }).await
    }

    /// Changes the class of an empty drive.
    pub(crate) async fn set_drive_class(
        &self,
        drive: DriveId,
        change: holdfast_admin_api::storage::drives::SetDriveClass,
    ) -> Result<(), CommandError> {
        let drives = Arc::clone(&self.drives);
        run_to_completion(async move { drives.set_class(drive, change).await }).await
    }

    /// Starts to drain drives. If `is_draining` is false, returns them to use instead.
    pub(crate) async fn drain_drives(
        &self,
        ids: Vec<DriveId>,
        is_draining: bool,
    ) -> Result<(), CommandError> {
        let drives = Arc::clone(&self.drives);
        run_to_completion(async move { drives.drain(&ids, is_draining).await }).await
    }

    /// Formats an empty folder as a drive that replaces `old`.
    pub(crate) async fn replace_drive(
        &self,
        old: DriveId,
        new: AddDrive,
    ) -> Result<AddedView, CommandError> {
        let drives = Arc::clone(&self.drives);
        run_to_completion(async move { drives.replace(old, &new).await }).await
    }

    /// Removes a drive permanently.
    pub(crate) async fn remove_drive(
        &self,
        drive: DriveId,
        mode: RemovalMode,
    ) -> Result<RemovedView, CommandError> {
        let drives = Arc::clone(&self.drives);
        run_to_completion(async move { drives.remove(drive, mode).await }).await
    }
}

/// Runs a change of the drives in its own task, so that it is not interrupted if the client
/// disconnects.
async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, CommandError>> + Send + 'static,
) -> Result<T, CommandError> {
    let done = tokio::spawn(change).await;
    done.unwrap_or_else(|_| {
        Err(CommandError::Failed(
            "the operation was aborted before it finished".to_owned(),
        ))
    })
}
