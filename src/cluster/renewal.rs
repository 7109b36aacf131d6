//! Renews the *peer certificates*, with which a cluster's processes authenticate to each other.
//!
//! A *renewer* is a signing key that workers have. A process with a renewer renews the certificates
//! of all storage nodes that the database lists. It also renews those of the gateways and workers
//! that ask for it in their heartbeat. It records each renewal in the database. Gateways and
//! workers read their new certificates from there, and nodes are sent theirs. If several workers
//! renew one certificate at once, its holder keeps the renewal that expires later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::{CertificateReport, ProcessHeartbeat};
use holdfast_net::peers::{Peer, PeerCertificate, PeerIdentity, PeerRole};
use holdfast_remote::{Member, RemoteStore};
use tokio::sync::watch;

/// Renewal requests: the name of each requesting process, such as `gateway/g1`, with its
/// certificate chain.
pub(super) type Requests = BTreeSet<(String, String)>;

/// The renewal loop of a gateway or worker.
pub(super) struct Renewal {
    pub(super) metadata: Metadata,
    pub(super) peers: PeerIdentity,
    pub(super) store: RemoteStore,
}

impl Renewal {
    /// Runs a renewal pass each time that the list of the cluster's members has been read from the
    /// database, so that it never acts on an outdated list.
    pub(super) async fn run(self, mut requests: watch::Receiver<Requests>) {
        let mut logged = BTreeMap::new();
        while requests.changed().await.is_ok() {
            let pending = requests.borrow_and_update().clone();
            let failures = self.pass(pending).await;
            for (peer, cause) in &failures {
                if logged.get(peer) != Some(cause) {
                    tracing::warn!("can't renew the certificate of {peer}: {cause}");
                }
            }
            logged = failures;
        }
    }

    /// Renews all certificates that are due. Returns the error for each process whose renewal
    /// failed.
    async fn pass(&self, requests: Requests) -> BTreeMap<String, String> {
        let Some(own) = self.peers.certificate_status() else {
            return BTreeMap::new();
        };
        // Renew this process's certificate first, because nodes reject requests with an expired
        // one.
        let mut results = vec![(own.peer.to_string(), self.renew_own().await)];
        if own.has_renewer {
            for (peer, chain) in requests {
                let result = self.renew_process(&peer, &chain).await;
                results.push((peer, result));
            }
            let mut nodes = Vec::new();
            for (node, view) in self.store.nodes() {
                // Also try the offline nodes, because a node with an expired certificate appears
                // offline.
                if view.ok().is_none_or(|view| view.wants_renewal) {
                    nodes.push(async move {
                        (format!("node/{}", node.name), self.renew_node(&node).await)
                    });
                }
            }
            results.extend(join_all(nodes).await);
        }
        let results = results.into_iter();
        results
            .filter_map(|(peer, result)| Some((peer, format!("{:#}", result.err()?))))
            .collect()
    }

    /// Renews this process's certificate if it is due, or fetches another worker's renewal of it.
    pub(super) async fn renew_own(&self) -> anyhow::Result<()> {
        let due = self
            .peers
            .certificate_status()
            .filter(|it| it.wants_renewal);
        let Some(own) = due else {
            return Ok(());
        };
        let chain = self.peers.certificate_chain().context("no certificate")?;
        let renewed = if own.has_renewer {
            Some(self.renew(&own.peer, &chain).await?)
        } else {
            self.metadata.setting(&renewal_setting_key(&chain)?).await?
        };
        if let Some(renewed) = renewed {
            self.peers.accept_renewal(&renewed)?;
        }
        Ok(())
    }

    async fn renew_process(&self, peer: &str, chain: &str) -> anyhow::Result<()> {
        let peer: Peer = peer.parse()?;
        anyhow::ensure!(peer.role != PeerRole::Node, "it is not a gateway or worker");
        self.renew(&peer, chain).await.map(drop)
    }

    async fn renew_node(&self, node: &Member) -> anyhow::Result<()> {
        // An unreachable node is no renewal failure. `holdfast admin status` reports it.
        let Ok(chain) = self.store.certificate_chain(node).await else {
            return Ok(());
        };
        let peer = Peer::new(PeerRole::Node, &node.name)?;
        let renewed = self.renew(&peer, &chain).await?;
        if renewed != chain {
            self.store.send_renewal(node, &renewed).await?;
        }
        Ok(())
    }

    /// Renews a certificate and records the result in the database. If a process has lost its
    /// renewed certificate, the recorded one is used, even if the original expired too long ago to
    /// be renewed.
    async fn renew(&self, peer: &Peer, chain: &str) -> anyhow::Result<String> {
        let name = renewal_setting_key(chain)?;
        let recorded = self.metadata.setting(&name).await?;
        let renewed = self.peers.renew(peer, chain, recorded.as_deref())?;
        if renewed != chain && recorded.as_ref() != Some(&renewed) {
            self.metadata.put_setting(&name, &renewed).await?;
            tracing::info!("renewed the certificate of {peer}");
        }
        Ok(renewed)
    }
}

fn renewal_setting_key(chain: &str) -> anyhow::Result<String> {
    let serial = PeerCertificate::read_pem(chain)?.serial;
    Ok(format!("renewed-certificate/{serial}"))
}

/// Returns the certificate's state for this process's heartbeat.
pub(super) fn report(peers: &PeerIdentity) -> Option<CertificateReport> {
    let own = peers.certificate_status()?;
    let is_waiting = own.wants_renewal && !own.has_renewer;
    Some(CertificateReport {
        peer: own.peer.to_string(),
        seconds_left: own.seconds_left,
        lifetime_seconds: own.lifetime_seconds,
        has_renewer: own.has_renewer,
        renewal_request: peers.certificate_chain().filter(|_| is_waiting),
    })
}

pub(super) fn requests(processes: &[ProcessHeartbeat]) -> Requests {
    let running = processes.iter().filter(|it| it.may_serve());
    let reports = running.filter_map(|it| it.process.storage.certificate.clone());
    reports
        .filter_map(|it| Some((it.peer, it.renewal_request?)))
        .collect()
}

pub(super) fn is_expired(peers: &PeerIdentity) -> bool {
    peers.certificate_seconds_left() == Some(0)
}

/// Delays the start of a process with an expired certificate, whose first requests would fail.
/// Returns whether the certificate was renewed in time. If not, the process starts anyway, so that
/// its status can name the cause.
pub(super) async fn wait_while_expired(peers: &PeerIdentity) -> bool {
    tracing::warn!("the peer certificate has expired: waiting for a worker to renew it");
    let renewed = async {
        while is_expired(peers) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(START_DEADLINE, renewed).await.is_ok()
}

/// Long enough for several renewal passes of a worker.
const START_DEADLINE: Duration = Duration::from_secs(10);
