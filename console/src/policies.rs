//! Validates a policy while it is being edited, with the parser and the checker that will read it when it is saved.

use axum::body::Body;
use holdfast_iam::PolicyChecker;
use holdfast_identity::{AccessPolicy, PolicyKind};
use serde::{Deserialize, Serialize};

use crate::Console;
use crate::error::{Reply, json};
use crate::request::read_json;
use crate::user::User;

#[derive(Deserialize)]
struct Draft {
    document: String,
    /// Set for a bucket policy.
    bucket: Option<String>,
    /// The stored policy that the draft would replace.
    stored: Option<String>,
    /// Set for the trust policy of a role.
    #[serde(default)]
    is_trust: bool,
}

#[derive(Default, Serialize)]
struct CheckView {
    /// The first error, with its location.
    mistake: Option<String>,
    is_public: bool,
    /// Warnings about parts of the policy that can never match.
    warnings: Vec<String>,
}

pub(crate) async fn check(console: &Console, user: &User, body: Body) -> Reply {
    let Draft {
        document,
        bucket,
        stored,
        is_trust,
    } = read_json(body).await?;
    let kind = match &bucket {
        Some(_) => PolicyKind::Bucket,
        None if is_trust => PolicyKind::Trust,
        None => PolicyKind::Identity,
    };
    let parsed = AccessPolicy::parse(&document, kind).and_then(|policy| match &bucket {
        Some(bucket) => policy.check_bucket(bucket).map(|()| policy),
        None => Ok(policy),
    });
    let policy = match parsed {
        Ok(policy) => policy,
        Err(mistake) => {
            return Ok(json(&CheckView {
                mistake: Some(mistake.to_string()),
                ..CheckView::default()
            }));
        }
    };
    let checker = PolicyChecker {
        metadata: console.metadata(),
        region: Some(&console.parts.region),
        account: user.key.identity.account.id,
        reader: Some(&user.key.identity),
    };
    let facts = checker.facts(&policy).await?;
    let stored = stored.map(|it| AccessPolicy::parse_stored(&it, kind));
    let checked = match kind {
        PolicyKind::Bucket => policy.check_new_denies(stored.as_ref(), &facts),
        _ => policy.check_denies_can_match(stored.as_ref()),
    };
    Ok(json(&CheckView {
        mistake: checked.err().map(|it| it.to_string()),
        is_public: policy.is_public(),
        warnings: policy
            .warnings(&facts)
            .iter()
            .map(ToString::to_string)
            .collect(),
    }))
}
