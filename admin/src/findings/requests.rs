//! Findings about requests that keep failing, whatever the cause. There is one for each region and kind of request.

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::probes::Readiness;
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::{RequestFailure, ServiceReport};
use holdfast_types::Region;

use super::facts::Facts;
use super::text::listed;
use crate::outcomes::{Reports, explains};

/// A process's name and report.
type Reporter<'a> = (&'a str, &'a ServiceReport);

pub(super) fn amend(facts: &Facts, findings: &mut Vec<Finding>) {
    let reports = reports(facts);
    for region in facts.regions() {
        let there = reports.iter().filter(|(_, it)| it.0 == *region);
        let there: Vec<Reporter<'_>> = there.map(|(name, it)| (name.as_str(), &it.1)).collect();
        let found = [
            requests(Code::ReadsFailing, &there, region, findings),
            requests(Code::WritesFailing, &there, region, findings),
            address(&there, region).filter(|_| !facts.is_offline(region)),
        ];
        findings.extend(
            found
                .into_iter()
                .flatten()
                .map(|it| it.about(Subject::region(region))),
        );
    }
}

/// The status must not say that requests work while they fail. `/readyz` is not changed: an orchestrator would take all
/// gateways away for a failure of some requests.
pub(crate) fn observed(mut readiness: Readiness, findings: &[Finding]) -> Readiness {
    for finding in findings {
        if finding.severity == Critical && finding.code.is_outcome() {
            readiness.reads &= finding.code == Code::WritesFailing;
            readiness.writes &= finding.code == Code::ReadsFailing;
            readiness.reasons.push(finding.cause.clone());
        } else if finding.code == Code::MetadataReadOnly && readiness.writes {
            readiness.writes = false;
            readiness.reasons.push(finding.cause.clone());
        }
    }
    readiness
}

fn reports(facts: &Facts) -> Reports {
    let heartbeats = facts.online_processes().into_iter().map(|it| {
        let region = it.region.as_ref().unwrap_or(&facts.first_region);
        (it.name.clone(), (region.clone(), it.service.clone()))
    });
    let mut reports: Reports = heartbeats.collect();
    reports.extend(facts.direct_reports.clone());
    reports
}

fn requests(
    code: Code,
    reporters: &[Reporter<'_>],
    region: &Region,
    known: &[Finding],
) -> Option<Finding> {
    let is_explained = known
        .iter()
        .any(|it| explains(it, code, Some(region.as_str())));
    let is_read = code == Code::ReadsFailing;
    let (mut failures, mut affects_clients) = (Vec::new(), false);
    for &(name, report) in reporters {
        let failure = if is_read {
            &report.reads
        } else {
            &report.writes
        };
        if let Some(failure) = failure.as_ref().filter(|it| !(it.is_probe && is_explained)) {
            affects_clients |= !(failure.is_probe && report.has_left_balancer);
            failures.push((name, failure));
        }
    }
    let (severity, risk) = match affects_clients {
        true => (Critical, "Clients get errors or wait."),
        false => (
            Warning,
            "The load balancer sends clients to other gateways.",
        ),
    };
    let kind = if is_read { "reads" } else { "writes" };
    Some(Finding::new(
        severity,
        code,
        format!("{kind} have failed {}", describe(&failures)?),
        risk,
        "Resolve the other findings first. If none explains the error, read the log of that process, and check its \
         machine, the database and the network between them.",
    ))
}

fn address(reporters: &[Reporter<'_>], region: &Region) -> Option<Finding> {
    let failures = reporters
        .iter()
        .filter_map(|(name, it)| Some((*name, it.address.as_ref()?)));
    let failures: Vec<_> = failures.collect();
    // The machine that holds the address may reach it when no other does.
    let reaching = reporters.iter().filter(|it| it.1.reaches_address).count();
    let (severity, risk) = match failures.len() >= reaching {
        true => (Critical, "Clients of that address can't reach the store."),
        false => (Warning, "Most gateways reach it, but some clients may not."),
    };
    Some(Finding::new(
        severity,
        Code::AddressUnreachable,
        format!(
            "requests to the shared address of region {region} have failed {}",
            describe(&failures)?
        ),
        risk,
        "Check the services holdfast-keepalived and holdfast-haproxy on the region's machines, or your own load \
         balancer. Meanwhile clients can use a gateway's own address.",
    ))
}

/// `None` without failures.
fn describe(failures: &[(&str, &RequestFailure)]) -> Option<String> {
    let all = || failures.iter().map(|it| it.1);
    let commonest = all().max_by_key(|it| {
        let gateways = all().filter(|other| other.error == it.error).count();
        (!it.is_probe, gateways, !it.cause.is_empty())
    })?;
    let places = failures.iter().map(|(name, it)| {
        let of = if it.is_probe { "probes" } else { "requests" };
        format!("{name} ({} % of {of})", it.percent)
    });
    let mut text = format!(
        "for {} at {}. The commonest error: {}",
        duration(all().map(|it| it.seconds).max()?),
        listed(&places.collect::<Vec<_>>()),
        commonest.error
    );
    // The reports that were fetched during an outage of the database have no cause.
    match all().find(|it| !it.cause.is_empty()) {
        _ if !commonest.cause.is_empty() => text += &format!(" ({})", commonest.cause),
        Some(other) => text += &format!("; also: {} ({})", other.error, other.cause),
        None => {}
    }
    Some(text)
}
