//! Requests whose response combines the responses of many processes: traffic, traces and the search
//! for an audit event.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use holdfast_admin_api::api::{FindAuditEvent, GetTraffic, TraceRequests};
use holdfast_admin_api::audit::{FoundEventView, TraceView};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::endpoint::route::Route;
use holdfast_admin_api::status::traffic::TrafficView;
use holdfast_metadata::cluster::ProcessRole;
use http::request::Parts;
use http::{Request, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{GatewayFront, forward};
use crate::http::error::AdminError;
use crate::http::origin::add_forwarded_header;
use crate::http::peer::HEARTBEAT_TIMEOUT_MS;
use crate::http::response::json;
use crate::http::route::Reply;
use crate::settings::https::Https;
use crate::status::cluster::successors::without_replaced;

/// Timeout for traffic and traces, which must not wait for a hung process.
pub(super) const LIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for an audit search, which reads the end of a file.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of one process's response. An event with 5,000 keys fits.
const MAX_VIEW_LEN: usize = 8 << 20;

const GATEWAYS: &[ProcessRole] = &[ProcessRole::Gateway];
const ALL: &[ProcessRole] = &[ProcessRole::Gateway, ProcessRole::Worker];

impl GatewayFront {
    /// Returns the combined response, or `None` if the route is not one that combines responses.
    pub(super) async fn gather_from_peers(
        &self,
        route: &Route,
        head: &Parts,
    ) -> Option<Reply<Response<Body>>> {
        Some(match route.action {
            GetTraffic::ACTION => {
                self.gather(head, (GATEWAYS, LIVE_TIMEOUT), TrafficView::add)
                    .await
            }
            TraceRequests::ACTION => self.gather(head, (ALL, LIVE_TIMEOUT), TraceView::add).await,
            FindAuditEvent::ACTION => {
                self.gather(head, (ALL, SEARCH_TIMEOUT), FoundEventView::add)
                    .await
            }
            _ => return None,
        })
    }

    /// Handles the request locally, which authorizes it, and then queries the other processes.
    /// `add` gets `None` for each process that fails.
    async fn gather<V: Serialize + DeserializeOwned>(
        &self,
        head: &Parts,
        (roles, timeout): (&[ProcessRole], Duration),
        add: fn(&mut V, Option<V>),
    ) -> Reply<Response<Body>> {
        let local_response = self
            .catalog
            .handle(Request::from_parts(head.clone(), Body::empty()))
            .await;
        if !local_response.status().is_success() {
            return Ok(local_response);
        }
        let local_response = view_of(local_response).await;
        let mut combined = local_response
            .ok_or_else(|| AdminError::internal("this gateway's response can't be read"))?;
        let mut head = head.clone();
        add_forwarded_header(&self.metadata, &self.facts.root_access_key, &mut head).await?;
        let (addresses, skipped) = self.other_listeners(roles).await?;
        (0..skipped).for_each(|_| add(&mut combined, None));
        let views = addresses.iter().map(|address| async {
            let view = view_from(&self.facts.https, address, &head);
            tokio::time::timeout(timeout, view).await.ok()?
        });
        for view in futures::future::join_all(views).await {
            add(&mut combined, view);
        }
        Ok(json(StatusCode::OK, &combined).map(Body::new))
    }

    /// Returns the admin listeners of the other processes, and the number of processes that count
    /// as missing without being queried. A process with two roles has two rows but one listener.
    async fn other_listeners(&self, roles: &[ProcessRole]) -> Reply<(Vec<String>, usize)> {
        let local_ids = [self.id, self.worker.as_ref().map(|it| it.id)];
        let rows = self.metadata.processes().await?;
        let mut others = without_replaced(&rows);
        // For the traffic view, also query gateways whose heartbeats have stopped, because an
        // operator is looking for their errors. Traces and searches skip such processes, so that
        // they don't wait for them.
        others.retain(|it| {
            roles.contains(&it.process.role)
                && (it.seen_ms_ago <= HEARTBEAT_TIMEOUT_MS || roles == GATEWAYS)
                && !local_ids.contains(&Some(it.process.id))
        });
        // Don't contact a process whose last heartbeat predates this process. After a restore into
        // another cluster, such rows have the addresses of the original cluster.
        let running_ms = self.facts.began.elapsed().as_millis() as u64;
        let (recent, old): (Vec<_>, Vec<_>) = others
            .into_iter()
            .partition(|it| it.seen_ms_ago <= running_ms.max(HEARTBEAT_TIMEOUT_MS));
        let listeners = recent
            .iter()
            .map(|it| (&it.process.name, it.process.peer_url()));
        let listeners = BTreeSet::from_iter(listeners).into_iter();
        Ok((listeners.map(|it| it.1).collect(), old.len()))
    }
}

/// Sends a request without a body to another process. Returns `None` if it fails in any way.
pub(super) async fn view_from<V: DeserializeOwned>(
    https: &Https,
    address: &str,
    head: &Parts,
) -> Option<V> {
    view_of(forward(https, address, head, Bytes::new()).await.ok()?).await
}

pub(super) async fn view_of<V: DeserializeOwned>(response: Response<Body>) -> Option<V> {
    let body = response
        .status()
        .is_success()
        .then(|| response.into_body())?;
    serde_json::from_slice(&to_bytes(body, MAX_VIEW_LEN).await.ok()?).ok()
}
