//! Findings about HTTPS: expiring certificates, gateways without HTTPS, and processes that lack the
//! latest certificate.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_metadata::cluster::{ClusterProcess, ProcessRole};

use crate::findings::facts::Facts;
use crate::findings::text::format_names;
use crate::settings::https::Expiry;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let processes = facts.online_processes();
    let all = [
        expiring(facts, &processes),
        plain(&processes),
        outdated(&processes),
    ];
    all.into_iter().flatten().collect()
}

/// Returns a single finding, about the most urgent certificate, because one command replaces all
/// certificates.
fn expiring(facts: &Facts, processes: &[&ClusterProcess]) -> Option<Finding> {
    let mut by_dates: BTreeMap<(u64, u64), BTreeSet<&str>> = BTreeMap::new();
    for process in processes {
        if let Some(it) = &process.https {
            by_dates
                .entry((it.ends_ms, it.begins_ms))
                .or_default()
                .insert(&process.admin_address);
        }
    }
    if let Some(own) = &facts.https {
        by_dates
            .entry((own.ends_ms, own.begins_ms))
            .or_insert_with(|| ["this server"].into());
    }
    let problems = by_dates
        .into_iter()
        .rev()
        .filter_map(|((ends_ms, begins_ms), servers)| {
            Some((
                Expiry::of(begins_ms, ends_ms, facts.now_ms)?,
                Vec::from_iter(servers),
            ))
        });
    let (expiry, servers) = problems.max_by_key(|it| it.0.severity)?;
    Some(Finding::new(
        expiry.severity,
        Code::HttpsCertificateExpiring,
        format!(
            "the HTTPS certificate of {} {}",
            format_names(&servers),
            expiry.text
        ),
        match expiry.is_invalid {
            true => "Clients refuse to connect.",
            false => "Clients will then refuse to connect.",
        },
        "Get a new certificate. Then run `holdfast admin https set fullchain.pem privkey.pem`, or replace the files in [tls].",
    ))
}

/// Reports the gateways that serve plain HTTP while others serve HTTPS.
fn plain(processes: &[&ClusterProcess]) -> Option<Finding> {
    let gateways = processes
        .iter()
        .filter(|it| it.role == ProcessRole::Gateway);
    let addresses = gateways.map(|it| it.admin_address.as_str());
    let (secure, plain): (Vec<_>, Vec<_>) = addresses.partition(|it| it.starts_with("https:"));
    (!secure.is_empty() && !plain.is_empty()).then(|| {
        Finding::new(
            Warning,
            Code::HttpsMissing,
            format!("other gateways serve HTTPS, but not {}", format_names(&plain)),
            "HTTPS clients fail there, and other clients send their data unencrypted.",
            "Set [tls] there and restart. In a cluster from cluster init, run \
             `holdfast cluster init --https fullchain.pem privkey.pem` and install those machines again.",
        )
    })
}

/// Reports the processes that could not fetch or save the latest certificate.
fn outdated(processes: &[&ClusterProcess]) -> Option<Finding> {
    let failures = processes.iter().filter_map(|it| {
        let cause = it.https.as_ref()?.failure.as_ref()?;
        Some(format!("{} ({cause})", it.admin_address))
    });
    let failures = Vec::from_iter(BTreeSet::from_iter(failures));
    (!failures.is_empty()).then(|| {
        Finding::new(
            Warning,
            Code::HttpsCertificateOutdated,
            format!("the latest HTTPS certificate has not reached {}", format_names(&failures)),
            "Clients get the previous certificate there.",
            "Check the data folder there, and that the admin listeners of the others can be reached. It retries by itself.",
        )
    })
}
