//! The identity of this process in its cluster.
//!
//! The identity signs requests or opens TLS connections to other processes (*peers*), and
//! authenticates their requests. `Proof` is the configured authentication method: a certificate, a
//! shared secret, or none. With none, only clients on this machine are admitted.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_macros::boxed;
use holdfast_runtime::{decode_text, read_pem};
use http::request::Parts;
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::certificate::{CertificateError, PeerCertificate};
use super::credentials::Expiry;
use super::refusals::{Cause, RefusalLog};
use super::replays::ReplayCache;
use super::secret::Secrets;
use super::signature::{self, Stamp};
use super::tls::TlsProof;
use super::{NotAdmitted, Peer, PeerError, PeerFiles, PeerRole, PeersConfig};
use crate::server::Tls;
use crate::server::client_address;
use crate::wire::{TlsError, Wire};

/// Authenticates this process to its peers, and authenticates their requests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PeerIdentity(Arc<Identity>, Expiry);

#[derive(Debug)]
struct Identity {
    proof: Proof,
    refusals: RefusalLog,
}

#[derive(Debug)]
enum Proof {
    Tls(Arc<TlsProof>),
    Secret(SecretProof),
    /// No credentials, so only this machine is served.
    Loopback,
}

struct SecretProof {
    me: Peer,
    file: PathBuf,
    loaded: RwLock<LoadedSecrets>,
    replays: Mutex<ReplayCache>,
}

/// The last valid contents of the secret file.
struct LoadedSecrets {
    secrets: Arc<Secrets>,
    content_digest: [u8; 32],
}

impl PeerIdentity {
    /// Loads this process's credentials.
    ///
    /// # Errors
    /// If they are missing or invalid, or belong to another process.
    pub fn load(config: &PeersConfig, me: Peer) -> Result<Self, PeerError> {
        let me = Peer::new(me.role, me.name)?;
        Ok(Self::new(match config {
            PeersConfig::Tls(files) => Proof::Tls(Arc::new(TlsProof::load(files, me)?)),
            PeersConfig::Secret { file } => Proof::Secret(SecretProof::load(file, me)?),
        }))
    }

    /// The identity of the process that the certificate in `folder` was issued to.
    ///
    /// # Errors
    /// If the folder has no usable certificate, key or authority.
    pub fn of_folder(folder: &Path) -> Result<Self, PeerError> {
        let files = PeerFiles::in_folder(folder);
        let path = files.cert.clone();
        let pem = match read_pem(&path) {
            Ok(pem) => pem,
            Err(source) => return Err(PeerError::Unreadable { path, source }),
        };
        let me = PeerCertificate::read_pem(&pem)
            .and_then(|it| it.peer.ok_or(CertificateError::NoPeer))
            .map_err(|error| PeerError::Certificate {
                path,
                reason: error.to_string(),
            })?;
        Self::load(&PeersConfig::Tls(files), me)
    }

    /// Returns an identity without credentials, which admits any client on this machine. For tests
    /// and trials.
    pub fn loopback_only() -> Self {
        Self::new(Proof::Loopback)
    }

    fn new(proof: Proof) -> Self {
        let refusals = RefusalLog::default();
        Self(Arc::new(Identity { proof, refusals }), Expiry::Enforced)
    }

    /// Returns a clone for certificate renewal, whose [`wire`](Self::wire) also accepts a node with
    /// an expired certificate.
    #[must_use]
    pub fn for_renewal(&self) -> Self {
        Self(Arc::clone(&self.0), Expiry::Ignored)
    }

