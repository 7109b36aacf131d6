//! Audits and authenticates an admin request, then passes it to the router.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use holdfast_admin_api::endpoint::route::Route;
use holdfast_gateway::audit::{AuditService, Trail};
use holdfast_macros::boxed;
use holdfast_net::server::RequestId;
use holdfast_s3::sigv4::claimed_access_key;
use http::request::Parts;
use http::{Request, Response};
use tower::ServiceExt as _;

use crate::catalog::Catalog;
use crate::http::access::{Caller, VerifiedRequest};
use crate::http::auth::{authenticate, verified_body};
use crate::http::error::AdminError;
use crate::http::listener::AdminService;
use crate::http::open::{UnsignedAccess, is_probe};
use crate::http::origin::Origin;
use crate::http::response::with_common_headers;
use crate::state::Admin;

/// The admin API as a listener serves it.
pub struct Api {
    pub(crate) catalog: Arc<Catalog>,
    router: Router,
}

impl Api {
    /// Creates the full API, with the routes of `admin`.
    pub fn new(admin: Arc<Admin>) -> Self {
        let catalog = Arc::clone(&admin.catalog);
        let router = crate::http::router::router(&catalog, Some(&admin));
        Self { catalog, router }
    }

    /// Creates an API with only the routes that need no worker.
    pub fn of_catalog(catalog: Arc<Catalog>) -> Self {
        let router = crate::http::router::router(&catalog, None);
        Self { catalog, router }
    }

    /// Handles one request, which carries its [`RequestId`] and its peer's `SocketAddr` as
    /// extensions. A request without a peer is treated as coming from another machine.
    pub async fn handle<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let (mut head, body) = request.into_parts();
        let id = head.extensions.get().copied();
        let id = id.unwrap_or_else(RequestId::generate);
        // Probes are not audited, because they must still work to report that the log can't be
        // written.
        let audit = (!is_probe(&head)).then_some(&self.catalog.audit);
        let entry = audit.map(|it| it.begin(AuditService::Admin, &mut head, id));
        let response = match entry.transpose() {
            Ok(None) => self.respond_to(head, body, id).await,
            Ok(Some(entry)) => {
                let response = self.respond_to(head, body, id).await;
                match entry.finish(response.status(), response.headers()).await {
                    Ok(()) => response,
                    Err(error) => AdminError::from(error).response(id).map(Body::new),
                }
            }
            Err(error) => AdminError::from(error).response(id).map(Body::new),
        };
        with_common_headers(response, id)
    }

    async fn respond_to<B>(&self, head: Parts, body: B, request_id: RequestId) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let (method, path) = (head.method.clone(), head.uri.path().to_owned());
        let trail = Trail::of(&head);
        audit_request(&trail, &head);
        let result = self.authenticate_and_route(head, body, &trail).await;
        let response = result.unwrap_or_else(|error| {
            error.audit(&trail);
            if error.status.is_server_error() {
                tracing::error!(%request_id, %method, path, code = error.code, "admin request failed: {}", error.message);
            } else {
                tracing::info!(%request_id, %method, path, code = error.code, "admin request refused: {}", error.message);
            }
            error.response(request_id).map(Body::new)
        });
        tracing::debug!(%request_id, %method, path, status = response.status().as_u16(), "admin request");
        response
    }

    /// Authenticates a request and then routes it, so that only authenticated clients learn which
    /// routes exist.
    async fn authenticate_and_route<B>(
        &self,
        mut head: Parts,
        body: B,
        trail: &Trail,
    ) -> Result<Response<Body>, AdminError>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let catalog = &self.catalog;
        let origin = Origin::of(&catalog.metadata, &head).await;
        if let Some(origin) = origin {
            trail.client(origin.address, origin.is_tls);
        }
        let unsigned_access = catalog
            .facts
            .metrics_readers
            .unsigned_access(&head, origin)
            .await;
        let (caller, body) = if unsigned_access == UnsignedAccess::Signed {
            let untrusted_proxy = origin.and_then(Origin::unknown_client);
            let authenticated = authenticate(&catalog.verifier, &head).await;
            let (identity, payload) = authenticated.map_err(|mut error| {
                if let Some(note) = untrusted_proxy.filter(|_| crate::http::open::is_probe(&head)) {
                    error.message = format!("{}. {note}", error.message.trim_end_matches('.'));
                }
                error
            })?;
            trail.identity(&identity);
            let body = verified_body(body, payload).await?;
            let caller = Caller {
                identity,
                origin,
                now_ms: catalog.clock.now_ms(),
                region: catalog.facts.first_region.to_string(),
                trail: trail.clone(),
            };
            (Some(caller), body)
        } else {
            (None, Bytes::new())
        };
        head.extensions.insert(VerifiedRequest {
            body,
            unsigned_access,
            caller,
        });
        let request = Request::from_parts(head, Body::empty());
        let Ok(mut response) = self.router.clone().oneshot(request).await;
        match response.extensions_mut().remove::<AdminError>() {
            Some(error) => Err(error),
            None => Ok(response),
        }
    }
}

#[boxed]
impl AdminService for Api {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        self.handle(request).await
    }
}

/// Records the operation, bucket and claimed key of a request in the audit trail, before
/// authentication.
pub(crate) fn audit_request(trail: &Trail, head: &Parts) {
    if let Some(route) = Route::find(&head.method, head.uri.path()) {
        trail.operation(
            AuditService::Admin,
            route.action.trim_start_matches("admin:"),
        );
        trail.target(route.bucket_in(head.uri.path()), None, None);
    }
    if let Some(access_key) = claimed_access_key(head) {
        trail.claimed_key(access_key);
    }
}
