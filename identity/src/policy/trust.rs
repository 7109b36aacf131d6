//! A trust policy must name the subjects of each provider that it allows.
//!
//! A public provider issues valid tokens to everyone. With GitHub Actions, for example, a role without such a condition
//! could be assumed from any repository.
//!
//! The parser refuses a statement that no provider's settings could make safe. The IAM service knows those settings,
//! and completes the check when the policy is saved.

use super::condition::Condition;
use super::{AccessPolicy, Effect, Pattern, PolicyError, Statement};
use crate::claims::claim_in;

/// Claims that tell a provider's users apart.
const SUBJECT_CLAIMS: [&str; 4] = ["sub", "email", "groups", "roles"];

/// Claims that many users share, or that the bearer chooses.
const SHARED_CLAIMS: [&str; 6] = ["aud", "azp", "email_verified", "iss", "nonce", "oaud"];

/// All subjects of GitHub Actions and of GitLab CI begin with one of these.
const COMMON_PREFIXES: [&str; 2] = ["repo:", "project_path:"];

impl AccessPolicy {
    /// Checks that a trust policy names the subjects of each provider by a standard claim, or by one for which
    /// `is_configured(provider, claim)` holds.
    ///
    /// # Errors
    /// The first statement that does not.
    pub fn check_subject_claims(
        &self,
        is_configured: impl Fn(&str, &str) -> bool,
    ) -> Result<(), PolicyError> {
        check(&self.statements, is_configured)
    }
}

pub(super) fn check_subjects(statements: &[Statement]) -> Result<(), PolicyError> {
    check(statements, |_, claim| !SHARED_CLAIMS.contains(&claim))
}

fn check(
    statements: &[Statement],
    is_configured: impl Fn(&str, &str) -> bool,
) -> Result<(), PolicyError> {
    let admits = |it: &Statement| {
        it.effect == Effect::Allow && it.has_action("sts:AssumeRoleWithWebIdentity")
    };
    for (index, statement) in statements.iter().enumerate().filter(|(_, it)| admits(it)) {
        let mut providers = statement.principals.iter().flat_map(|it| it.providers());
        let is_open = |name: &&str| {
            let mut claims = statement
                .conditions
                .iter()
                .filter_map(|it| restricted_claim(it, name));
            !claims.any(|claim| SUBJECT_CLAIMS.contains(&claim) || is_configured(name, claim))
        };
        if let Some(name) = providers.find(is_open) {
            return Err(PolicyError::malformed(
                &format!("Statement[{index}].Condition"),
                format!(
                    "anyone with a token of {name} could assume the role; name the subjects, as in \
                     {{\"StringEquals\": {{\"{name}:sub\": \"SUBJECT\"}}}}. A condition on the claim \
                     email, groups or roles also counts, or on one that `oidc-provider set --subject-claim` \
                     names. A pattern that matches every subject does not"
                ),
            ));
        }
    }
    Ok(())
}

/// The claim of the provider that the condition restricts to some of its values.
fn restricted_claim<'c>(condition: &'c Condition, provider: &str) -> Option<&'c str> {
    let claim = claim_in(condition.key(), provider)?;
    let patterns = condition.required_patterns()?;
    patterns
        .iter()
        .all(|it| is_narrow(it, claim))
        .then_some(claim)
}

fn is_narrow(pattern: &Pattern, claim: &str) -> bool {
    if pattern.is_fixed() {
        return true;
    }
    let (text, open) = (pattern.text(), ['*', '?', '$', '}']);
    if claim == "email" {
        let domain = text.rsplit_once('@').map(|(_, domain)| domain);
        return domain.is_some_and(|it| !it.is_empty() && !it.contains(open));
    }
    let start = text.split(open).next().unwrap_or_default();
    !COMMON_PREFIXES.iter().any(|it| it.starts_with(start))
}
