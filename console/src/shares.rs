//! Share links: presigned URLs that the gateway accepts only while their record exists.
//!
//! A link is signed with the user's key. It has the permissions that the key has at each use, and
//! expires with the key. Links are listed per key and not per user, because a user's restricted key
//! must not see the links of a more privileged key.

use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use holdfast_metadata::identity::console::{ConsoleRecord, RecordKind};
use holdfast_s3::sigv4::{MAX_PRESIGN_SECS, SHARE_PARAMETER, share_secret};
use holdfast_s3_client::{Key, Signing, UNSIGNED_PAYLOAD};
use http::header::HOST;
use http::uri::Authority;
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Console;
use crate::error::{ConsoleError, Reply, json, to_json};
use crate::request::{ApiRequest, read_json};
use crate::session::Session;
use crate::user::{User, s3_head, s3_path};

const PAGE_SIZE: usize = 100;

#[derive(Deserialize)]
struct NewShare {
    bucket: String,
    key: String,
    version_id: Option<String>,
    seconds: u64,
}

/// A share link, stored in the `detail` field of its record.
#[derive(Serialize, Deserialize)]
struct Share {
    bucket: String,
    key: String,
    version_id: Option<String>,
    created_ms: u64,
    /// The scheme and the authority that the link was made for.
    origin: String,
}

#[derive(Serialize)]
struct ShareView {
    id: String,
    #[serde(flatten)]
    share: Share,
    expires_ms: u64,
    url: String,
}

#[derive(Serialize)]
struct SharesView {
    shares: Vec<ShareView>,
    next: Option<String>,
}

impl Console {
    /// Returns the origin at which users reach S3: the configured URL, or else the S3 listener on
    /// the host that the browser requested.
    pub(crate) fn s3_origin(&self, request: &ApiRequest) -> String {
        let (scheme, listener) = self.parts.s3_listener;
        let (is_tls, host, port) = match &self.parts.public_url {
            Some(url) => (url.is_tls(), url.host().to_ascii_lowercase(), url.port()),
            None => {
                let requested = request
                    .header(HOST)
                    .and_then(|it| it.parse::<Authority>().ok());
                let requested = requested.filter(|_| listener.ip().is_unspecified());
                let host = requested.map_or_else(
                    || listener.ip().to_string(),
                    |it| it.host().to_ascii_lowercase(),
                );
                (scheme.as_str() == "https", host, listener.port())
            }
        };
        origin(is_tls, &host, port)
    }

    pub(crate) async fn share(&self, session: &Session, request: &ApiRequest, body: Body) -> Reply {
        let user = &session.user;
        let NewShare {
            bucket,
            key,
            version_id,
            seconds,
        } = read_json(body).await?;
        request
            .trail()
            .target(Some(&bucket), Some(&key), version_id.as_deref());
        if key.is_empty() || !(1..=MAX_PRESIGN_SECS).contains(&seconds) {
            return Err(ConsoleError::invalid(
                "A link is for one object, and lasts from a second to 7 days.",
            ));
        }
        if key.split('/').any(|it| it == "." || it == "..") {
            return Err(ConsoleError::invalid(
                "Browsers remove `.` and `..` from addresses, so a link to this key would not work. Rename the object first.",
            ));
        }
        let query = Vec::from_iter(version_id.as_deref().map(|id| ("versionId", id)));
        let readable = self
            .call_s3(user, s3_head(Method::HEAD, &bucket, &key, &query)?)
            .await;
        readable.map_err(explain_head)?;
        let created_ms = self.metadata().now_ms() / 1000 * 1000;
        let share = Share {
            bucket,
            key,
            version_id,
            created_ms,
            origin: self.s3_origin(request),
        };
        let record = ConsoleRecord {
            kind: RecordKind::Share,
            id: Uuid::now_v7().simple().to_string(),
            owner: user.owner(),
            expires_ms: (created_ms + seconds * 1000).min(user.key.expires_ms.unwrap_or(u64::MAX)),
            detail: to_json(&share),
        };
        self.add_record(session, &record).await?;
        tracing::info!(
            id = record.id,
            bucket = share.bucket,
            key = share.key,
            "created a share link"
        );
        request
            .trail()
            .detail(format!("share link {} for {seconds} s", record.id));
        Ok(json(&self.share_view(user, record)?))
    }

