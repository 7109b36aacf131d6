//! The `Principal` and `NotPrincipal` elements of a bucket policy or a trust policy.

use super::json::Json;
use super::{Effect, PolicyError};
use crate::arn::{IAM_PREFIX, STS_PREFIX};
use crate::claims::issuer_name;
use crate::{AccountId, Identity, UserKind};

/// How a statement names the sender of a request, from least to most directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Named {
    No,
    /// The statement names the user's account. A Deny applies to the user. An Allow applies only
    /// together with an Allow in the user's own policies.
    ByAccount,
    Directly,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Principals {
    pub(super) entries: Vec<Entry>,
    pub(super) is_negated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Entry {
    Everyone,
    Account(AccountId),
    CanonicalId(String),
    User(AccountId, String),
    /// All sessions of the role with this path and name.
    Role(AccountId, String),
    /// The ARN of one session.
    Session(String),
    /// An OpenID Connect provider. If no account is given, it is in the role's account.
    Provider(Option<AccountId>, String),
    /// A service or another principal that can't send requests here.
    Other(String),
}

impl Principals {
    pub(super) fn parse(json: &Json, place: &str, is_negated: bool) -> Result<Self, PolicyError> {
        let mut entries = Vec::new();
        match json {
            Json::Text(text) if text == "*" => entries.push(Entry::Everyone),
            Json::Object(_) => {
                let kinds = ["AWS", "CanonicalUser", "Service", "Federated"];
                for (kind, values) in kinds.into_iter().zip(json.fields(place, kinds)?) {
                    let Some(values) = values else { continue };
                    let place = format!("{place}.{kind}");
                    entries.extend(values.each_text(&place, |text| Entry::parse(kind, text))?);
                }
            }
            _ => {}
        }
        if entries.is_empty() {
            let cause = r#"expected "*" or an object such as {"AWS": "arn:aws:iam::ACCOUNT:root"}"#;
            return Err(PolicyError::malformed(place, cause));
        }
        Ok(Self {
            entries,
            is_negated,
        })
    }

    /// Returns how directly the element names `identity`. `NotPrincipal` exempts only callers that
    /// it names directly, so an account's ARN exempts the root but not the users.
    pub(super) fn name(&self, identity: Option<&Identity>, effect: Effect) -> Named {
        if effect.restricts(self.is_negated)
            && identity.is_some_and(|caller| self.entries.iter().any(|it| it.resolves_to(caller)))
        {
            return Named::Directly;
        }
        let named = self.entries.iter().map(|entry| entry.name(identity)).max();
        match (self.is_negated, named.unwrap_or(Named::No)) {
            (false, named) => named,
            (true, Named::Directly) => Named::No,
            (true, _) => Named::Directly,
        }
    }

    /// Returns how directly the element names the bearer of a token from this OpenID Connect
    /// provider. `*` counts only for a Deny.
    pub(super) fn name_provider(&self, account: AccountId, name: &str) -> Named {
        let named = self.entries.iter().map(|entry| match entry {
            Entry::Provider(entry_account, entry_name)
                if entry_account.is_none_or(|it| it == account)
                    && entry_name.eq_ignore_ascii_case(name) =>
            {
                Named::Directly
            }
            Entry::Everyone => Named::ByAccount,
            _ => Named::No,
        });
        named.max().unwrap_or(Named::No)
    }

    /// Returns the names of the providers among the principals.
    pub(super) fn providers(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter_map(|entry| match entry {
            Entry::Provider(_, name) => Some(name.as_str()),
            _ => None,
        })
    }

    pub(super) fn include_everyone(&self) -> bool {
        self.is_negated || self.entries.contains(&Entry::Everyone)
    }
}

impl Entry {
    fn parse(kind: &str, text: &str) -> Result<Self, String> {
        match kind {
            "AWS" if text == "*" => Ok(Self::Everyone),
            _ if text.contains(['*', '?']) => Err(format!(
                "`{text}` has a wildcard; name each principal, or use \"*\" with a condition on \
                 aws:PrincipalArn"
            )),
            "AWS" => Self::parse_aws(text),
            "CanonicalUser" => Ok(Self::CanonicalId(text.to_owned())),
            "Federated" => Ok(match split_iam_arn(text) {
                Some((account, rest)) => (rest.strip_prefix("oidc-provider/")).map_or_else(
                    || Self::Other(text.to_owned()),
                    |name| Self::Provider(Some(account), issuer_name(name).to_owned()),
                ),
                None => Self::Provider(None, issuer_name(text).to_owned()),
            }),
            _ => Ok(Self::Other(text.to_owned())),
        }
    }

    fn parse_aws(text: &str) -> Result<Self, String> {
        if let Some(account) = AccountId::parse(text) {
            return Ok(Self::Account(account));
        }
        if !text.starts_with("arn:") {
            return Err(format!(
                "`{text}` is not a principal; use a 12-digit account id or an ARN such as \
                 `arn:aws:iam::ACCOUNT:user/NAME`"
            ));
        }
        match split_iam_arn(text) {
            Some((account, "root")) => Ok(Self::Account(account)),
            Some((_, name)) if name.starts_with("group/") => Err(format!(
                "`{text}` is a group, which can't be a principal; attach a policy to the group"
            )),
            Some((account, name)) if name.starts_with("role/") => {
                Ok(Self::Role(account, name["role".len()..].to_owned()))
            }
            None if text.starts_with(STS_PREFIX) => Ok(Self::Session(text.to_owned())),
            Some((account, name)) => Ok(name.strip_prefix("user").map_or_else(
                || Self::Other(text.to_owned()),
                |rest| Self::User(account, rest.to_owned()),
            )),
            None => Ok(Self::Other(text.to_owned())),
        }
    }

    /// Whether the entry has the caller's name, which is unique in the account whatever its path and letter case.
    fn resolves_to(&self, caller: &Identity) -> bool {
        let Some(user) = &caller.user else {
            return false;
        };
        match (self, &user.kind) {
            (Self::User(account, path), UserKind::Iam)
            | (Self::Role(account, path), UserKind::Role { .. }) => {
                let name = path.rsplit_once('/').unwrap_or_default().1;
                *account == caller.account.id && name.eq_ignore_ascii_case(&user.name)
            }
            (Self::Session(arn), UserKind::Role { .. }) => arn.eq_ignore_ascii_case(&caller.arn()),
            _ => false,
        }
    }

    fn name(&self, identity: Option<&Identity>) -> Named {
        let Some(identity @ Identity { account, user, .. }) = identity else {
            return match self {
                Self::Everyone => Named::Directly,
                _ => Named::No,
            };
        };
        let by_account = user.as_ref().map_or(Named::Directly, |_| Named::ByAccount);
        match (self, user) {
            (Self::Everyone, _) => Named::Directly,
            (Self::Account(id), _) if *id == account.id => by_account,
            (Self::CanonicalId(id), _) if *id == account.canonical_id => by_account,
            (Self::User(id, path_and_name) | Self::Role(id, path_and_name), Some(user))
                if *id == account.id
                    && matches!(
                        (self, &user.kind),
                        (Self::User(..), UserKind::Iam) | (Self::Role(..), UserKind::Role { .. })
                    )
                    && (path_and_name.strip_prefix(&user.path))
                        .is_some_and(|name| name.eq_ignore_ascii_case(&user.name)) =>
            {
                Named::Directly
            }
            (Self::Session(arn), _) if *arn == identity.arn() => Named::Directly,
            _ => Named::No,
        }
    }
}

/// Splits an IAM ARN into its account and the text after it.
fn split_iam_arn(text: &str) -> Option<(AccountId, &str)> {
    let (account, rest) = text.strip_prefix(IAM_PREFIX)?.split_once(':')?;
    Some((AccountId::parse(account)?, rest))
}
