//! Creates, lists and revokes share links.
//!
//! The link of an object is a presigned URL that the gateway accepts only while its record exists.
//! The gateway itself creates folder links and upload links. Each link has the permissions that its
//! key has at each use, and expires with that key.

use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use holdfast_metadata::identity::console::{ConsoleRecord, RecordKind};
use holdfast_model::share::{SHARE_SEGMENT, Share, ShareKind, ShareLink};
use holdfast_s3::sigv4::{MAX_PRESIGN_SECS, SHARE_PARAMETER, share_secret};
use holdfast_s3_client::{Key, Signing, UNSIGNED_PAYLOAD};
use http::header::HOST;
use http::uri::Authority;
use http::{Method, StatusCode};
use serde::Deserialize;
use uuid::Uuid;

use crate::Console;
use crate::error::{ConsoleError, Reply, json, to_json};
use crate::request::{ApiRequest, read_json};
use crate::session::Session;
use crate::user::{User, s3_head, s3_path};

#[derive(Deserialize)]
struct NewShare {
    #[serde(default)]
    kind: ShareKind,
    bucket: String,
    key: String,
    version_id: Option<String>,
    seconds: u64,
    #[serde(default)]
    max_bytes: u64,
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
        let new: NewShare = read_json(body).await?;
        let (trail, seconds) = (request.trail(), new.seconds);
        trail.target(Some(&new.bucket), Some(&new.key), new.version_id.as_deref());
        let (signer, origin) = (self.link_signer(session).await?, self.s3_origin(request));
        let link = match new.kind {
            ShareKind::Object => self.share_object(&signer, new, origin).await?,
            _ => self.share_folder(&signer, &new, &origin).await?,
        };
        let record = ConsoleRecord {
            kind: RecordKind::Share,
            id: link.id.clone(),
            owner: self.metadata().share_owner(&signer.key.identity).await?,
            expires_ms: link.expires_ms,
            detail: to_json(&link.share),
        };
        // The gateway has stored a folder's record already. This still removes it if the session
        // was revoked meanwhile.
        self.add_record(session, &record).await?;
        tracing::info!(
            id = record.id,
            bucket = link.share.bucket,
            key = link.share.key,
            "created a share link"
        );
        trail.detail(format!("share link {} for {seconds} s", record.id));
        Ok(json(&link))
    }

    async fn share_folder(&self, signer: &User, new: &NewShare, origin: &str) -> Reply<ShareLink> {
        let (seconds, max_bytes) = (new.seconds.to_string(), new.max_bytes.to_string());
        let mut query = vec![
            ("bucket", new.bucket.as_str()),
            ("folder", new.key.as_str()),
            ("seconds", seconds.as_str()),
        ];
        if new.kind == ShareKind::Upload {
            query.push(("upload-bytes", max_bytes.as_str()));
        }
        let head = s3_head(Method::POST, SHARE_SEGMENT, "", &query)?;
        let created = Body::new(self.call_s3(signer, head).await?.into_body());
        let mut link: ShareLink = read_json(created).await?;
        // Without `public_url` the gateway returns only the path.
        if let Some(path) = link.url.as_mut().filter(|it| it.starts_with('/')) {
            path.insert_str(0, origin);
        }
        Ok(link)
    }

    async fn share_object(&self, signer: &User, new: NewShare, origin: String) -> Reply<ShareLink> {
        let NewShare {
            bucket,
            key,
            version_id,
            seconds,
            ..
        } = new;
        if key.is_empty() || !(1..=MAX_PRESIGN_SECS).contains(&seconds) {
            return Err(ConsoleError::invalid(
                "The link of an object needs its key, and lasts from a second to 7 days.",
            ));
        }
        if key.split('/').any(|it| it == "." || it == "..") {
            return Err(ConsoleError::invalid(
                "Browsers remove `.` and `..` from addresses, so a link to this key would not work. Rename the object first.",
            ));
        }
        let query = Vec::from_iter(version_id.as_deref().map(|id| ("versionId", id)));
        let readable = self
            .call_s3(signer, s3_head(Method::HEAD, &bucket, &key, &query)?)
            .await;
        readable.map_err(explain_head)?;
        let created_ms = self.metadata().now_ms() / 1000 * 1000;
        let key_expires_ms = signer.key.expires_ms.unwrap_or(u64::MAX);
        let mut link = ShareLink {
            id: Uuid::now_v7().simple().to_string(),
            share: Share {
                bucket,
                key,
                version_id,
                created_ms,
                origin,
                access_key: Some(signer.access_key().to_owned()),
                ..Share::default()
            },
            expires_ms: (created_ms + seconds * 1000).min(key_expires_ms),
            url: None,
        };
        link.url = Some(self.presign(signer, &link)?);
        Ok(link)
    }

    pub(crate) async fn shares(&self, user: &User, request: &ApiRequest) -> Reply {
        let after = request.parameter("after");
        let page = self
            .metadata()
            .share_links(&user.key.identity, after.as_deref());
        let mut page = page.await?;
        for link in &mut page.shares {
            if link.share.kind != ShareKind::Object {
                continue;
            }
            let key = link.share.access_key.as_deref();
            if let Some(signer) = self.known_signer(user, key).await? {
                link.url = Some(self.presign(&signer, link)?);
            }
        }
        Ok(json(&page))
    }

    pub(crate) async fn revoke(&self, user: &User, request: &ApiRequest) -> Reply {
        let (metadata, id) = (self.metadata(), request.parameter("id").unwrap_or_default());
        let owner = metadata.share_owner(&user.key.identity).await?;
        if metadata.revoke_share_link(&owner, &id).await? {
            tracing::info!(id, "revoked a share link");
            request.trail().detail(format!("share link {id}"));
        } else if metadata.share_link(&id).await?.is_some() {
            return Err(not_own());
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
            Some(record) if record.owner != user.owner() => Err(not_own()),
            found => Ok(found),
        }
    }

    /// Returns the address of an object's link. `user` has the key that it was created with.
    fn presign(&self, user: &User, link: &ShareLink) -> Reply<String> {
        let share = &link.share;
        let key = Key {
            access_key: user.access_key().to_owned(),
            secret_key: share_secret(&user.secret, &link.id),
        };
        let mut parameters = vec![(SHARE_PARAMETER, link.id.as_str())];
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
        let seconds = link.expires_ms.saturating_sub(share.created_ms) / 1000;
        let query = key.presign_get(host, &signing, Duration::from_secs(seconds));
        let query = query.map_err(ConsoleError::internal)?;
        Ok(format!("{}{path}?{query}", share.origin))
    }
}

fn not_own() -> ConsoleError {
    ConsoleError::new(
        StatusCode::FORBIDDEN,
        "AccessDenied",
        "It belongs to another access key.",
    )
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
