//! A gateway's or worker's view of the storage nodes.
//!
//! Background tasks read the list of nodes from the database, poll each node for the state of its
//! drives, and renew and save this process's certificate.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::cluster::membership::Membership;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_net::peers::PeerIdentity;
use holdfast_remote::RemoteStore;
use holdfast_types::FragmentStore;
use holdfast_workers::cluster::nodes::refresh_members;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::SavedCertificate;
use super::renewal::{self, Renewal, Requests};

/// The client for the storage nodes, and the tasks that keep its view current.
pub(super) struct Nodes {
    pub(super) store: RemoteStore,
    tasks: [AbortOnDropHandle<()>; 4],
}

impl Nodes {
    /// Polls the nodes once (`RemoteStore::look`), so that the first requests find drives, and then
    /// starts the background tasks. `zone` is this process's zone, if it has one.
    pub(super) async fn start(
        metadata: &Metadata,
        peers: PeerIdentity,
        saved: SavedCertificate,
        zone: Option<String>,
    ) -> Result<Self, MetadataError> {
        let store = RemoteStore::in_zone(peers.clone(), zone);
        let mut membership = Membership::default();
        refresh_members(metadata, &store, &mut membership).await?;
        let renewal = Renewal {
            metadata: metadata.clone(),
            peers: peers.clone(),
            store: store.clone(),
        };
        // A failure is logged by the renewal loop's first pass.
        renewal.renew_own().await.ok();
        let (requests, request_receiver) = watch::channel(Requests::new());
        let renew = AbortOnDropHandle::new(tokio::spawn(renewal.run(request_receiver)));
        store.look().await;
        let (polled_store, updated_store, metadata) =
            (store.clone(), store.clone(), metadata.clone());
        let poll = tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                polled_store.look().await;
            }
        });
        // A separate task, so that a database outage does not affect the polling of the nodes.
        let read = tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if let Err(error) =
                    refresh_members(&metadata, &updated_store, &mut membership).await
                {
                    tracing::debug!("keeping the previous list of storage nodes: {error}");
                } else {
                    requests.send_replace(renewal::requests(&membership.processes));
                }
            }
        });
        let [poll, read, save] =
            [poll, read, tokio::spawn(saved.watch())].map(AbortOnDropHandle::new);
        Ok(Self {
            store,
            tasks: [poll, read, renew, save],
        })
    }

    /// Returns the nodes' drives as a fragment store.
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

const POLL_INTERVAL: Duration = Duration::from_secs(1);
