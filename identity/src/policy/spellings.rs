//! A KMS key has many spellings, in requests and in policies. Its name alone selects it.

use super::pattern::{Syntax, Token};
use super::{Effect, Pattern, Statement};

/// The tokens for the key's name in `NAME`, `alias/NAME` or an ARN. `None` if they are only wildcards, since such a
/// pattern selects keys by their region or account.
pub(super) fn key_name(id: &[Token]) -> Option<&[Token]> {
    let resource = id.rsplit(|it| *it == Token::Char(':')).next()?;
    let without = |prefix: &str| {
        resource.strip_prefix(&prefix.chars().map(Token::Char).collect::<Vec<_>>()[..])
    };
    let name = without("key/")
        .or_else(|| without("alias/"))
        .unwrap_or(resource);
    name.iter()
        .any(|it| matches!(it, Token::Char(_)))
        .then_some(name)
}

/// The pattern for the keys that the ARN of a key or alias selects.
fn key_in_any_account(resource: &Pattern) -> Option<Pattern> {
    let rest = resource.text().strip_prefix("arn:aws:kms:")?;
    let (_, name) = rest
        .split_once(":key/")
        .or_else(|| rest.split_once(":alias/"))?;
    let syntax = Syntax {
        wildcards: true,
        variables: resource.keys().next().is_some(),
    };
    let pattern = Pattern::parse(&format!("arn:aws:kms:*:*:key/{name}"), syntax).ok()?;
    name.contains(|it| it != '*' && it != '?')
        .then_some(pattern)
}

/// Makes a Deny apply to the keys that its resources select. An Allow must have the key's own ARN.
pub(super) fn resolve_denied_keys(statement: &mut Statement) {
    if statement.effect == Effect::Deny && !statement.resources.is_negated {
        for resource in &mut statement.resources.patterns {
            if let Some(resolved) = key_in_any_account(resource) {
                *resource = resolved;
            }
        }
    }
}
