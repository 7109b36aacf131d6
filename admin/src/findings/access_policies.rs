//! Findings about stored access policies with parts that can never match.

use std::sync::Arc;

use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_iam::PolicyChecker;
use holdfast_identity::{AccessPolicy, Account, Identity, Impact};
use holdfast_metadata::identity::{Generation, PolicyPlace};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;
use tokio::sync::Mutex;

use super::text::listed;
use crate::sampled::{QUERY_LIMIT, Sampled};

const PLACES: [(PolicyPlace, &str); 5] = [
    (PolicyPlace::Bucket, "the policy of bucket"),
    (PolicyPlace::Managed, "IAM policy"),
    (PolicyPlace::Inline, "inline policy"),
    (PolicyPlace::Trust, "the trust policy of role"),
    (PolicyPlace::Key, "the limit of key"),
];

/// Of each severity, this many policies get a finding of their own. The others share one.
const MAX_SINGLE: usize = 10;

/// Checks all policies again only after a change of the records that requests are authorized by.
#[derive(Default)]
pub(super) struct PolicySource {
    pub(super) sampled: Sampled<Vec<Finding>>,
    last: Arc<Mutex<(Generation, Vec<Finding>)>>,
}

impl PolicySource {
    pub(super) async fn read(&self, metadata: &Metadata, region: &Region) -> Vec<Finding> {
        let (metadata, region, last) = (metadata.clone(), region.clone(), Arc::clone(&self.last));
        let query = async move {
            let mut last = last.lock().await;
            let generation = metadata.request_context(None, None).await?.generation;
            if last.0 != generation {
                *last = (generation, findings(&check_all(&metadata, &region).await?));
            }
            Ok::<_, MetadataError>(last.1.clone())
        };
        self.sampled.get(QUERY_LIMIT, query).await
    }
}

/// A policy and its most serious warning.
struct Flawed {
    name: String,
    warning: String,
    severity: Severity,
}

async fn check_all(metadata: &Metadata, region: &Region) -> Result<Vec<Flawed>, MetadataError> {
    let (root, mut flawed) = (Identity::root(Account::first(), ""), Vec::new());
    for (place, title) in PLACES {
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
                flawed.extend(warnings.first().map(|first| Flawed {
                    name: format!("{title} {} in account {}", stored.name, stored.account),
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
    Ok(flawed)
}

fn findings(flawed: &[Flawed]) -> Vec<Finding> {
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
        let single = all.by_ref().take(MAX_SINGLE);
        let mut causes: Vec<_> = single
            .map(|it| format!("{}: {}", it.name, it.warning))
            .collect();
        let others: Vec<_> = all.map(|it| &it.name).collect();
        if !others.is_empty() {
            causes.push(format!(
                "more policies have parts that can never match: {}",
                listed(&others)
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
