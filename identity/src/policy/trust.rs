//! Checks that a trust policy restricts which subjects of each provider it allows.
//!
//! A public provider issues valid tokens to everyone. With GitHub Actions, for example, a role
//! without such a condition could be assumed from any repository.
//!
//! The parser rejects a statement that no provider settings could make safe. The IAM service knows
//! the actual settings, and completes the check when the policy is saved.

use super::condition::Condition;
use super::{AccessPolicy, Effect, Pattern, PolicyError, Statement};
use crate::claims::claim_in;

/// Claims that distinguish a provider's users.
const SUBJECT_CLAIMS: [&str; 4] = ["sub", "email", "groups", "roles"];

/// Claims that many users share, or that the bearer chooses.
const SHARED_CLAIMS: [&str; 6] = ["aud", "azp", "email_verified", "iss", "nonce", "oaud"];

/// All subjects of GitHub Actions and of GitLab CI begin with one of these.
const COMMON_PREFIXES: [&str; 2] = ["repo:", "project_path:"];

impl AccessPolicy {
    /// Checks that a trust policy restricts the subjects of each provider by a condition on a
    /// claim. The claim must be a standard one, or one for which `is_configured(provider, claim)`
    /// is true. Also checks that no subject pattern has a wildcard in a repository's owner.
    ///
    /// # Errors
    /// The first statement that fails a check.
    pub fn check_subject_claims(
        &self,
        is_configured: impl Fn(&str, &str) -> bool,
    ) -> Result<(), PolicyError> {
        check(&self.statements, &is_configured)?;
        let mut statements = self.statements.iter().enumerate();
        match statements
            .find_map(|(index, it)| Some((index, wildcard_owner_error(it, &is_configured)?)))
        {
            Some((index, cause)) => Err(PolicyError::malformed(
                &format!("Statement[{index}].Condition"),
                cause,
            )),
            None => Ok(()),
        }
    }
}

pub(super) fn check_subjects(statements: &[Statement]) -> Result<(), PolicyError> {
    check(statements, may_be_configured)
}

/// Whether a provider's settings could declare the claim as identifying subjects.
pub(super) fn may_be_configured(_provider: &str, claim: &str) -> bool {
    !SHARED_CLAIMS.contains(&claim)
}

/// Returns an error message if a statement restricts its subjects only by patterns with a wildcard
/// in the repository's owner. The parser accepts such a statement, so that a stored policy keeps
/// working.
pub(super) fn wildcard_owner_error(
    statement: &Statement,
    is_configured: impl Fn(&str, &str) -> bool,
) -> Option<String> {
    let mut providers = statement.principals.iter().flat_map(|it| it.providers());
    let pattern = providers.find_map(|name| {
        let wildcard_patterns: Option<Vec<_>> = subject_conditions(statement, name, &is_configured)
            .map(|it| it.patterns().find(|it| has_wildcard_owner(it)))
            .collect();
        wildcard_patterns?.first().map(|it| it.text())
    });
    let pattern = pattern.filter(|_| allows_web_identity(statement))?;
    Some(format!(
        "`{pattern}` also matches the repositories of other owners, and anyone can register such a name; write the \
         whole owner, as in `repo:acme/app:*`, or `repo:acme@123/app@456:*` if GitHub's subjects have ids"
    ))
}

fn has_wildcard_owner(pattern: &Pattern) -> bool {
    let start = pattern.text().split(['*', '?']).next().unwrap_or_default();
    let rest = COMMON_PREFIXES.iter().find_map(|it| start.strip_prefix(it));
    start != pattern.text()
        && !pattern.is_fixed()
        && rest.is_some_and(|it| !it.contains(['/', '@', ':']))
}

fn allows_web_identity(statement: &Statement) -> bool {
    statement.effect == Effect::Allow && statement.has_action("sts:AssumeRoleWithWebIdentity")
}

/// Returns the conditions that restrict a statement to some of the provider's subjects.
fn subject_conditions<'s>(
    statement: &'s Statement,
    provider: &str,
    is_configured: impl Fn(&str, &str) -> bool,
) -> impl Iterator<Item = &'s Condition> {
    statement.conditions.iter().filter(move |it| {
        restricted_claim(it, provider)
            .is_some_and(|claim| SUBJECT_CLAIMS.contains(&claim) || is_configured(provider, claim))
    })
}

fn check(
    statements: &[Statement],
    is_configured: impl Fn(&str, &str) -> bool,
) -> Result<(), PolicyError> {
    for (index, statement) in statements
        .iter()
        .enumerate()
        .filter(|(_, it)| allows_web_identity(it))
    {
        let mut providers = statement.principals.iter().flat_map(|it| it.providers());
        let is_unrestricted = |name: &&str| {
            subject_conditions(statement, name, &is_configured)
                .next()
                .is_none()
        };
        if let Some(name) = providers.find(is_unrestricted) {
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

/// Returns the provider's claim that the condition restricts to specific values, if any.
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
    let (text, special_chars) = (pattern.text(), ['*', '?', '$', '}']);
    if claim == "email" {
        let domain = text.rsplit_once('@').map(|(_, domain)| domain);
        return domain.is_some_and(|it| !it.is_empty() && !it.contains(special_chars));
    }
    let start = text.split(special_chars).next().unwrap_or_default();
    !COMMON_PREFIXES.iter().any(|it| it.starts_with(start))
}
