//! The storage nodes as this process sees them.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::membership::Membership;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_net::peers::PeerIdentity;
use holdfast_remote::RemoteStore;
use holdfast_replication::nodes::refresh_members;
use holdfast_types::FragmentStore;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::SavedCertificate;
use super::renewal::{self, Renewal, Requests};

/// See the module.
pub(super) struct Nodes {
    pub(super) store: RemoteStore,
    tasks: [AbortOnDropHandle<()>; 4],
}

impl Nodes {
    /// Looks once, so that requests find drives, and then every second. `zone`: this process's, if it has one.
    pub(super) async fn start(
        metadata: &Metadata,
        peers: PeerIdentity,
        saved: SavedCertificate,
        zone: Option<String>,
    ) -> Result<Self, MetadataError> {
        let store = RemoteStore::in_zone(peers.clone(), zone);
        let mut known = Membership::default();
        refresh_members(metadata, &store, &mut known).await?;
        let renewal = Renewal {
            metadata: metadata.clone(),
            peers: peers.clone(),
            store: store.clone(),
        };
        // Its first pass logs a failure.
        renewal.renew_own().await.ok();
        let (requests, requested) = watch::channel(Requests::new());
        let renew = AbortOnDropHandle::new(tokio::spawn(renewal.run(requested)));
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
                } else {
                    requests.send_replace(renewal::requests(&known.processes));
                }
            }
        });
        let [look, read, save] =
            [look, read, tokio::spawn(saved.watch())].map(AbortOnDropHandle::new);
        Ok(Self {
            store,
            tasks: [look, read, renew, save],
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
