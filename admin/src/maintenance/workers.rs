//! Handlers that show the progress of background workers and control them.
//!
//! A worker's *pace* is the percentage of time for which it may work. A *lease* is the right to run
//! a background task, which one process holds at a time.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::maintenance::workers::{RepairView, SetPace, WorkersView};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_workers::recovery::drill::DRILL;

use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::maintenance::orders::WorkerCommand;
use crate::state::Admin;

handlers!(Admin: list, pace, pause, resume, run, repair);

/// Returns the name of the process that currently holds the lease `name`. Only that process knows
/// the status of the work.
pub(crate) async fn lease_holder(
    metadata: &Metadata,
    name: &str,
) -> Result<Option<String>, MetadataError> {
    let mut leases = metadata.worker_leases().await?.into_iter();
    let held = leases.find(|lease| lease.name == name && lease.left_ms > 0);
    Ok(held.map(|lease| lease.holder_name))
}

async fn list(admin: &Admin, _: &Call<api::ListWorkers>) -> Reply<WorkersView> {
    let workers = admin.maintenance_control.workers();
    let paces = workers.iter().filter_map(|worker| {
        let pace = admin
            .maintenance_control
            .workers
            .orders(&worker.name)
            .pace?;
        Some((worker.name.clone(), pace))
    });
    let paces = paces.collect();
    Ok(WorkersView { workers, paces })
}

async fn pace(admin: &Admin, call: &Call<api::SetWorkerPace>) -> Reply<DoneView> {
    let SetPace { percent } = call.body()?;
    let result = match percent {
        Some(percent @ 1..=100) => format!("works {percent} % of the time"),
        Some(_) => return Err(AdminError::invalid("`percent` must be 1 to 100")),
        None => "works at its default pace".to_owned(),
    };
    order(
        admin,
        &call.params.name,
        WorkerCommand::Pace(percent),
        &result,
    )
    .await
}

async fn pause(admin: &Admin, call: &Call<api::PauseWorker>) -> Reply<DoneView> {
    order(admin, &call.params.name, WorkerCommand::Pause, "is paused").await
}

async fn resume(admin: &Admin, call: &Call<api::ResumeWorker>) -> Reply<DoneView> {
    order(
        admin,
        &call.params.name,
        WorkerCommand::Resume,
        "is resumed",
    )
    .await
}

async fn run(admin: &Admin, call: &Call<api::RunWorker>) -> Reply<DoneView> {
    let name = &call.params.name;
    let message = match admin.maintenance_control.workers.orders(name).paused {
        true => {
            format!("is paused, so no pass starts: run `holdfast admin worker resume {name}` first")
        }
        false if name == DRILL => {
            "starts now: `holdfast admin status` will show its result".to_owned()
        }
        false => "starts a pass now".to_owned(),
    };
    order(admin, name, WorkerCommand::Run, &message).await
}

async fn order(admin: &Admin, name: &str, order: WorkerCommand, result: &str) -> Reply<DoneView> {
    admin.maintenance_control.order(name, order).await?;
    tracing::info!(
        worker = name,
        ?order,
        "an operator sent a command to a worker"
    );
    done(format!("{name} {result}"))
}

async fn repair(admin: &Admin, _: &Call<api::GetRepair>) -> Reply<RepairView> {
    Ok(admin.maintenance_control.repair())
}
