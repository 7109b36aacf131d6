//! Authentication between the processes of a cluster.
//!
//! A *peer* is a gateway, a worker or a storage node. A process that serves peers knows which of
//! them sent each request. Nodes accept requests from gateways and workers, but never from each
//! other. A gateway or worker talks only to the node that it intended to reach.
//!
//! Peers authenticate by mutual TLS under the cluster's own certificate authority
//! ([`PeersConfig::Tls`]) or, if a service mesh terminates TLS, by signing each request with a
//! secret ([`PeersConfig::Secret`]). A process with neither serves only its own machine.
//!
//! Authorization is left to each service. Signatures do not cover bodies: a request that depends on
//! its body carries a checksum in a `holdfast-` header, which is signed.

mod authority;
mod certificate;
mod credentials;
mod identity;
mod refusals;
mod renewal;
mod replays;
mod secret;
mod signature;
#[cfg(test)]
mod tests;
mod tls;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

pub use authority::{Authority, AuthorityError, Issued};
pub use certificate::Signer;
pub use certificate::{CertificateError, PeerCertificate};
pub(crate) use certificate::{ip_addresses, validity};
pub use credentials::revocable;
pub use identity::PeerIdentity;
pub use renewal::{CertificateStatus, RenewalError};
pub use secret::{ClusterSecret, NodeKey, SecretError};
pub(crate) use tls::{ClientCertificates, PEER_SERVER_NAME};

use crate::server;

/// The role of a process in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PeerRole {
    /// Serves S3.
    Gateway,
    /// Repairs, moves and deletes in the background.
    Worker,
    /// Stores fragments.
    Node,
}

impl PeerRole {
    /// Returns the role's name as it appears in certificates and signatures.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Gateway => "gateway",
            Self::Worker => "worker",
            Self::Node => "node",
        }
    }
}

/// One process of a cluster: `gateway/g1`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Peer {
    /// The process's role.
    pub role: PeerRole,
    /// The process's name. For a node, this is the node name.
    pub name: String,
}

impl Peer {
    /// Creates a peer whose name is valid in a certificate, a header and a file name.
    ///
    /// # Errors
    /// If the name is not 1 to 63 letters, digits, `-`, `_` and `.`, beginning with a letter or
    /// digit.
    pub fn new(role: PeerRole, name: impl Into<String>) -> Result<Self, PeerNameError> {
        let name = name.into();
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let has_valid_start = name
            .bytes()
            .next()
            .is_some_and(|it| it.is_ascii_alphanumeric());
        if has_valid_start && name.len() <= MAX_NAME_LEN && name.bytes().all(is_allowed) {
            Ok(Self { role, name })
        } else {
            Err(PeerNameError)
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role.as_str(), self.name)
    }
}

impl FromStr for Peer {
    type Err = PeerNameError;

    fn from_str(text: &str) -> Result<Self, PeerNameError> {
        let (role, name) = text.split_once('/').ok_or(PeerNameError)?;
        let roles = [PeerRole::Gateway, PeerRole::Worker, PeerRole::Node];
        let role = roles.into_iter().find(|it| it.as_str() == role);
        Self::new(role.ok_or(PeerNameError)?, name)
    }
}

/// The error for an invalid process name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a process name has 1 to 63 letters, digits, `-`, `_` and `.`, and begins with a letter or \
     digit"
)]
pub struct PeerNameError;

/// The configured method by which this process authenticates to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeersConfig {
    /// A certificate.
    Tls(PeerFiles),
    /// A signature on each request.
    Secret {
        /// The cluster's secret for gateways and workers, the node's own key for a node. Both are made
        /// by `holdfast admin certs`.
        file: PathBuf,
    },
}

/// Paths of the files that `holdfast admin certs` created for a process. All but `revoked` are PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerFiles {
    /// The process's certificate.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The trusted certificate authorities: one, or two during a rotation.
    pub authority: PathBuf,
    /// The revocation list. Each line is a peer (`node/n1`) or the serial number of a certificate.
    pub revoked: Option<PathBuf>,
}

impl PeerFiles {
    /// Returns the standard paths in a folder that `holdfast admin certs` created.
    pub fn in_folder(folder: &Path) -> Self {
        Self {
            cert: folder.join("cert.pem"),
            key: folder.join("key.pem"),
            authority: folder.join("authority.pem"),
            revoked: Some(folder.join("revoked")),
        }
    }

    /// Returns the path of the optional *renewer* file: the certificate and key with which a worker
    /// extends the certificates of other processes.
    pub fn renewer(&self) -> PathBuf {
        self.cert.with_file_name("renewer.pem")
    }
}

/// Why this process can't authenticate itself or verify its peers.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The process's name is invalid.
    #[error(transparent)]
    Name(#[from] PeerNameError),
    /// A file can't be read.
    #[error("can't read {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A secret is invalid, or is not meant for this process.
    #[error("{}: {source}", path.display())]
    Secret {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: SecretError,
    },
    /// A certificate and its key can't be used.
    #[error(transparent)]
    Pair(#[from] server::TlsError),
    /// Peers would reject the certificate, or it belongs to another process.
    #[error("the certificate in {} can't be used: {reason}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// No certificate authority could be loaded.
    #[error("{} contains no usable CA certificate: {reason}", path.display())]
    Authority {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The revocation list has an invalid line.
    #[error("line {line} of {} is neither a peer such as node/n1 nor a serial number", path.display())]
    Revoked {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
}

/// The sender is not a peer, or its role is not accepted here. The reason is only logged, so every
/// rejected sender gets the same response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not admitted")]
pub struct NotAdmitted;

/// The limit of a DNS label. A name of this length also fits in a file name after its role.
const MAX_NAME_LEN: usize = 63;
