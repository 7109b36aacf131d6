//! `GET /admin/v1/status`: the findings, and the state of every part of the store.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. The *verdict* is the worst severity among them. A *blob* is the stored bytes of
//! one PUT or part. A *debt* is a missing fragment that awaits repair.

pub(crate) mod cluster;
pub mod forecast;
pub(crate) mod outcomes;
pub(crate) mod probes;
mod promise;
pub(crate) mod readiness;
mod recovery;
mod room;
pub(crate) mod sampled;
pub mod traffic;
pub(crate) mod unreadable;
pub(crate) mod writability;

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::findings::Verdict;
use holdfast_admin_api::status::{
    CountView, DriveCount, Inexact, JournalView, RiskView, SpaceView, StatusView,
};
use holdfast_metadata::model::{Accuracy, Totals};
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus};
use holdfast_metadata::regions::MAX_LOST_COUNTED;
use holdfast_storage_node::disk::Space;
use holdfast_types::DriveState;
use holdfast_workers::Risk;

use self::unreadable::Availability;
use crate::buckets::{is_served_in_place, usage_view, with_uncopied_objects};
use crate::findings::causes::group_by_cause;
use crate::findings::database::write_stop::{with_write_stop, write_stop};
use crate::findings::evaluate;
use crate::findings::facts::Facts;
use crate::findings::processes::requests::with_request_failures;
use crate::http::route::{Call, Reply, handlers};
use crate::maintenance::backups::restore_point_view;
use crate::maintenance::clock::clock_view;
use crate::snapshots::history::kept_view;
use crate::state::Admin;

handlers!(Admin: status);

fn space_view(space: Space) -> SpaceView {
    SpaceView {
        capacity_bytes: space.capacity_bytes,
        free_bytes: space.free_bytes,
    }
}

fn risk_view(risk: &Risk) -> RiskView {
    RiskView {
        as_of_ms: risk.as_of_ms,
        blobs: risk.blobs,
        at_risk: risk.at_risk(),
        unreadable: risk.unreadable(),
        fewest_spares: risk.fewest_spares(),
        by_spares: risk.at_risk_by_spares.clone(),
        misplaced: risk.misplaced.blobs,
    }
}

fn journal_view(status: JournalStatus) -> JournalView {
    let state = match status.state {
        JournalState::Whole => "whole",
        JournalState::Degraded => "degraded",
        JournalState::Stopped => "stopped",
    };
    JournalView {
        state: state.to_owned(),
        reason: status.reason,
        holders: status.holders.iter().map(ToString::to_string).collect(),
        holders_wanted: status.holders_wanted as u64,
        term: status.term,
        group: status.position.group,
        record_bytes: status.record_bytes,
        image_bytes: status.image_bytes,
        image_ms: status.image_ms,
        not_whole_since_ms: status.not_whole_since_ms,
    }
}

