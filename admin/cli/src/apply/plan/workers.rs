//! Plans changes to the pace of background workers.
//!
//! A worker's *pace* is the percentage of time for which it may work. A *note* is the server's
//! record of the value that `apply` last set, such as `bucket/films/policy`. It lets `apply` detect
//! manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::maintenance::workers::{SetPace, WorkersView};

use super::{Cluster, Notes, Plan, PlanOptions, Setting, Stage};
use crate::apply::file::{ClusterFile, WorkerEntry};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    let Some(workers) = &cluster.workers else {
        return;
    };
    for entry in &file.worker {
        let (name, percent) = (entry.name(), entry.pace);
        let what = format!("worker {name}");
        let Some(setting) = setting(entry, workers) else {
            let reason = "there is no such worker: see `holdfast admin worker list`";
            plan.add_problem(what, reason);
            continue;
        };
        if plan.needs_change(&what, &setting, cluster, options) {
            let pace = SetPace {
                percent: Some(percent),
            };
            let request = api::SetWorkerPace::new(name).with(&pace);
            plan.add_change(Stage::Policy, format!("set the pace of {what}"), request)
                .add_differences([setting.difference()]);
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.worker {
        if let Some(setting) = cluster.workers.as_ref().and_then(|it| setting(entry, it)) {
            setting.note(cluster, notes);
        }
    }
}

fn setting(entry: &WorkerEntry, workers: &WorkersView) -> Option<Setting> {
    const DEFAULT: &str = "the default";
    workers.workers.iter().find(|it| it.name == entry.name())?;
    let chosen = workers.paces.get(entry.name());
    Some(Setting {
        note: format!("worker/{}/pace", entry.name()),
        now: chosen.map_or_else(|| DEFAULT.to_owned(), u8::to_string),
        wanted: Some(entry.pace.to_string()),
        default_value: Some(DEFAULT.to_owned()),
        words: None,
    })
}
