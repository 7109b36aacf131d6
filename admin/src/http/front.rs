//! The admin listener of a gateway in a cluster. The gateway handles the *probes* (`/healthz`,
//! `/readyz` and `/metrics`) that need no signature, and requests that need only the metadata (the
//! [`Catalog`](crate::Catalog)). It forwards the other requests unchanged to a worker. The worker
//! authenticates and authorizes them, using the client's address and transport as the gateway
//! reports them (see `origin`).
//!
//! If a worker runs in the same process, the two share this listener. Requests are still forwarded
//! to the worker that any gateway would choose, so that all machines give the same responses. The
//! local worker handles the probes and the requests that were already forwarded.

mod balancer;
mod gather;
mod peer_watch;
mod waiting;
mod workers;

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use holdfast_admin_api::api::{GetHealth, GetMetrics, GetReadiness, ListWorkers, TakeBackup};
use holdfast_admin_api::endpoint::route::Route;
use holdfast_admin_api::endpoint::{Endpoint as _, WorkerChoice};
use holdfast_admin_api::status::probes::{HealthView, Readiness};
use holdfast_erasure::Blobs;
use holdfast_gateway::audit::{AuditLog, AuditService};
use holdfast_gateway::metrics::Metrics as GatewayMetrics;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::{ProcessHeartbeat, ProcessRole};
use holdfast_metadata::{Metadata, NotReady};
use holdfast_net::server::RequestId;
use holdfast_remote::RemoteStore;
use holdfast_s3::sigv4::AmzDate;
use holdfast_types::{FragmentStore as _, Layout, Region};
use holdfast_workers::{Leases, MOVE_LEASE, Notifier};
use http::header::{CACHE_CONTROL, HeaderValue};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use uuid::Uuid;

pub use self::balancer::BalancerCheck;
pub use self::peer_watch::watch_peers;
use self::peer_watch::{PeerReport, REPORT_QUERY};
pub use self::waiting::WaitingFront;
use crate::catalog::AdminFacts;
use crate::findings::facts::FactCollector;
use crate::http::auth::MAX_BODY_LEN;
use crate::http::error::AdminError;
use crate::http::listener::AdminService;
use crate::http::open::{UnsignedAccess, has_parameter};
use crate::http::origin::{FORWARDED, Origin, add_forwarded_header};
use crate::http::peer::{ForwardError, HEARTBEAT_TIMEOUT_MS, send_over};
use crate::http::response::{json, with_common_headers};
use crate::http::router::needs_worker;
use crate::http::server::{Api, audit_request};
use crate::maintenance::verification;
use crate::maintenance::workers::lease_holder;
use crate::metrics;
use crate::settings::https::Https;
use crate::settings::master_keys::keeper::MasterKeys;
use crate::status::outcomes::clocks::{MAX_SIGNATURE_SKEW_MS, clock_ms};
use crate::status::probes::{
    health_response, mark_routine, metrics_response, readiness_response, with_request_failures,
};
use crate::status::readiness::{readiness, with_audit, with_hold};
use crate::status::writability::PolicyCache;

/// The admin service of a gateway, which handles some requests and forwards the rest to a worker.
pub struct GatewayFront {
    /// The gateway's id in the table of processes.
    pub id: Option<Uuid>,
    /// Values that are fixed while the process runs.
    pub facts: AdminFacts,
    /// The metadata, which lists the workers.
    pub metadata: Metadata,
    /// The drives as this gateway sees them.
    pub drives: RemoteStore,
    /// The storage policies, used to compute readiness.
    pub policies: PolicyCache,
    /// The gateway's request metrics.
    pub metrics: GatewayMetrics,
    /// The gateway's data path.
    pub blobs: Blobs,
    /// The gateway's master keys.
    pub master_keys: Arc<MasterKeys>,
    /// The routes that need no worker: see [`Api::of_catalog`].
    pub catalog: Api,
    /// The worker in this process, if there is one.
    pub worker: Option<LocalWorker>,
    /// See [`GatewayFront::start_balancer_check`].
    pub balancer: BalancerCheck,
}

/// A worker in the gateway's own process.
pub struct LocalWorker {
    /// The worker's id in the table of processes.
    pub id: Uuid,
    /// The worker's admin API.
    pub api: Api,
}