async fn status(admin: &Admin, call: &Call<api::GetStatus>) -> Reply<StatusView> {
    let totals = admin.metadata.totals().await?;
    let reconcile_pending_since_ms = admin.metadata.reconcile_pending().await?;
    // This also loads the latest set of drives, which the facts should see.
    let drives = admin.drive_views().await;
    let facts = admin.gather_facts().await;
    let findings = group_by_cause(&facts, evaluate(&facts));
    let lags = facts.background.iter().flat_map(|it| &it.lags.owed);
    let last_backup = facts.records.iter().flat_map(|it| &it.last_backup).next();
    let lost_versions = admin.metadata.count_lost_versions().await?;
    let online = drives.iter().filter(|it| it.state == DriveState::Online);
    let old_copies = facts.old_copies();
    let mut in_place_imports = admin.metadata.imports(None).await?;
    in_place_imports.retain(is_served_in_place);
    let write_stop_reason = facts.database.as_ref().and_then(write_stop);
    let readiness = with_write_stop(admin.readiness().await, write_stop_reason);
    let readiness = with_request_failures(readiness, &findings, &facts.region);
    let mut status = StatusView {
        drive_count: DriveCount {
            total: drives.len() as u64,
            online: online.count() as u64,
        },
        inexact: inexact(
            &totals,
            lost_versions,
            lags.clone().any(|lag| lag.is_estimate),
        ),
        verdict: Verdict::of(&findings),
        findings,
        unreadable: facts.availability().map(|it| it.unreadable.clone()),
        regions: facts.region_statuses(),
        nodes: facts.nodes.clone(),
        processes: facts.process_statuses(),
        database_servers: facts.database_statuses(),
        replication_backlog: Some(CountView {
            count: lags.clone().map(|lag| lag.blobs).sum(),
            bytes: lags.map(|lag| lag.bytes).sum(),
        }),
        sample_ages_seconds: facts
            .background
            .iter()
            .flat_map(|it| it.sample_ages_seconds.clone())
            .collect(),
        recovery_points: facts.recovery_points(),
        drills: facts.drills(),
        restore_points: facts
            .restore_points()
            .iter()
            .map(restore_point_view)
            .collect(),
        last_backup_ms: last_backup.map(|backup| backup.taken_ms),
        version: admin.facts.version.to_owned(),
        oldest_release: admin.metadata.oldest_release().await?,
        cluster: admin.facts.cluster.to_string(),
        region: admin.facts.region.as_str().to_owned(),
        layout: facts.writability.layout.to_string(),
        promise: admin.default_promise().await,
        uptime_seconds: admin.facts.began.elapsed().as_secs(),
        readiness,
        drives,
        space: space_view(admin.space()),
        space_forecast: admin.space_history.forecast(&admin.drives.drives()),
        room: admin.room().await?,
        buckets: totals.buckets,
        objects: usage_view(
            in_place_imports
                .iter()
                .fold(totals.usage, with_uncopied_objects),
        ),
        open_uploads: totals.open_uploads,
        at_risk: admin.current_risk(&facts).as_ref().map(risk_view),
        lost_versions,
        blobs_with_debts: totals.blobs_at_risk,
        debts: totals.debts,
        garbage: usage_view(totals.garbage),
        old_copies: CountView {
            count: old_copies.fragments,
            bytes: old_copies.bytes,
        },
        history: facts
            .background
            .as_ref()
            .and_then(|it| it.history.kept())
            .map(kept_view),
        journal: admin.metadata.journal_status().map(journal_view),
        reconcile_pending_since_ms,
        clock: clock_view(admin.metadata.clock_status()),
        workers: admin.maintenance_control.workers(),
    };
    if old_copies.is_partial {
        let field = "old_copies".to_owned();
        status.inexact.insert(field, Inexact::AtLeast);
    }
    if call.params.brief.is_some() {
        status.drives.clear();
        status.nodes.clear();
        if call.params.processes.is_none() {
            status.processes.clear();
        }
    }
    Ok(status)
}

/// Returns the fields of the status whose numbers are estimates or lower bounds.
fn inexact(
    totals: &Totals,
    lost_versions: u64,
    is_backlog_estimated: bool,
) -> BTreeMap<String, Inexact> {
    let inexactness = |accuracy| match accuracy {
        Accuracy::Exact => None,
        Accuracy::Estimate => Some(Inexact::About),
        Accuracy::AtLeast => Some(Inexact::AtLeast),
    };
    let fields = [
        ("open_uploads", inexactness(totals.uploads_accuracy)),
        ("blobs_with_debts", inexactness(totals.debts_accuracy)),
        ("debts", inexactness(totals.debts_accuracy)),
        ("garbage", inexactness(totals.garbage_accuracy)),
        (
            "lost_versions",
            (lost_versions >= MAX_LOST_COUNTED).then_some(Inexact::AtLeast),
        ),
        (
            "replication_backlog",
            is_backlog_estimated.then_some(Inexact::About),
        ),
    ];
    let fields = fields.into_iter();
    fields
        .filter_map(|(field, bound)| Some((field.to_owned(), bound?)))
        .collect()
}

impl Admin {
    /// Returns the last count of blobs at risk. Returns `None` instead of an outdated count of
    /// zero, because operators take zero to mean that the next node may go offline.
    pub(crate) fn current_risk(&self, facts: &Facts) -> Option<Risk> {
        let risk = Availability::amend(facts.availability(), self.risk.borrow().clone()?);
        let is_outdated = risk.is_outdated(&self.drives.drives(), self.marks.as_ref());
        (risk.at_risk() > 0 || !is_outdated).then_some(risk)
    }
}
