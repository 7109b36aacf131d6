//! HTTPS with one certificate and key (a *pair*) from two PEM files, reloaded without closing
//! connections.
//!
//! Every handshake uses a matching certificate and key. A new pair is used only after both files
//! have been read and found to match, so a half-written or wrong file leaves the old pair in use,
//! with a warning. Open connections keep their pair. The files are compared by content, because
//! renewal tools swap symlinks, preserve modification times or write twice.
//!
//! If the key file also holds the issuer's certificate and key, the pair is renewed in memory
//! whenever half of its lifetime is over. This is also checked at startup.

mod pair;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_runtime::read_pem;
use parking_lot::{Mutex, RwLock};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{Acceptor, ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CipherSuite, InconsistentKeys, NamedGroup, ServerConfig};
use sha2::{Digest, Sha256};
use tokio::time::{MissedTickBehavior, interval};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{info, warn};

pub use self::pair::{Replacement, TlsPair};
use crate::peers::{AuthorityError, PEER_SERVER_NAME, PeerIdentity};
use crate::wire::{Stream, unsupported_certificate};

/// Where a certificate and its key are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate followed by its intermediates, as PEM.
    pub cert: PathBuf,
    /// The certificate's private key, as PEM: PKCS #8, PKCS #1 or SEC1, not encrypted.
    pub key: PathBuf,
}

/// Why a pair can't be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file can't be read.
    #[error("can't read {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file holds no certificate or no key.
    #[error("{} holds no usable {what}: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// The kind of item that was expected.
        what: &'static str,
        /// The cause.
        reason: String,
    },
    /// The key does not match the certificate.
    #[error("the key in {} does not belong to the certificate in {}", key.display(), cert.display())]
    Mismatch {
        /// The certificate's file.
        cert: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// The issuer in the key's file can't sign.
    #[error("can't renew the HTTPS certificate: {0}")]
    Renewal(#[from] AuthorityError),
    /// The TLS library rejects the settings.
    #[error("can't set up TLS: {0}")]
    Setup(#[from] rustls::Error),
}

/// A listener's HTTPS configuration. Cheap to clone; clones share the pair.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ServerConfig>,
    /// For clients that prefer P-384 to the groups of `config`.
    with_p384: Option<Arc<ServerConfig>>,
    /// Further certificates, for clients that request a name which the main one does not cover.
    by_name: Arc<[Self]>,
    /// For clients that request [`PEER_SERVER_NAME`].
    for_peers: Option<Arc<ServerConfig>>,
    /// `None` if `config` has its own certificate resolver.
    reloadable: Option<Arc<ReloadablePair>>,
    /// Whether the listener also serves clients that send no handshake.
    pub(super) is_optional: bool,
}

/// The result of checking the files for a new pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reloaded {
    /// The files have not changed since the last check.
    Unchanged,
    /// New connections get the new pair.
    Replaced,
}

impl Tls {
    /// Loads a pair from its files.
    ///
    /// # Errors
    /// If the files can't be read, or the key does not match the certificate.
    pub fn load(files: TlsFiles) -> Result<Self, TlsError> {
        let contents = Contents::read(&files)?;
        let (digest, pair) = (contents.digest(), TlsPair::new(&contents, &files)?);
        let reloadable = Arc::new(ReloadablePair {
            files,
            replacement: RwLock::new(None),
            pair: RwLock::new(Arc::new(pair)),
            last_digest: Mutex::new(digest),
        });
        reloadable.renew();
        let config = |provider| {
            let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(Arc::<ReloadablePair>::clone(&reloadable));
            // OpenSSL's clients put AES-256 first. Override their order to get the faster AES-128,
            // if this processor accelerates AES.
            config.ignore_client_order = has_aes_instructions();
            config.alpn_protocols = ALPN.iter().map(|name| name.to_vec()).collect();
            Ok::<_, TlsError>(config)
        };
        let with_p384 = CryptoProvider {
            kx_groups: crate::wire::crypto_provider().kx_groups,
            ..provider()
        };
        let (config, with_p384) = (config(provider())?, config(with_p384)?);
        Ok(Self {
            with_p384: Some(Arc::new(with_p384)),
            reloadable: Some(reloadable),
            ..Self::from_config(config)
        })
    }

