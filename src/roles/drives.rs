//! The drives on which a process stores fragments: its own, or those of a cluster's storage nodes.
//!
//! The *journal* is the continuous backup of the metadata on those drives. SQLite and PostgreSQL
//! each have their own kind.

use std::sync::Arc;

use holdfast_admin::storage::drives::{DriveHost, NodeDrives};
use holdfast_remote::{LocalSpool, RemoteStore};
use holdfast_types::spool::Spool;
use holdfast_types::{FileStore, FragmentStore, JournalStore};
use holdfast_workers::{Copier, CopyHelper, NodeWatch, SafePoints, Workers};

use super::Cluster;
use super::storage_node::StorageNode;
use super::worker::WorkerContext;
use crate::start::journal;

/// Where the drives are.
#[derive(Clone, Copy)]
pub(crate) enum Drives<'a> {
    /// In this process, for `holdfast serve`.
    Local(&'a StorageNode),
    /// On the storage nodes of all regions, in a cluster.
    Remote(&'a RemoteStore),
}

impl Drives<'_> {
    /// Returns the drives of all regions, for the gateway. Blocks that it reads from another region
    /// are cached on its own region's nodes (the *spool*).
    pub(super) fn store_for_all_regions(self, cluster: &Cluster) -> Arc<dyn FragmentStore> {
        match self {
            Self::Local(node) => node.fragments(),
            Self::Remote(nodes) => Arc::new(nodes.with_spool_in(cluster.region.clone())),
        }
    }

    /// Returns the spool in which the readers of a cache bucket share the blocks of its source.
    pub(super) fn spool(self, cluster: &Cluster) -> Arc<dyn Spool> {
        match self {
            Self::Local(node) => {
                let file_systems = Arc::clone(&node.file_systems);
                Arc::new(LocalSpool::new(node.fragments(), file_systems))
            }
            Self::Remote(nodes) => nodes.spool_in(cluster.region.clone()),
        }
    }

    /// Returns the drives of this process's region, which its worker maintains.
    pub(super) fn store_for_region(self, cluster: &Cluster) -> Arc<dyn FragmentStore> {
        match self {
            Self::Local(node) => node.fragments(),
            Self::Remote(nodes) => Arc::new(nodes.in_region(cluster.region.clone())),
        }
    }

    /// Returns the files of the PostgreSQL journal on the region's drives.
    pub(super) fn postgres_journal(self, cluster: &Cluster) -> Arc<dyn JournalStore> {
        match self {
            Self::Local(node) => node.journal_files(),
            Self::Remote(nodes) => nodes.in_region(cluster.region.clone()).journal(),
        }
    }

    /// Returns a function that lists each drive's files of the SQLite journal. With PostgreSQL the
    /// list is empty.
    pub(super) fn sqlite_journal(
        self,
        cluster: &Cluster,
    ) -> Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync> {
        match self {
            Self::Local(node) => journal::file_stores_in_use(&node.store, &cluster.metadata),
            Self::Remote(_) => Arc::new(Vec::new),
        }
    }

    /// Starts the background workers that only this kind of drives needs. Returns the interface
    /// through which drives are added and removed at run time.
    pub(super) fn start_host(
        self,
        context: &WorkerContext<'_>,
        workers: &Workers,
    ) -> Arc<dyn DriveHost> {
        let (cluster, blobs) = (context.cluster, &context.gateway.blobs);
        let store = match self {
            Self::Local(node) => {
                return node.host(
                    cluster,
                    &context.settings.store,
                    context.data_folder,
                    workers,
                );
            }
            Self::Remote(nodes) => nodes.in_region(cluster.region.clone()),
        };
        let metadata = &cluster.metadata;
        workers.start(NodeWatch::new(metadata.clone(), store.clone(), workers));
        workers.start(CopyHelper::new(metadata.clone(), blobs, workers));
        workers.start(SafePoints::new(metadata.clone(), blobs.clone()));
        workers.start(Copier::new(metadata.clone(), blobs.clone()));
        Arc::new(NodeDrives {
            metadata: metadata.clone(),
            store,
            cluster: cluster.id,
        })
    }
}