    pub(super) fn tls_proof(&self) -> Option<&TlsProof> {
        match &self.0.proof {
            Proof::Tls(proof) => Some(proof),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Returns the TLS configuration of the peer listener, or `None` for plain HTTP.
    pub fn server_tls(&self) -> Option<Tls> {
        match &self.0.proof {
            Proof::Tls(proof) => Some(proof.server_tls()),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Authenticates a request, and returns the gateway or worker that sent it. A signature is
    /// valid only once, so call this once for each request, before any other processing.
    ///
    /// # Errors
    /// If the sender is not an accepted peer. The reason is logged here.
    pub fn admit(&self, head: &Parts) -> Result<Peer, NotAdmitted> {
        let client = head.extensions.get::<SocketAddr>().copied();
        let result = match &self.0.proof {
            Proof::Tls(proof) => proof.admit(head),
            Proof::Secret(proof) => proof.admit(head),
            Proof::Loopback => admit_loopback(client_address(head)),
        };
        let admitted = result.and_then(|peer| match peer.role {
            PeerRole::Gateway | PeerRole::Worker => Ok(peer),
            PeerRole::Node => Err(Cause::Role(peer)),
        });
        admitted.map_err(|cause| {
            self.0.refusals.log(&cause, client);
            NotAdmitted
        })
    }

    /// Returns the transport for connecting to the node `node` at `host`.
    ///
    /// # Errors
    /// If `host` is not a valid TLS server name.
    pub fn wire(&self, host: &str, node: &str) -> Result<Wire, TlsError> {
        match &self.0.proof {
            Proof::Tls(proof) => proof.wire(host, Some(node), self.1),
            Proof::Secret(_) | Proof::Loopback => Ok(Wire::Plain),
        }
    }

    /// Returns a mutual TLS transport to the admin listener of a gateway or worker, or `None` if
    /// this process has no peer certificate.
    pub fn admin_wire(&self) -> Option<Wire> {
        match &self.0.proof {
            Proof::Tls(proof) => proof
                .wire(super::PEER_SERVER_NAME, None, Expiry::Enforced)
                .ok(),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Returns a counter that rises when certificates, authorities or revocations change.
    /// Connections from an older generation finish their request and are not reused: their node may
    /// have been revoked, or their client certificate may be about to expire.
    pub fn generation(&self) -> u64 {
        match &self.0.proof {
            Proof::Tls(proof) => proof.generation(),
            Proof::Secret(_) | Proof::Loopback => 0,
        }
    }

    /// Returns the seconds until this process's certificate expires, for the metrics. Returns 0 if
    /// it has expired, and `None` if the process uses no certificate.
    pub fn certificate_seconds_left(&self) -> Option<u64> {
        match &self.0.proof {
            Proof::Tls(proof) => Some(proof.own().left(now_ms() as i64 / 1000).as_secs()),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Signs a request to the node `node`, if this cluster uses signatures. Call it last, and again
    /// for each attempt: the signature covers `content-length`, if there is a body, and all
    /// `holdfast-` headers.
    pub fn sign(&self, head: &mut Parts, node: &str) {
        if let Proof::Secret(proof) = &self.0.proof {
            proof.sign(head, node);
        }
    }

    /// Reloads the credential files periodically. Never returns.
    #[boxed]
    pub async fn watch(self) {
        let mut ticks = interval(RELOAD_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last_error, mut last_warning_at) = (None, None);
        loop {
            ticks.tick().await;
            let identity = self.clone();
            let Ok(reload_result) = tokio::task::spawn_blocking(move || identity.reload()).await
            else {
                continue;
            };
            let error = reload_result.err().map(|error| error.to_string());
            if let Some(error) = &error
                && last_error.as_ref() != Some(error)
            {
                warn!(%error, "keeping the previous peer credentials");
            }
            last_error = error;
            if last_warning_at.is_none_or(|at: Instant| at.elapsed() >= WARNING_INTERVAL)
                && self.warn_of_expiry()
            {
                last_warning_at = Some(Instant::now());
            }
        }
    }

    /// Logs a warning if the certificate's renewal is overdue. Returns whether it did.
    fn warn_of_expiry(&self) -> bool {
        let status = self.certificate_status();
        let Some(own) = status.filter(|it| it.seconds_left < it.lifetime_seconds / 6) else {
            return false;
        };
        let hours_left = own.seconds_left / 3600;
        warn!(peer = %own.peer, hours_left, "the peer certificate has not been renewed: see `holdfast admin status`");
        true
    }

    /// Reloads the credential files, and applies the valid changes.
    ///
    /// # Errors
    /// If a file is invalid. Its previous contents stay in use.
    pub fn reload(&self) -> Result<(), PeerError> {
        match &self.0.proof {
            Proof::Tls(proof) => proof.reload(),
            Proof::Secret(proof) => proof.reload(),
            Proof::Loopback => Ok(()),
        }
    }
}

impl SecretProof {
    fn load(file: &Path, me: Peer) -> Result<Self, PeerError> {
        let loaded = LoadedSecrets::read(file, &me)?;
        Ok(Self {
            me,
            file: file.to_owned(),
            loaded: RwLock::new(loaded),
            replays: Mutex::new(ReplayCache::since(now_ms())),
        })
    }

    fn admit(&self, head: &Parts) -> Result<Peer, Cause> {
        let secrets = self.secrets();
        let Secrets::Node(keys) = &*secrets else {
            return Err(Cause::NoNode);
        };
        let stamp = signature::check(head, keys, &self.me.name)?;
        let mut replays = self.replays.lock();
        replays.admit(&stamp, now_ms())?;
        Ok(stamp.from)
    }

    fn sign(&self, head: &mut Parts, node: &str) {
        // Nodes send no requests, so they sign nothing.
        if let Secrets::Cluster(secrets) = &*self.secrets()
            && let Some(secret) = secrets.first()
        {
            let stamp = Stamp {
                from: self.me.clone(),
                time_ms: now_ms(),
                nonce: rand::random(),
            };
            signature::sign(head, &secret.node_key(node), node, &stamp);
        }
    }

    fn reload(&self) -> Result<(), PeerError> {
        let found = LoadedSecrets::read(&self.file, &self.me)?;
        let mut loaded = self.loaded.write();
        if loaded.content_digest != found.content_digest {
            *loaded = found;
            info!("reloaded the peer secret");
        }
        Ok(())
    }

    fn secrets(&self) -> Arc<Secrets> {
        let loaded = self.loaded.read();
        Arc::clone(&loaded.secrets)
    }
}

impl fmt::Debug for SecretProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretProof")
            .field("me", &self.me)
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

impl LoadedSecrets {
    fn read(file: &Path, me: &Peer) -> Result<Self, PeerError> {
        let text = std::fs::read(file).and_then(|bytes| decode_text(&Zeroizing::new(bytes)));
        let text = text.map_err(|source| PeerError::Unreadable {
            path: file.to_owned(),
            source,
        })?;
        let text = Zeroizing::new(text);
        let secrets = Secrets::parse_file(&text, me).map_err(|source| PeerError::Secret {
            path: file.to_owned(),
            source,
        })?;
        Ok(Self {
            secrets: Arc::new(secrets),
            content_digest: Sha256::digest(text.as_bytes()).into(),
        })
    }
}

fn admit_loopback(client: Option<IpAddr>) -> Result<Peer, Cause> {
    if client.is_some_and(|it| it.is_loopback()) {
        Ok(Peer {
            role: PeerRole::Gateway,
            name: "loopback".to_owned(),
        })
    } else {
        Err(Cause::NotLoopback)
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

/// Interval between reloads of the credential files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);