impl GatewayFront {
    async fn dispatch(&self, mut head: Parts, body: Body) -> Result<Response<Body>, AdminError> {
        let origin = Origin::of_connection(&head);
        let unsigned_access = self
            .facts
            .metrics_readers
            .unsigned_access(&head, origin)
            .await;
        if let Some(local) = &self.worker {
            // The local worker serves `/metrics`, because its metrics include the gateway's.
            // Unsigned readiness checks stay with the gateway, because load balancers route S3
            // requests by them.
            let path = head.uri.path();
            let is_signed_probe =
                path == GetReadiness::PATH && unsigned_access == UnsignedAccess::Signed;
            // A backup's file belongs on the machine that the operator sent the request to.
            let is_local = [GetMetrics::PATH, TakeBackup::PATH].contains(&path);
            if head.headers.contains_key(FORWARDED) || is_local || is_signed_probe {
                return Ok(local.api.handle(Request::from_parts(head, body)).await);
            }
        }
        if let Some(route) =
            Route::find(&head.method, head.uri.path()).filter(|it| !needs_worker(it))
        {
            if head.method == Method::GET
                && !head.headers.contains_key(FORWARDED)
                && let Some(response) = self.gather_from_peers(route, &head).await
            {
                return response;
            }
            return Ok(self.catalog.handle(Request::from_parts(head, body)).await);
        }
        let local_response = match (head.uri.path(), unsigned_access) {
            (GetHealth::PATH, UnsignedAccess::Full) if head.uri.query() == Some(REPORT_QUERY) => {
                let (id, service) = (self.id, self.facts.requests.public_report());
                mark_routine(json(StatusCode::OK, &PeerReport { id, service }))
            }
            (GetHealth::PATH, UnsignedAccess::Full) => match has_parameter(&head, "balancer") {
                true => health_response(&self.balancer.view(&head)),
                false => health_response(&HealthView::RUNNING),
            },
            (GetReadiness::PATH, UnsignedAccess::Full | UnsignedAccess::Summary) => {
                let has = |name| has_parameter(&head, name);
                let fact_collector = has("findings").then(|| self.fact_collector());
                let (readiness, _) = self.readiness_and_layout(self.metadata.can_commit()).await;
                let sources = (&self.facts.requests, &self.metadata);
                let readiness = with_request_failures(readiness, sources, has("writes")).await;
                readiness_response(readiness, unsigned_access, has("writes"), fact_collector).await
            }
            (GetMetrics::PATH, UnsignedAccess::Full) => metrics_response(metrics::gateway_page(
                &self.facts,
                &self.metrics,
                &self.blobs,
                &self.drives,
            )?),
            _ => {
                let body = Limited::new(body, MAX_BODY_LEN).collect().await;
                let body = body.map_err(|error| AdminError::invalid(error.to_string()))?;
                add_forwarded_header(&self.metadata, &self.facts.root_access_key, &mut head)
                    .await?;
                let is_probe = crate::http::open::is_probe(&head);
                let mut response = self
                    .forward_to_worker(head.clone(), body.to_bytes())
                    .await?;
                if head.method == Method::GET && head.uri.path() == ListWorkers::PATH {
                    return self.with_leased_workers(&head, response).await;
                }
                if is_probe && !response.status().is_client_error() {
                    response
                        .extensions_mut()
                        .insert(holdfast_net::server::Routine);
                }
                return Ok(response);
            }
        };
        Ok(local_response.map(Body::new))
    }

    fn audit(&self) -> &AuditLog {
        &self.catalog.catalog.audit
    }