    /// Adds further certificates, each served for its own host names (SNI). An unusable one is
    /// skipped with a warning.
    #[must_use]
    pub fn with_more(mut self, pairs: Vec<TlsFiles>) -> Self {
        let loaded = pairs.into_iter().flat_map(|files| {
            Self::load(files).inspect_err(|error| warn!("ignoring a TLS certificate: {error}"))
        });
        self.by_name = loaded.collect();
        self
    }

    /// Wraps a configuration that resolves its own certificates.
    pub(crate) fn from_config(config: ServerConfig) -> Self {
        Self {
            config: Arc::new(config),
            with_p384: None,
            by_name: Arc::default(),
            for_peers: None,
            reloadable: None,
            is_optional: false,
        }
    }

    /// Returns the TLS configuration for an admin listener that serves plain HTTP. The listener
    /// then also accepts TLS from the cluster's own processes ([`PeerIdentity::admin_wire`]) on the
    /// same port. `None` if `peers` has no certificate.
    pub fn beside_plain(peers: &PeerIdentity) -> Option<Self> {
        Some(Self {
            is_optional: true,
            ..peers.server_tls()?
        })
    }

    /// Reads the files, and switches to their pair if it is new and valid.
    ///
    /// # Errors
    /// If the new pair can't be used. The old pair stays in use, and the same contents are reported
    /// only once.
    pub fn reload(&self) -> Result<Reloaded, TlsError> {
        for other in self.by_name.iter() {
            match other.reload() {
                // Don't log an unreadable file, because that would repeat every few seconds.
                Ok(_) | Err(TlsError::Unreadable { .. }) => {}
                Err(error) => warn!(%error, "keeping the previous TLS certificate"),
            }
        }
        let reloadable = self.reloadable.as_ref();
        let reloaded = reloadable.map_or(Ok(Reloaded::Unchanged), |reloadable| reloadable.reload());
        reloadable.inspect(|reloadable| reloadable.renew());
        reloaded
    }

