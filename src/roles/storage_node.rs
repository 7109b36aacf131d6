//! The storage node role: owns and monitors the drives of this process.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_admin::storage::drives::{DriveHost, LocalDrives};
use holdfast_storage_node::folders::{DriveLocator, FileSystems};
use holdfast_storage_node::{LocalStore, StoreConfig};
use holdfast_types::FragmentStore;
use holdfast_workers::{DriveWatch, Workers};

use super::Cluster;
use crate::start::drives::links;

/// The local drives and their monitor.
pub(crate) struct StorageNode {
    pub(crate) store: Arc<LocalStore>,
    file_systems: Arc<FileSystems>,
    watch: DriveWatch,
}

impl StorageNode {
    /// Starts monitoring the drives. A drive that is missing from its recorded path is searched for
    /// in `folder`.
    pub(crate) async fn start(cluster: &Cluster, store: Arc<LocalStore>, folder: PathBuf) -> Self {
        let file_systems = Arc::new(FileSystems::default());
        let watch = DriveWatch::start(
            Arc::clone(&store),
            cluster.metadata.clone(),
            DriveLocator::new(cluster.id, folder),
            Arc::clone(&file_systems),
        )
        .await;
        Self {
            store,
            file_systems,
            watch,
        }
    }

    /// Starts scrubbing the drives, and returns the host through which drives are added and removed
    /// at run time.
    pub(crate) fn host(
        &self,
        cluster: &Cluster,
        config: &StoreConfig,
        data: &Path,
        workers: &Workers,
    ) -> Arc<dyn DriveHost> {
        let local = LocalDrives {
            metadata: cluster.metadata.clone(),
            store: Arc::clone(&self.store),
            workers: workers.clone(),
            file_systems: Arc::clone(&self.file_systems),
            clock: Arc::clone(&cluster.clock),
            cluster: cluster.id,
            region: cluster.region.clone(),
            zone: config.zone.clone(),
            node: config.node.clone(),
            data: data.to_owned(),
            link: links::add_drive,
            scrubs: HashMap::new().into(),
        };
        for drive in self.store.drives() {
            local.start_scrub(drive.id);
        }
        Arc::new(local)
    }

    /// Returns the drives as a fragment store.
    pub(crate) fn fragments(&self) -> Arc<dyn FragmentStore> {
        Arc::clone(&self.store) as _
    }

    /// Stops monitoring the drives. They are closed when their last user is dropped.
    pub(crate) async fn stop(self) {
        self.watch.stop().await;
    }
}
