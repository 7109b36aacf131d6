//! Renews a node's peer certificate: fetches its current chain, and sends it the renewed one. These
//! are the only two requests that are still sent to a node whose certificate has expired.

use holdfast_macros::boxed;
use holdfast_net::peers::CertificateStatus;
use tokio::time::timeout;

use super::{Link, NodeUnreachable, POLL_TIMEOUT};
use crate::client::{Member, RemoteStore};

impl RemoteStore {
    /// The state of this process's own certificate.
    pub fn certificate_status(&self) -> Option<CertificateStatus> {
        self.shared.peers.certificate_status()
    }

    /// The certificate chain of a node, as PEM.
    ///
    /// # Errors
    /// If the node does not respond, its certificate is revoked, or its release does not support
    /// renewal.
    #[boxed]
    pub async fn certificate_chain(&self, node: &Member) -> Result<String, NodeUnreachable> {
        let link = Link::new(node, &self.shared.peers.for_renewal());
        let read = timeout(POLL_TIMEOUT, link.read_json("certificate")).await;
        read.map_err(|_| link.timed_out(POLL_TIMEOUT))?
    }

    /// Gives a node its renewed chain.
    ///
    /// # Errors
    /// If the node does not respond or refuses the chain.
    #[boxed]
    pub async fn send_renewal(&self, node: &Member, chain: &str) -> Result<(), NodeUnreachable> {
        let link = Link::new(node, &self.shared.peers.for_renewal());
        let sent = timeout(POLL_TIMEOUT, link.post_json("certificate", &chain)).await;
        sent.map_err(|_| link.timed_out(POLL_TIMEOUT))?
    }
}