    pub(crate) async fn shares(&self, user: &User, request: &ApiRequest) -> Reply {
        let (owner, after) = (user.owner(), request.parameter("after"));
        let records = self.metadata().console_records(
            RecordKind::Share,
            &owner,
            after.as_deref(),
            PAGE_SIZE + 1,
        );
        let records = records.await?;
        let next = (records.len() > PAGE_SIZE).then(|| records[PAGE_SIZE - 1].id.clone());
        let shares = records
            .into_iter()
            .take(PAGE_SIZE)
            .map(|it| self.share_view(user, it));
        Ok(json(&SharesView {
            shares: shares.collect::<Reply<_>>()?,
            next,
        }))
    }

    pub(crate) async fn revoke(&self, user: &User, request: &ApiRequest) -> Reply {
        if let Some(record) = self.own_record(user, RecordKind::Share, request).await? {
            self.metadata().remove_console_record(&record).await?;
            tracing::info!(id = record.id, "revoked a share link");
            request.trail().detail(format!("share link {}", record.id));
        }
        Ok(json(&()))
    }

    /// Returns the record named by the parameter `id`, or `None` if it does not exist. Fails if it
    /// belongs to another key.
    pub(crate) async fn own_record(
        &self,
        user: &User,
        kind: RecordKind,
        request: &ApiRequest,
    ) -> Reply<Option<ConsoleRecord>> {
        let id = request.parameter("id").unwrap_or_default();
        match self.metadata().console_record(kind, &id).await? {
            Some(record) if record.owner != user.owner() => Err(ConsoleError::new(
                StatusCode::FORBIDDEN,
                "AccessDenied",
                "It belongs to another access key.",
            )),
            found => Ok(found),
        }
    }

    fn share_view(&self, user: &User, record: ConsoleRecord) -> Reply<ShareView> {
        let share: Share = serde_json::from_str(&record.detail).map_err(ConsoleError::internal)?;
        let key = Key {
            access_key: user.access_key().to_owned(),
            secret_key: share_secret(&user.secret, &record.id),
        };
        let mut parameters = vec![(SHARE_PARAMETER, record.id.as_str())];
        parameters.extend(share.version_id.as_deref().map(|id| ("versionId", id)));
        parameters.extend(user.token.as_deref().map(|it| ("X-Amz-Security-Token", it)));
        let target = s3_head(Method::GET, &share.bucket, &share.key, &parameters)?.uri;
        let signing = Signing {
            url: &target.to_string(),
            payload_hash: UNSIGNED_PAYLOAD,
            service: "s3",
            region: &self.parts.region,
            now: UNIX_EPOCH + Duration::from_millis(share.created_ms),
        };
        let host = share.origin.split_once("://").unwrap_or_default().1;
        let path = s3_path(&share.bucket, &share.key);
        let seconds = record.expires_ms.saturating_sub(share.created_ms) / 1000;
        let query = key.presign_get(host, &signing, Duration::from_secs(seconds));
        let url = format!(
            "{}{path}?{}",
            share.origin,
            query.map_err(ConsoleError::internal)?
        );
        Ok(ShareView {
            id: record.id,
            share,
            expires_ms: record.expires_ms,
            url,
        })
    }
}

/// Adds a message to the error of a HEAD request, whose response has no body.
fn explain_head(error: ConsoleError) -> ConsoleError {
    let (code, message) = match error.status {
        StatusCode::FORBIDDEN => (
            "AccessDenied",
            "Your key may not read this object, so it can't share it.",
        ),
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            ("NotFound", "The object no longer exists.")
        }
        StatusCode::BAD_REQUEST => (
            "InvalidRequest",
            "A link can't read this object. Is it encrypted with a customer's key?",
        ),
        _ => return error,
    };
    ConsoleError::new(error.status, code, message)
}

/// Formats an origin as a browser does, because the signature must cover that form.
fn origin(is_tls: bool, host: &str, port: u16) -> String {
    let (scheme, default_port) = if is_tls { ("https", 443) } else { ("http", 80) };
    let host = match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]"),
        false => host.to_owned(),
    };
    match port == default_port {
        true => format!("{scheme}://{host}"),
        false => format!("{scheme}://{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_has_no_default_port() {
        assert_eq!(origin(true, "s3.example", 443), "https://s3.example");
        assert_eq!(origin(false, "::1", 443), "http://[::1]:443");
    }
}
