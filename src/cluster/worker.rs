//! The worker of a cluster process: background work and the admin API.

use std::sync::Arc;

use holdfast_admin::storage::drives::{DriveHost, NodeDrives};
use holdfast_admin::storage::nodes::NodeReadiness;
use holdfast_admin::{Admin, Api};
use holdfast_workers::{Copier, CopyHelper, NodeWatch, SafePoints};

use super::joined::Joined;
use crate::roles::admin::AdminParts;
use crate::roles::gateway::Gateway;
use crate::roles::worker::{Worker, WorkerContext};
use crate::start::Settings;

/// The background workers and the admin API of a cluster process.
pub(super) struct ClusterWorker {
    worker: Worker,
    pub(super) admin: Arc<Admin>,
}

impl ClusterWorker {
    /// Starts the background work, which reads and writes through `gateway`'s data path.
    pub(super) async fn start(
        settings: &Settings,
        joined: &Joined,
        gateway: &Gateway,
    ) -> anyhow::Result<Self> {
        let (cluster, all) = (&joined.cluster, &joined.nodes.store);
        let store = &all.in_region(cluster.region.clone());
        let ground = WorkerContext {
            cluster,
            blobs: &gateway.blobs,
            links: &gateway.links,
            fragments: Arc::new(store.clone()),
            journal_files: store.journal(),
            journal_shelves: Arc::new(Vec::new),
            data_folder: &settings.data,
            host: &|workers| {
                let metadata = cluster.metadata.clone();
                workers.start(NodeWatch::new(metadata.clone(), store.clone(), workers));
                workers.start(CopyHelper::new(metadata.clone(), &gateway.blobs, workers));
                workers.start(SafePoints::new(metadata.clone(), gateway.blobs.clone()));
                workers.start(Copier::new(metadata, gateway.blobs.clone()));
                Arc::new(NodeDrives {
                    metadata: cluster.metadata.clone(),
                    store: store.clone(),
                    cluster: cluster.id,
                }) as Arc<dyn DriveHost>
            },
            keyring: joined.master_keys.keyring(),
            marks: Some(joined.marker.marks()),
        };
        let worker = Worker::start(ground, &settings.worker).await?;
        let admin = AdminParts {
            cluster,
            fragments: Arc::new(store.clone()),
            journal: Arc::new(Vec::new),
            nodes: Some(all.clone()),
            gateway,
            worker: &worker,
            worker_config: &settings.worker,
            master_keys: Arc::clone(&joined.master_keys),
            root_access_key: joined.facts.root_access_key.clone(),
            metrics_readers: settings.metrics_readers.clone(),
        }
        .api();
        if let Some(nodes) = admin.nodes.clone() {
            worker
                .workers
                .start(NodeReadiness::new(nodes, admin.marks.clone()));
        }
        Ok(Self { worker, admin })
    }

    pub(super) fn api(&self) -> Api {
        Api::new(Arc::clone(&self.admin))
    }

    pub(super) async fn stop(self) {
        self.admin.verification.close();
        self.worker.stop().await;
    }
}
