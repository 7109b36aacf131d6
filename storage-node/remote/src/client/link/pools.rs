//! The connections to one node, in a pool for each kind of request.
//!
//! hyper grows a connection's read buffer to 400 KiB and keeps it while the connection is idle. A thousand slow clients
//! need hundreds of connections, so only long reads get such buffers.

use std::time::Duration;

use holdfast_net::client::{Connector, QueuedConnector};
use hyper_util::client::legacy::{Builder, Client};

use crate::client::sent::Sent;

pub(super) type Pool = Client<QueuedConnector, Sent>;

/// See the module.
pub(super) struct Pools {
    /// Behind a burst of new connections a healthy node would seem silent.
    health: Pool,
    long_reads: Pool,
    others: Pool,
}

impl Pools {
    pub(super) fn new(connector: &Connector) -> Self {
        let connector = || QueuedConnector::from(connector.clone());
        Self {
            health: builder(MAX_IDLE).build(connector()),
            long_reads: builder(MAX_IDLE_LONG_READS).build(connector()),
            others: builder(MAX_IDLE)
                .http1_max_buf_size(SMALL_BUFFER_BYTES)
                .build(connector()),
        }
    }

    pub(super) fn for_path(&self, path: &str) -> Pool {
        let blocks = path.rsplit_once("&count=").map(|(_, count)| count);
        match blocks {
            Some(count) if count != "1" => self.long_reads.clone(),
            _ if path.ends_with("/node") => self.health.clone(),
            _ => self.others.clone(),
        }
    }
}

fn builder(max_idle: usize) -> Builder {
    let mut builder = holdfast_net::client::pool();
    builder
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(max_idle);
    builder
}

/// Shorter than the node's own timeout for idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_IDLE: usize = 128;
const MAX_IDLE_LONG_READS: usize = 32;
/// One TLS record. hyper's buffer can reach several times this size.
const SMALL_BUFFER_BYTES: usize = 16 << 10;
