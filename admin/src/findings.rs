//! Findings: the problems of the store, each with its cause, its risk and the next step.
//!
//! `facts` gathers a snapshot with bounded queries. `evaluate` is a pure function of that snapshot, with one file of
//! rules for each topic. A failure is reported once, at its widest extent: an offline region includes its zones,
//! nodes, drives, processes and database servers. The status, its exit code and `holdfast_finding` all use this list.
//! `causes` groups it for people.

mod access_policies;
mod availability;
pub(crate) mod causes;
mod clocks;
mod cut_off;
mod database;
mod database_access;
mod database_age;
mod database_disks;
mod drills;
pub(crate) mod facts;
mod failover;
mod gather;
pub(crate) mod history;
mod https;
pub(crate) mod links;
mod machines;
mod maintenance;
mod may_stop;
mod minio_volume;
mod old_copies;
mod old_transaction;
mod passed_denies;
mod peers;
mod processes;
mod recovery;
mod redundancy;
mod regions;
mod repair_timer;
mod replaced_drives;
pub(crate) mod requests;
mod restarts;
mod restore_points;
mod runbooks;
pub(crate) mod safe_points;
mod samples;
mod services;
mod slow_drives;
mod storage;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod write_stop;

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
    let mut findings = database_disks::findings(facts);
    findings.extend(database::findings(facts));
    // Without the database no heartbeat is recorded and all background work fails. Those are symptoms.
    let has_database = Verdict::of(&findings) != Verdict::Critical;
    findings.extend(database_age::findings(facts));
    findings.extend(regions::findings(facts));
    findings.extend(storage::findings(facts));
    findings.extend(replaced_drives::findings(facts));
    old_copies::amend_advice(facts, &mut findings);
    findings.extend(slow_drives::findings(facts));
    findings.extend(redundancy::findings(facts, has_database));
    if has_database {
        findings.extend(processes::findings(facts));
        findings.extend(cut_off::findings(facts));
        findings.extend(recovery::findings(facts));
        findings.extend(drills::findings(facts));
        findings.extend(old_transaction::finding(facts));
        findings.extend(history::findings(facts));
        findings.extend(passed_denies::findings(facts));
        findings.extend(links::findings(facts));
        findings.extend(minio_volume::findings(facts));
        findings.extend(samples::finding(facts));
        findings.extend(access_policies::findings(facts));
        findings.extend(facts.background.iter().flat_map(|it| it.of_start.clone()));
        findings.extend(maintenance::failing_workers(facts));
    }
    findings.extend(restarts::findings(facts));
    findings.extend(maintenance::findings(facts));
    findings.extend(peers::findings(facts));
    findings.extend(https::findings(facts));
    findings.extend(services::findings(facts));
    findings.extend(clocks::findings(facts));
    database::amend(facts, &mut findings);
    availability::amend(facts, &mut findings);
    restore_points::amend(facts, &mut findings);
    requests::amend(facts, &mut findings);
    if facts.regions().len() > 1 {
        findings.iter_mut().for_each(name_region_of_commands);
    }
    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings
}
