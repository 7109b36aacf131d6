//! Findings about machines whose clocks differ from the others.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::ProcessRole;

use crate::findings::facts::Facts;
use crate::status::outcomes::clocks::{MAX_SIGNATURE_SKEW_MS, Skew, skews};

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let all = skews(facts.heartbeats(), facts.now_ms).into_iter();
    all.map(|it| finding(facts, &it)).collect()
}

fn finding(facts: &Facts, skew: &Skew<'_>) -> Finding {
    let process = skew.process;
    let mut rows = facts.online_processes().into_iter();
    let is_gateway = rows.any(|it| it.name == process.name && it.role == ProcessRole::Gateway);
    let (severity, risk) = if process.service.has_left_balancer {
        (
            Warning,
            "It has left its load balancer, so the other gateways take its requests.",
        )
    } else if is_gateway && skew.offset_ms > MAX_SIGNATURE_SKEW_MS {
        (Critical, "S3 requests fail with 403 RequestTimeTooSkewed.")
    } else {
        (
            Warning,
            "A process refuses signed requests when its clock is over 15 minutes wrong.",
        )
    };
    let direction = if skew.is_ahead { "ahead of" } else { "behind" };
    let (reference, machines) = match skew.has_majority {
        true => ("most others", "that machine"),
        false => (
            "the database's",
            "all machines, because either clock may be wrong",
        ),
    };
    let finding = Finding::new(
        severity,
        Code::ClockSkewed,
        format!(
            "the clock on {} ({}) is {} {direction} {reference}",
            facts.machine_of(&process.name),
            process.admin_address,
            duration((skew.offset_ms + 30_000) / 60_000 * 60)
        ),
        risk,
        format!(
            "Check the time service (systemd-timesyncd or chrony) on {machines}. Holdfast needs no restart."
        ),
    );
    finding.about(Subject {
        process: Some(process.name.clone()),
        ..Subject::region(process.region.as_ref().unwrap_or(&facts.first_region))
    })
}
