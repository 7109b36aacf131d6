//! Serves folder links and upload links, at `/_share/TOKEN/`.
//!
//! A recipient's request becomes an ordinary S3 operation of the link's maker, and passes through
//! the pipeline. So policies, quotas, rate limits, events, the audit log and usage apply to it. The
//! operation is built from an allow-list: no parameter of the recipient reaches it, and only the
//! named headers do. Its errors reach the recipient without their messages, which name the maker.
//!
//! The database holds only the token's hash, which is the link's id.

mod folder;
mod manage;
mod page;
mod upload;

use std::sync::OnceLock;

use futures::FutureExt;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::BucketId;
use holdfast_model::share::{SHARE_SEGMENT, ShareKind, ShareLink};
use holdfast_net::HttpUrl;
use holdfast_net::server::AbortReason;
use holdfast_s3::encode::{decode_path, encode_name};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::query::Query;
use holdfast_s3::response::{self, ResponseBody};
use holdfast_s3::sigv4::encode_query_component;
use holdfast_s3::xml::Element;
use http::header::{
    ACCEPT, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, CACHE_CONTROL, CONNECTION,
    CONTENT_RANGE, CONTENT_SECURITY_POLICY, HOST, HeaderName, LOCATION, REFERER, REFERRER_POLICY,
    RETRY_AFTER, USER_AGENT, X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, Version};
use http_body_util::BodyExt as _;
use sha2::{Digest as _, Sha256};
use tracing::Span;

use super::read_modes::no_body;
use super::{InternalBody, Pipeline, audit_error, log};
use crate::audit::{AuditService, Trail};
use crate::ops::metadata_failure;

type Reply<T = Response<ResponseBody>> = Result<T, S3Error>;

/// The policy of every response but the links' own pages. The sandbox stops scripts. It also gives
/// a stored page an origin of its own, from which browsers send no referrer whatever the page asks.
const OBJECT_CSP: &str = "sandbox allow-downloads; default-src 'none'; img-src 'self' data:; media-src 'self'; \
                          style-src 'self' 'unsafe-inline'; base-uri 'none'; form-action 'none'";

/// A request extension that replaces the signature of an operation that a link has caused.
#[derive(Debug, Clone)]
pub(crate) struct ViaLink {
    pub(super) access_key: String,
    pub(super) bucket_id: Option<BucketId>,
    pub(crate) age_ms: u64,
    /// The size of the file that the operation begins.
    pub(crate) file_len: Option<u64>,
}

/// One request with a valid link.
struct Visit<'r> {
    pipeline: &'r Pipeline,
    metadata: &'r Metadata,
    head: &'r Parts,
    request_id: &'r str,
    query: Query,
    link: ShareLink,
    /// Set once an operation has run, and has thus logged and counted the request.
    reported: &'r OnceLock<Option<AbortReason>>,
}

impl Pipeline {
    /// Sets the URL at which the recipients of links reach S3.
    #[must_use]
    pub fn with_public_url(mut self, url: Option<&HttpUrl>) -> Self {
        self.public_url = url.map(|it| it.as_str().trim_end_matches('/').into());
        self
    }

    /// Whether the path begins with `/_share`, and the host does not make that a key in a bucket.
    pub(super) fn is_for_share(&self, head: &Parts) -> bool {
        let is_website = |domains: &[String]| {
            let bucket = self.addressing.website_in_host(head, domains);
            bucket.is_some()
        };
        path_below_share(head).is_some()
            && self.addressing.bucket_in_host(head).is_none()
            && !self.websites.as_deref().is_some_and(is_website)
    }

