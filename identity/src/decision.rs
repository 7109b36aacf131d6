//! The result of an evaluation, with its explanation.
//!
//! A decision borrows from the query, and text is produced only when it is displayed.
//!
//! A *fork* is a writable clone of a *base* bucket. A Deny on reading the base's objects also
//! applies to the fork. A *key limit* is a policy that caps what one access key may do.

use std::fmt;

use crate::evaluate::CHANGE_AUDIT_LOG;
use crate::policy::Statement;
use crate::{AccessPolicy, Account, Grant, Grantee, Identity, KeyPolicy};

/// The result of an evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The request may proceed.
    Allowed,
    /// The request must be refused.
    Denied,
    /// The outcome depends on the object's ACL or tags. Evaluate again with them.
    DependsOnObject,
}

/// An outcome and its reason. `Display` gives the full explanation. That is only for the log and
/// for administrators, because it can name another account's statements.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct Decision<'a> {
    /// Whether the request may proceed.
    pub outcome: Outcome,
    pub(crate) identity: Option<&'a Identity>,
    pub(crate) action: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) reason: Reason<'a>,
}

/// A statement and its location.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CitedStatement<'a> {
    pub(crate) source: &'a str,
    pub(crate) policy: &'a AccessPolicy,
    pub(crate) index: usize,
    pub(crate) statement: &'a Statement,
}

