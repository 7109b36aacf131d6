//! Builds the admin API from the roles of this process.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use holdfast_admin::maintenance::backups::Backups;
use holdfast_admin::maintenance::verification::LiveVerification;
use holdfast_admin::metrics::Sources;
use holdfast_admin::regions::lag_history::LagHistory;
use holdfast_admin::settings::master_keys::MasterKeys;
use holdfast_admin::status::forecast::SpaceHistory;
use holdfast_admin::storage::nodes::NodeSet;
use holdfast_admin::{Admin, AdminFacts, Catalog, MetricsReaders, PolicyCache, findings};
use holdfast_admin_api::ADMIN_SERVICE;
use holdfast_remote::RemoteStore;
use holdfast_types::{FileStore, FragmentStore};
use holdfast_workers::WorkerConfig;
use holdfast_workers::healing::verify::Verifier;

use super::Cluster;
use super::gateway::Gateway;
use super::worker::Worker;

/// The components that the admin API manages, and its access settings.
pub(crate) struct AdminParts<'a> {
    pub(crate) cluster: &'a Cluster,
    /// The drives.
    pub(crate) fragments: Arc<dyn FragmentStore>,
    /// Each drive's file store for the metadata journal.
    pub(crate) journal: Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync>,
    /// The storage nodes, in a cluster.
    pub(crate) nodes: Option<RemoteStore>,
    pub(crate) gateway: &'a Gateway,
    pub(crate) worker: &'a Worker,
    pub(crate) worker_config: &'a WorkerConfig,
    pub(crate) master_keys: Arc<MasterKeys>,
    pub(crate) root_access_key: String,
    pub(crate) metrics_readers: MetricsReaders,
}

impl AdminParts<'_> {
    /// Builds the admin API.
    pub(crate) fn api(self) -> Arc<Admin> {
        let Self {
            cluster,
            fragments,
            gateway,
            worker,
            ..
        } = self;
        let verification = Arc::new(LiveVerification::new(Verifier {
            metadata: cluster.metadata.clone(),
            blobs: gateway.blobs.clone(),
            store: Arc::clone(&fragments),
            journal: self.journal,
            clock: Arc::clone(&cluster.clock),
            region: cluster.region.clone(),
            grace_ms: crate::verify::grace_ms(self.worker_config),
            is_live: true,
            patience: Verifier::PATIENCE,
        }));
        let facts = AdminFacts {
            version: env!("CARGO_PKG_VERSION"),
            cluster: cluster.id,
            first_region: cluster.first_region.clone(),
            region: cluster.region.clone(),
            layout: cluster.layout,
            root_access_key: self.root_access_key,
            metrics_readers: self.metrics_readers,
            https: cluster.https.clone(),
            requests: cluster.requests.clone(),
            began: Instant::now(),
            began_at: SystemTime::now(),
        };
        let admin = Arc::new(Admin {
            findings: findings::Sources::start(&fragments, self.worker_config),
            space_history: SpaceHistory::start(&fragments),
            lag_history: LagHistory::start(&cluster.metadata, self.nodes.clone()),
            catalog: catalog(facts, cluster, gateway),
            drives: fragments,
            risk: worker.checking.risk.clone(),
            marks: worker.checking.marks.clone(),
            upkeep: Arc::clone(&worker.upkeep),
            nodes: self.nodes.map(|store| {
                Arc::new(NodeSet {
                    metadata: cluster.metadata.clone(),
                    store,
                    cluster: cluster.id,
                    region: cluster.region.clone(),
                    first_region: cluster.first_region.clone(),
                    upkeep: Arc::clone(&worker.upkeep),
                })
            }),
            links: gateway.links.clone(),
            backups: Backups {
                metadata: cluster.metadata.clone(),
                cluster: cluster.id,
                verification: Arc::clone(&verification),
                gateway: gateway.operations.clone(),
                clock: Arc::clone(&cluster.clock),
                upkeep: Arc::clone(&worker.upkeep),
            },
            verification,
            master_keys: self.master_keys,
            webhooks: worker.webhooks.clone(),
            policies: PolicyCache::start(cluster.metadata.clone()),
            metrics: Sources {
                gateway: gateway.metrics.clone(),
                blobs: gateway.blobs.clone(),
                rebalance: worker.placing.rebalance.clone(),
                spread: worker.spread.clone(),
                reencode: worker.placing.reencode.clone(),
                inventory: worker.checking.inventory.clone(),
                lifecycle: worker.lifecycle.clone(),
                samples: worker.checking.samples.clone(),
                parity: worker.checking.parity.clone(),
                lag: Default::default(),
                tables: Default::default(),
            },
        });
        admin.report_room_to_imports();
        admin
    }
}

/// The part of the admin API that needs no worker.
pub(crate) fn catalog(facts: AdminFacts, cluster: &Cluster, gateway: &Gateway) -> Arc<Catalog> {
    Arc::new(Catalog {
        facts,
        metadata: cluster.metadata.clone(),
        operations: gateway.operations.clone(),
        rate_limits: Arc::clone(&gateway.rate_limits),
        verifier: gateway.verifier(ADMIN_SERVICE),
        traffic: Arc::clone(&gateway.traffic),
        audit: gateway.audit.clone(),
        issuers: Arc::clone(&gateway.issuers),
        kms_failure: gateway.operations.kms_failure(),
        clock: Arc::clone(&cluster.clock),
    })
}
