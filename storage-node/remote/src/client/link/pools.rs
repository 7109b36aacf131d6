//! The connections to one node, in a pool for each kind of request.

use std::sync::Arc;
use std::time::Duration;

use holdfast_net::client::{Connector, DirectPool, QueuedConnector};
use hyper_util::client::legacy::{Builder, Client};

use crate::client::request_body::OutgoingBody;

pub(super) type Pool = Client<QueuedConnector, OutgoingBody>;

/// The connection pools for one node.
pub(super) struct Pools {
    /// A separate pool for status polls. In a shared pool a poll could queue behind a burst of new
    /// connections and time out, and a healthy node would seem unresponsive.
    health: Pool,
    pub(super) reads: Arc<DirectPool>,
    others: Pool,
}

impl Pools {
    pub(super) fn new(connector: &Connector) -> Self {
        let connector = || QueuedConnector::from(connector.clone());
        Self {
            health: builder().build(connector()),
            reads: Arc::new(DirectPool::new(connector())),
            others: builder()
                .http1_max_buf_size(SMALL_BUFFER_BYTES)
                .build(connector()),
        }
    }

    pub(super) fn for_path(&self, path: &str) -> Pool {
        let (path, _query) = path.split_once('?').unwrap_or((path, ""));
        match path.ends_with("/node") {
            true => self.health.clone(),
            false => self.others.clone(),
        }
    }
}

fn builder() -> Builder {
    let mut builder = holdfast_net::client::pool();
    builder
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(MAX_IDLE);
    builder
}

/// Shorter than the node's own timeout for idle connections.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_IDLE: usize = 128;
/// The buffer size of a connection in `others`: one TLS record. By default hyper's buffers grow to
/// 400 KiB, which is too much when slow uploads keep hundreds of connections open.
const SMALL_BUFFER_BYTES: usize = 16 << 10;