/// An Allow that would apply except for the named condition.
pub(crate) type NearMiss<'a> = Option<(CitedStatement<'a>, &'a str)>;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Reason<'a> {
    Root,
    RootManagesPolicy,
    Allow(CitedStatement<'a>),
    Grant(&'static str, &'a Grant),

    NeedsObject,

    Deny(CitedStatement<'a>),
    UnevaluableDeny(CitedStatement<'a>),
    /// The Deny may apply to some of the resources under a prefix.
    PartialDeny(CitedStatement<'a>),
    /// The Deny applies to the named base bucket of a fork.
    BaseDeny(CitedStatement<'a>, &'a str),
    /// The action could make a fork public, and so expose objects that the caller may not read in
    /// the named base bucket.
    OpensBase(CitedStatement<'a>, &'a str),
    /// The action changes the audit log's bucket, and the caller lacks the permission for that.
    AuditLog,
    NoIdentityAllow(NearMiss<'a>),
    NoResourceAllow(NearMiss<'a>),
    NotTrusted(NearMiss<'a>),
    OutsideKeyLimit(NearMiss<'a>),
    /// The request is outside the limit of a legacy key, which is one that `holdfast admin key
    /// create` made (`KeyLimit::Legacy`).
    OutsideLegacyLimit(&'a KeyPolicy),
    /// No legacy key may perform this action.
    NotForLegacyKeys,
    ForeignObject(&'a Account),
    /// The named setting of the public access block overrides an Allow or a grant.
    Blocked(&'static str),
    Unsigned,
    /// The action administers the cluster, which only the built-in first account may do.
    NotFirstAccount,
    OwnerAccountOnly,
}

impl Reason<'_> {
    pub(crate) const fn outcome(&self) -> Outcome {
        match self {
            Self::Root | Self::RootManagesPolicy | Self::Allow(_) | Self::Grant(..) => {
                Outcome::Allowed
            }
            Self::NeedsObject => Outcome::DependsOnObject,
            _ => Outcome::Denied,
        }
    }
}

impl Decision<'_> {
    /// Whether the request is allowed. Returns false if the outcome depends on the object.
    pub fn is_allowed(&self) -> bool {
        self.outcome == Outcome::Allowed
    }

    /// Whether the decision came from a Deny statement, or from the audit log's protection, which
    /// acts like one.
    pub const fn is_explicit_deny(&self) -> bool {
        matches!(
            self.reason,
            Reason::Deny(_)
                | Reason::UnevaluableDeny(_)
                | Reason::PartialDeny(_)
                | Reason::BaseDeny(..)
                | Reason::OpensBase(..)
                | Reason::AuditLog
        )
    }

    /// Whether a statement with a condition on the client's address may have caused the refusal.
    fn tests_address(&self) -> bool {
        match self.reason {
            Reason::UnevaluableDeny(cited)
            | Reason::PartialDeny(cited)
            | Reason::BaseDeny(cited, _)
            | Reason::NoIdentityAllow(Some((cited, _)))
            | Reason::NoResourceAllow(Some((cited, _)))
            | Reason::NotTrusted(Some((cited, _)))
            | Reason::OutsideKeyLimit(Some((cited, _))) => {
                cited.statement.keys().any(|it| it == "aws:sourceip")
            }
            _ => false,
        }
    }

    /// Appends to `text` why the client's address is unknown, if it is unknown and the denial may
    /// depend on it.
    pub fn with_address_note(&self, text: String, unknown: Option<impl fmt::Display>) -> String {
        match unknown.filter(|_| self.tests_address()) {
            Some(note) => format!("{}. {note}", text.trim_end_matches('.')),
            None => text,
        }
    }

    /// Whether the decision came from a Deny that is certain to apply: it does not rest on a
    /// condition key with an unknown value, nor on a key that differs between the identity's
    /// sessions.
    pub fn is_certain_deny(&self) -> bool {
        const ROLE_SESSION_KEYS: [&str; 3] =
            ["aws:userid", "aws:principaltag/", "aws:federatedprovider"];
        let is_role = self.identity.is_some_and(Identity::is_assumed);
        let varies_by_session = |key: &str| {
            key == "aws:tokenissuetime"
                || (is_role && ROLE_SESSION_KEYS.iter().any(|it| key.starts_with(it)))
        };
        match self.reason {
            Reason::Deny(cited) | Reason::BaseDeny(cited, _) => {
                !cited.statement.keys().any(varies_by_session)
            }
            reason => matches!(reason, Reason::AuditLog),
        }
    }

    /// Describes the deciding statement or the missing permission, without the action and the
    /// outcome.
    pub fn explanation(&self) -> String {
        let is_assumed = self.identity.is_some_and(Identity::is_assumed);
        let (text, near_miss) = match self.reason {
            Reason::NoIdentityAllow(near_miss) if is_assumed => (
                "no policy of the role, or of the signed-in user's groups, allows it",
                near_miss,
            ),
            Reason::OutsideKeyLimit(near_miss) if is_assumed => {
                ("the session policy does not allow it", near_miss)
            }
            reason => return reason.to_string(),
        };
        format!("{text}{}", NearMissSuffix(near_miss))
    }

    /// Returns the action that was evaluated.
    pub const fn action(&self) -> &str {
        self.action
    }

    /// Returns the resource that was evaluated.
    pub const fn resource(&self) -> &str {
        self.resource
    }

    /// Returns the message for a 403 response. It reveals nothing about policies or the object.
    pub fn client_message(&self) -> String {
        let (action, resource) = (self.action, self.resource);
        match (self.identity, self.reason) {
            (None, _) => "Access Denied".to_owned(),
            (_, Reason::OutsideLegacyLimit(policy)) => format!(
                "This access key is not allowed to perform {action} on {resource}. What it may \
                 use: {policy}."
            ),
            (_, Reason::NotForLegacyKeys) => format!(
                "This access key is not allowed to perform {action} on {resource}: it is a \
                 limited key. Use a root key, or the key of a user who has this right."
            ),
            (Some(identity), reason @ Reason::AuditLog) => format!(
                "User: {} is not authorized to perform: {action} on resource: {resource} because {reason}",
                identity.arn()
            ),
            (Some(identity), _) => format!(
                "User: {} is not authorized to perform: {action} on resource: {resource}",
                identity.arn()
            ),
        }
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            Outcome::Allowed => "allowed",
            Outcome::Denied => "denied",
            Outcome::DependsOnObject => "undecided",
        };
        let (action, resource, reason) = (self.action, self.resource, self.explanation());
        write!(f, "{action} on {resource} is {outcome}: {reason}")
    }
}

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (text, near_miss) = match *self {
            Self::Allow(cited) => return write!(f, "{cited} allows it"),
            Self::Deny(cited) if cited.policy.is_unreadable() => {
                let source = cited.source;
                return write!(
                    f,
                    "{source} can't be read and denies everything; replace it"
                );
            }
            Self::Deny(cited) => return write!(f, "{cited} denies it"),
            Self::PartialDeny(cited) => return write!(f, "{cited} denies a part of it"),
            Self::OpensBase(cited, base) => {
                return write!(
                    f,
                    "it could publish this fork of {base}, where {cited} denies the caller a read"
                );
            }
            Self::BaseDeny(cited, base) => {
                return write!(
                    f,
                    "this bucket was forked from {base}, where {cited} denies it"
                );
            }
            Self::UnevaluableDeny(cited) => {
                return write!(
                    f,
                    "{cited} is a Deny that can't be evaluated for this request"
                );
            }
            Self::Grant(holder, grant) => {
                write!(f, "the {holder}'s ACL grants {} to ", grant.permission)?;
                return match &grant.grantee {
                    Grantee::Account(account) => write!(f, "account {}", account.id),
                    group => write!(f, "the group {group:?}"),
                };
            }
            Self::OutsideLegacyLimit(policy) => {
                return write!(f, "it is outside the key's limit ({policy})");
            }
            Self::ForeignObject(owner) => {
                let id = owner.id;
                return write!(
                    f,
                    "the object belongs to account {id}; a grant in the object's ACL is needed"
                );
            }
            Self::Blocked(setting) => {
                return write!(
                    f,
                    "it would be allowed, but {setting} is on in the bucket's public access block"
                );
            }
            Self::AuditLog => {
                return write!(
                    f,
                    "the bucket holds the audit log; a change needs an unlimited root key, or \
                     {CHANGE_AUDIT_LOG} in the caller's own policies"
                );
            }
            Self::Root => ("a root key has all rights in its account", None),
            Self::RootManagesPolicy => (
                "the owner's root key can always manage the bucket policy",
                None,
            ),
            Self::NeedsObject => ("it depends on the object's ACL or tags", None),
            Self::NoIdentityAllow(near_miss) => (
                "no policy of the user allows it; an Allow for this action and resource is needed \
                 in a policy of the user or of one of the user's groups",
                near_miss,
            ),
            Self::NoResourceAllow(near_miss) => (
                "the caller is outside the owner's account; an Allow in the bucket policy or a \
                 grant in an ACL is needed",
                near_miss,
            ),
            Self::NotTrusted(near_miss) => (
                "the role's trust policy does not allow this caller",
                near_miss,
            ),
            Self::OutsideKeyLimit(near_miss) => (
                "the key's limit does not allow it; use another key",
                near_miss,
            ),
            Self::NotForLegacyKeys => (
                "a limited key from `holdfast admin key create` can't have this right; use a root \
                 key or a user's key",
                None,
            ),
            Self::Unsigned => ("the request must be signed", None),
            Self::NotFirstAccount => ("only the first account can administer the cluster", None),
            Self::OwnerAccountOnly => ("only the account that owns the resource can do this", None),
        };
        write!(f, "{text}{}", NearMissSuffix(near_miss))
    }
}

/// Formats the suffix of an explanation that mentions a near miss.
struct NearMissSuffix<'a>(NearMiss<'a>);

impl fmt::Display for NearMissSuffix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |(cited, condition)| {
            write!(
                f,
                "; {cited} would allow it, but its condition {condition} is not met"
            )
        })
    }
}

impl fmt::Display for CitedStatement<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Statement[{}]", self.index)?;
        if let Some(sid) = &self.statement.sid {
            write!(f, " (Sid {sid:?})")?;
        }
        write!(f, " of {}", self.source)
    }
}