    /// Reloads the files periodically and logs the results. Never returns.
    #[boxed]
    pub async fn watch(self) {
        let mut ticks = interval(RELOAD_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut unreadable = false;
        loop {
            ticks.tick().await;
            let tls = self.clone();
            let Ok(reload_result) = tokio::task::spawn_blocking(move || tls.reload()).await else {
                continue;
            };
            let was_unreadable = unreadable;
            unreadable = matches!(reload_result, Err(TlsError::Unreadable { .. }));
            match reload_result {
                Ok(Reloaded::Unchanged) => {}
                Ok(Reloaded::Replaced) if self.is_replaced() => warn!(
                    "ignoring the changed TLS files: the certificate of the last `holdfast admin https set` overrides them"
                ),
                Ok(Reloaded::Replaced) => info!("reloaded the TLS certificate for new connections"),
                Err(_) if unreadable && was_unreadable => {}
                Err(error) => warn!(%error, "keeping the previous TLS certificate"),
            }
        }
    }

    /// Also accepts the connections of [`PeerIdentity::admin_wire`], if `peers` has a certificate.
    #[must_use]
    pub fn with_peers(mut self, peers: &PeerIdentity) -> Self {
        self.for_peers = peers.server_tls().map(|it| it.config);
        self
    }

    /// The pair that new connections get.
    pub fn served(&self) -> Option<Arc<TlsPair>> {
        Some(self.reloadable.as_ref()?.served())
    }

    fn is_replaced(&self) -> bool {
        let both = self.served().zip(self.replacement());
        both.is_some_and(|(served, it)| Arc::ptr_eq(&served, &it.pair))
    }

    /// Returns the operator's override of the configured files, as most recently passed to
    /// [`Self::replace`].
    pub fn replacement(&self) -> Option<Replacement> {
        self.reloadable.as_ref()?.replacement()
    }

    /// Serves `replacement` instead of the pair in the files. The files take over again when the
    /// replacement expires, or when they hold a certificate that was issued after the replacement
    /// was set.
    pub fn replace(&self, replacement: Replacement) {
        if let Some(reloadable) = &self.reloadable {
            *reloadable.replacement.write() = Some(replacement);
        }
    }

    pub(super) async fn accept<S: Stream>(&self, socket: S) -> io::Result<TlsStream<S>> {
        // Boxed, so that plain connections don't pay for its size.
        Box::pin(async move {
            let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            let config = Arc::clone(self.config_for(&start.client_hello()));
            start.into_stream(config).await
        })
        .await
    }

    fn config_for(&self, hello: &ClientHello<'_>) -> &Arc<ServerConfig> {
        let name = hello.server_name();
        if let (Some(PEER_SERVER_NAME), Some(for_peers)) = (name, &self.for_peers) {
            return for_peers;
        }
        let covers =
            |tls: &Self| (tls.served().zip(name)).is_some_and(|(it, name)| it.covers(name));
        let other = self.by_name.iter().find(|it| covers(it) && !covers(self));
        let tls = other.unwrap_or(self);
        // A client sends a key share only for its first group, and any other choice costs a round
        // trip. So use P-384 if the client prefers it.
        let mut offered = hello.named_groups().unwrap_or_default().iter();
        let first = offered.find(|it| FAST_GROUPS.contains(it) || **it == NamedGroup::secp384r1);
        match (first, &tls.with_p384) {
            (Some(NamedGroup::secp384r1), Some(with_p384)) => with_p384,
            _ => &tls.config,
        }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("reloadable", &self.reloadable)
            .finish_non_exhaustive()
    }
}

/// The pair in use, with the state for reloading it.
struct ReloadablePair {
    files: TlsFiles,
    pair: RwLock<Arc<TlsPair>>,
    replacement: RwLock<Option<Replacement>>,
    /// The digest of both files at the last check.
    last_digest: Mutex<ContentDigest>,
}

pub(crate) type ContentDigest = [u8; 32];

impl ReloadablePair {
    fn replacement(&self) -> Option<Replacement> {
        self.replacement.read().clone()
    }

    fn served(&self) -> Arc<TlsPair> {
        let files = self.pair.read();
        match self.replacement() {
            Some(it) if it.overrides(&files, now_ms()) => it.pair,
            _ => Arc::clone(&files),
        }
    }

    /// Renews the pair if that is due. After a failure the old pair stays, and the status reports
    /// its expiry.
    fn renew(&self) {
        let pair = Arc::clone(&self.pair.read());
        match pair.renewed(now_ms()) {
            Ok(Some(renewed)) => *self.pair.write() = Arc::new(renewed),
            Ok(None) => {}
            Err(error) => warn!("{error}"),
        }
    }

    fn reload(&self) -> Result<Reloaded, TlsError> {
        let contents = Contents::read(&self.files)?;
        let digest = contents.digest();
        {
            let mut last_digest = self.last_digest.lock();
            if *last_digest == digest {
                return Ok(Reloaded::Unchanged);
            }
            *last_digest = digest;
        }
        let pair = TlsPair::new(&contents, &self.files)?;
        let pair = pair.renewed(now_ms())?.unwrap_or(pair);
        *self.pair.write() = Arc::new(pair);
        Ok(Reloaded::Replaced)
    }
}

impl ResolvesServerCert for ReloadablePair {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.served().certified))
    }
}

impl fmt::Debug for ReloadablePair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloadablePair")
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

