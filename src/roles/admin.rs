//! Builds the admin API from the roles of this process.
//!
//! This only connects the handlers of `holdfast_admin` with the gateway, the worker and the drives.

use std::sync::Arc;

use holdfast_admin::maintenance::backups::Backups;
use holdfast_admin::maintenance::verification::LiveVerification;
use holdfast_admin::metrics::Sources;
use holdfast_admin::regions::lag_history::LagHistory;
use holdfast_admin::status::forecast::SpaceHistory;
use holdfast_admin::storage::nodes::NodeSet;
use holdfast_admin::{Admin, AdminFacts, Catalog, PolicyCache, findings};
use holdfast_admin_api::ADMIN_SERVICE;
use holdfast_workers::healing::verify::Verifier;

use super::gateway::Gateway;
use super::worker::{Worker, WorkerContext};
use super::{Cluster, Drives};

/// Builds the full admin API, for a process with a worker.
pub(super) fn api(context: &WorkerContext<'_>, worker: &Worker) -> Arc<Admin> {
    let (cluster, gateway, settings) = (context.cluster, context.gateway, context.settings);
    let fragments = Arc::clone(&context.fragments);
    let nodes = match context.drives {
        Drives::Local(_) => None,
        Drives::Remote(nodes) => Some(nodes.clone()),
    };
    let verification = Arc::new(LiveVerification::new(Verifier {
        metadata: cluster.metadata.clone(),
        blobs: gateway.blobs.clone(),
        store: Arc::clone(&fragments),
        journal: context.drives.sqlite_journal(cluster),
        clock: Arc::clone(&cluster.clock),
        region: cluster.region.clone(),
        grace_ms: crate::verify::grace_ms(&settings.worker),
        is_live: true,
        wait_budget: Verifier::DEFAULT_WAIT_BUDGET,
    }));
    let admin = Arc::new(Admin {
        findings: findings::Sources::start(&fragments, &settings.worker),
        space_history: SpaceHistory::start(&fragments),
        lag_history: LagHistory::start(&cluster.metadata, nodes.clone()),
        catalog: catalog(cluster.facts(settings), cluster, gateway),
        drives: fragments,
        risk: worker.integrity.risk.clone(),
        marks: worker.integrity.marks.clone(),
        maintenance_control: Arc::clone(&worker.maintenance_control),
        nodes: nodes.map(|store| {
            Arc::new(NodeSet {
                metadata: cluster.metadata.clone(),
                store,
                cluster: cluster.id,
                region: cluster.region.clone(),
                first_region: cluster.first_region.clone(),
                maintenance_control: Arc::clone(&worker.maintenance_control),
            })
        }),
        links: gateway.links.clone(),
        backups: Backups {
            metadata: cluster.metadata.clone(),
            cluster: cluster.id,
            verification: Arc::clone(&verification),
            gateway: gateway.operations.clone(),
            clock: Arc::clone(&cluster.clock),
            maintenance_control: Arc::clone(&worker.maintenance_control),
        },
        verification,
        master_keys: Arc::clone(&cluster.master_keys),
        webhooks: worker.webhooks.clone(),
        policies: PolicyCache::start(cluster.metadata.clone()),
        metrics: Sources {
            gateway: gateway.metrics.clone(),
            blobs: gateway.blobs.clone(),
            rebalance: worker.placement.rebalance.clone(),
            spread: worker.spread.clone(),
            reencode: worker.placement.reencode.clone(),
            inventory: worker.integrity.inventory.clone(),
            lifecycle: worker.lifecycle.clone(),
            samples: worker.integrity.samples.clone(),
            parity: worker.integrity.parity.clone(),
            lag: Default::default(),
            tables: Default::default(),
        },
    });
    admin.report_free_space_to_imports();
    admin
}

/// Builds the part of the admin API that needs no worker, only the metadata and the gateway.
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
