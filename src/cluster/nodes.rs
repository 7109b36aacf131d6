//! The storage nodes as this process sees them.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::membership::Membership;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_net::peers::PeerIdentity;
use holdfast_remote::RemoteStore;
use holdfast_replication::nodes::refresh_members;
use holdfast_types::FragmentStore;
use tokio::task::JoinHandle;

/// See the module.
pub(super) struct Nodes {
    pub(super) store: RemoteStore,
    tasks: [JoinHandle<()>; 3],
}

impl Nodes {
    /// Looks once, so that requests find drives, and then every second. `zone`: this process's, if it has one.
    pub(super) async fn start(
        metadata: &Metadata,
        peers: PeerIdentity,
        zone: Option<String>,
    ) -> Result<Self, MetadataError> {
        let store = RemoteStore::in_zone(peers.clone(), zone);
        let mut known = Membership::default();
        refresh_members(metadata, &store, &mut known).await?;
        store.look().await;
        let (looking, reading, metadata) = (store.clone(), store.clone(), metadata.clone());
        let look = tokio::spawn(async move {
            loop {
                tokio::time::sleep(EVERY).await;
                looking.look().await;
            }
        });
        // Apart from the looks: a database that is away changes nothing about the nodes.
        let read = tokio::spawn(async move {
            loop {
                tokio::time::sleep(EVERY).await;
                if let Err(error) = refresh_members(&metadata, &reading, &mut known).await {
                    tracing::debug!("keeping the previous list of storage nodes: {error}");
                }
            }
        });
        Ok(Self {
            store,
            tasks: [look, read, tokio::spawn(peers.watch())],
        })
    }

    /// The drives as those see them who read and write fragments.
    pub(super) fn fragments(&self) -> Arc<dyn FragmentStore> {
        Arc::new(self.store.clone())
    }

    pub(super) async fn stop(self) {
        for task in self.tasks {
            task.abort();
            let _cancelled = task.await;
        }
    }
}

const EVERY: Duration = Duration::from_secs(1);