    pub(crate) fn fact_collector(&self) -> FactCollector<'_> {
        FactCollector {
            process: &self.facts,
            metadata: &self.metadata,
            drives: [self.drives.drives(), self.drives.drives_in_other_regions()].concat(),
            nodes: Some(&self.drives),
            policies: &self.policies,
            master_keys: &self.master_keys,
            audit: self.audit(),
            issuers: &self.catalog.catalog.issuers,
            kms_failure: &self.catalog.catalog.kms_failure,
        }
    }

    /// Returns the gateway's readiness and the default policy's layout. `commits` says whether the
    /// metadata accepts writes.
    async fn readiness_and_layout(&self, commits: Result<(), NotReady>) -> (Readiness, Layout) {
        let (drives, layout) = (self.drives.drives(), self.facts.layout);
        let remote_drives = self.drives.drives_in_other_regions();
        let writability = self
            .policies
            .writability(
                &self.metadata,
                layout,
                &[&drives[..], &remote_drives].concat(),
            )
            .await;
        // A gateway that is cut off from the database's leader may still serve reads from a
        // standby. It then reports that it can read, so that it stays in its load balancer.
        let (reads, writes) = match self.metadata.healthy() {
            Err(cause) if self.metadata.serves_local_reads() => (
                Ok(()),
                Err(format!("{cause}; strong reads are refused too")),
            ),
            healthy => (
                healthy.map_err(|error| error.to_string()),
                commits.map_err(|error| error.to_string()),
            ),
        };
        let layout = writability.layout;
        let readiness = readiness(
            reads,
            writes,
            self.master_keys.missing(),
            None,
            writability,
            &drives,
            &remote_drives,
        );
        let readiness = with_hold(readiness, self.metadata.hold());
        (with_audit(readiness, self.audit().failure()), layout)
    }

    /// Forwards a request to one worker after another until one responds. Running workers and those
    /// of this region come first, so all gateways of a region use the same worker while it
    /// responds.
    ///
    /// There are three exceptions:
    ///
    /// - Only the worker that started a verification has its state, so the workers are tried until
    ///   that one is found.
    /// - An order to run a background task goes to all workers, because any of them may hold the
    ///   lease.
    /// - Requests about webhooks and repair go to the holder of the corresponding lease.
    async fn forward_to_worker(
        &self,
        head: Parts,
        body: Bytes,
    ) -> Result<Response<Body>, AdminError> {
        let regions = (&self.facts.region, &self.facts.first_region);
        let route = Route::find(&head.method, head.uri.path());
        let choice = route.map_or(WorkerChoice::Any, |route| route.options.worker);
        let preferred = match lease_of(choice, regions) {
            Some(lease) => lease_holder(&self.metadata, &lease).await?,
            None => None,
        };
        let workers = workers(
            self.metadata.processes().await?,
            regions,
            preferred.as_deref(),
            signed_ms(&head),
        );
        let is_for_all = choice == WorkerChoice::All;
        let is_verification = choice == WorkerChoice::Verifier;
        let (mut connection_errors, mut first_response, mut may_have_missed_verifier) =
            (String::new(), None, false);
        for heartbeat in workers {
            if first_response.is_some() && heartbeat.seen_ms_ago > HEARTBEAT_TIMEOUT_MS {
                break;
            }
            let (address, name) = (heartbeat.process.peer_url(), heartbeat.process.name);
            let result = match self
                .worker
                .as_ref()
                .filter(|it| it.id == heartbeat.process.id)
            {
                Some(local) => {
                    let request = Request::from_parts(head.clone(), Full::new(body.clone()));
                    Ok(local.api.handle(request).await)
                }
                None => forward(&self.facts.https, &address, &head, body.clone()).await,
            };
            match result {
                Ok(response) if is_for_all => {
                    first_response.get_or_insert(response);
                }
                Ok(response) if is_verification => {
                    let (response, has_run_verification) =
                        verification::has_run_verification(response).await?;
                    if has_run_verification {
                        return Ok(response);
                    }
                    first_response.get_or_insert(response);
                }
                Ok(response) => return Ok(response),
                Err(ForwardError::NotSent(cause)) => {
                    may_have_missed_verifier |=
                        is_verification && heartbeat.seen_ms_ago <= HEARTBEAT_TIMEOUT_MS;
                    connection_errors.push_str(&format!("; {name} at {address}: {cause}"));
                }
                Err(ForwardError::Sent(cause)) => {
                    return Err(AdminError::new(
                        StatusCode::BAD_GATEWAY,
                        "BadGateway",
                        format!(
                            "the worker ({name}) received the request but did not respond ({cause}): check \
                             whether it took effect before you repeat it"
                        ),
                    ));
                }
            }
        }
        if let Some(response) = first_response.filter(|_| !may_have_missed_verifier) {
            return Ok(response);
        }
        let cause = if connection_errors.is_empty() {
            "; no worker is registered, so start one".to_owned()
        } else {
            connection_errors
        };
        let problem = match may_have_missed_verifier {
            true => "a worker that may have begun a verification can't be reached",
            false => "this request needs a worker, and none can be reached",
        };
        Err(AdminError::unavailable(format!("{problem}{cause}")))
    }
}

/// Returns the name of the lease whose holder must handle the request, if there is one.
fn lease_of(choice: WorkerChoice, (own_region, first): (&Region, &Region)) -> Option<String> {
    let region = Some(own_region).filter(|own_region| *own_region != first);
    match choice {
        WorkerChoice::Notifier => Some(Notifier::NAME.to_owned()),
        WorkerChoice::Repairer => Some(Leases::regional_name(MOVE_LEASE, region)),
        WorkerChoice::Any | WorkerChoice::All | WorkerChoice::Verifier => None,
    }
}

fn signed_ms(head: &Parts) -> Option<u64> {
    let date = head.headers.get("x-amz-date")?.to_str().ok()?;
    Some(AmzDate::parse(date)?.unix_secs() * 1000)
}

