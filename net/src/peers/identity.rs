//! This process among its peers.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_recursion::async_recursion as boxed;
use http::request::Parts;
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::certificate::{CertificateError, PeerCertificate};
use super::credentials::Expiry;
use super::refusals::{Cause, Refusals};
use super::replays::Replays;
use super::secret::Secrets;
use super::signature::{self, Stamp};
use super::tls::TlsProof;
use super::{NotAdmitted, Peer, PeerError, PeerFiles, PeerRole, PeersConfig};
use crate::server::Tls;
use crate::server::client_address;
use crate::wire::{TlsError, Wire};

/// This process among its peers: proves it to others, and judges who asks. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PeerIdentity(Arc<Identity>, Expiry);

#[derive(Debug)]
struct Identity {
    proof: Proof,
    refusals: Refusals,
}

#[derive(Debug)]
enum Proof {
    Tls(Arc<TlsProof>),
    Secret(SecretProof),
    /// None, so only this machine is served.
    Loopback,
}

struct SecretProof {
    me: Peer,
    file: PathBuf,
    held: RwLock<Held>,
    replays: Mutex<Replays>,
}

/// What the file held when it was last good.
struct Held {
    secrets: Arc<Secrets>,
    content: [u8; 32],
}

impl PeerIdentity {
    /// Reads what proves this process.
    ///
    /// # Errors
    /// If it is not there, or is not this process's.
    pub fn load(config: &PeersConfig, me: Peer) -> Result<Self, PeerError> {
        let me = Peer::new(me.role, me.name)?;
        Ok(Self::of(match config {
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
        let pem = match std::fs::read_to_string(&path) {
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

    /// For tests and trials on one machine: proves nothing, and admits whoever is on this machine.
    #[must_use]
    pub fn loopback_only() -> Self {
        Self::of(Proof::Loopback)
    }

    fn of(proof: Proof) -> Self {
        let refusals = Refusals::default();
        Self(Arc::new(Identity { proof, refusals }), Expiry::Enforced)
    }

    /// The same identity, whose [`wire`](Self::wire) also accepts a node with an expired certificate.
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

    /// What the listener for peers speaks; `None` for plain HTTP.
    #[must_use]
    pub fn server_tls(&self) -> Option<Tls> {
        match &self.0.proof {
            Proof::Tls(proof) => Some(proof.server_tls()),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Finds out which gateway or worker sent a request that came in. A signature is good once: ask
    /// once for each request, before anything else is done with it.
    ///
    /// # Errors
    /// If it was nobody who may. The reason is logged here.
    pub fn admit(&self, head: &Parts) -> Result<Peer, NotAdmitted> {
        let client = head.extensions.get::<SocketAddr>().copied();
        let judged = match &self.0.proof {
            Proof::Tls(proof) => proof.admit(head),
            Proof::Secret(proof) => proof.admit(head),
            Proof::Loopback => admit_loopback(client_address(head)),
        };
        let admitted = judged.and_then(|peer| match peer.role {
            PeerRole::Gateway | PeerRole::Worker => Ok(peer),
            PeerRole::Node => Err(Cause::Role(peer)),
        });
        admitted.map_err(|cause| {
            self.0.refusals.log(&cause, client);
            NotAdmitted
        })
    }

    /// How the node `node` is reached at `host`.
    ///
    /// # Errors
    /// If `host` can't be in a certificate.
    pub fn wire(&self, host: &str, node: &str) -> Result<Wire, TlsError> {
        match &self.0.proof {
            Proof::Tls(proof) => proof.wire(host, Some(node), self.1),
            Proof::Secret(_) | Proof::Loopback => Ok(Wire::Plain),
        }
    }

    /// Mutual TLS to the admin listener of a gateway or worker. `None` without a peer certificate.
    #[must_use]
    pub fn admin_wire(&self) -> Option<Wire> {
        match &self.0.proof {
            Proof::Tls(proof) => proof
                .wire(super::PEER_SERVER_NAME, None, Expiry::Enforced)
                .ok(),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Rises when certificates, authorities or revocations change. Connections that were made under an
    /// older one finish their request and are not used again: they may be with a node that is revoked,
    /// or show it a certificate that ends.
    #[must_use]
    pub fn generation(&self) -> u64 {
        match &self.0.proof {
            Proof::Tls(proof) => proof.generation(),
            Proof::Secret(_) | Proof::Loopback => 0,
        }
    }

    /// In how many seconds this process's certificate ends, for the metrics; 0 when it has ended, `None`
    /// where it needs none.
    #[must_use]
    pub fn certificate_seconds_left(&self) -> Option<u64> {
        match &self.0.proof {
            Proof::Tls(proof) => Some(proof.own().left(now_ms() as i64 / 1000).as_secs()),
            Proof::Secret(_) | Proof::Loopback => None,
        }
    }

    /// Signs a request to the node `node`, where signatures prove it. To be done last, and again for
    /// each attempt: `content-length`, if there is a body, and all `holdfast-` headers are covered.
    pub fn sign(&self, head: &mut Parts, node: &str) {
        if let Proof::Secret(proof) = &self.0.proof {
            proof.sign(head, node);
        }
    }

    /// Looks at the files again and again, and takes what is new in them. Does not end.
    #[boxed]
    pub async fn watch(self) {
        let mut ticks = interval(LOOK_AGAIN);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last_error, mut warned) = (None, None);
        loop {
            ticks.tick().await;
            let identity = self.clone();
            let Ok(found) = tokio::task::spawn_blocking(move || identity.reload()).await else {
                continue;
            };
            let error = found.err().map(|error| error.to_string());
            if let Some(error) = &error
                && last_error.as_ref() != Some(error)
            {
                warn!(%error, "keeping the previous peer credentials");
            }
            last_error = error;
            if warned.is_none_or(|at: Instant| at.elapsed() >= WARN_AGAIN) && self.warn_of_end() {
                warned = Some(Instant::now());
            }
        }
    }

    /// Says so if the certificate should have been renewed by now.
    fn warn_of_end(&self) -> bool {
        let status = self.certificate_status();
        let Some(own) = status.filter(|it| it.seconds_left < it.lifetime_seconds / 6) else {
            return false;
        };
        let hours_left = own.seconds_left / 3600;
        warn!(peer = %own.peer, hours_left, "the peer certificate has not been renewed: see `holdfast admin status`");
        true
    }

    /// Looks at the files, and takes what is new and good in them.
    ///
    /// # Errors
    /// If what is new is not good. What was there before stays in use.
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
        let held = Held::read(file, &me)?;
        Ok(Self {
            me,
            file: file.to_owned(),
            held: RwLock::new(held),
            replays: Mutex::new(Replays::since(now_ms())),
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
        // A node has nobody to ask.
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
        let found = Held::read(&self.file, &self.me)?;
        let mut held = self.held.write();
        if held.content != found.content {
            *held = found;
            info!("reloaded the peer secret");
        }
        Ok(())
    }

    fn secrets(&self) -> Arc<Secrets> {
        let held = self.held.read();
        Arc::clone(&held.secrets)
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

impl Held {
    fn read(file: &Path, me: &Peer) -> Result<Self, PeerError> {
        let text = std::fs::read_to_string(file).map_err(|source| PeerError::Unreadable {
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
            content: Sha256::digest(text.as_bytes()).into(),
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

/// How soon new files are in use.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

const WARN_AGAIN: Duration = Duration::from_secs(24 * 3600);
