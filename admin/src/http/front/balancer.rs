//! `GET /healthz?balancer`, the health check for load balancers. A gateway fails it, and so
//! *leaves* its balancer, while another gateway of its region can serve more kinds of requests.
//!
//! Each gateway publishes a *rank* in this response: a number from 0 (it can't read) to 4 (it can
//! write, and read all objects). A gateway below the best rank queries its peers' ranks directly,
//! because its own problem may be that it can't reach the database. The queries run in the
//! background, so a check never waits.
//!
//! **At least one gateway always stays.** A gateway first withdraws its own rank, and leaves only
//! if it then still finds a higher rank. The last gateway to withdraw therefore finds none, and
//! stays.
//!
//! A gateway that no balancer checks publishes no rank. Neither does a gateway older than 0.12.0,
//! which ignores the parameter and always passes.
//!
//! A gateway also fails the check while its clock differs by ten minutes from that of most gateways
//! and workers. If no majority agrees on the time, no gateway fails for that reason.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdfast_admin_api::api::GetHealth;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::status::probes::HealthView;
use holdfast_metadata::ReadMode;
use holdfast_metadata::cluster::ProcessRole;
use holdfast_types::{Drive, FragmentStore as _, Layout};
use http::Request;
use http::request::Parts;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::GatewayFront;
use super::gather::view_from;
use crate::settings::https::Https;
use crate::status::outcomes::RequestHealth;

/// The state of a gateway's check for load balancers.
#[derive(Debug, Default)]
pub struct BalancerCheck {
    state: Mutex<State>,
    /// Set while the check fails. Balancers keep existing connections open, so the listeners must
    /// close them.
    pub has_left: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct State {
    last_check: Option<Instant>,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// The gateway passes the check but publishes no rank, because no balancer checks it or it is
    /// about to leave.
    #[default]
    Unranked,
    Ranked(u8),
    LeftBalancer,
}

impl Stage {
    const fn next(self, rank: u8, has_better_peer: bool) -> Self {
        match (self, has_better_peer) {
            (_, false) => Self::Ranked(rank),
            (Self::Ranked(_), true) => Self::Unranked,
            (Self::Unranked | Self::LeftBalancer, true) => Self::LeftBalancer,
        }
    }

    const fn rank(self) -> Option<u8> {
        match self {
            Self::Ranked(rank) => Some(rank),
            Self::Unranked | Self::LeftBalancer => None,
        }
    }
}

impl BalancerCheck {
    /// Creates a check that reports its state through `health`.
    pub fn new(health: &RequestHealth) -> Self {
        Self {
            state: Mutex::default(),
            has_left: Arc::clone(&health.has_left_balancer),
        }
    }

    pub(super) fn view(&self, head: &Parts) -> HealthView {
        let mut state = self.state.lock();
        if head.uri.query() != Some(PEER_QUERY) {
            state.last_check = Some(Instant::now());
        }
        HealthView {
            healthy: state.stage != Stage::LeftBalancer,
            rank: state.stage.rank(),
        }
    }

    fn is_in_use(&self) -> bool {
        let last_check = self.state.lock().last_check;
        last_check.is_some_and(|it| it.elapsed() < BALANCER_IDLE_TIMEOUT)
    }

    fn publish(&self, next: Stage, better_peer: Option<&str>) {
        let mut state = self.state.lock();
        self.has_left
            .store(next == Stage::LeftBalancer, Ordering::Relaxed);
        match (
            state.stage == Stage::LeftBalancer,
            next == Stage::LeftBalancer,
        ) {
            (false, true) => tracing::warn!(
                better_peer,
                "failing the load balancer's check, because another gateway can serve more: /readyz has the reasons"
            ),
            (true, false) => tracing::info!("passing the load balancer's check again"),
            _ => {}
        }
        state.stage = next;
    }
}

impl GatewayFront {
    /// Keeps the result of `/healthz?balancer` up to date, until the task is aborted.
    #[must_use]
    pub fn start_balancer_check(self: Arc<Self>) -> JoinHandle<()> {
        tokio::spawn(async move {
            let (mut peers, mut next_peer_refresh) = (Vec::new(), Instant::now());
            loop {
                sleep(INTERVAL).await;
                if !self.balancer.is_in_use() {
                    self.balancer.publish(Stage::Unranked, None);
                    continue;
                }
                if Instant::now() >= next_peer_refresh
                    && let Some(current_peers) = self.peers().await
                {
                    (peers, next_peer_refresh) = (current_peers, Instant::now() + PEERS_INTERVAL);
                }
                let rank = self.rank().await;
                let better = better_peer(&self.facts.https, &peers, rank).await;
                let next = self
                    .balancer
                    .state
                    .lock()
                    .stage
                    .next(rank, better.is_some());
                if rank == BEST_RANK && self.balancer.has_left.load(Ordering::Relaxed) {
                    self.facts.requests.clear_probes();
                }
                self.balancer.publish(next, better);
            }
        })
    }

