//! A trust policy must name the subjects of each provider that it allows.
//!
//! A public provider issues valid tokens to everyone. With GitHub Actions, for example, a role without such a condition
//! could be assumed from any repository.

use super::condition::Condition;
use super::{Effect, Pattern, PolicyError, Statement};

/// Claims that tell a provider's users apart.
const SUBJECT_CLAIMS: [&str; 4] = ["sub", "email", "groups", "roles"];

/// All subjects of GitHub Actions and of GitLab CI begin with one of these.
const COMMON_PREFIXES: [&str; 2] = ["repo:", "project_path:"];

pub(super) fn check_subjects(statements: &[Statement]) -> Result<(), PolicyError> {
    let allows = statements.iter().enumerate();
    for (index, statement) in allows.filter(|(_, it)| it.effect == Effect::Allow) {
        let mut providers = statement.principals.iter().flat_map(|it| it.providers());
        let is_open = |name: &&str| !statement.conditions.iter().any(|it| selects(it, name));
        if let Some(name) = providers.find(is_open) {
            return Err(PolicyError::malformed(
                &format!("Statement[{index}].Condition"),
                format!(
                    "anyone with a token of {name} could assume the role; name the subjects, as in \
                     {{\"StringEquals\": {{\"{name}:sub\": \"SUBJECT\"}}}}. A condition on the claim \
                     email, groups or roles also counts, and a pattern that matches every subject does not"
                ),
            ));
        }
    }
    Ok(())
}

/// Whether only some users of the provider can meet the condition.
fn selects(condition: &Condition, provider: &str) -> bool {
    let Some((own, claim)) = condition.key().rsplit_once(':') else {
        return false;
    };
    let is_narrow = |pattern: &&Pattern| is_narrow(pattern, claim);
    own.eq_ignore_ascii_case(provider)
        && SUBJECT_CLAIMS.contains(&claim)
        && (condition.required_patterns()).is_some_and(|all| all.iter().all(is_narrow))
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
