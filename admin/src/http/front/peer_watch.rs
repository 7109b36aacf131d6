//! Watches the heartbeats of the other processes. The task compares this machine's clock with
//! theirs, and fetches the reports of gateways whose heartbeats have stopped because they can't
//! write to the database. It also records whether writes fail in the whole region, for this
//! process's readiness.
//!
//! A *report* describes which of a gateway's requests keep failing. It normally arrives with the
//! heartbeat.

use std::sync::atomic::Ordering;

use futures::future::join_all;
use holdfast_admin_api::api::GetHealth;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::{ClusterProcess, ProcessHeartbeat, ProcessRole, ServiceReport};
use holdfast_types::Region;
use http::Request;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::gather::view_from;
use crate::catalog::AdminFacts;
use crate::http::peer::HEARTBEAT_TIMEOUT_MS;
use crate::status::cluster::successors::without_replaced;
use crate::status::outcomes::clocks::skews;
use crate::status::sampled::QUERY_TIMEOUT;

/// The query of `/healthz` that returns a [`PeerReport`]. It needs no signature, because checking a
/// signature needs the database.
pub(super) const REPORT_QUERY: &str = "report=peer";
/// Maximum number of reports to fetch. When a failure affects all gateways, each would otherwise
/// query all the others.
const MAX_FETCHED: usize = 16;

#[derive(Serialize, Deserialize)]
pub(super) struct PeerReport {
    /// The id of the responding process, because another process may have taken over the address.
    pub(super) id: Option<Uuid>,
    pub(super) service: ServiceReport,
}

/// Keeps `facts.requests` up to date. Never returns.
#[boxed]
pub async fn watch_peers(facts: AdminFacts, metadata: Metadata) {
    let health = &facts.requests;
    let mut gateways: Vec<ProcessHeartbeat> = Vec::new();
    loop {
        sleep(health.probe_interval()).await;
        let rows = timeout(QUERY_TIMEOUT, metadata.processes()).await;
        let rows = rows.ok().and_then(Result::ok);
        let is_current = rows.is_some();
        if let Some(rows) = &rows {
            check_own_clock(&facts, rows, metadata.now_ms());
            gateways = other_gateways(&facts, rows.clone());
        }
        let mut requests = Vec::new();
        for row in &gateways {
            if (!is_current || row.seen_ms_ago > HEARTBEAT_TIMEOUT_MS / 2)
                && requests.len() < MAX_FETCHED
            {
                requests.push(timeout(QUERY_TIMEOUT, fetch(&facts, &row.process)));
            }
        }
        let reports = join_all(requests).await;
        *health.fetched_reports.lock() = reports.into_iter().flatten().flatten().collect();
        check_region(&facts, &rows.unwrap_or_default());
    }
}

fn check_region(facts: &AdminFacts, rows: &[ProcessHeartbeat]) {
    let direct = facts.requests.direct_reports(&facts.region);
    let reports = without_replaced(rows).into_iter().filter_map(|row| {
        let process = &row.process;
        let region = process.region.as_ref().unwrap_or(&facts.first_region);
        let heartbeat = (row.seen_ms_ago <= HEARTBEAT_TIMEOUT_MS).then_some(&process.service);
        let report = direct.get(&process.name).map(|it| &it.1).or(heartbeat);
        report.filter(|_| process.role == ProcessRole::Gateway && *region == facts.region)
    });
    facts
        .requests
        .record_gateway_reports(&Vec::from_iter(reports));
}

fn check_own_clock(facts: &AdminFacts, rows: &[ProcessHeartbeat], database_ms: u64) {
    let health = &facts.requests;
    let mut skews = skews(rows, database_ms).into_iter();
    let is_wrong = skews.any(|it| it.process.name == health.name && it.should_leave_balancer());
    if is_wrong && !health.has_wrong_clock.load(Ordering::Relaxed) {
        tracing::warn!(
            "this machine's clock is far from those of the other machines: synchronise it"
        );
    }
    health.has_wrong_clock.store(is_wrong, Ordering::Relaxed);
}

/// Returns the other gateways that sent a heartbeat while this process ran. Older rows may come
/// from a restored database, with the addresses of another cluster.
fn other_gateways(facts: &AdminFacts, mut rows: Vec<ProcessHeartbeat>) -> Vec<ProcessHeartbeat> {
    rows.retain(|it| {
        it.process.role == ProcessRole::Gateway
            && it.process.name != facts.requests.name
            && u128::from(it.seen_ms_ago) < facts.began.elapsed().as_millis()
    });
    rows.sort_by_key(|it| it.seen_ms_ago);
    rows
}

async fn fetch(
    facts: &AdminFacts,
    gateway: &ClusterProcess,
) -> Option<(String, (Region, ServiceReport))> {
    let target = format!("{}?{REPORT_QUERY}", GetHealth::PATH);
    let (head, ()) = Request::get(target).body(()).ok()?.into_parts();
    let report: PeerReport = view_from(&facts.https, &gateway.peer_url(), &head).await?;
    let region = gateway.region.as_ref().unwrap_or(&facts.first_region);
    (report.id == Some(gateway.id))
        .then(|| (gateway.name.clone(), (region.clone(), report.service)))
}