    pub(super) async fn serve_share(
        &self,
        head: &Parts,
        body: InternalBody,
        id: &str,
        trail: &Trail,
    ) -> Response<ResponseBody> {
        if let Some(bucket) = self.addressing.below_localhost(head)
            && self.service.has_bucket(&bucket).await.unwrap_or(false)
        {
            return FutureExt::boxed(self.respond(head, body, id, trail)).await;
        }
        let path = path_below_share(head).unwrap_or_default();
        let operation = match (path, head.method.as_str()) {
            ("", "POST") => "CreateShare",
            ("", "DELETE") => "RevokeShare",
            ("", _) => "ListShares",
            _ => "OpenShare",
        };
        trail.operation(AuditService::S3, operation);
        let reported = OnceLock::new();
        let result = match path {
            "" => self.manage_shares(head, id).await,
            _ => self.visit(head, body, id, path, &reported).await,
        };
        let (mut response, error) = match result {
            Ok(response) => (response, None),
            Err(error) => (self.share_error(head, &error, id), Some(error)),
        };
        if reported.get().is_none() {
            Span::current().record("operation", operation);
            if let Some(error) = &error {
                Span::current().record("code", error.code().as_str());
                audit_error(trail, head, &self.addressing, error);
                self.metrics.refused(operation, error.code().as_str());
                log(error);
            }
            let timer = self.metrics.request(operation);
            timer.finish(response.status().as_u16());
        }
        if let Some(Some(reason)) = reported.get() {
            response.extensions_mut().insert(*reason);
        }
        protect(head, &mut response);
        self.add_id_headers(&mut response, id);
        response
    }

    async fn visit(
        &self,
        head: &Parts,
        body: InternalBody,
        request_id: &str,
        path: &str,
        reported: &OnceLock<Option<AbortReason>>,
    ) -> Reply {
        if head.method == Method::OPTIONS {
            return Ok(preflight());
        }
        let (token, below) = path.split_once('/').unwrap_or((path, ""));
        // The leader is read in every read mode, so that a revocation takes effect at once.
        let metadata = self.share_metadata()?;
        let link = metadata.share_link(&id_of(token)).await;
        let link = link.map_err(metadata_failure)?.ok_or_else(link_ended)?;
        let maker = self.load(link.share.access_key.as_deref(), None).await?;
        let maker = maker.caller.ok_or_else(link_ended)?;
        Trail::of(head).share(&link.id, &maker.identity);
        metadata.record_key_use(&maker.identity.access_key_id, "s3");
        if token == path {
            // The page's relative addresses need the final slash.
            let location = HeaderValue::try_from(format!("{token}/")).map_err(S3Error::internal)?;
            let mut response = response::bare(StatusCode::TEMPORARY_REDIRECT);
            response.headers_mut().insert(LOCATION, location);
            return Ok(response);
        }
        let visit = Visit {
            pipeline: self,
            metadata,
            head,
            request_id,
            query: Query::parse(head.uri.query().unwrap_or_default())?,
            link,
            reported,
        };
        match (visit.link.share.kind, head.method.as_str(), below) {
            (ShareKind::Folder, "GET" | "HEAD", _) => visit.read(&decode_path(below)?).await,
            (ShareKind::Upload, "GET" | "HEAD", "") => Ok(visit.upload_page()),
            (ShareKind::Upload, "POST", "") if visit.query.has("name") => visit.begin_file().await,
            (ShareKind::Upload, "PUT", "") => visit.receive_part(body).await,
            (ShareKind::Upload, "POST", "") => visit.complete_file(body).await,
            _ => Err(S3Error::message(
                ErrorCode::AccessDenied,
                "This link does not allow that request.",
            )),
        }
    }

    fn share_metadata(&self) -> Reply<&Metadata> {
        let store = self.local_store.as_ref().ok_or_else(link_ended)?;
        Ok(store.leader())
    }

    fn share_error(&self, head: &Parts, error: &S3Error, id: &str) -> Response<ResponseBody> {
        let accepted = head.headers.get(ACCEPT);
        if accepted.is_some_and(|it| it.as_bytes().starts_with(b"text/html")) {
            return page::error(error, id);
        }
        let resource = format!("/{SHARE_SEGMENT}");
        response::error(error, false, &resource, id, &self.host_id)
    }
}

