//! Lists and revokes temporary credentials, and the console's sign-ins and links.

use holdfast_admin_api::api;
use holdfast_admin_api::iam::sessions::{RevokeRequest, RevokedView, SessionView, SessionsView};
use holdfast_iam::{ListedSession, PageRequest, SessionSelector};
use holdfast_metadata::identity::console::RecordKind;
use holdfast_metadata::identity::{SessionRecord, SessionRights, SessionSource};

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: list, revoke);

fn session_view(listed: ListedSession) -> SessionView {
    let (credential, arn) = match listed {
        ListedSession::Temporary(record) => return temporary_session_view(*record),
        ListedSession::Console(credential, arn) => (credential, arn),
    };
    let kind = match credential.kind {
        RecordKind::Share => "share link",
        RecordKind::SignInLink => "sign-in link",
        _ => "console sign-in",
    };
    SessionView {
        access_key: credential.name,
        kind: Some(kind.to_owned()),
        arn,
        source_key: Some(credential.access_key),
        provider: None,
        subject: None,
        name: None,
        created_ms: credential.created_ms,
        expires_ms: credential.expires_ms,
    }
}

fn temporary_session_view(record: SessionRecord) -> SessionView {
    let (source_key, provider, subject) = match record.source {
        SessionSource::Key(key) => (Some(key), None, None),
        SessionSource::WebIdentity {
            provider, subject, ..
        } => (None, Some(provider), Some(subject)),
    };
    let kind = record.personal.map(|it| match it.description {
        Some(_) => "personal key",
        None => "signer of share links",
    });
    SessionView {
        access_key: record.access_key,
        kind: kind.map(str::to_owned),
        arn: record.arn,
        source_key,
        provider,
        subject,
        name: match record.rights {
            SessionRights::Groups { name, .. } => Some(name),
            _ => None,
        },
        created_ms: record.created_ms,
        expires_ms: record.expires_ms,
    }
}

async fn list(catalog: &Catalog, call: &Call<api::ListSessions>) -> Reply<SessionsView> {
    let request = &call.params;
    let iam = catalog
        .iam_session(call.caller()?, request.account.as_deref())
        .await?;
    let selector = SessionSelector {
        access_key: request.access_key.as_deref(),
        role: request.role.as_deref(),
        subject: request.subject.as_deref(),
    };
    let page = PageRequest {
        marker: request.after.clone(),
        ..PageRequest::default()
    };
    let page = iam.list_sessions(selector, &page).await?;
    Ok(SessionsView {
        sessions: page.items.into_iter().map(session_view).collect(),
        next: page.marker,
    })
}

async fn revoke(catalog: &Catalog, call: &Call<api::RevokeSessions>) -> Reply<RevokedView> {
    let request: RevokeRequest = call.body()?;
    let [access_key, role, subject] =
        [&request.access_key, &request.role, &request.subject].map(Option::as_deref);
    if request.all == access_key.or(role).or(subject).is_some() {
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
