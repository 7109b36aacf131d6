//! Findings about the external services of a process: its audit log, key service, identity
//! providers and database.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use std::collections::BTreeMap;

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_metadata::cluster::{AuditFailure, ClusterProcess};

use crate::findings::database::server_subject;
use crate::findings::facts::Facts;
use crate::findings::text::{format_names, quoted};

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let audit = failures(facts, facts.audit_failure.as_ref(), |it| {
        it.audit_failure.as_ref()
    });
    let kms = failures(facts, facts.kms_failure.as_ref(), |it| {
        it.kms_failure.as_ref()
    });
    let audit = audit
        .into_iter()
        .map(|(process, it)| (process, audit_log(&process_label(facts, process), it)));
    let kms = kms
        .into_iter()
        .map(|(process, it)| (process, key_service(&process_label(facts, process), it)));
    let about_process = |(process, finding): (Option<&str>, Finding)| {
        finding.about(Subject {
            process: process.map(str::to_owned),
            ..Subject::default()
        })
    };
    audit
        .chain(kms)
        .map(about_process)
        .chain(slow_database(facts))
        .chain(providers(facts))
        .chain(alert_webhook(facts))
        .collect()
}

fn alert_webhook(facts: &Facts) -> Option<Finding> {
    /// Maximum age of a reported failure. A failing post is retried more often than this, so an
    /// older failure must belong to a webhook that is no longer configured.
    const RECENT_MS: u64 = 20 * 60 * 1000;
    let failure = facts.records.as_ref().ok()?.alert_failure.as_ref()?;
    (facts.now_ms.abs_diff(failure.at_ms) < RECENT_MS).then(|| {
        Finding::new(
            Warning,
            Code::AlertWebhookFailing,
            &failure.cause,
            "Alerts are not delivered. They are retried until the webhook accepts them.",
            "Check the webhook's URL and the network to it, then run `holdfast admin alert test`.",
        )
    })
}

/// Returns one finding for each provider, with the processes that can't use it.
fn providers(facts: &Facts) -> Vec<Finding> {
    let reports = failures(facts, Some(&facts.provider_failures), |it| {
        Some(&it.provider_failures).filter(|all| !all.is_empty())
    });
    let mut by_provider = BTreeMap::new();
    for (process, reported) in reports {
        for it in reported {
            let entry = by_provider.entry((it.account, &it.name, it.is_directory));
            let (_, processes) = entry.or_insert_with(|| (&it.cause, Vec::new()));
            processes.push(process_label(facts, process));
        }
    }
    let findings = by_provider.into_iter().map(|((account, name, is_directory), (cause, processes))| {
        if is_directory {
            return Finding::new(
                Warning,
                Code::IdentityProviderFailing,
                format!("in account {account}, {} can't fully use the directory: {cause}", format_names(&processes)),
                "While none of its servers works, sign-ins fail, and people who have left keep their access. Existing sessions continue.",
                format!("Check the server, the network to it, and the settings in `holdfast admin iam ldap show --account {account}`."),
            );
        }
        Finding::new(
            Warning,
            Code::IdentityProviderFailing,
            format!("in account {account}, {} can't use OpenID Connect {cause}", format_names(&processes)),
            "Sign-ins fail, and its tokens are refused within an hour. Existing sessions continue.",
            format!(
                "Check the provider, the network to it, and its settings in \
                 `holdfast admin iam oidc-provider show {} --account {account}`.",
                quoted(name)
            ),
        )
    });
    findings.collect()
}

/// Returns one finding for all processes, because they usually share the cause.
fn slow_database(facts: &Facts) -> Option<Finding> {
    let reports = failures(facts, facts.slow_database.as_ref(), |it| {
        it.slow_database.as_ref()
    });
    let worst = reports.values().max_by_key(|it| it.commit_ms)?;
    let processes = Vec::from_iter(reports.keys().map(|it| process_label(facts, *it)));
    let finding = Finding::new(
        Warning,
        Code::DatabaseSlow,
        format!(
            "database server {} is slow: a commit takes {} ms for {}",
            worst.server,
            worst.commit_ms,
            format_names(&processes)
        ),
        "Writes are slow, and get SlowDown under load.",
        "Check the disk and the load of that server and of its synchronous standbys, and the network to them.",
    );
    Some(finding.about(server_subject(&worst.server, None)))
}

/// Returns the failure that each online process has reported, by the process's name. If no
/// heartbeat reports one, returns this process's `own` failure, under the name `None`.
fn failures<'f, F>(
    facts: &'f Facts,
    own: Option<&'f F>,
    reported: fn(&ClusterProcess) -> Option<&F>,
) -> BTreeMap<Option<&'f str>, &'f F> {
    let statuses = facts.process_statuses();
    let is_online = |name: &str| statuses.iter().any(|it| it.online && it.name == name);
    let rows = facts.heartbeats().iter().map(|it| &it.process);
    let mut failures: BTreeMap<_, _> = rows
        .filter(|it| is_online(&it.name))
        .filter_map(|it| Some((Some(it.name.as_str()), reported(it)?)))
        .collect();
    if failures.is_empty() {
        failures.extend(own.map(|own| (None, own)));
    }
    failures
}

fn process_label(facts: &Facts, process: Option<&str>) -> String {
    process.map_or_else(
        || "this process".to_owned(),
        |it| facts.describe_process(it),
    )
}

fn key_service(process: &str, cause: &str) -> Finding {
    // A message that begins with "key " is about one KMS key that a request needed. Any other
    // message comes from the periodic check of Vault.
    if !cause.starts_with("key ") {
        return Finding::new(
            Warning,
            Code::KeyServiceFailing,
            format!("{process} has a problem with {cause}"),
            "Without Vault and a valid token, reads and writes of objects with SSE-KMS get 503. No data is lost.",
            "Check that Vault is reachable and unsealed, or put a new token into kms.vault_token_file. No restart is needed.",
        );
    }
    Finding::new(
        Warning,
        Code::KeyServiceFailing,
        format!("in the last five minutes, {process} could not use KMS {cause}"),
        "Reads and writes that need the key get 503. No data is lost while the key exists.",
        "Check [kms] of the process, and that the key service has the key with all its versions.",
    )
}

fn audit_log(process: &str, failure: &AuditFailure) -> Finding {
    let (severity, risk) = match failure.is_strict {
        true => (Critical, "It refuses all requests with 503."),
        false => (
            Warning,
            "Its events wait in memory. They are lost if it stops, or when 64 MiB are full.",
        ),
    };
    Finding::new(
        severity,
        Code::AuditLogFailing,
        format!("{process} can't write its audit log: {}", failure.cause),
        risk,
        "Repair the file, webhook or bucket that audit.target names. The process retries by itself.",
    )
}
