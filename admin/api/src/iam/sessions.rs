//! The API for sessions.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Lists one page of the sessions that have not expired.
    ListSessions(; account, access_key, role, subject, after): GET "/admin/v1/iam/sessions",
        () => SessionsView;
    /// Ends the matching sessions, and those obtained through them.
    RevokeSessions(; account): POST "/admin/v1/iam/sessions/revoke",
        RevokeRequest => RevokedView;
}

/// A page of sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SessionsView {
    /// The sessions, by access key.
    pub sessions: Vec<SessionView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// A session without its secrets. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SessionView {
    /// Its access key, or the id of a sign-in or link. Either selects it for a revocation.
    pub access_key: String,
    /// `console sign-in`, `share link`, `sign-in link`, `personal key` or `signer of share links`; `null` for other temporary credentials.
    pub kind: Option<String>,
    /// Whom it acts as.
    pub arn: String,
    /// The permanent key that it was obtained with.
    pub source_key: Option<String>,
    /// The provider whose token it was obtained with.
    pub provider: Option<String>,
    /// The claim `sub` of that token.
    pub subject: Option<String>,
    /// The name of the signed-in person that it acts as.
    pub name: Option<String>,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: u64,
}

/// Selects the sessions that match all given fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RevokeRequest {
    /// The access key of a session, or the permanent key that sessions were obtained with.
    pub access_key: Option<String>,
    /// The name of their role.
    pub role: Option<String>,
    /// The claim `sub` that they were obtained with.
    pub subject: Option<String>,
    /// Required if no other field is given: selects all sessions of the account.
    pub all: bool,
}

/// The result of a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RevokedView {
    /// The number of sessions that it ended.
    pub revoked: u64,
}
