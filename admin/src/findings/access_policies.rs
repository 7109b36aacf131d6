//! Findings about stored access policies. A policy may have parts that can never match, or may test
//! the client's address although no trusted proxy is configured.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. The check reads every stored policy, so its result is cached.

use std::sync::Arc;

use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_iam::PolicyChecker;
use holdfast_identity::{AccessPolicy, Account, Identity, Impact};
use holdfast_metadata::identity::{Generation, PolicyLocation};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;
use tokio::sync::Mutex;

use super::facts::Facts;
use super::text::format_names;
use crate::status::sampled::{QUERY_TIMEOUT, Sampled};

const LOCATIONS: [(PolicyLocation, &str); 5] = [
    (PolicyLocation::Bucket, "the policy of bucket"),
    (PolicyLocation::Managed, "IAM policy"),
    (PolicyLocation::Inline, "inline policy"),
    (PolicyLocation::Trust, "the trust policy of role"),
    (PolicyLocation::Key, "the limit of key"),
];

/// Maximum number of policies per severity that get their own finding. The remaining policies share
/// one finding.
const MAX_SEPARATE_FINDINGS: usize = 10;

/// The result of checking all policies.
#[derive(Debug, Clone, Default)]
pub(crate) struct PolicyFacts {
    flaws: Vec<Finding>,
    /// The policies that test the client's address.
    address_policies: Vec<String>,
}

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(policies) = facts.background.as_ref().map(|it| &it.access_policies) else {
        return Vec::new();
    };
    let mut findings = policies.flaws.clone();
    let has_proxies = || {
        facts
            .service_reports()
            .values()
            .any(|it| it.1.trusts_proxies)
    };
    if !policies.address_policies.is_empty() && !has_proxies() {
        findings.push(Finding::new(
            Severity::Info,
            Code::AccessPolicyIneffective,
            format!(
                "no trusted proxy is configured, and these policies test the client's address: {}",
                format_names(&policies.address_policies)
            ),
            "Behind a proxy that sends no forwarding header, such as a TCP load balancer, they test the proxy's address.",
            "If a proxy is in front, set client_address and trusted_proxies in [gateway]. Otherwise nothing is wrong.",
        ));
    }
    findings
}

/// Caches the policy check, and repeats it only after the records that authorize requests have
/// changed.
#[derive(Default)]
pub(super) struct PolicySource {
    pub(super) sampled: Sampled<PolicyFacts>,
    last: Arc<Mutex<(Generation, PolicyFacts)>>,
}

impl PolicySource {
    pub(super) async fn read(&self, metadata: &Metadata, region: &Region) -> PolicyFacts {
        let (metadata, region, last) = (metadata.clone(), region.clone(), Arc::clone(&self.last));
        let query = async move {
            let mut last = last.lock().await;
            let generation = metadata.request_context(None, None).await?.generation;
            if last.0 != generation {
                *last = (generation, check_all(&metadata, &region).await?);
            }
            Ok::<_, MetadataError>(last.1.clone())
        };
        self.sampled.get(QUERY_TIMEOUT, query).await
    }
}

/// A policy and its most serious warning.
struct FlawedPolicy {
    name: String,
    warning: String,
    severity: Severity,
}

async fn check_all(metadata: &Metadata, region: &Region) -> Result<PolicyFacts, MetadataError> {
    let mut address_policies = Vec::new();
    let (root, mut flawed) = (Identity::root(Account::first(), ""), Vec::new());
    for (place, title) in LOCATIONS {
        let mut page = metadata.stored_policies(place, "").await?;
        while let Some(last) = page.last() {
            for stored in &page {
                let checker = PolicyChecker {
                    metadata,
                    region: Some(region.as_str()),
                    account: stored.account,
                    reader: Some(&root),
                };
                let policy = AccessPolicy::parse_stored(&stored.text, place.kind());
                let warnings = policy.warnings(&checker.facts(&policy).await?);
                let name = format!("{title} {} in account {}", stored.name, stored.account);
                if policy.condition_keys().any(|it| it == "aws:sourceip") {
                    address_policies.push(name.clone());
                }
                flawed.extend(warnings.first().map(|first| FlawedPolicy {
                    name,
                    warning: match warnings.len() - 1 {
                        0 => first.to_string(),
                        more => format!("{first} (and {more} more)"),
                    },
                    severity: match first.impact {
                        Impact::Harmless => Severity::Info,
                        Impact::Unprotected | Impact::Invalid => Severity::Warning,
                    },
                }));
            }
            page = metadata.stored_policies(place, &last.cursor).await?;
        }
    }
    Ok(PolicyFacts {
        flaws: flaws(&flawed),
        address_policies,
    })
}

fn flaws(flawed: &[FlawedPolicy]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (severity, risk) in [
        (
            Severity::Warning,
            "Requests can pass that the policy appears to refuse.",
        ),
        (
            Severity::Info,
            "This part of the policy may not do what its author expects.",
        ),
    ] {
        let mut all = flawed.iter().filter(|it| it.severity == severity);
        let single = all.by_ref().take(MAX_SEPARATE_FINDINGS);
        let mut causes: Vec<_> = single
            .map(|it| format!("{}: {}", it.name, it.warning))
            .collect();
        let others: Vec<_> = all.map(|it| &it.name).collect();
        if !others.is_empty() {
            causes.push(format!(
                "more policies have parts that can never match: {}",
                format_names(&others)
            ));
        }
        let next_step = "Correct the policy. The console's editor shows all its warnings. So does \
                         `holdfast admin iam explain --as USER GetObject s3://BUCKET/KEY`, for the policies of a user and a bucket.";
        let finding = |cause| {
            Finding::new(
                severity,
                Code::AccessPolicyIneffective,
                cause,
                risk,
                next_step,
            )
        };
        findings.extend(causes.into_iter().map(finding));
    }
    findings
}
