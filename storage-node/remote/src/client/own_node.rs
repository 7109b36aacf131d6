//! Reads and writes the drives of a node in the same process, without the network.
//!
//! The node is still polled over the network, which authenticates both sides. A poll returns the
//! node's *session id*, a random number chosen at each start. This process polls the node's address
//! as the metadata records it. It uses the drives directly only while the last poll returned the
//! session id of its own node. So a machine that is a clone, was removed or had its certificate
//! revoked cannot use even its own drives. Each direct read and write still passes the node's
//! checks against outdated databases and former lease holders.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_storage_node::LocalStore;
use holdfast_types::{DriveId, FragmentId, FragmentWriter, StoreError};
use http::Method;

use super::link::Link;
use super::zones::Zone;
use super::{RemoteStore, add_generation_header};
use crate::server::NodeApi;

impl RemoteStore {
    /// Sets the node that runs in this process.
    pub fn set_own_node(&self, node: Weak<NodeApi>) {
        *self.shared.own_node.write() = node;
    }

    /// Returns the node's store, if `link` leads to the node in this process. Fails if the node
    /// rejects the request.
    pub(super) async fn own_store(
        &self,
        link: &Link,
        method: Method,
        drive: DriveId,
        id: &FragmentId,
    ) -> Result<Option<Arc<LocalStore>>, StoreError> {
        let node = self.shared.own_node.read().upgrade();
        let Some(node) = node.filter(|node| link.reaches_session(node.session())) else {
            return Ok(None);
        };
        let generation = self.generation.filter(|_| method == Method::PUT);
        let head = link.head(method, |headers| add_generation_header(generation, headers));
        let store = node.admit(drive, Some(id), &head).await;
        store
            .map(Some)
            .map_err(|failure| failure.into_store_error(drive, id))
    }
}

/// Counts a direct write as traffic to the node's zone.
pub(super) struct CountedWriter {
    pub(super) writer: Box<dyn FragmentWriter>,
    pub(super) zone: Arc<Zone>,
}

#[boxed]
impl FragmentWriter for CountedWriter {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        self.zone.count_written(block.len());
        self.writer.write_block(block).await
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        self.writer.commit().await
    }
}
