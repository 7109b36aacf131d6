//! Findings about S3 requests that keep failing, whatever the cause. There is one for each region
//! and kind of request. A *finding* is one problem that `holdfast admin status` reports, with its
//! cause, its risk and the next step.
//!
//! Each gateway reports the failures of its clients' requests and of its *probes*, which are
//! periodic test requests. Failing probes alone are not reported if another finding explains them.

use std::collections::BTreeSet;

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::status::probes::Readiness;
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::{ProcessRole, RequestFailure, ServiceReport};
use holdfast_types::Region;

use crate::findings::facts::Facts;
use crate::findings::text::format_names;
use crate::status::outcomes::{Reports, affects_all_gateways, explains};

/// A process's name and report.
type Reporter<'a> = (&'a str, &'a ServiceReport);

/// The component that a failure's error points to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspect {
    Database,
    Drives,
    Unknown,
}

impl Suspect {
    /// Classifies a failure by its error, which is one of the fixed texts of the probes and of the
    /// gateway's responses.
    pub(crate) fn of(failure: &RequestFailure) -> Self {
        if failure.error.contains("metadata") {
            Self::Database
        } else if failure.error.contains("drives") {
            Self::Drives
        } else {
            Self::Unknown
        }
    }
}

/// Adds the findings about failing reads, writes and the region's shared address.
pub(crate) fn amend(facts: &Facts, findings: &mut Vec<Finding>) {
    let reports = facts.service_reports();
    for region in facts.regions() {
        let in_region = reports.iter().filter(|(_, it)| it.0 == *region);
        let in_region: Vec<Reporter<'_>> =
            in_region.map(|(name, it)| (name.as_str(), &it.1)).collect();
        let found = [
            failing_requests_finding(facts, Code::ReadsFailing, &in_region, region, findings),
            failing_requests_finding(facts, Code::WritesFailing, &in_region, region, findings),
            address(facts, &in_region, region).filter(|_| !facts.is_offline(region)),
        ];
        findings.extend(
            found
                .into_iter()
                .flatten()
                .map(|it| it.about(Subject::region(region))),
        );
    }
}

/// Corrects `readiness` with the findings about failing requests. The status must not say that
/// requests work while they fail at all gateways of `region`. If only some gateways fail, that is
/// added as a reason, and the store still counts as ready.
pub(crate) fn with_request_failures(
    mut readiness: Readiness,
    findings: &[Finding],
    region: &Region,
) -> Readiness {
    for finding in findings {
        if finding.severity == Critical && finding.code.is_outcome() {
            let is_here = finding.subject.region.as_deref() == Some(region.as_str());
            if is_here && finding.extent.is_none() {
                readiness.reads &= finding.code == Code::WritesFailing;
                readiness.writes &= finding.code == Code::ReadsFailing;
            }
            readiness.reasons.push(finding.cause.clone());
        } else if finding.code == Code::MetadataReadOnly && readiness.writes {
            readiness.writes = false;
            readiness.reasons.push(finding.cause.clone());
        }
    }
    readiness
}

impl Facts {
    /// Returns the latest report of each running process.
    pub(crate) fn service_reports(&self) -> Reports {
        let heartbeats = self.online_processes().into_iter().map(|it| {
            let region = it.region.as_ref().unwrap_or(&self.first_region);
            (it.name.clone(), (region.clone(), it.service.clone()))
        });
        let mut reports: Reports = heartbeats.collect();
        reports.extend(self.direct_reports.clone());
        reports
    }
}

/// Returns the failures behind a finding, each with the name of its process. Empty unless the
/// finding is about failing reads or writes.
pub(crate) fn underlying_failures(
    facts: &Facts,
    finding: &Finding,
) -> Vec<(String, RequestFailure)> {
    if !matches!(finding.code, Code::ReadsFailing | Code::WritesFailing) {
        return Vec::new();
    }
    let reports = facts.service_reports().into_iter();
    reports
        .filter(|(_, it)| finding.subject.region.as_deref() == Some(it.0.as_str()))
        .filter_map(|(name, it)| Some((name, failure(finding.code, &it.1)?.clone())))
        .collect()
}

const fn failure(code: Code, report: &ServiceReport) -> Option<&RequestFailure> {
    match code {
        Code::ReadsFailing => report.reads.as_ref(),
        _ => report.writes.as_ref(),
    }
}

