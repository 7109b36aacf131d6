//! Findings: the problems of the store, each with its cause, its risk and the next step.
//!
//! `facts` gathers a snapshot of the store's state with bounded queries. [`evaluate`] is a pure
//! function of that snapshot, with one file of rules for each topic. A failure is reported once, at
//! its widest extent: an offline region includes its zones, nodes, drives, processes and database
//! servers.
//!
//! `holdfast admin status`, its exit code, the alerts and the metric `holdfast_finding` all use
//! this list. For the status, `causes` groups it by likely cause.

mod access_policies;
pub(crate) mod causes;
pub(crate) mod database;
mod events;
pub(crate) mod facts;
mod gather;
pub(crate) mod history;
pub(crate) mod links;
mod machines;
mod maintenance;
mod minio_volume;
mod passed_denies;
pub(crate) mod processes;
mod quotas;
mod regions;
mod runbooks;
pub(crate) mod safe_points;
mod samples;
mod storage;
#[cfg(test)]
mod tests;
mod text;

use std::cmp::Reverse;

use holdfast_admin_api::findings::{Code, Finding, Verdict};

use self::facts::Facts;
pub use self::facts::Sources;

/// Prefixes the next step with the region to run it in. A worker manages only its own region, and
/// the operator may be connected to another.
fn name_region_of_commands(finding: &mut Finding) {
    let is_regional = matches!(
        finding.code,
        Code::ZoneOffline
            | Code::NodeOffline
            | Code::NodeSlow
            | Code::DriveOffline
            | Code::DriveReadOnly
            | Code::DriveDamaged
            | Code::DriveDraining
            | Code::DriveSlow
            | Code::SpaceLow
            | Code::InodesLow
            | Code::WritesUnavailable
            | Code::PolicyUnwritable
            | Code::RedundancyReduced
            | Code::RedundancyUnknown
            | Code::ObjectsMisplaced
            | Code::DataDamaged
    );
    if let Some(region) = finding.subject.region.as_ref().filter(|_| is_regional) {
        finding.next_step = format!("In region {region}: {}", finding.next_step);
    }
}

/// Computes all findings, the most urgent first.
pub(crate) fn evaluate(facts: &Facts) -> Vec<Finding> {
    let mut findings = database::disks::findings(facts);
    findings.extend(database::findings(facts));
    // A critical finding so far means that the database is unusable. No heartbeat is recorded then
    // and all background work fails, so skip the findings that would only report those symptoms.
    let has_database = Verdict::of(&findings) != Verdict::Critical;
    findings.extend(database::age::findings(facts));
    findings.extend(regions::findings(facts));
    findings.extend(storage::findings(facts));
    findings.extend(storage::replaced_drives::findings(facts));
    storage::old_copies::amend_advice(facts, &mut findings);
    findings.extend(storage::slow_drives::findings(facts));
    findings.extend(storage::redundancy::findings(facts, has_database));
    if has_database {
        findings.extend(processes::findings(facts));
        findings.extend(processes::cut_off::findings(facts));
        findings.extend(database::recovery::findings(facts));
        findings.extend(database::drills::findings(facts));
        findings.extend(database::old_transaction::finding(facts));
        findings.extend(history::findings(facts));
        findings.extend(quotas::findings(facts));
        findings.extend(events::finding(facts));
        findings.extend(passed_denies::findings(facts));
        findings.extend(links::findings(facts));
        findings.extend(minio_volume::findings(facts));
        findings.extend(samples::finding(facts));
        findings.extend(access_policies::findings(facts));
        findings.extend(
            facts
                .background
                .iter()
                .flat_map(|it| it.startup_findings.clone()),
        );
        findings.extend(maintenance::failing_workers(facts));
    }
    findings.extend(processes::restarts::findings(facts));
    findings.extend(maintenance::findings(facts));
    findings.extend(processes::peers::findings(facts));
    findings.extend(processes::https::findings(facts));
    findings.extend(processes::services::findings(facts));
    findings.extend(processes::clocks::findings(facts));
    database::amend(facts, &mut findings);
    storage::availability::amend(facts, &mut findings);
    database::restore_points::amend(facts, &mut findings);
    processes::requests::amend(facts, &mut findings);
    if facts.regions().len() > 1 {
        findings.iter_mut().for_each(name_region_of_commands);
    }
    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings
}
