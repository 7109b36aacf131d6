//! `[peers]`: how the processes of a cluster authenticate to each other.
//!
//! A *peer* is a gateway, worker or storage node. It proves its identity with a certificate or with
//! a shared secret. The folder of a `cluster run` machine has two identities: its node's and its
//! gateway's.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_net::peers::{
    Peer, PeerCertificate, PeerFiles, PeerIdentity, PeerNameError, PeerRole,
    PeersConfig as PeerCredentials,
};
use holdfast_runtime::read_pem;
use serde::Deserialize;

use super::Config;
use crate::cluster::SavedCertificate;
use crate::host;

/// `[peers]`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct PeersConfig {
    /// The folder that `holdfast admin certs` created for this process.
    pub(crate) certs: Option<PathBuf>,
    /// The secret file that `holdfast admin certs` created, for clusters in which a service mesh
    /// provides TLS.
    pub(crate) secret: Option<PathBuf>,
}

impl PeersConfig {
    /// Loads the identity of a gateway or worker, named as in its certificate. With a machine's
    /// folder, both roles use the identity of that machine's gateway.
    pub(crate) fn client_identity(&self, role: PeerRole) -> anyhow::Result<PeerIdentity> {
        let Some(configured) = self.credentials()? else {
            return Ok(PeerIdentity::loopback_only());
        };
        let (credentials, role) = match machine_gateway(&configured) {
            Some(gateway) => (gateway, PeerRole::Gateway),
            None => (configured, role),
        };
        let peer = match certified_peer(&credentials)? {
            Some(peer) => Peer::new(role, peer.name)?,
            None => peer_from_host_name(role)?,
        };
        Ok(PeerIdentity::load(&credentials, peer)?)
    }

    /// Loads the identity of the gateway or worker that uses this configuration, for commands that
    /// contact nodes on its behalf.
    pub(crate) fn configured_client_identity(&self) -> anyhow::Result<PeerIdentity> {
        let credentials = self.credentials()?;
        let certified_peer = credentials
            .as_ref()
            .map(certified_peer)
            .transpose()?
            .flatten();
        self.client_identity(certified_peer.map_or(PeerRole::Worker, |peer| peer.role))
    }

    /// Loads the identity of the storage node `name`, which serves on `listener`. Without
    /// credentials it may serve only on loopback.
    pub(crate) fn node(&self, name: &str, listener: SocketAddr) -> anyhow::Result<PeerIdentity> {
        match self.credentials()? {
            Some(credentials) => Ok(PeerIdentity::load(
                &credentials,
                Peer::new(PeerRole::Node, name)?,
            )?),
            None if listener.ip().is_loopback() => Ok(PeerIdentity::loopback_only()),
            None => bail!(
                "a storage node that listens on {listener} needs certificates: create them with \
                 `holdfast admin certs` and set [peers] certs, or listen on 127.0.0.1"
            ),
        }
    }

    /// Fails if the folder belongs to a single process, because `cluster run` needs the folder of
    /// the machine `name`.
    pub(crate) fn require_machine(&self, name: &str) -> anyhow::Result<()> {
        let Some(credentials) = self.credentials()? else {
            return Ok(());
        };
        let (node_file, gateway) = match &credentials {
            PeerCredentials::Tls(files) => (&files.cert, MACHINE_GATEWAY_CERT),
            PeerCredentials::Secret { file } => (file, MACHINE_GATEWAY_SECRET),
        };
        // A missing or unreadable folder is reported later, when it is loaded.
        if node_file.exists() && machine_gateway(&credentials).is_none() {
            bail!(
                "{} is missing: `holdfast cluster run` needs a machine's folder. Create one with \
                 `holdfast admin certs machine {name}` and copy it here",
                node_file.with_file_name(gateway).display()
            );
        }
        Ok(())
    }

    fn credentials(&self) -> anyhow::Result<Option<PeerCredentials>> {
        Ok(match (&self.certs, &self.secret) {
            (Some(_), Some(_)) => bail!("peers.certs and peers.secret are both set: remove one"),
            (Some(folder), None) => Some(PeerCredentials::Tls(PeerFiles::in_folder(folder))),
            (None, Some(file)) => Some(PeerCredentials::Secret { file: file.clone() }),
            (None, None) => None,
        })
    }
}

impl Config {
    /// Loads into `peers` the renewed certificate that a server on this machine has saved. This is
    /// for commands that run on the server's machine and use its identity. Fails if the certificate
    /// has expired and no valid renewal is found.
    pub(crate) fn with_saved_renewal(&self, peers: PeerIdentity) -> anyhow::Result<PeerIdentity> {
        let data = std::env::var_os("HOLDFAST_DATA").filter(|it| !it.is_empty());
        let data = data.map_or_else(|| self.cluster.data.clone(), PathBuf::from);
        SavedCertificate::load(&peers, Some(&data), &self.storage_node.drives);
        if let Some(certificate) = peers.certificate_status().filter(|it| it.seconds_left == 0) {
            bail!(
                "the certificate of {} has expired, and there is no valid renewal in {} or on the drives. Start \
                 the process so that a worker renews it, or run `holdfast admin certs renew` where the \
                 authority's key is",
                certificate.peer,
                data.display()
            );
        }
        Ok(peers)
    }
}

/// Returns the paths of the gateway's files in a machine's certificate folder. The usual file names
/// there belong to the machine's storage node.
pub(crate) fn machine_gateway_files(folder: &Path) -> PeerFiles {
    PeerFiles {
        cert: folder.join(MACHINE_GATEWAY_CERT),
        key: folder.join("gateway-key.pem"),
        ..PeerFiles::in_folder(folder)
    }
}

const MACHINE_GATEWAY_CERT: &str = "gateway-cert.pem";
/// The file with the cluster's secret in a machine's certificate folder. The usual name, `secret`,
/// is taken by the storage node's key.
pub(crate) const MACHINE_GATEWAY_SECRET: &str = "gateway-secret";

/// If the given credentials are in a machine's folder, returns the gateway's credentials from that
/// folder.
fn machine_gateway(node_credentials: &PeerCredentials) -> Option<PeerCredentials> {
    match node_credentials {
        PeerCredentials::Tls(files) => {
            let files = machine_gateway_files(files.cert.parent()?);
            files.cert.exists().then_some(PeerCredentials::Tls(files))
        }
        PeerCredentials::Secret { file } => {
            let file = file.with_file_name(MACHINE_GATEWAY_SECRET);
            file.exists().then_some(PeerCredentials::Secret { file })
        }
    }
}

/// Names a process without a certificate after its host and process id. Nodes log this name when
/// they reject it.
fn peer_from_host_name(role: PeerRole) -> Result<Peer, PeerNameError> {
    let pid = std::process::id();
    let host = host::name().unwrap_or_default();
    // A host name may be too long for a peer name.
    Peer::new(role, format!("{host}-{pid}")).or_else(|_| Peer::new(role, format!("process-{pid}")))
}

/// Returns the peer that the certificate names, or `None` if there is no certificate or it names no
/// peer.
fn certified_peer(credentials: &PeerCredentials) -> anyhow::Result<Option<Peer>> {
    let PeerCredentials::Tls(files) = credentials else {
        return Ok(None);
    };
    let pem =
        read_pem(&files.cert).with_context(|| format!("can't read {}", files.cert.display()))?;
    let certificate =
        PeerCertificate::read_pem(&pem).with_context(|| files.cert.display().to_string())?;
    Ok(certificate.peer)
}
