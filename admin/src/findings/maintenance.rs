//! Findings about keys, the clock, backups, restores and background workers.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *master key* encrypts the data keys of objects and the secrets of access keys.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::maintenance::workers::WorkerView;
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::clock_guard::ClockDoubt;

use super::facts::Facts;
use super::text::format_names;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(facts.missing_keys.iter().map(|missing| {
        Finding::new(
            Critical,
            Code::MasterKeyMissing,
            missing,
            "This process can't read objects or secrets that are encrypted with that key.",
            "Give it the same master keys as the other processes, and restart it.",
        )
    }));
    if findings.is_empty() {
        findings.extend(missing_keys_elsewhere(facts));
    }
    findings.extend(reconcile(facts));
    findings.extend(clock(facts));
    findings.extend(backup(facts));
    let secrets = facts.background.iter().flat_map(|it| &it.secret_warnings);
    findings.extend(secrets.map(|warning| {
        Finding::new(
            Warning,
            Code::Secrets,
            warning,
            "An unencrypted secret can be read from the database and its backups. A key whose secret \
             can't be decrypted can't sign requests.",
            "`holdfast admin master-key list` shows the master keys and which processes lack them.",
        )
    }));
    let paused = workers(facts).filter(|it| it.state == "paused");
    let paused: BTreeSet<&str> = paused.map(|it| it.name.as_str()).collect();
    findings.extend(paused.into_iter().map(|name| {
        Finding::new(
            Warning,
            Code::WorkerPaused,
            format!("worker {name} is paused"),
            "Its work accumulates until it is resumed, even after a restart.",
            format!("Run `holdfast admin worker resume {name}`."),
        )
        .about(worker_subject(name))
    }));
    findings
}

/// Returns one finding per distinct error, because after a database outage every worker has the
/// same error until it retries. The worker `copy` is skipped while a region is offline, because
/// that region's finding covers it.
pub(super) fn failing_workers(facts: &Facts) -> Vec<Finding> {
    let has_offline_region = facts.regions().into_iter().any(|it| facts.is_offline(it));
    let mut reported = BTreeSet::from_iter(has_offline_region.then_some("copy"));
    let mut by_error: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for worker in workers(facts).filter(|it| it.state != "standby") {
        if let Some(error) = worker.last_error.as_deref()
            && reported.insert(worker.name.as_str())
        {
            by_error.entry(error).or_default().push(&worker.name);
        }
    }
    let groups = by_error.iter();
    groups
        .map(|(error, names)| failure_finding(names, error))
        .collect()
}

fn failure_finding(names: &[&str], error: &str) -> Finding {
    let (workers_named, subject) = match names {
        [name] => (format!("worker {name}"), worker_subject(name)),
        _ => (
            format!("workers {}", format_names(names)),
            Subject::default(),
        ),
    };
    Finding::new(
        Warning,
        Code::WorkerFailing,
        format!("{workers_named} failed: {error}"),
        "Background work is delayed. It is retried within a minute.",
        "If this persists, correct the cause named above. `holdfast admin worker list` shows more.",
    )
    .about(subject)
}

fn workers(facts: &Facts) -> impl Iterator<Item = &WorkerView> {
    facts.background.iter().flat_map(|it| &it.workers)
}

pub(super) fn worker_subject(name: &str) -> Subject {
    Subject {
        worker: Some(name.to_owned()),
        ..Subject::default()
    }
}

fn missing_keys_elsewhere(facts: &Facts) -> Vec<Finding> {
    let rows = facts.online_processes().into_iter();
    let names = rows
        .filter(|it| it.service.lacks_master_key)
        .map(|it| &it.name);
    let finding = |name: &String| {
        let finding = Finding::new(
            Critical,
            Code::MasterKeyMissing,
            format!(
                "{} lacks a master key that is in use",
                facts.describe_process(name)
            ),
            "Requests for encrypted objects fail there, and so do those with an encrypted secret.",
            format!(
                "Give the process on {} the same master keys as the others, and restart it.",
                facts.location_of(name)
            ),
        );
        finding.about(Subject {
            process: Some(name.clone()),
            ..Subject::default()
        })
    };
    BTreeSet::from_iter(names)
        .into_iter()
        .map(finding)
        .collect()
}

fn reconcile(facts: &Facts) -> Option<Finding> {
    let age = facts.age(facts.records.as_ref().ok()?.reconcile_pending_since_ms?);
    Some(Finding::new(
        Critical,
        Code::ReconcilePending,
        format!("the metadata was restored or rolled back {age} ago"),
        "Objects written after the restored state are not listed. No data is deleted from the drives \
         until you confirm this state.",
        "Check that this is the right database. Then run `holdfast admin metadata reconcile`, which only \
         compares it with the drives, and read its report.",
    ))
}

fn clock(facts: &Facts) -> Option<Finding> {
    let clock = &facts.clock;
    let reason = match clock.doubt? {
        ClockDoubt::Unsynchronised => "it is not synchronised",
        ClockDoubt::Jumped => "it has jumped",
    };
    let offset = duration(clock.shown_ms.abs_diff(clock.expected_ms) / 1000);
    let side = if clock.shown_ms < clock.expected_ms {
        "behind"
    } else {
        "ahead of"
    };
    Some(Finding::new(
        Warning,
        Code::ClockUntrusted,
        format!("the clock is not trusted: {reason}, and is {offset} {side} the expected time"),
        "Nothing is deleted by time, and no object lock ends.",
        "Set the clock, or start time synchronisation. `holdfast admin clock` shows both times, and how \
         to confirm a correct clock.",
    ))
}

/// Warns if the last backup has expired. A store without any backup gets no warning, because it may
/// be protected by other means.
fn backup(facts: &Facts) -> Option<Finding> {
    let backup = facts.records.as_ref().ok()?.last_backup.as_ref()?;
    (backup.expires_ms <= facts.now_ms).then(|| {
        Finding::new(
            Warning,
            Code::BackupExpired,
            format!("the last metadata backup is {} old and has expired", facts.age(backup.taken_ms)),
            "Restoring it would lose everything written since, and may list objects whose data is gone.",
            format!(
                "Run `holdfast admin metadata backup --to FILE`. If you back up by other means, \
                 `holdfast admin metadata backups forget {}` removes the record.",
                backup.id.simple()
            ),
        )
    })
}
