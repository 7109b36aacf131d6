//! Matches KMS keys, storage classes, users and roles by name alone, because requests and policies
//! can spell them in many ways.

use super::operator::Operator;
use super::pattern::{Syntax, Token};
use super::{Effect, Pattern, Statement};
use crate::arn::IAM_PREFIX;

/// Returns the tokens of the key name in `NAME`, `alias/NAME` or an ARN. Returns `None` if they are
/// all wildcards, since such a pattern selects keys by their region or account.
pub(super) fn key_name(id: &[Token]) -> Option<&[Token]> {
    let resource = id.rsplit(|it| *it == Token::Char(':')).next()?;
    let strip_prefix = |prefix: &str| {
        resource.strip_prefix(&prefix.chars().map(Token::Char).collect::<Vec<_>>()[..])
    };
    let name = strip_prefix("key/")
        .or_else(|| strip_prefix("alias/"))
        .unwrap_or(resource);
    name.iter()
        .any(|it| matches!(it, Token::Char(_)))
        .then_some(name)
}

/// Whether a pattern matches a storage class in any letter case, and with `-` or `_`.
pub(super) fn names_class(operator: Operator, pattern: &[Token], class: &str) -> bool {
    let fold = |c: char| {
        if c == '-' {
            '_'
        } else {
            c.to_ascii_uppercase()
        }
    };
    let mut pattern = pattern.to_vec();
    for token in &mut pattern {
        if let Token::Char(c) = token {
            *c = fold(*c);
        }
    }
    operator.matches(&pattern, &class.chars().map(fold).collect::<String>())
}

/// Widens the ARN of a key or alias to a pattern for that key name in any region and account.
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

/// Returns patterns that match a user or role with any path, if the resource gives its full name.
fn entity_with_any_path(resource: &Pattern) -> Option<[Pattern; 2]> {
    let (kind, path) = resource.text().strip_prefix(IAM_PREFIX)?.split_once('/')?;
    let name = path.rsplit('/').next()?;
    let is_entity = kind.ends_with(":user") || kind.ends_with(":role");
    let is_named = !name.is_empty() && !path.contains(['*', '?', '$', ' ']) && !kind.contains('$');
    (is_entity && is_named)
        .then(|| ["/", "/*/"].map(|path| Pattern::glob(&format!("{IAM_PREFIX}{kind}{path}{name}"))))
}

/// Widens a Deny's resources to match keys, users and roles by name. An Allow must use their exact
/// ARNs.
pub(super) fn resolve_denied_names(statement: &mut Statement) {
    if statement.effect == Effect::Deny && !statement.resources.is_negated {
        let patterns = &mut statement.resources.patterns;
        for resource in std::mem::take(patterns) {
            match entity_with_any_path(&resource) {
                Some(both) => patterns.extend(both),
                None => patterns.push(key_in_any_account(&resource).unwrap_or(resource)),
            }
        }
    }
}
