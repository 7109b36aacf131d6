//! Findings about missing or offline gateways and workers, and about processes with different
//! versions.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

pub(crate) mod clocks;
pub(crate) mod cut_off;
pub(crate) mod https;
pub(crate) mod peers;
pub(crate) mod requests;
pub(crate) mod restarts;
pub(crate) mod services;

use std::collections::BTreeMap;

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, RegionState, Subject};
use holdfast_admin_api::status::cluster::ProcessStatus;
use holdfast_admin_api::units::duration;

use super::facts::Facts;
use super::text::format_names;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    if !facts.is_cluster || facts.records.is_err() {
        return Vec::new();
    }
    let processes = facts.process_statuses();
    let online = |role: &'static str| {
        let processes = processes.iter();
        processes.filter(move |it| it.online && it.roles.iter().any(|name| name == role))
    };
    let mut findings = Vec::new();
    if online("gateway").next().is_none() {
        findings.push(Finding::new(
            Critical,
            Code::NoGateway,
            "no gateway is running",
            "S3 requests can't be served.",
            "Start a gateway. If it exits, its log gives the reason.",
        ));
    }
    let (offline_regions, regions): (Vec<_>, Vec<_>) = facts
        .regions()
        .into_iter()
        .partition(|it| facts.is_offline(it));
    for region in regions {
        let has_drives = RegionState::of(region, &facts.drives) != RegionState::Empty;
        if has_drives && !online("worker").any(|it| it.region == region.as_str()) {
            let finding = Finding::new(
                Critical,
                Code::NoWorker,
                format!("no worker is running in region {region}"),
                "Nothing is repaired, copied or deleted there. Most admin commands need a worker too.",
                format!("Start a worker in {region}. If it exits, its log gives the reason."),
            );
            findings.push(finding.about(Subject::region(region)));
        }
    }
    let is_in_offline_region = |it: &ProcessStatus| {
        offline_regions
            .iter()
            .any(|name| name.as_str() == it.region)
    };
    let dead = processes
        .iter()
        .filter(|it| !it.online && !is_in_offline_region(it));
    findings.extend(dead.map(|it| offline(facts, it)));
    findings.extend(mixed_versions(facts, &processes));
    findings
}

fn offline(facts: &Facts, process: &ProcessStatus) -> Finding {
    let risks = process.roles.iter().map(|role| match role.as_str() {
        "gateway" => "Clients must use another gateway.",
        _ => "Other workers of its region, if any, take over its background work.",
    });
    let machine = facts.machine_of(&process.name);
    let (state, next_step) = match facts.direct_reports.contains_key(&process.name) {
        true => (
            "runs, but has recorded no heartbeat in the database",
            format!(
                "Check the network from {machine} to the database, and the process's log there."
            ),
        ),
        false => (
            "has sent no heartbeat",
            format!(
                "Start it again on {machine}, or restore its network to the database. If it is gone for good, this \
                 finding ends when a new process replaces it, or a day after its last heartbeat."
            ),
        ),
    };
    let finding = Finding::new(
        Warning,
        Code::ProcessOffline,
        format!(
            "{} ({}) {state} for {}",
            facts.describe_process(&process.name),
            process.address,
            duration(process.last_seen_seconds)
        ),
        risks.collect::<Vec<_>>().join(" "),
        next_step,
    );
    finding.about(Subject {
        process: Some(process.name.clone()),
        ..Subject::region(&process.region)
    })
}

fn mixed_versions(facts: &Facts, processes: &[ProcessStatus]) -> Option<Finding> {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for process in processes.iter().filter(|it| it.online) {
        let name = format!("{} at {}", process.roles.join(" and "), process.address);
        versions.entry(&process.version).or_default().push(name);
    }
    for node in &facts.nodes {
        if let Some(version) = &node.version {
            versions
                .entry(version)
                .or_default()
                .push(format!("node {}", node.name));
        }
    }
    let described = versions
        .iter()
        .map(|(version, names)| format!("{version} ({})", format_names(names)));
    (versions.len() > 1).then(|| {
        Finding::new(
            Warning,
            Code::MixedVersions,
            format!(
                "different versions are running: {}",
                described.collect::<Vec<_>>().join("; ")
            ),
            "Features of the newer version are refused until all processes run it.",
            "Upgrade the remaining processes, one at a time.",
        )
    })
}
