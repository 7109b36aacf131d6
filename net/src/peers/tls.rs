//! Mutual TLS between peers: presents this process's certificate and validates those of others.
//!
//! The server completes a handshake with any certificate whose key the client has, or with none. An
//! unknown client therefore gets an ordinary refusal and no hint. The certificate is validated on
//! each request, so that revocation and expiry also affect open connections. The client aborts the
//! handshake unless the server is the node that it intended to reach.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::request::Parts;
use parking_lot::{Mutex, RwLock};
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DistinguishedName, Error, OtherError, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::TlsConnector;
use tracing::info;
use webpki::KeyUsage;

use super::certificate::PeerCertificate;
use super::credentials::{Credentials, Expiry};
use super::refusals::Cause;
use super::{Peer, PeerError, PeerFiles, PeerRole};
use crate::server::{Tls, provider};
use crate::wire::{TlsError, Wire, server_name, verify_handshake_signatures};

/// The TLS server name at which an admin listener presents its peer certificate instead of the HTTPS certificate.
pub(crate) const PEER_SERVER_NAME: &str = "peer.holdfast.invalid";

/// The credentials of a process that authenticates with a certificate.
pub(super) struct TlsProof {
    me: Peer,
    files: PeerFiles,
    pub(super) provider: Arc<CryptoProvider>,
    credentials: RwLock<Arc<Credentials>>,
    generation: AtomicU64,
}

/// The certificates that a client presented when it connected. Each of its requests carries them as
/// an extension.
#[derive(Debug)]
pub(crate) struct ClientCertificates {
    chain: Vec<CertificateDer<'static>>,
    /// The cached result of validation, with the generation of the credentials that it used.
    validated: Mutex<Option<(u64, Peer, PeerCertificate)>>,
}

impl ClientCertificates {
    pub(crate) fn new(chain: &[CertificateDer<'static>]) -> Self {
        Self {
            chain: chain.to_vec(),
            validated: Mutex::new(None),
        }
    }
}

impl TlsProof {
    pub(super) fn load(files: &PeerFiles, me: Peer) -> Result<Self, PeerError> {
        let provider = Arc::new(provider());
        let credentials = Credentials::read(files, &me, &provider)?;
        Ok(Self {
            me,
            files: files.clone(),
            provider,
            credentials: RwLock::new(Arc::new(credentials)),
            generation: AtomicU64::new(0),
        })
    }

    pub(super) fn reload(&self) -> Result<(), PeerError> {
        let old = self.credentials();
        let (new, error) = old.reread(&self.files, &self.me, &self.provider);
        if !new.is_same_as(&old) && self.replace(&old, new) {
            info!("reloaded peer certificates, authorities and revocations");
        }
        error.map_or(Ok(()), Err)
    }

    /// Replaces the credentials `old` with `new`. Returns `false` and changes nothing if `old` is
    /// no longer current, which happens when a reload and a renewal coincide.
    pub(super) fn replace(&self, old: &Arc<Credentials>, new: Credentials) -> bool {
        let mut credentials = self.credentials.write();
        let is_current = Arc::ptr_eq(&credentials, old);
        if is_current {
            *credentials = Arc::new(new);
            self.generation.fetch_add(1, Ordering::Release);
        }
        is_current
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn own(&self) -> PeerCertificate {
        self.credentials().own.clone()
    }

    pub(super) fn server_tls(self: &Arc<Self>) -> Tls {
        let resolver = Arc::<Self>::clone(self);
        let config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .expect("ring speaks TLS 1.2 and 1.3")
            .with_client_cert_verifier(Arc::new(AnyClient))
            .with_cert_resolver(resolver);
        Tls::from_config(config)
    }

    pub(super) fn admit(&self, head: &Parts) -> Result<Peer, Cause> {
        let presented = head.extensions.get::<Arc<ClientCertificates>>();
        let presented = presented.ok_or(Cause::NoCredentials)?;
        // Read the generation before the credentials. If they change in between, the only cost is
        // another validation.
        let generation = self.generation();
        let mut validated = presented.validated.lock();
        if let Some((cached_generation, peer, certificate)) = &*validated
            && *cached_generation == generation
            && certificate.ends > UnixTime::now().as_secs() as i64
        {
            return Ok(peer.clone());
        }
        let (certificate, intermediates) =
            presented.chain.split_first().ok_or(Cause::NoCredentials)?;
        let usage = KeyUsage::client_auth();
        let credentials = self.credentials();
        let (peer, certificate) =
            credentials.validate_current(certificate, intermediates, usage, &self.provider)?;
        *validated = Some((generation, peer.clone(), certificate));
        Ok(peer)
    }

    /// Returns a TLS transport to `host` that accepts only the storage node named `node`. Without
    /// `node`, it accepts any gateway or worker.
    pub(super) fn wire(
        self: &Arc<Self>,
        host: &str,
        node: Option<&str>,
        expiry: Expiry,
    ) -> Result<Wire, TlsError> {
        let name = server_name(host)?;
        let expected = ExpectedServer {
            proof: Arc::clone(self),
            expiry,
            node: node.map(|node| Peer {
                role: PeerRole::Node,
                name: node.to_owned(),
            }),
        };
        let resolver = Arc::<Self>::clone(self);
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(expected))
            .with_client_cert_resolver(resolver);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        // A resumed session would skip validation, and connections are reused anyway.
        config.resumption = Resumption::disabled();
        Ok(Wire::Tls(TlsConnector::from(Arc::new(config)), name))
    }

    pub(super) fn credentials(&self) -> Arc<Credentials> {
        let credentials = self.credentials.read();
        Arc::clone(&credentials)
    }
}

impl ResolvesServerCert for TlsProof {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.credentials().pair))
    }
}

impl ResolvesClientCert for TlsProof {
    fn resolve(
        &self,
        _authorities: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.credentials().pair))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for TlsProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsProof")
            .field("me", &self.me)
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

/// Accepts any client certificate whose key the client has. [`TlsProof::admit`] validates it later.
#[derive(Debug)]
struct AnyClient;

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

/// Wraps a cause so that its `Debug` output is its message, because rustls reports errors with
/// `Debug`.
#[derive(thiserror::Error)]
#[error(transparent)]
struct Reason(Cause);

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Accepts the certificate of the expected server, whatever its address.
#[derive(Debug)]
struct ExpectedServer {
    proof: Arc<TlsProof>,
    /// `None` for any gateway or worker.
    node: Option<Peer>,
    expiry: Expiry,
}

impl ServerCertVerifier for ExpectedServer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let usage = match self.node {
            Some(_) => KeyUsage::server_auth(),
            // Check a gateway or worker for client usage although it is the server here, because a
            // third-party issuer may have given its certificate only that usage.
            None => KeyUsage::client_auth(),
        };
        let credentials = self.proof.credentials();
        let result = credentials
            .validate(
                certificate,
                intermediates,
                usage,
                self.expiry,
                &self.proof.provider,
            )
            .and_then(|(peer, _)| match &self.node {
                Some(node) if *node != peer => Err(Cause::OtherNode {
                    expected: node.clone(),
                    found: peer,
                }),
                None if peer.role == PeerRole::Node => Err(Cause::Role(peer)),
                _ => Ok(ServerCertVerified::assertion()),
            });
        result.map_err(|cause| CertificateError::Other(OtherError(Arc::new(Reason(cause)))).into())
    }

    verify_handshake_signatures!();
}
