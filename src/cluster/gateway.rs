//! The gateway role of a cluster process: the S3 listener and the front end of the admin API.
//!
//! The front end answers the admin requests that need no worker, and forwards the others to a
//! worker. A *prober* sends test requests to this gateway's own listener, and their results go into
//! the gateway's health report.

use std::sync::Arc;

use holdfast_admin::{
    AdminFacts, Api, BalancerCheck, GatewayFront, LocalWorker, PolicyCache, Prober, serve_admin,
};
use holdfast_gateway::listeners;
use holdfast_gateway::ops::DataProbe;
use holdfast_net::HttpUrl;
use holdfast_net::server::{Limits, Transport};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::announce;
use super::nodes::Nodes;
use super::server::Listeners;
use crate::config::reachable;
use crate::roles::Cluster;
use crate::roles::admin::catalog;
use crate::roles::console::Addresses;
use crate::roles::gateway::{Gateway, blobs_without_reporting};
use crate::start::Settings;

/// The components that a gateway needs to serve requests.
pub(super) struct GatewayServer<'a> {
    pub(super) settings: &'a Settings,
    pub(super) cluster: &'a Cluster,
    /// The gateway's id in the database's table of processes. `None` if the gateway started while
    /// PostgreSQL had no leader.
    pub(super) id: Option<Uuid>,
    pub(super) facts: &'a AdminFacts,
    pub(super) nodes: &'a Nodes,
    pub(super) gateway: &'a Gateway,
    /// The worker in the same process, if there is one.
    pub(super) worker: Option<LocalWorker>,
}

impl GatewayServer<'_> {
    fn prober(&self, s3_url: &str) -> Option<Prober> {
        let cluster = self.cluster;
        let listener = HttpUrl::parse(s3_url)
            .inspect_err(|error| tracing::warn!("can't probe {s3_url}: {error}"));
        let blobs = blobs_without_reporting(self.nodes.fragments());
        Some(Prober {
            health: cluster.requests.clone(),
            cluster: cluster.id,
            gateway: self.id?,
            metadata: cluster.metadata.for_clients(),
            data: DataProbe::new(&self.gateway.operations, blobs),
            listener: listener.ok()?,
            proxies: self.settings.proxies.clone(),
            shared: self.settings.s3.probe_url.clone(),
        })
    }

    /// Serves S3 and the admin listener until `stop`, and then until the requests in flight have ended.
    pub(super) async fn serve(
        self,
        s3_listener: TcpListener,
        listeners: Listeners,
        stop: &CancellationToken,
    ) {
        let (settings, cluster, gateway) = (self.settings, self.cluster, self.gateway);
        let s3_address = s3_listener.local_addr().unwrap_or(settings.listen);
        let s3_url = format!("{}://{}", listeners.scheme(), reachable(s3_address));
        if let Some(prober) = self.prober(&s3_url) {
            tokio::spawn(stop.clone().run_until_cancelled_owned(prober.run()));
        }
        let front = Arc::new(GatewayFront {
            id: self.id,
            facts: self.facts.clone(),
            metadata: cluster.metadata.clone(),
            drives: self.nodes.store.in_region(cluster.region.clone()),
            policies: PolicyCache::start(cluster.metadata.clone()),
            metrics: gateway.metrics.clone(),
            blobs: gateway.blobs.clone(),
            master_keys: Arc::clone(&cluster.master_keys),
            catalog: Api::of_catalog(catalog(self.facts.clone(), cluster, gateway)),
            worker: self.worker,
            balancer: BalancerCheck::new(&cluster.requests),
        });
        if let Some(alerts) = &listeners.alerts {
            alerts.watch_gateway(&front);
        }
        let _balancer_task = AbortOnDropHandle::new(Arc::clone(&front).start_balancer_check());
        announce(&format!(
            "Holdfast gateway serves S3 on {s3_url} (region {}), health and metrics on {}",
            cluster.region,
            listeners.admin_url()
        ));
        if settings.s3.minio_compat {
            tracing::info!(
                "MinIO compatibility is on: {}",
                settings.s3.relaxed_for_minio().join(" ")
            );
        }
        let limits = Limits {
            is_draining: Arc::clone(&front.balancer.has_left),
            ..gateway.limits(settings, listeners.limits.clone())
        };
        let transport = Transport {
            tls: listeners.https.tls(),
            proxies: settings.proxies.clone(),
        };
        let addresses = Addresses {
            s3: s3_address,
            admin: listeners.admin_address,
        };
        let (service, front) = gateway.services(front, settings, addresses, stop);
        let s3 = listeners::serve_s3(
            s3_listener,
            transport,
            service,
            limits.clone(),
            stop.clone(),
        );
        let transport = listeners.admin_transport();
        let front = listeners.https.with_peer_endpoint(front);
        let admin = serve_admin(listeners.admin, transport, front, limits, stop.clone());
        tokio::join!(s3, admin);
    }
}