impl Visit<'_> {
    /// Builds an operation on a key of the link's bucket, with the recipient's headers of these names.
    fn operation(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        passed: &[HeaderName],
    ) -> Reply<Parts> {
        let now_ms = self.metadata.now_ms();
        let mut head = operation_head(self.head, &self.link, now_ms, (method, key, query))?;
        head.headers.extend(only(&self.head.headers, passed));
        Ok(head)
    }

    async fn run(&self, head: Parts, body: InternalBody) -> Reply {
        let (pipeline, trail) = (self.pipeline, Trail::of(&head));
        let response =
            FutureExt::boxed(pipeline.respond(&head, body, self.request_id, &trail)).await;
        self.reported
            .get_or_init(|| response.extensions().get().copied());
        let mut error = match response.extensions().get::<ErrorCode>().copied() {
            None | Some(ErrorCode::NotModified) => return Ok(response),
            Some(ErrorCode::AccessDenied) => S3Error::message(
                ErrorCode::AccessDenied,
                "The link's sender is not allowed to do this, so the link is not either. Ask its sender.",
            ),
            Some(ErrorCode::NoSuchBucket) => link_ended(),
            Some(code) => S3Error::new(code),
        };
        for (name, value) in &only(response.headers(), &[CONTENT_RANGE, RETRY_AFTER]) {
            error = error.with_header(name.clone(), value.clone());
        }
        match response.headers().contains_key(CONNECTION) {
            true => Err(error.closing()),
            false => Err(error),
        }
    }

    /// Runs an operation that has no body, and parses its response.
    async fn document(&self, head: Parts, root: &str) -> Reply<Element> {
        let response = self.run(head, no_body()).await?;
        Element::parse(&response.into_body().collect().await?.to_bytes(), root)
    }
}

/// Builds the head of an operation that has a link's rights, and the connection of `outer`.
fn operation_head(
    outer: &Parts,
    link: &ShareLink,
    now_ms: u64,
    (method, key, query): (Method, &str, &[(&str, &str)]),
) -> Reply<Parts> {
    let pairs = query
        .iter()
        .map(|(name, value)| format!("{name}={}", encode_query_component(value.as_bytes())));
    let (query, share) = (pairs.collect::<Vec<_>>().join("&"), &link.share);
    let uri = Uri::try_from(format!("/{}/{}?{query}", share.bucket, encode_name(key)));
    let mut head = outer.clone();
    head.method = method;
    head.uri = uri.map_err(|_| S3Error::new(ErrorCode::InvalidURI))?;
    // Policies can test these two headers.
    head.headers = only(&outer.headers, &[REFERER, USER_AGENT]);
    // An IP address can't be mistaken for a bucket's name.
    head.headers
        .insert(HOST, HeaderValue::from_static("127.0.0.1"));
    head.extensions.insert(ViaLink {
        access_key: share.access_key.clone().unwrap_or_default(),
        bucket_id: share.bucket_id,
        age_ms: now_ms.saturating_sub(share.created_ms),
        file_len: None,
    });
    Ok(head)
}

/// Returns the path after `/_share/`.
fn path_below_share(head: &Parts) -> Option<&str> {
    let path = head.uri.path().strip_prefix('/')?;
    match path.strip_prefix(SHARE_SEGMENT)? {
        "" => Some(""),
        rest => rest.strip_prefix('/'),
    }
}

/// Returns the id under which the database holds the record of a secret.
fn id_of(secret: &str) -> String {
    hex::encode(&Sha256::digest(secret)[..16])
}

fn link_ended() -> S3Error {
    S3Error::message(
        ErrorCode::AccessDenied,
        "This link has expired, was revoked or is incomplete. Ask its sender for a new one.",
    )
}

/// Returns a parameter that must be a number.
fn number(query: &Query, name: &str) -> Reply<u64> {
    let text = query.get(name)?.unwrap_or_default();
    text.parse()
        .map_err(|_| S3Error::invalid_argument(format!("{name} must be a number."), name, text))
}

fn only(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let named = headers.iter().filter(|(name, _)| names.contains(name));
    named
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Lets a player on another site request ranges. It allows no method beyond those that need no preflight.
fn preflight() -> Response<ResponseBody> {
    let mut response = response::bare(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("*"));
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("3600"));
    response
}

/// Adds the headers that every response below `/_share` has.
fn protect(head: &Parts, response: &mut Response<ResponseBody>) {
    if head.method == Method::HEAD {
        *response.body_mut() = response::empty();
    }
    let headers = response.headers_mut();
    if head.version >= Version::HTTP_2 {
        headers.remove(CONNECTION);
    }
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, OBJECT_CSP),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // No cache may serve a revoked link.
        (CACHE_CONTROL, "private, no-cache"),
        (HeaderName::from_static("x-robots-tag"), "noindex"),
        // The token is the only credential, so the calling page's origin does not matter.
        (ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (ACCESS_CONTROL_EXPOSE_HEADERS, "*"),
    ] {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
}