/// Sorts the workers in the order in which they are tried. Live workers come first, then the others
/// by their last heartbeat. Among the live workers, `preferred` comes first, then those of this
/// region. Among equals, a worker whose clock would refuse a signature from `signed_ms` comes last.
fn workers(
    mut processes: Vec<ProcessHeartbeat>,
    (own, first): (&Region, &Region),
    preferred: Option<&str>,
    signed_ms: Option<u64>,
) -> Vec<ProcessHeartbeat> {
    processes.retain(|it| it.process.role == ProcessRole::Worker);
    processes.sort_by_key(|it| {
        let stale_heartbeat_age_ms =
            (it.seen_ms_ago > HEARTBEAT_TIMEOUT_MS).then_some(it.seen_ms_ago);
        let is_in_other_region = it.process.region.as_ref().unwrap_or(first) != own;
        let is_not_preferred = preferred != Some(it.process.name.as_str());
        let times = clock_ms(it).zip(signed_ms);
        let would_refuse =
            times.is_some_and(|(own, signed)| own.abs_diff(signed) > MAX_SIGNATURE_SKEW_MS);
        (
            stale_heartbeat_age_ms,
            is_not_preferred,
            is_in_other_region,
            would_refuse,
            it.process.id,
        )
    });
    processes
}

/// Forwards a request. An HTTPS listener is verified by its peer certificate.
async fn forward(
    https: &Https,
    address: &str,
    head: &Parts,
    body: Bytes,
) -> Result<Response<Body>, ForwardError> {
    let wire = address.starts_with("https:").then(|| https.peer_wire());
    send_over(wire.flatten(), address, head, body).await
}

#[boxed]
impl AdminService for GatewayFront {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let id = request.extensions().get().copied();
        let id = id.unwrap_or_else(RequestId::generate);
        let (mut head, body) = request.into_parts();
        match self.dispatch(head.clone(), body).await {
            Ok(mut response) => {
                let no_store = HeaderValue::from_static("no-store");
                response.headers_mut().insert(CACHE_CONTROL, no_store);
                response
            }
            Err(error) => {
                tracing::info!(request_id = %id, code = error.code, "admin request refused: {}", error.message);
                let response = error.response(id).map(Body::new);
                // Audit the request here, because it may not have reached a worker that would. The
                // response is already an error, so a failure of the audit log is ignored.
                if let Ok(entry) = self.audit().begin(AuditService::Admin, &mut head, id) {
                    audit_request(entry.trail(), &head);
                    error.audit(entry.trail());
                    entry
                        .finish(response.status(), response.headers())
                        .await
                        .ok();
                }
                with_common_headers(response, id)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_metadata::cluster::ClusterProcess;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn workers_are_tried_in_a_stable_order_while_live() {
        let heartbeat = |id: u128, role, seen_ms_ago| ProcessHeartbeat {
            process: ClusterProcess {
                id: Uuid::from_u128(id),
                role,
                name: format!("w{id}"),
                version: String::new(),
                admin_address: String::new(),
                accepts_peer_tls: false,
                region: (id == 3).then(|| Region::parse("west").unwrap()),
                reaches: Vec::new(),
                audit_failure: None,
                kms_failure: None,
                provider_failures: Vec::new(),
                slow_database: None,
                service: Default::default(),
                https: None,
                storage: Default::default(),
                master_keys: None,
            },
            seen_ms_ago,
        };
        let order_preferring = |preferred, ages: [u64; 4], is_west: bool| {
            let all = (1..).zip(ages);
            let mut all: Vec<_> = all
                .map(|(id, age)| heartbeat(id, ProcessRole::Worker, age))
                .collect();
            all.push(heartbeat(0, ProcessRole::Gateway, 0));
            let first = Region::parse("east").unwrap();
            let own = if is_west {
                Region::parse("west").unwrap()
            } else {
                first.clone()
            };
            let ids = workers(all, (&own, &first), preferred, None).into_iter();
            ids.map(|it| it.process.id.as_u128()).collect::<Vec<_>>()
        };
        assert_eq!(order_preferring(Some("w3"), [0; 4], false), [3, 1, 2, 4]);
        assert_eq!(
            order_preferring(Some("w1"), [50_000, 0, 0, 0], false),
            [2, 4, 3, 1]
        );
        let order = |ages, is_west| order_preferring(None, ages, is_west);
        assert_eq!(order([4000, 100, 3000, 20], false), [1, 2, 4, 3]);
        assert_eq!(order([4000, 100, 3000, 20], true), [3, 1, 2, 4]);
        assert_eq!(order([100_000, 4999, 50_000, 0], false), [2, 4, 3, 1]);
    }
}