fn failing_requests_finding(
    facts: &Facts,
    code: Code,
    reporters: &[Reporter<'_>],
    region: &Region,
    other_findings: &[Finding],
) -> Option<Finding> {
    let is_explained = other_findings
        .iter()
        .any(|it| explains(it, code, Some(region.as_str())));
    let (mut failures, mut is_unexplained, mut affects_clients) = (Vec::new(), false, false);
    for &(name, report) in reporters {
        let Some(failure) = failure(code, report) else {
            continue;
        };
        failures.push((name, failure));
        if !(failure.is_probe && is_explained) {
            is_unexplained = true;
            affects_clients |= !(failure.is_probe && report.has_left_balancer);
        }
    }
    let most_common = most_common(&failures).filter(|_| is_unexplained)?;
    let gateways = count_gateways(facts, reporters);
    let all = Vec::from_iter(failures.iter().map(|it| it.1));
    let extent =
        (!affects_all_gateways(&all, gateways)).then(|| describe_extent(failures.len(), gateways));
    let (severity, risk) = match (affects_clients, &extent) {
        (true, None) => (Critical, "Clients get errors or wait."),
        (true, Some(_)) => (Critical, "Clients get errors or wait there."),
        (false, _) => (
            Warning,
            "The load balancer sends clients to other gateways.",
        ),
    };
    let kind = match code {
        Code::ReadsFailing => "reads",
        _ => "writes",
    };
    let cause = format!(
        "{kind} have failed {}",
        describe(facts, &failures, gateways)?
    );
    let places = Vec::from_iter(failures.iter().map(|it| facts.location_of(it.0)));
    let step = next_step(facts, most_common, &format_names(&places), extent.is_some());
    Some(Finding {
        extent,
        ..Finding::new(severity, code, cause, risk, step)
    })
}

fn next_step(facts: &Facts, failure: &RequestFailure, places: &str, others_work: bool) -> String {
    /// The prefix that sqlx gives to an error from the server. It shows that the network to that
    /// server works.
    const RESPONSE: &str = "error returned from database";
    match (Suspect::of(failure), others_work) {
        // EMFILE, whose text differs between C libraries.
        _ if failure.cause.contains("(os error 24)") => format!(
            "Raise the limit of open files of Holdfast on {places} (LimitNOFILE in its systemd unit), and restart it."
        ),
        _ if facts.database.is_some() && failure.cause.contains(RESPONSE) => {
            "Correct the error above on the database's leader: it may name a setting, a right, a lock or a full disk. \
             PostgreSQL's log there has more detail. For a damaged page or index, see docs/database.md."
                .to_owned()
        }
        (Suspect::Database, true) => format!("Check the network from {places} to the database, and the gateway's log there."),
        (Suspect::Database, false) if facts.database.is_some() => {
            "Check the database's leader: its log, the free space on its disk, and sessions that hold locks.".to_owned()
        }
        (Suspect::Database, false) => "Check the disk of the data folder, and free space there if it is full.".to_owned(),
        (Suspect::Drives, true) => format!("Check the network from {places} to the storage nodes, and the gateway's log there."),
        (Suspect::Drives, false) => "Check the drives and their free space, and the kernel's log on their machines.".to_owned(),
        (Suspect::Unknown, _) => format!("Read Holdfast's log on {places}: it has the cause of each failed request."),
    }
}

/// Counts the reporters that are gateways. Returns 0 without the database.
fn count_gateways(facts: &Facts, reporters: &[Reporter<'_>]) -> usize {
    let rows = facts.heartbeats().iter();
    let gateways = rows.filter(|it| it.process.role == ProcessRole::Gateway);
    let gateways = BTreeSet::from_iter(gateways.map(|it| it.process.name.as_str()));
    reporters
        .iter()
        .filter(|it| gateways.contains(it.0))
        .count()
}

/// Formats how many gateways fail, such as `at one of four gateways`.
fn describe_extent(failing: usize, gateways: usize) -> String {
    const WORDS: [&str; 10] = [
        "none", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine",
    ];
    let word = |number: usize| {
        let word = WORDS.get(number).filter(|_| gateways < WORDS.len());
        word.map_or_else(|| number.to_string(), ToString::to_string)
    };
    match failing < gateways {
        true => format!("at {} of {} gateways", word(failing), word(gateways)),
        false => "at all gateways".to_owned(),
    }
}

fn address(facts: &Facts, reporters: &[Reporter<'_>], region: &Region) -> Option<Finding> {
    let failures = reporters
        .iter()
        .filter_map(|(name, it)| Some((*name, it.address.as_ref()?)));
    let failures: Vec<_> = failures.collect();
    // The finding is critical unless most gateways reach the address. One that reaches it proves
    // little: the machine that holds the address may reach it when no other machine does.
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
            describe(facts, &failures, count_gateways(facts, reporters))?
        ),
        risk,
        "Check the services holdfast-keepalived and holdfast-haproxy on the region's machines, or your own load \
         balancer. Meanwhile clients can use a gateway's own address.",
    ))
}

fn most_common<'r>(failures: &[(&str, &'r RequestFailure)]) -> Option<&'r RequestFailure> {
    let all = || failures.iter().map(|it| it.1);
    all().max_by_key(|it| {
        let gateways = all().filter(|other| other.error == it.error).count();
        (!it.is_probe, gateways, !it.cause.is_empty())
    })
}

/// Describes the failures, or returns `None` if there are none.
fn describe(
    facts: &Facts,
    failures: &[(&str, &RequestFailure)],
    gateways: usize,
) -> Option<String> {
    let (all, most_common) = (|| failures.iter().map(|it| it.1), most_common(failures)?);
    let places = failures.iter().map(|(name, it)| {
        let noun = if it.is_probe { "probes" } else { "requests" };
        format!("{} ({} % of {noun})", facts.location_of(name), it.percent)
    });
    let extent = match gateways {
        0 | 1 => "on".to_owned(),
        _ => format!("{}:", describe_extent(failures.len(), gateways)),
    };
    let mut text = format!(
        "for {} {extent} {}. The commonest error: {}",
        duration(all().map(|it| it.seconds).max()?),
        format_names(&places.collect::<Vec<_>>()),
        most_common.error
    );
    // A report that was fetched directly from a gateway during a database outage has an error but
    // no detailed cause. Use another report's cause then.
    match all().find(|it| !it.cause.is_empty()) {
        _ if !most_common.cause.is_empty() => text += &format!(" ({})", most_common.cause),
        Some(other) => text += &format!("; also: {} ({})", other.error, other.cause),
        None => {}
    }
    Some(text)
}
