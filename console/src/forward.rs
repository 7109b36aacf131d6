//! Forwards a page's request to S3 or the admin API, signed with the user's key.
//!
//! Only allow-listed headers are forwarded, in both directions. The bucket and key are query
//! parameters, because browsers and proxies would normalize a path that contains `..` or `//`.

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_admin_api::ADMIN_SERVICE;
use holdfast_gateway::pipeline::InternalBody;
use holdfast_net::server::{BodyError, RequestId};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use md5::{Digest as _, Md5};

use crate::Console;
use crate::error::{ConsoleError, Reply};
use crate::request::{ApiRequest, read_body};
use crate::user::{User, encode, head, s3_head};

/// Large enough for a list of 10,000 parts with checksums.
const MAX_DOCUMENT_LEN: usize = 2 << 20;

const REQUEST_HEADERS: [&str; 7] = [
    "content-length",
    "content-type",
    "if-match",
    "if-none-match",
    "if-range",
    "range",
    "user-agent",
];
const RESPONSE_HEADERS: [&str; 7] = [
    "accept-ranges",
    "connection",
    "content-length",
    "content-range",
    "etag",
    "last-modified",
    "retry-after",
];

impl Console {
    pub(crate) async fn forward_to_s3(
        &self,
        user: &User,
        request: &ApiRequest,
        body: Body,
    ) -> Reply {
        let [bucket, key] =
            ["bucket", "key"].map(|name| request.parameter(name).unwrap_or_default());
        let parameters: Vec<_> = request
            .parameters()
            .filter(|it| it.0 != "bucket" && it.0 != "key")
            .collect();
        let query: Vec<(&str, &str)> = parameters.iter().map(|it| (&*it.0, &*it.1)).collect();
        let mut head = s3_head(request.head.method.clone(), &bucket, &key, &query)?;
        head.headers = filter_headers(&request.head.headers, &REQUEST_HEADERS);
        head.extensions.insert(request_id(request));
        let is_upload = head.method == Method::PUT
            && !key.is_empty()
            && query
                .iter()
                .all(|it| ["partNumber", "uploadId"].contains(&it.0));
        let body = match is_upload {
            true => to_internal_body(body),
            false => with_digest(body, &mut head.headers).await?,
        };
        let (mut response, body) = self.send_to_s3(user, head, body).await?.into_parts();
        response.headers = download_headers(&response.headers, &key);
        Ok(Response::from_parts(response, Body::new(body)))
    }

    pub(crate) async fn forward_to_admin(
        &self,
        user: &User,
        path: &str,
        request: &ApiRequest,
        body: Body,
    ) -> Reply {
        let query = request
            .head
            .uri
            .query()
            .map(|it| format!("?{it}"))
            .unwrap_or_default();
        let mut head = head(request.head.method.clone(), &format!("/{path}{query}"))?;
        head.extensions.insert(request_id(request));
        let body = read_body(body, MAX_DOCUMENT_LEN).await?;
        self.sign(user, ADMIN_SERVICE, &mut head, Some(&body))?;
        Ok(self
            .parts
            .admin
            .respond(Request::from_parts(head, body.into()))
            .await)
    }
}

fn request_id(request: &ApiRequest) -> RequestId {
    request
        .head
        .extensions
        .get()
        .copied()
        .unwrap_or_else(RequestId::generate)
}

fn filter_headers(headers: &HeaderMap, names: &[&str]) -> HeaderMap {
    let passes = |name: &str| names.contains(&name) || name.starts_with("x-amz-");
    let passed = headers.iter().filter(|(name, _)| passes(name.as_str()));
    passed
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Converts axum's wrapper of the listener's body back to a body with the original error type.
fn to_internal_body(body: Body) -> InternalBody {
    let unwrapped = |error: axum::Error| match error.into_inner().downcast::<BodyError>() {
        Ok(error) => *error,
        Err(_) => BodyError::TooSlow { received_bytes: 0 },
    };
    body.map_err(unwrapped).boxed_unsync()
}

/// Buffers the body and adds `Content-MD5`. S3 requires a digest for most documents, and browsers
/// have no MD5.
async fn with_digest(body: Body, headers: &mut HeaderMap) -> Reply<InternalBody> {
    let document = read_body(body, MAX_DOCUMENT_LEN).await?;
    if !document.is_empty() {
        let digest = HeaderValue::try_from(STANDARD.encode(Md5::digest(&document)));
        headers.insert("content-md5", digest.map_err(ConsoleError::internal)?);
    }
    Ok(Full::new(document)
        .map_err(|never| match never {})
        .boxed_unsync())
}

/// Returns response headers that stop a browser from executing the body.
///
/// The body is marked as a download, and keeps its content type only if it is an image, video or
/// audio. The elements that display those ignore `Content-Disposition` and don't run the scripts of
/// an SVG.
fn download_headers(stored: &HeaderMap, key: &str) -> HeaderMap {
    let mut headers = filter_headers(stored, &RESPONSE_HEADERS);
    let stored_type = stored.get(CONTENT_TYPE);
    headers.extend(stored_type.map(|it| {
        (
            http::HeaderName::from_static("x-holdfast-content-type"),
            it.clone(),
        )
    }));
    headers.insert(CONTENT_TYPE, media_type(stored_type));
    headers.insert(
        CONTENT_DISPOSITION,
        attachment(key.rsplit('/').next().unwrap_or_default()),
    );
    headers
}

fn media_type(stored: Option<&HeaderValue>) -> HeaderValue {
    let is_media = |text: &&str| {
        let is_token = |name: &str| {
            name.bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"+-.".contains(&it))
        };
        let (kind, name) = text.split_once('/').unwrap_or_default();
        ["image", "video", "audio"].contains(&kind) && is_token(name)
    };
    let essence = stored
        .and_then(|it| it.to_str().ok()?.split(';').next())
        .map(str::trim);
    let media = essence
        .filter(is_media)
        .and_then(|it| HeaderValue::try_from(it).ok());
    media.unwrap_or(HeaderValue::from_static("application/octet-stream"))
}

pub(crate) fn attachment(name: &str) -> HeaderValue {
    let value = format!("attachment; filename*=UTF-8''{}", encode(name));
    HeaderValue::try_from(value).expect("percent-encoded text is a valid header value")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_media_keep_their_type() {
        let served = |stored| media_type(Some(&HeaderValue::from_static(stored)));
        assert_eq!(served("image/svg+xml; charset=utf-8"), "image/svg+xml");
        assert_eq!(served("video/mp4;, text/html"), "video/mp4");
        for stored in [
            "text/html",
            "text/javascript",
            "application/xhtml+xml",
            "image/png, text/html",
            "",
        ] {
            assert_eq!(served(stored), "application/octet-stream", "{stored}");
        }
    }
}
