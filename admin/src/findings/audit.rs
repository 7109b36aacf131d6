//! Findings about audit logs that can't be written.

use std::collections::BTreeMap;

use holdfast_metadata::cluster::AuditFailure;

use super::Severity::{Critical, Warning};
use super::{Code, Facts, Finding, Subject};

/// One for each process. This process's own failure counts only until a heartbeat has reported one.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let statuses = facts.process_statuses();
    let is_online = |name: &str| statuses.iter().any(|it| it.online && it.name == name);
    let rows = facts
        .records
        .iter()
        .flat_map(|it| &it.processes)
        .map(|it| &it.process);
    let mut failures: BTreeMap<Option<&str>, &AuditFailure> = rows
        .filter(|it| is_online(&it.name))
        .filter_map(|it| Some((Some(it.name.as_str()), it.audit_failure.as_ref()?)))
        .collect();
    if failures.is_empty() {
        failures.extend(facts.audit_failure.iter().map(|own| (None, own)));
    }
    failures
        .into_iter()
        .map(|(process, failure)| finding(process, failure))
        .collect()
}

fn finding(process: Option<&str>, failure: &AuditFailure) -> Finding {
    let (severity, risk) = match failure.is_strict {
        true => (Critical, "It refuses all requests with 503."),
        false => (
            Warning,
            "Its events wait in memory. They are lost if it stops, or when 64 MiB are full.",
        ),
    };
    let finding = Finding::new(
        severity,
        Code::AuditLogFailing,
        format!(
            "{} can't write its audit log: {}",
            process.unwrap_or("this process"),
            failure.cause
        ),
        risk,
        "Repair the file, webhook or bucket that audit.target names. The process retries by itself.",
    );
    finding.about(Subject {
        process: process.map(str::to_owned),
        ..Subject::default()
    })
}
