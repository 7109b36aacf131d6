//! Findings about the certificates with which the processes of a cluster (*peers*) authenticate
//! each other: their expiry, their renewal and their certificate authority.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use std::collections::BTreeMap;

use holdfast_admin_api::findings::Severity::{self, Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::ProcessRole;
use holdfast_net::peers::CertificateStatus;
use holdfast_remote::RemoteStore;

use crate::findings::facts::Facts;

/// The certificates of this process and of the nodes. Gateways and workers report theirs in their
/// heartbeats.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerFacts {
    pub(crate) own: Option<CertificateStatus>,
    /// The certificate validity of each responding node, with the node's name.
    pub(crate) nodes: Vec<(String, Validity)>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Validity {
    seconds_left: u64,
    lifetime_seconds: u64,
}

impl PeerFacts {
    pub(crate) fn read(store: &RemoteStore) -> Self {
        let nodes = store.nodes().into_iter().filter_map(|(node, view)| {
            let view = view.ok()?;
            let lifetime = view.certificate_lifetime_seconds.unwrap_or(365 * DAY);
            Some((
                node.name,
                Validity::new(view.certificate_seconds?, lifetime),
            ))
        });
        Self {
            own: store.certificate_status(),
            nodes: nodes.collect(),
        }
    }
}

impl Validity {
    pub(crate) const fn new(seconds_left: u64, lifetime_seconds: u64) -> Self {
        Self {
            seconds_left,
            lifetime_seconds,
        }
    }

    /// Returns the severity if the certificate expires soon. The warning begins `warning_days`
    /// before the expiry, but not before the last sixth of the lifetime. Renewal is due only in the
    /// last third, so a short-lived certificate would otherwise be reported all the time.
    fn severity(self, warning_days: u64) -> Option<Severity> {
        let warning = (warning_days * DAY).min(self.lifetime_seconds / 6);
        match self.seconds_left {
            left if left <= warning / 10 => Some(Critical),
            left if left < warning => Some(Warning),
            _ => None,
        }
    }

    fn describe(self) -> String {
        match self.seconds_left {
            0 => "has expired".to_owned(),
            left => format!("expires in {}", duration(left)),
        }
    }
}

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(own) = &facts.certificates.own else {
        return Vec::new();
    };
    let mut findings = Vec::from_iter(no_renewer(facts, own));
    let mut certificates = certificates(facts, own);
    if let Some(authority) = &own.authority {
        let left = authority.left((facts.now_ms / 1000) as i64).as_secs();
        let validity = Validity::new(left, authority.life().as_secs());
        if let Some(severity) = validity.severity(AUTHORITY_WARNING_DAYS) {
            findings.push(Finding::new(
                severity,
                Code::AuthorityExpiring,
                format!(
                    "the certificate authority {} {}",
                    authority.serial,
                    validity.describe()
                ),
                "All peer certificates expire with it, which stops the cluster.",
                format!("Run `holdfast admin certs replace begin` {FOLDER_HINT}"),
            ));
            // Skip the certificates that expire with the authority, because renewal does not help
            // them.
            certificates.retain(|_, it| it.seconds_left + REPORT_AGE_SECONDS < left);
        }
    }
    let expiring = certificates.into_iter();
    findings
        .extend(expiring.filter_map(|(peer, validity)| expiring_certificate(&peer, validity, own)));
    findings
}

/// Returns the validity of each certificate by its holder, such as `node/n1`.
fn certificates(facts: &Facts, own: &CertificateStatus) -> BTreeMap<String, Validity> {
    let running = facts.running_processes();
    let reports = running.filter_map(|it| it.storage.certificate.as_ref());
    let reported = reports.map(|it| {
        (
            it.peer.clone(),
            Validity::new(it.seconds_left, it.lifetime_seconds),
        )
    });
    let nodes = facts.certificates.nodes.iter();
    let nodes = nodes.map(|(name, validity)| (format!("node/{name}"), *validity));
    let mut all: BTreeMap<_, _> = reported.chain(nodes).collect();
    all.insert(
        own.peer.to_string(),
        Validity::new(own.seconds_left, own.lifetime_seconds),
    );
    all
}

fn expiring_certificate(
    peer: &str,
    validity: Validity,
    own: &CertificateStatus,
) -> Option<Finding> {
    let advice = if own.is_renewable {
        format!("No worker has renewed it. Run `holdfast admin certs renew` {FOLDER_HINT}")
    } else {
        "Check its issuer, such as cert-manager or the pod's container `credentials`.".to_owned()
    };
    let finding = Finding::new(
        validity.severity(CERTIFICATE_WARNING_DAYS)?,
        Code::CertificateExpiring,
        format!(
            "the peer certificate of {} {}",
            peer.replace('/', " "),
            validity.describe()
        ),
        "A process with an expired certificate is cut off from the cluster.",
        advice,
    );
    let mut subject = Subject::default();
    match peer.strip_prefix("node/") {
        Some(node) => subject.nodes.push(node.to_owned()),
        None => subject.process = Some(peer.to_owned()),
    }
    Some(finding.about(subject))
}

fn no_renewer(facts: &Facts, own: &CertificateStatus) -> Option<Finding> {
    // A cluster without a worker has its own finding, so it is not reported here.
    let running = || facts.running_processes();
    let has_worker = running().any(|it| it.role == ProcessRole::Worker);
    let mut reports = running().filter_map(|it| it.storage.certificate.as_ref());
    let has_renewer = own.has_renewer || reports.any(|it| it.has_renewer);
    (own.is_renewable && has_worker && !has_renewer).then(|| {
        Finding::new(
            Warning,
            Code::NoCertificateRenewal,
            "peer certificates are not renewed: no running worker has loaded a renewer.pem",
            "The cluster stops when they expire.",
            format!(
                "Once the workers run this version, run `holdfast admin certs renew` {FOLDER_HINT}"
            ),
        )
    })
}

const FOLDER_HINT: &str =
    "in the folder that contains holdfast-cluster or holdfast-certs, and follow its instructions.";

const DAY: u64 = 86_400;
const CERTIFICATE_WARNING_DAYS: u64 = 30;
const AUTHORITY_WARNING_DAYS: u64 = 300;
/// Tolerance for the age of a report and for clock differences.
const REPORT_AGE_SECONDS: u64 = 120;
