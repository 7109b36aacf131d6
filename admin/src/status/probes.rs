//! Handlers for `/healthz`, `/readyz` and `/metrics`: the *probes* of load balancers, orchestrators
//! and Prometheus. `http/open.rs` decides who may use them.

use bytes::Bytes;
use holdfast_admin_api::api;
use holdfast_admin_api::status::probes::{HealthView, Readiness, ReadyView};
use holdfast_metadata::Metadata;
use holdfast_net::server::Routine;
use holdfast_types::FragmentStore as _;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::Full;

use crate::findings::causes::group_by_cause;
use crate::findings::database::write_stop::{sampled_write_stop, with_write_stop};
use crate::findings::evaluate;
use crate::findings::facts::FactCollector;
use crate::http::open::UnsignedAccess;
use crate::http::response::{FullResponse, json};
use crate::http::route::{Call, IntoResponseOf, Reply, handlers};
use crate::state::Admin;
use crate::status::outcomes::RequestHealth;
use crate::status::readiness::{readiness, with_audit, with_hold};

handlers!(Admin: health, ready, metrics);

/// Builds the response to `GET /healthz`.
pub(crate) fn health_response(view: &HealthView) -> FullResponse {
    let status = match view.healthy {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    mark_routine(json(status, view))
}

/// Marks writes as not ready if they keep failing, or if PostgreSQL's state stops them. The
/// database is probed only if the request asks about writes.
pub(crate) async fn with_request_failures(
    readiness: Readiness,
    (health, metadata): (&RequestHealth, &Metadata),
    needs_writes: bool,
) -> Readiness {
    let stop = match needs_writes && readiness.writes {
        true => sampled_write_stop(&health.write_stop, metadata).await,
        false => None,
    };
    health.with_request_failures(with_write_stop(readiness, stop))
}

/// Builds the response to `GET /readyz`. With `needs_writes`, the process must also be ready
/// for writes. `fact_collector` is given if findings were requested.
pub(crate) async fn readiness_response(
    mut readiness: Readiness,
    unsigned_access: UnsignedAccess,
    needs_writes: bool,
    fact_collector: Option<FactCollector<'_>>,
) -> FullResponse {
    let mut findings = None;
    if unsigned_access == UnsignedAccess::Summary {
        readiness.reasons.clear();
    } else if let Some(fact_collector) = fact_collector {
        let facts = fact_collector.gather().await;
        findings = Some(group_by_cause(&facts, evaluate(&facts)));
    }
    let ready = readiness.reads && (readiness.writes || !needs_writes);
    let status = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    mark_routine(json(
        status,
        &ReadyView {
            ready,
            readiness,
            findings,
        },
    ))
}

/// Builds the response to `GET /metrics`.
pub(crate) fn metrics_response(page: String) -> FullResponse {
    let mut response = Response::new(Full::new(Bytes::from(page)));
    let text = HeaderValue::from_static(PROMETHEUS_TEXT);
    response.headers_mut().insert(CONTENT_TYPE, text);
    mark_routine(response)
}

/// Marks the response to a successful probe so that it is not logged. Refused probes are still
/// logged.
pub(crate) fn mark_routine(mut response: FullResponse) -> FullResponse {
    response.extensions_mut().insert(Routine);
    response
}

async fn health(_: &Admin, _: &Call<api::GetHealth>) -> Reply<FullResponse> {
    Ok(health_response(&HealthView::RUNNING))
}

/// Reports readiness for reads, and with `?writes` also for writes.
async fn ready(admin: &Admin, call: &Call<api::GetReadiness>) -> Reply<FullResponse> {
    let for_writes = call.params.writes.is_some();
    let sources = (&admin.facts.requests, &admin.metadata);
    Ok(readiness_response(
        with_request_failures(admin.readiness().await, sources, for_writes).await,
        call.unsigned_access(),
        for_writes,
        call.params
            .findings
            .is_some()
            .then(|| admin.fact_collector()),
    )
    .await)
}

async fn metrics(admin: &Admin, _: &Call<api::GetMetrics>) -> Reply<FullResponse> {
    Ok(metrics_response(admin.metrics_page().await?))
}

impl IntoResponseOf<HealthView> for FullResponse {
    fn into_response_of(self, _: StatusCode) -> FullResponse {
        self
    }
}

impl IntoResponseOf<ReadyView> for FullResponse {
    fn into_response_of(self, _: StatusCode) -> FullResponse {
        self
    }
}

impl IntoResponseOf<String> for FullResponse {
    fn into_response_of(self, _: StatusCode) -> FullResponse {
        self
    }
}

/// The content type of Prometheus' text format.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4";

impl Admin {
    /// Returns whether this process can serve reads and writes now.
    pub(crate) async fn readiness(&self) -> Readiness {
        let nodes = self.nodes.as_ref();
        let mut remote_drives = nodes.map_or_else(Vec::new, |nodes| nodes.store.drives());
        remote_drives.retain(|drive| drive.region != self.facts.region);
        let (drives, layout) = (self.drives.drives(), self.facts.layout);
        let writability = self
            .policies
            .writability(
                &self.metadata,
                layout,
                &[&drives[..], &remote_drives].concat(),
            )
            .await;
        let readiness = readiness(
            self.metadata.healthy().map_err(|error| error.to_string()),
            self.metadata
                .can_commit()
                .map_err(|error| error.to_string()),
            self.master_keys.missing(),
            self.metadata.journal_status().as_ref(),
            writability,
            &drives,
            &remote_drives,
        );
        let readiness = with_hold(readiness, self.metadata.hold());
        let mut readiness = with_audit(readiness, self.audit.failure());
        let conflicts = nodes.into_iter().flat_map(|nodes| nodes.store.conflicts());
        readiness.reasons.extend(conflicts.map(|it| it.to_string()));
        readiness
    }
}
