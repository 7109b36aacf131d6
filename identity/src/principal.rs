//! The sender of a request, with the policies that apply to the sender.

use std::fmt;
use std::sync::Arc;

use crate::{AccessPolicy, Account, KeyLimit, KeyPolicy, TokenClaims, User, UserKind, arn};

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// The request has no signature.
    Anonymous,
    /// The request has a valid signature by this identity's key.
    Signed(Arc<Identity>),
}

impl Principal {
    /// Returns the identity of a signed request.
    pub fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Anonymous => None,
            Self::Signed(identity) => Some(identity),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => f.write_str("anonymous"),
            Self::Signed(identity) => f.write_str(&identity.arn()),
        }
    }
}

/// An access key with its owner and its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The account of the key.
    pub account: Account,
    /// The key's user, or `None` for a root key of the account.
    pub user: Option<User>,
    /// The access key id.
    pub access_key_id: String,
    /// The inline and attached policies of the user and of the user's groups.
    pub policies: Vec<GrantedPolicy>,
    /// An upper bound on the permissions of this key, or the policies of a session. It grants
    /// nothing itself.
    pub key_limit: Option<KeyLimit>,
    /// Set for temporary credentials.
    pub session: Option<SessionFacts>,
}

/// The origin and issue time of temporary credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionFacts {
    /// How the credentials were obtained.
    pub origin: SessionOrigin,
    /// The value of `aws:TokenIssueTime`, in milliseconds since 1970.
    pub issued_ms: u64,
    /// The claims of the token that the credentials were obtained with, possibly through a chain of
    /// roles.
    pub claims: Option<TokenClaims>,
}

/// How temporary credentials were obtained. Chained sessions keep the origin of the first session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionOrigin {
    /// With this permanent access key.
    Key(String),
    /// With a token of an OpenID Connect provider.
    WebIdentity {
        /// The provider's name: its issuer without the scheme.
        provider: String,
        /// The claim `sub`.
        subject: String,
    },
}

/// A policy that applies to a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantedPolicy {
    /// The policy's name in explanations: an ARN, or "inline policy p of group g".
    pub source: String,
    /// The parsed policy.
    pub document: Arc<AccessPolicy>,
}

impl Identity {
    /// Creates the identity of a root key without a limit.
    pub fn root(account: Account, access_key_id: impl Into<String>) -> Self {
        Self {
            account,
            user: None,
            access_key_id: access_key_id.into(),
            policies: Vec::new(),
            key_limit: None,
            session: None,
        }
    }

    /// Whether the key belongs to the account and not to a user. It may still have a limit.
    pub const fn is_root(&self) -> bool {
        self.user.is_none()
    }

    /// Whether the key has full permissions in its account.
    pub const fn is_unlimited_root(&self) -> bool {
        self.is_root() && self.key_limit.is_none()
    }

    /// Whether the key has full permissions in the first account, the built-in account that
    /// administers the cluster.
    pub const fn is_cluster_root(&self) -> bool {
        self.is_unlimited_root() && self.account.id.is_first()
    }

    /// Returns the limit of a *legacy* key, which is one made by `holdfast admin key create`. Such
    /// a key must not widen access to a bucket, so callers must deny it new grants, ownership
    /// changes and a weaker public access block.
    pub fn legacy_key_policy(&self) -> Option<&KeyPolicy> {
        match &self.key_limit {
            Some(KeyLimit::Legacy(policy)) => Some(policy),
            _ => None,
        }
    }

    /// Returns the identity's policies and its key limit, each with a name for messages.
    pub fn own_policies(&self) -> impl Iterator<Item = (&str, &AccessPolicy)> {
        let limit = match &self.key_limit {
            Some(KeyLimit::Policy(limit)) => Some(("the limit of the key or session", &**limit)),
            _ => None,
        };
        self.policies
            .iter()
            .map(|it| (it.source.as_str(), &*it.document))
            .chain(limit)
    }

    /// Returns this key's id if it is permanent, or else that of the permanent key that its session
    /// was obtained with.
    pub fn permanent_key(&self) -> Option<&str> {
        match self.session.as_ref().map(|it| &it.origin) {
            None => Some(&self.access_key_id),
            Some(SessionOrigin::Key(key)) => Some(key),
            Some(SessionOrigin::WebIdentity { .. }) => None,
        }
    }

    /// Returns the claims of the token that the session was obtained with.
    pub fn claims(&self) -> Option<&TokenClaims> {
        self.session.as_ref()?.claims.as_ref()
    }

    /// Returns the user, unless it is a role or a federated user.
    pub fn iam_user(&self) -> Option<&User> {
        self.user.as_ref().filter(|it| it.kind == UserKind::Iam)
    }

    /// Whether this is the session of a role or of a federated user. Neither owns access keys.
    pub fn is_assumed(&self) -> bool {
        self.user.is_some() && self.iam_user().is_none()
    }

    /// Returns the ARN that GetCallerIdentity reports.
    pub fn arn(&self) -> String {
        let account = self.account.id;
        let Some(user) = &self.user else {
            return arn::root(account);
        };
        match &user.kind {
            UserKind::Iam => arn::user(account, &user.path, &user.name),
            UserKind::Role { session_name } => arn::assumed_role(account, &user.name, session_name),
            UserKind::Federated { provider, subject } => {
                format!(
                    "{}{account}:federated-user/{provider}/{subject}",
                    arn::STS_PREFIX
                )
            }
        }
    }

    /// Returns the value of `aws:PrincipalArn`. For a role session, that is the ARN of the role.
    pub fn principal_arn(&self) -> String {
        match &self.user {
            Some(user) if matches!(user.kind, UserKind::Role { .. }) => {
                arn::role(self.account.id, &user.path, &user.name)
            }
            _ => self.arn(),
        }
    }

    /// Returns the value of `aws:userid`.
    pub fn user_id(&self) -> String {
        let Some(user) = &self.user else {
            return self.account.id.to_string();
        };
        match &user.kind {
            UserKind::Iam => user.id.clone(),
            UserKind::Role { session_name: name } | UserKind::Federated { subject: name, .. } => {
                format!("{}:{name}", user.id)
            }
        }
    }
}