    /// Computes this gateway's rank. Gateways of different releases compare these numbers, so their
    /// order must not change.
    async fn rank(&self) -> u8 {
        // Use `writable`, which ignores a missing standby. A missing standby delays the commits of
        // all gateways alike, so it is no reason to move clients between them.
        let (readiness, layout) = self.readiness_and_layout(self.metadata.writable()).await;
        let is_offline = |drive: &Drive| self.drives.is_on_offline_node(drive.id);
        let can_read_all = is_within_parity(&self.drives.drives(), is_offline, layout);
        // Readiness tolerates a missing database leader for the duration of a failover, but the
        // rank does not. The rank matters only if a peer ranks higher, and if a peer reaches a
        // leader, no failover is under way.
        let has_leader = self.metadata.has_leader();
        match readiness.reads && (has_leader || self.metadata.serves_local_reads()) {
            // With a wrong clock, the gateway refuses the signatures of all clients except those
            // that adjust to its time.
            true if self.facts.requests.has_wrong_clock.load(Ordering::Relaxed) => 1,
            true => 1 + u8::from(can_read_all) + 2 * u8::from(readiness.writes && has_leader),
            false => 0,
        }
    }

    /// Returns the admin listeners of other gateways in this region, or `None` without the
    /// database.
    async fn peers(&self) -> Option<Vec<String>> {
        let standby = match self.metadata.healthy() {
            Ok(()) => None,
            Err(_) => Some(self.metadata.local_view(ReadMode::Local, None).await?),
        };
        let source = standby.as_ref().map_or(&self.metadata, |it| &it.metadata);
        let rows = timeout(TIMEOUT, source.processes()).await;
        let mut rows = rows.ok()?.ok()?;
        rows.retain(|it| {
            let region = it.process.region.as_ref();
            it.may_serve()
                && it.process.role == ProcessRole::Gateway
                && Some(it.process.id) != self.id
                && *region.unwrap_or(&self.facts.first_region) == self.facts.region
        });
        // An empty list from a standby is not trusted, because a standby that is cut off soon shows
        // no recent heartbeats.
        if standby.is_some() && rows.is_empty() {
            return None;
        }
        rows.sort_by_key(|it| (Reverse(it.process.reaches.len()), it.seen_ms_ago));
        let best = rows.into_iter().take(MAX_PEERS);
        Some(best.map(|it| it.process.peer_url()).collect())
    }
}

/// Returns the first peer that responds with a higher rank.
async fn better_peer<'p>(https: &Https, peers: &'p [String], rank: u8) -> Option<&'p str> {
    if rank == BEST_RANK {
        return None;
    }
    let mut responses = FuturesUnordered::new();
    for address in peers {
        responses.push(async move { (address, timeout(TIMEOUT, rank_of(https, address)).await) });
    }
    while let Some((address, response)) = responses.next().await {
        if response.is_ok_and(|peer_rank| peer_rank > Some(rank)) {
            return Some(address.as_str());
        }
    }
    None
}

async fn rank_of(https: &Https, address: &str) -> Option<u8> {
    let target = format!("{}?{PEER_QUERY}", GetHealth::PATH);
    let (head, ()) = Request::get(target).body(()).ok()?.into_parts();
    view_from::<HealthView>(https, address, &head).await?.rank
}

/// Returns whether objects that are spread evenly over the zones and nodes can be read without the
/// offline nodes. If so, the outage must not lower the rank. Otherwise most gateways could leave
/// the balancer, and the few that still reach those nodes would get all the load.
fn is_within_parity(drives: &[Drive], is_offline: impl Fn(&Drive) -> bool, layout: Layout) -> bool {
    let mut zones: BTreeMap<&str, BTreeMap<&str, bool>> = BTreeMap::new();
    for drive in drives {
        let nodes = zones.entry(&drive.zone).or_default();
        nodes.insert(&drive.node, is_offline(drive));
    }
    let offline_fragments = zones.values().map(|nodes| {
        let in_zone = usize::from(layout.width()).div_ceil(zones.len());
        let offline_nodes = nodes.values().filter(|is_offline| **is_offline).count();
        (offline_nodes * in_zone.div_ceil(nodes.len())).min(in_zone)
    });
    offline_fragments.sum::<usize>() <= usize::from(layout.m())
}

/// The rank of a gateway that can write and can read all objects.
const BEST_RANK: u8 = 4;
/// The query that marks a request from another gateway, so that it is not counted as a balancer's
/// check.
const PEER_QUERY: &str = "balancer=peer";
const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(2);
const PEERS_INTERVAL: Duration = Duration::from_secs(15);
/// How long after its last check a balancer is assumed to use this gateway: twice the check
/// interval of cloud load balancers.
const BALANCER_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of peers to query. When a failure affects all gateways, each would otherwise
/// query all the others.
const MAX_PEERS: usize = 8;

#[cfg(test)]
mod tests;
