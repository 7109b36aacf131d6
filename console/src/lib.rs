//! The web console, served at `/console/` on the admin listener.
//!
//! The pages are static files (`web/`) that call `api/`. That API looks up the session's access
//! key, signs each request with it, and passes the request to this process's S3 pipeline or admin
//! API. The console therefore has no permissions or authorization logic of its own. A user can do
//! exactly what the key can do from the same address.
//!
//! All URLs in the pages are relative, so a proxy may serve them under any path.

mod archive;
mod assets;
mod buckets;
mod error;
mod forward;
mod jobs;
mod listing;
mod personal_keys;
mod policies;
mod providers;
mod request;
mod session;
mod shares;
mod user;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use holdfast_admin::AdminService;
use holdfast_gateway::audit::{AuditLog, AuditService};
use holdfast_gateway::pipeline::Pipeline;
use holdfast_iam::{Iam, SignInLimit};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_net::HttpUrl;
use holdfast_net::server::{RequestId, Routine, Scheme};
use holdfast_runtime::{Backoff, TaskSet};
use http::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, LOCATION};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;

use self::error::{ConsoleError, Reply};
use self::request::ApiRequest;

pub use self::session::sign_in_path;
pub use holdfast_metadata::identity::console::SIGN_IN_LINK_MINUTES;

/// The console's path on its listener.
pub const PATH: &str = "/console/";

const ADMIN_API: &str = "admin/v1/";

/// The dependencies of a [`Console`].
pub struct ConsoleParts {
    /// Stores the sessions, share links and jobs.
    pub metadata: Metadata,
    /// This process's S3 service.
    pub s3: Arc<Pipeline>,
    /// This process's admin API. It also gets the listener's requests that are not for the console.
    pub admin: Arc<dyn AdminService>,
    /// Signs people in through OpenID Connect providers and directories.
    pub iam: Iam,
    /// This process's audit log.
    pub audit: AuditLog,
    /// The region that requests are signed for.
    pub region: String,
    /// The cluster's identity. Distinguishes this store's cookie from those of other stores on the
    /// same host.
    pub cluster: String,
    /// The scheme and address of the S3 listener.
    pub s3_listener: (Scheme, SocketAddr),
    /// The URL at which users reach S3, if configured.
    pub public_url: Option<HttpUrl>,
    /// Stops the jobs.
    pub stop: CancellationToken,
}

/// The admin listener's service, with the console in front of the admin API. Cheap to clone.
#[derive(Clone)]
pub struct Console {
    parts: Arc<ConsoleParts>,
    sign_ins: Arc<SignInLimit>,
    archives: Arc<Semaphore>,
    /// The jobs that this process runs, by id.
    tasks: Arc<Mutex<TaskSet<String, (), JoinError>>>,
}

impl Console {
    /// Creates the console. No task starts until a request needs one.
    pub fn new(parts: ConsoleParts) -> Self {
        Self {
            parts: Arc::new(parts),
            sign_ins: Arc::default(),
            archives: Arc::new(Semaphore::new(archive::MAX_CONCURRENT_ARCHIVES)),
            tasks: Arc::new(Mutex::new(TaskSet::new(Backoff::from_millis(0, 0)))),
        }
    }

    fn metadata(&self) -> &Metadata {
        &self.parts.metadata
    }

    /// Serves an API request and records it in the audit log. A forwarded request is instead
    /// recorded by the service that runs it, under the same id.
    async fn audited_api(&self, path: &str, request: Request<Body>, id: RequestId) -> Reply {
        let (mut head, body) = request.into_parts();
        let entry = self
            .parts
            .audit
            .begin(AuditService::Console, &mut head, id)?;
        entry
            .trail()
            .operation(AuditService::Console, operation(&head.method, path));
        let response = match self.api(path, Request::from_parts(head, body)).await {
            Ok(response) if path == "s3" || path.starts_with(ADMIN_API) => {
                entry.dismiss();
                return Ok(response);
            }
            Ok(response) => response,
            Err(error) => {
                error.record_in(entry.trail());
                error.response(id)
            }
        };
        entry.finish(response.status(), response.headers()).await?;
        Ok(response)
    }

