//! The settings and trust policies of roles.

use holdfast_identity::arn::provider_name;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The settings of a role. One that is absent gets its default in a new role, and stays in an existing one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RoleSettings {
    /// The trust policy, as text. By default, the account's own policies decide who may assume the role.
    pub trust: Option<String>,
    /// What it is for.
    pub description: Option<String>,
    /// The longest duration of a session, from 3,600 to 43,200.
    pub max_session_seconds: Option<u32>,
}

/// Builds a trust policy for the tokens of `issuer` that have one of `subjects` or one of `groups`.
/// In a subject, `*` and `?` are wildcards. The groups may be in the claim `groups` or in the
/// provider's `groups_claim`.
pub fn web_identity_trust(
    issuer: &str,
    subjects: &[String],
    groups: &[String],
    groups_claim: Option<&str>,
) -> String {
    let name = provider_name(issuer);
    let conditions = [
        ("StringLike", "sub", subjects),
        ("ForAnyValue:StringEquals", "groups", groups),
    ];
    let custom_claim = groups_claim.filter(|it| *it != "groups");
    let statements = conditions
        .into_iter()
        .chain(custom_claim.map(|claim| ("ForAnyValue:StringEquals", claim, groups)))
        .filter(|it| !it.2.is_empty())
        .map(|(operator, claim, values)| {
            json!({
                "Effect": "Allow",
                "Principal": {"Federated": name},
                "Action": "sts:AssumeRoleWithWebIdentity",
                "Condition": {operator: {format!("{name}:{claim}"): values}},
            })
        });
    format!(
        "{:#}",
        json!({"Version": "2012-10-17", "Statement": statements.collect::<Vec<_>>()})
    )
}
