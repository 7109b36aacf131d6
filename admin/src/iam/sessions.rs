//! Lists and revokes temporary credentials, and the console's sign-ins and links.

use holdfast_iam::{ListedSession, PageRequest, SessionSelector};
use holdfast_metadata::console::RecordKind;
use holdfast_metadata::identity::{SessionRecord, SessionSource};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Lists one page of the sessions that have not expired.
    ListSessions(; account, access_key, role, subject, after): GET "/admin/v1/iam/sessions",
        () => SessionsView, list;
    /// Ends the matching sessions, and those obtained through them.
    RevokeSessions(; account): POST "/admin/v1/iam/sessions/revoke",
        RevokeRequest => RevokedView, revoke;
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
    /// `console sign-in`, `share link` or `sign-in link`; `null` for temporary credentials.
    pub kind: Option<String>,
    /// Whom it acts as.
    pub arn: String,
    /// The permanent key that it was obtained with.
    pub source_key: Option<String>,
    /// The provider whose token it was obtained with.
    pub provider: Option<String>,
    /// The claim `sub` of that token.
    pub subject: Option<String>,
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

impl From<ListedSession> for SessionView {
    fn from(listed: ListedSession) -> Self {
        let (credential, arn) = match listed {
            ListedSession::Temporary(record) => return (*record).into(),
            ListedSession::Console(credential, arn) => (credential, arn),
        };
        let kind = match credential.kind {
            RecordKind::Share => "share link",
            RecordKind::SignInLink => "sign-in link",
            _ => "console sign-in",
        };
        Self {
            access_key: credential.name,
            kind: Some(kind.to_owned()),
            arn,
            source_key: Some(credential.access_key),
            provider: None,
            subject: None,
            created_ms: credential.created_ms,
            expires_ms: credential.expires_ms,
        }
    }
}

impl From<SessionRecord> for SessionView {
    fn from(record: SessionRecord) -> Self {
        let (source_key, provider, subject) = match record.source {
            SessionSource::Key(key) => (Some(key), None, None),
            SessionSource::WebIdentity {
                provider, subject, ..
            } => (None, Some(provider), Some(subject)),
        };
        Self {
            access_key: record.access_key,
            kind: None,
            arn: record.arn,
            source_key,
            provider,
            subject,
            created_ms: record.created_ms,
            expires_ms: record.expires_ms,
        }
    }
}

async fn list(catalog: &Catalog, call: &Call<api::ListSessions>) -> Reply<SessionsView> {
    let asked = &call.params;
    let iam = catalog
        .iam_session(call.caller()?, asked.account.as_deref())
        .await?;
    let selector = SessionSelector {
        access_key: asked.access_key.as_deref(),
        role: asked.role.as_deref(),
        subject: asked.subject.as_deref(),
    };
    let page = PageRequest {
        marker: asked.after.clone(),
        ..PageRequest::default()
    };
    let page = iam.list_sessions(selector, &page).await?;
    Ok(SessionsView {
        sessions: page.items.into_iter().map(Into::into).collect(),
        next: page.marker,
    })
}

async fn revoke(catalog: &Catalog, call: &Call<api::RevokeSessions>) -> Reply<RevokedView> {
    let asked: RevokeRequest = call.body()?;
    let [access_key, role, subject] =
        [&asked.access_key, &asked.role, &asked.subject].map(Option::as_deref);
    if asked.all == access_key.or(role).or(subject).is_some() {
        return Err(AdminError::invalid(
            "give an access key, a role or a subject, or else `all`",
        ));
    }
    let iam = catalog
        .iam_session(call.caller()?, call.params.account.as_deref())
        .await?;
    let revoked = iam
        .revoke_sessions(SessionSelector {
            access_key,
            role,
            subject,
        })
        .await?;
    Ok(RevokedView { revoked })
}
