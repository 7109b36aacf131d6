//! The storage node role of `holdfast serve`: owns and monitors the drives of this process.
//!
//! With PostgreSQL it also writes *marks*: records on the drives that name the database and its
//! progress, so that a replaced or rolled-back database is detected.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_admin::storage::drives::{DriveHost, LocalDrives};
use holdfast_storage_node::folders::{DriveLocator, FileSystems};
use holdfast_storage_node::{AsyncFileStore, FileStoreFolder, LocalMarks, LocalStore, StoreConfig};
use holdfast_types::{FragmentStore, JournalStore};
use holdfast_workers::{DriveWatch, MarkError, Marker, Marks, RunningMarker, Workers};

use super::Cluster;
use crate::start::drives::links;

/// The local drives and their monitor.
pub(crate) struct StorageNode {
    pub(crate) store: Arc<LocalStore>,
    pub(super) file_systems: Arc<FileSystems>,
    watch: DriveWatch,
    /// Writes the marks. The embedded database needs none, because its journal on the drives
    /// reveals a rollback.
    pub(crate) marker: Option<RunningMarker>,
}

impl StorageNode {
    /// Starts monitoring the drives. A drive that is missing from its recorded path is searched for
    /// in `folder`.
    pub(crate) async fn start(
        cluster: &Cluster,
        store: Arc<LocalStore>,
        folder: PathBuf,
    ) -> Result<Self, MarkError> {
        let file_systems = Arc::new(FileSystems::default());
        let watch = DriveWatch::start(
            Arc::clone(&store),
            cluster.metadata.clone(),
            DriveLocator::new(cluster.id, folder),
            Arc::clone(&file_systems),
        )
        .await;
        let mut node = Self {
            store,
            file_systems,
            watch,
            marker: None,
        };
        if !cluster.metadata.is_embedded() {
            let store = Arc::new(LocalMarks::new(Arc::clone(&node.store)));
            let marks = Marks::new(cluster.metadata.clone(), node.fragments(), store)
                .with_journal(node.journal_files());
            node.marker = Some(Marker::of_own_drives(marks).start().await?);
        }
        Ok(node)
    }

    /// Starts scrubbing the drives, and returns the interface through which drives are added and
    /// removed at run time.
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

    /// Returns the drives' files of the PostgreSQL journal.
    pub(super) fn journal_files(&self) -> Arc<dyn JournalStore> {
        let store = Arc::clone(&self.store);
        Arc::new(AsyncFileStore::Open(store, FileStoreFolder::Journal))
    }

    /// Stops monitoring the drives. They are closed when their last user is dropped. Returns an
    /// error if their marks show that they belong to another database.
    pub(crate) async fn stop(self) -> Result<(), MarkError> {
        let marker_result = match self.marker {
            Some(marker) => marker.stop().await,
            None => Ok(()),
        };
        self.watch.stop().await;
        marker_result
    }
}