fn now_ms() -> u64 {
    UnixTime::now().as_secs() * 1000
}

/// Prefers AES-128, as S3 does: every byte passes through the cipher, and it has 10 rounds where AES-256 has 14.
pub(crate) fn provider() -> CryptoProvider {
    const PREFERRED_SUITES: [CipherSuite; 3] = [
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ];
    let mut provider = crate::wire::crypto_provider();
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|it| !PREFERRED_SUITES.contains(&it.suite()));
    // Leave out the slow P-384, because rustls would choose it whenever both sides have it,
    // whatever their order.
    let groups = &mut provider.kx_groups;
    groups.retain(|it| FAST_GROUPS.contains(&it.name()));
    provider
}

pub(super) fn has_aes_instructions() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

pub(crate) fn read_pair(
    files: &TlsFiles,
    provider: &CryptoProvider,
) -> Result<(ContentDigest, CertifiedKey), TlsError> {
    let contents = Contents::read(files)?;
    Ok((contents.digest(), contents.pair(files, provider)?))
}

struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl Contents {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Ok(Self {
            cert: read_file(&files.cert)?,
            key: read_file(&files.key)?,
        })
    }

    fn digest(&self) -> ContentDigest {
        let mut digest = Sha256::new();
        digest.update((self.cert.len() as u64).to_be_bytes());
        digest.update(&self.cert);
        digest.update(&self.key);
        digest.finalize().into()
    }

    fn pair(&self, files: &TlsFiles, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
        let unusable = |path: &Path, what, reason: String| TlsError::Unusable {
            path: path.to_owned(),
            what,
            reason,
        };
        let certs = CertificateDer::pem_slice_iter(&self.cert)
            .collect::<Result<Vec<_>, pem::Error>>()
            .map_err(|error| unusable(&files.cert, "certificate", error.to_string()))?;
        if certs.is_empty() {
            let reason = "there is none in it".to_owned();
            return Err(unusable(&files.cert, "certificate", reason));
        }
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|error| {
            let reason = format!(
                "{error} (it must be PEM, without a password). Convert it with `openssl pkey -in {} -out new.key`",
                files.key.display()
            );
            unusable(&files.key, "key", reason)
        })?;
        CertifiedKey::from_der(certs, key, provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => TlsError::Mismatch {
                cert: files.cert.clone(),
                key: files.key.clone(),
            },
            rustls::Error::InvalidCertificate(error) => {
                let cause = format!("{error:?}");
                let cause = unsupported_certificate(&cause).unwrap_or(&cause);
                let reason = format!("{cause}. {NEW_PAIR}");
                unusable(&files.cert, "certificate", reason)
            }
            _ => {
                let reason = format!("it is damaged, or is not {SUPPORTED_KEYS}. {NEW_PAIR}");
                unusable(&files.key, "key", reason)
            }
        })
    }
}

const SUPPORTED_KEYS: &str = "RSA of 2048 to 4096 bits, ECDSA of P-256 or P-384, or Ed25519";
const NEW_PAIR: &str = "Have a new certificate issued, or create a self-signed one with `openssl req -x509 -newkey rsa:2048 \
     -nodes -days 365 -subj /CN=HOST -addext subjectAltName=DNS:HOST -keyout new.key -out new.crt`";

fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let pem = read_pem(path).map_err(|source| TlsError::Unreadable {
        path: path.to_owned(),
        source,
    })?;
    Ok(pem.into_bytes())
}

/// HTTP/1.1 is preferred, as in S3 itself. Most clients offer both, and with HTTP/1.1 each transfer
/// has its own connection and TCP window. Over HTTP/2 the stream window is the limit: at a latency
/// of 100 ms, an upload is six times slower.
const ALPN: [&[u8]; 2] = [b"http/1.1", b"h2"];

/// A key exchange in these groups takes half the time of one in P-384.
const FAST_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// Interval between checks for a new certificate. Each check reads two small files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
