//! Exposes the claims of an OpenID Connect token as the policy condition keys `ISSUER:CLAIM` and
//! `jwt:CLAIM`.
//!
//! A claim has values, is absent, or is unknown. A Deny applies to an unknown claim, and an Allow
//! does not. Any account can register any issuer with signing keys of its choice, and could thus
//! forge that issuer's claims. So a token's claims count only in the policies of the account that
//! registered its provider, and are unknown in all others.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{AccountId, Lookup};

/// Service prefixes whose condition keys describe the request, even if a provider has the same
/// name.
const SERVICES: [&str; 7] = ["admin", "aws", "holdfast", "iam", "kms", "s3", "sts"];

/// The claims that a provider made about a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenClaims {
    /// The account that registered the provider.
    pub account: AccountId,
    /// The provider's name.
    pub provider: String,
    /// The trusted claims.
    pub known: Map<String, Value>,
    /// The names of claims that the provider withheld or did not verify.
    pub unknown: Vec<String>,
    /// Whether all claims outside `known` are unknown instead of absent.
    pub is_partial: bool,
}

impl TokenClaims {
    /// Builds the claims of a session that was stored without any. Only `sub` is known.
    pub fn only_subject(account: AccountId, provider: &str, subject: &str) -> Self {
        Self {
            account,
            provider: provider.to_owned(),
            known: Map::from_iter([("sub".to_owned(), subject.into())]),
            unknown: Vec::new(),
            is_partial: true,
        }
    }

    /// Returns the value of a condition key in a policy of `account`, or `None` if the key is not
    /// about this token.
    pub fn condition(&self, key: &str, account: AccountId) -> Option<Lookup<'_>> {
        let name = claim_in(key, &self.provider)?;
        Some(match account == self.account {
            true => self.get(name),
            false => Lookup::Unknown,
        })
    }

    /// Looks up a claim by its name, or by a path such as `realm_access.roles`. A JSON object can't
    /// be compared, so it counts as unknown.
    pub fn get(&self, name: &str) -> Lookup<'_> {
        let is_same_or_ancestor = |parent: &String| {
            strip_prefix(name, parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        if self.unknown.iter().any(is_same_or_ancestor) {
            return Lookup::Unknown;
        }
        let items = match find(&self.known, name) {
            None if self.is_partial => return Lookup::Unknown,
            None => return Lookup::Absent,
            Some(Value::Array(items)) => items.as_slice(),
            Some(single) => std::slice::from_ref(single),
        };
        let mut texts = Vec::with_capacity(items.len());
        for item in items {
            match item {
                Value::String(text) => texts.push(Cow::from(text)),
                Value::Number(_) | Value::Bool(_) => texts.push(item.to_string().into()),
                Value::Null => {}
                Value::Array(_) | Value::Object(_) => return Lookup::Unknown,
            }
        }
        match texts.len() {
            0 => Lookup::Absent,
            1 => Lookup::One(texts.remove(0)),
            _ => Lookup::Many(texts),
        }
    }

    /// Returns the values of a claim, or an empty list if it is absent or unknown.
    pub fn values(&self, name: &str) -> Vec<Cow<'_, str>> {
        match self.get(name) {
            Lookup::One(value) => vec![value],
            Lookup::Many(values) => values,
            _ => Vec::new(),
        }
    }
}

/// Whether the condition key could name a claim of some token. Keys of a service such as `iam:`
/// can't, unless a port follows: in `iam:8443/realm:sub`, `iam` is the issuer's host name.
pub(crate) fn may_be_claim(key: &str) -> bool {
    key.split_once(':').is_some_and(|(service, rest)| {
        !SERVICES.contains(&service) || rest.starts_with(|it: char| it.is_ascii_digit())
    })
}

/// Returns the claim of `provider` that a condition key names. The issuer may be spelled as in the
/// claim `iss`.
pub(crate) fn claim_in<'k>(key: &'k str, provider: &str) -> Option<&'k str> {
    let by_issuer = || {
        let rest = strip_prefix(without_scheme(key), provider)?;
        rest.trim_start_matches('/').strip_prefix(':')
    };
    key.strip_prefix("jwt:")
        .or_else(by_issuer)
        .filter(|_| may_be_claim(key))
}

/// Converts an issuer to a provider name by removing its scheme and trailing slash.
pub(crate) fn issuer_name(issuer: &str) -> &str {
    without_scheme(issuer).trim_end_matches('/')
}

fn without_scheme(text: &str) -> &str {
    (strip_prefix(text, "https://").or_else(|| strip_prefix(text, "http://"))).unwrap_or(text)
}

/// Strips a prefix, ignoring case, because condition keys are normalized to lower case.
fn strip_prefix<'t>(text: &'t str, prefix: &str) -> Option<&'t str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// Looks up a dotted path. Member names may themselves contain dots.
fn find<'v>(object: &'v Map<String, Value>, path: &str) -> Option<&'v Value> {
    let find_in_member = |(name, value): (&String, &'v Value)| match strip_prefix(path, name)? {
        "" => Some(value),
        rest => find(value.as_object()?, rest.strip_prefix('.')?),
    };
    object
        .get(path)
        .or_else(|| object.iter().find_map(find_in_member))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_a_claim_of_its_own_provider_only() {
        for (key, provider, expected) in [
            (
                "id.example/A:cognito:groups",
                "id.example/a",
                Some("cognito:groups"),
            ),
            ("https://id.example/:sub", "id.example", Some("sub")),
            (
                "id.example:https://app/roles",
                "id.example",
                Some("https://app/roles"),
            ),
            ("id.example/other:sub", "id.example", None),
            ("id.example.org:sub", "id.example", None),
            ("aws:sourceip", "aws", None),
        ] {
            assert_eq!(claim_in(key, provider), expected, "{key}");
        }
    }

    #[test]
    fn a_session_without_stored_claims_knows_only_its_subject() {
        let claims = TokenClaims::only_subject(AccountId::FIRST, "id.example", "ann");
        assert_eq!(claims.get("sub"), Lookup::One("ann".into()));
        assert_eq!(claims.get("groups"), Lookup::Unknown);
    }
}
