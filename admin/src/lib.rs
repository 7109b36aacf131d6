//! The admin API: what an operator and their programs may ask and tell a running Holdfast, and what
//! does it.
//!
//! JSON under `/admin/v1`, each request signed with SigV4 for the service `holdfast-admin`, so that
//! nothing signed for S3 is worth anything here, nor the other way round. What is answered without a
//! signature, `/healthz`, `/readyz` and `/metrics`, is in `open`. A new route is a row of `endpoints!`
//! and a handler in the file of its topic (see [`endpoint`]). The signature is checked before the route is
//! looked up, so a client without a key can't learn which routes exist.
//!
//! The types of requests and answers are shared by the server and the command line. Fields are only
//! ever added: programs read this.

mod access;
pub mod account_limits;
pub mod alerts;
pub mod api;
pub mod applied;
pub mod audit;
mod auth;
pub mod backups;
pub mod bandwidth;
pub mod buckets;
mod catalog;
pub mod clock;
pub mod drives;
pub mod endpoint;
pub mod error;
pub mod findings;
pub mod forecast;
mod front;
pub mod https;
pub mod iam;
pub mod keys;
pub mod links;
mod listener;
mod listing;
pub mod master_keys;
pub mod metrics;
pub mod nodes;
mod open;
mod origin;
mod placement;
pub mod policies;
pub mod probes;
pub mod quotas;
pub mod rate_limits;
pub mod read_modes;
mod readiness;
pub mod reencodes;
pub mod regions;
pub mod room;
pub mod route;
mod sampled;
pub mod snapshots;
pub mod status;
#[cfg(test)]
mod tests;
pub mod topology;
pub mod traffic;
pub mod units;
pub mod unreadable;
pub mod upkeep;
pub mod verification;
pub mod webhooks;
pub mod workers;
mod writability;

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use holdfast_gateway::audit::{AuditService, Trail};
use holdfast_net::server::RequestId;
use holdfast_replication::{Risk, WebhookBoard};
use holdfast_s3::sigv4::claimed_access_key;
use holdfast_types::{ClusterId, FragmentStore, Layout, Region};
use http::header::{CACHE_CONTROL, HeaderValue};
use http::request::Parts;
use http::{Request, Response};
use tokio::sync::watch;
use tower::ServiceExt as _;

use self::access::Caller;
use self::auth::{authenticate, verified_body};
use self::backups::Backups;
use self::error::AdminError;
use self::master_keys::MasterKeys;
use self::nodes::NodeSet;
use self::open::{Openness, is_probe};
use self::origin::Origin;
use self::route::{Checked, Route};
use self::upkeep::Upkeep;
use self::verification::LiveVerification;

pub use self::access::allowed_actions;
pub use self::catalog::Catalog;
pub use self::front::{BalancerCheck, GatewayFront, LocalWorker, WaitingFront};
pub use self::keys::{KeyPair, ROOT_KEY_DESCRIPTION};
pub use self::listener::{AdminService, serve_admin};
pub use self::open::{MetricsReaders, check_token_file};
pub use self::readiness::Readiness;
pub use self::writability::PolicyCache;

/// The service that admin requests are signed for.
pub const ADMIN_SERVICE: &str = "holdfast-admin";

/// The policy of buckets that are made without naming one. It is made at first start.
pub const DEFAULT_POLICY: &str = "default";

/// What does not change while the process runs.
#[derive(Debug, Clone)]
pub struct AdminFacts {
    /// The program's version.
    pub version: &'static str,
    /// The cluster.
    pub cluster: ClusterId,
    /// The first region.
    pub first_region: Region,
    /// This region.
    pub region: Region,
    /// The default layout.
    pub layout: Layout,
    /// The access key that must not be removed: it would come back at the next start.
    pub root_access_key: String,
    /// Who may read the metrics without a signature.
    pub metrics_readers: MetricsReaders,
    /// The handle of its HTTPS certificate.
    pub https: https::Https,
    /// When the process began to serve.
    pub began: Instant,
    /// The same as the clock showed it.
    pub began_at: SystemTime,
}

/// The admin API of one process, and what it administers.
pub struct Admin {
    /// What needs no worker. Its fields and methods are reached through `Deref`.
    pub catalog: Arc<Catalog>,
    /// The drives as they are now.
    pub drives: Arc<dyn FragmentStore>,
    /// The last count of blobs at risk, once there is one.
    pub risk: watch::Receiver<Option<Risk>>,
    /// The drives' marks; `None` with the embedded database.
    pub marks: Option<holdfast_replication::Marks>,
    /// Background work and the set of drives.
    pub upkeep: Arc<Upkeep>,
    /// The storage nodes; `None` where all drives are of this process.
    pub nodes: Option<Arc<NodeSet>>,
    /// Takes backups of the metadata.
    pub backups: Backups,
    /// Imports and links.
    pub links: holdfast_links::Engine,
    /// Verifies the store.
    pub verification: Arc<LiveVerification>,
    /// Keeps the master keys.
    pub master_keys: Arc<MasterKeys>,
    /// How the deliveries to webhooks are.
    pub webhooks: WebhookBoard,
    /// The policies, for readiness.
    pub policies: PolicyCache,
    /// What only the metrics are read from.
    pub metrics: metrics::Sources,
    /// State that only the findings need.
    pub findings: findings::Sources,
    /// How fast the drives fill.
    pub space_history: Arc<forecast::SpaceHistory>,
}

impl std::ops::Deref for Admin {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}

/// The admin API as a listener serves it.
pub struct Api {
    catalog: Arc<Catalog>,
    router: Router,
}

impl Api {
    /// That of `admin`.
    #[must_use]
    pub fn new(admin: Arc<Admin>) -> Self {
        let catalog = Arc::clone(&admin.catalog);
        let router = route::router(&catalog, Some(&admin));
        Self { catalog, router }
    }

    /// Only the routes that need no worker.
    #[must_use]
    pub fn of_catalog(catalog: Arc<Catalog>) -> Self {
        let router = route::router(&catalog, None);
        Self { catalog, router }
    }

    /// Answers one request, which carries its [`RequestId`] and its peer's `SocketAddr` as
    /// extensions; one without a peer is treated as from afar.
    pub async fn handle<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: std::fmt::Display,
    {
        let (mut head, body) = request.into_parts();
        let id = head.extensions.get().copied();
        let id = id.unwrap_or_else(RequestId::generate);
        // Probes are not recorded: they must report that the log can't be written.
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
        note_request(&trail, &head);
        let answer = self.answer(head, body, &trail).await;
        let response = answer.unwrap_or_else(|error| {
            error.note(&trail);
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

    /// Which routes there are is for those whose signature was checked.
    async fn answer<B>(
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
        let openness = catalog.facts.metrics_readers.openness(&head, origin).await;
        let (caller, body) = if openness == Openness::Signed {
            let (identity, payload) = authenticate(&catalog.verifier, &head).await?;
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
        head.extensions.insert(Checked {
            body,
            openness,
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

#[async_trait]
impl AdminService for Api {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        self.handle(request).await
    }
}

/// Notes what the head of a request says, before it is authenticated.
fn note_request(trail: &Trail, head: &Parts) {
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

fn with_common_headers(mut response: Response<Body>, request_id: RequestId) -> Response<Body> {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(id) = HeaderValue::from_str(&request_id.to_string()) {
        headers.insert("x-holdfast-request-id", id);
    }
    response
}