    async fn api(&self, path: &str, request: Request<Body>) -> Reply {
        let (request, body) = ApiRequest::new(request)?;
        let method = request.head.method.clone();
        match (method.as_str(), path) {
            ("POST", "session") => return self.sign_in(&request, body).await,
            ("GET", "providers") => return self.providers(&request).await,
            ("POST", "providers") => return self.begin_sign_in(body).await,
            _ => {}
        }
        let session = self.session(&request).await?;
        let user = &session.user;
        match (method.as_str(), path) {
            ("GET", "session") => Ok(self.describe(&session, &request)),
            ("DELETE", "session") => self.sign_out(&session).await,
            ("GET", "buckets") => self.buckets(user, &request).await,
            ("GET", "archive") => self.archive(user, &request).await,
            ("GET", "shares") => self.shares(user, &request).await,
            ("POST", "shares") => self.share(&session, &request, body).await,
            ("DELETE", "shares") => self.revoke(user, &request).await,
            ("GET", "keys") => self.personal_keys(user, &request).await,
            ("POST", "keys") => self.create_personal_key(user, &request, body).await,
            ("DELETE", "keys") => self.revoke_personal_key(user, &request).await,
            ("GET", "jobs") => self.jobs(user).await,
            ("POST", "jobs") => self.start_job(user, &request, body).await,
            ("DELETE", "jobs") => self.end_job(user, &request).await,
            ("POST", "policy-check") => policies::check(self, user, body).await,
            (_, "s3") => self.forward_to_s3(user, &request, body).await,
            _ if path.starts_with(ADMIN_API) => {
                self.forward_to_admin(user, path, &request, body).await
            }
            _ => Err(ConsoleError::not_found("The console has no such route.")),
        }
    }
}

#[boxed]
impl AdminService for Console {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let Some(path) = path.strip_prefix(PATH) else {
            return match is_for_start_page(&request) {
                true => redirect_to_console(),
                false => self.parts.admin.respond(request).await,
            };
        };
        let id = request
            .extensions()
            .get()
            .copied()
            .unwrap_or_else(RequestId::generate);
        let is_read = request.method() == Method::GET;
        let reply = match path.strip_prefix("api/") {
            Some(path) => self.audited_api(path, request, id).await,
            None => assets::serve(path, &request),
        };
        let mut response = reply.unwrap_or_else(|error| error.response(id));
        // Open pages poll, so mark successful reads as routine, which logs them only at DEBUG
        // level. Object reads are logged like those on the S3 listener.
        if is_read && response.status().as_u16() < 400 && !["api/s3", "api/archive"].contains(&path)
        {
            response.extensions_mut().insert(Routine);
        }
        add_security_headers(&mut response);
        response
    }
}

/// Returns the name of a route in the audit log.
fn operation(method: &Method, path: &str) -> &'static str {
    match (method.as_str(), path) {
        ("POST", "session") => "SignIn",
        ("GET", "session") => "GetSession",
        ("DELETE", "session") => "SignOut",
        ("GET", "providers") => "ListProviders",
        ("POST", "providers") => "BeginSignIn",
        ("GET", "buckets") => "ListBuckets",
        ("GET", "archive") => "DownloadArchive",
        ("GET", "shares") => "ListShares",
        ("POST", "shares") => "CreateShare",
        ("DELETE", "shares") => "RevokeShare",
        ("GET", "keys") => "ListPersonalKeys",
        ("POST", "keys") => "CreatePersonalKey",
        ("DELETE", "keys") => "RevokePersonalKey",
        ("GET", "jobs") => "ListJobs",
        ("POST", "jobs") => "StartJob",
        ("DELETE", "jobs") => "EndJob",
        ("POST", "policy-check") => "CheckPolicy",
        _ => "",
    }
}

fn is_for_start_page(request: &Request<Body>) -> bool {
    let headers = request.headers();
    let wants_page = headers
        .get(ACCEPT)
        .is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
    let is_read = request.method() == Method::GET && !headers.contains_key(AUTHORIZATION);
    is_read && (request.uri().path() == "/console" || request.uri().path() == "/" && wants_page)
}

fn redirect_to_console() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response
        .headers_mut()
        .insert(LOCATION, HeaderValue::from_static("console/"));
    response
}

/// Adds default security headers. Only the console's own files set a different content security
/// policy, so no other response can run scripts in the console's origin.
fn add_security_headers(response: &mut Response<Body>) {
    let headers = response.headers_mut();
    for (name, value) in [
        (
            CONTENT_SECURITY_POLICY.as_str(),
            "sandbox; default-src 'none'; frame-ancestors 'none'",
        ),
        (CACHE_CONTROL.as_str(), "no-store"),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "same-origin"),
    ] {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
}
