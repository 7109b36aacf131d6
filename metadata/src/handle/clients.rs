//! Handles that work for clients, whose load must not hold up the process's own work.

use tokio_util::sync::CancellationToken;

use super::Metadata;
use crate::engine::requester::Requester;

impl Metadata {
    /// A handle that uses only the clients' share of PostgreSQL's connections. Dropping the future of one of its commands
    /// rolls that command back, unless its commit has begun.
    #[must_use]
    pub fn for_clients(&self) -> Self {
        Self {
            requester: Requester::Clients,
            ..self.clone()
        }
    }

    /// Ties a handle from [`Self::for_clients`] to one request: once `left` is cancelled, commands whose commit has not
    /// begun fail with `Abandoned`. Other handles are unaffected.
    #[must_use]
    pub fn for_request(&self, left: CancellationToken) -> Self {
        Self {
            requester: self.requester.for_request(left),
            ..self.clone()
        }
    }
}
