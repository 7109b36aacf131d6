//! The stream below HTTP: TCP, with TLS over it where the endpoint is `https`.
//!
//! A server's certificate is validated against this machine's trust store, or against the
//! certificates in a given file: see [`Trust`].

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use holdfast_macros::boxed;
use rustls::ClientConfig;
use rustls::client::VerifierBuilderError;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::buffered::Buffered;
use crate::trust::Trust;

/// Maximum bytes that TLS buffers for one socket write. With rustls's default of 64 KiB, a data
/// block of 128 KiB and its checksum would take three writes.
pub(crate) const TLS_WRITE_BYTES: usize = 256 << 10;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The transport to an endpoint: plain TCP or TLS.
#[derive(Clone)]
pub enum Wire {
    /// Without TLS.
    Plain,
    /// With TLS, to a server that presents a certificate for this name.
    Tls(TlsConnector, ServerName<'static>),
}

/// Why a TLS client could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// There are no trusted certificates.
    #[error(
        "this machine has no trusted CA certificates: install the package ca-certificates, or set \
         SSL_CERT_FILE to a file that contains them"
    )]
    NoRoots,
    /// The file of trusted certificates has no usable certificate.
    #[error("{} contains no usable CA certificate: {reason}", file.display())]
    NoCertificate {
        /// The file.
        file: PathBuf,
        /// The cause.
        reason: String,
    },
    /// No verifier could be built from the trusted certificates.
    #[error("the trusted CA certificates can't be used: {0}")]
    Authorities(#[from] VerifierBuilderError),
    /// The host is not a valid TLS server name.
    #[error("`{0}` is not a valid TLS server name")]
    Name(String),
    /// The TLS library rejects our settings.
    #[error("can't set up TLS: {0}")]
    Setup(#[from] rustls::Error),
}

impl Wire {
    /// Creates a TLS transport to a server that must present a certificate for `host`, from an
    /// authority that this machine trusts. Reads the trusted certificates from disk.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn tls(host: &str) -> Result<Self, TlsError> {
        Self::trusting(Trust::of_machine()?, host)
    }

    /// Returns the transport for a URL. For HTTPS it trusts `trust`, or else this machine's
    /// authorities.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn for_url(url: &crate::HttpUrl, trust: Option<Trust>) -> Result<Self, TlsError> {
        match (url.is_tls(), trust) {
            (false, _) => Ok(Self::Plain),
            (true, Some(trust)) => Self::trusting(trust, url.host()),
            (true, None) => Self::tls(url.host()),
        }
    }

    /// Creates a TLS transport to `host` that trusts only the certificates in `trust`.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn trusting(trust: Trust, host: &str) -> Result<Self, TlsError> {
        Self::verified_by(Arc::new(trust), host)
    }

    pub(crate) fn verified_by(
        verifier: Arc<dyn ServerCertVerifier>,
        host: &str,
    ) -> Result<Self, TlsError> {
        let name = server_name(host)?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self::Tls(TlsConnector::from(Arc::new(config)), name))
    }

    /// Connects to `host:port`.
    ///
    /// # Errors
    /// If connecting or the TLS handshake fails.
    #[boxed]
    pub async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        self.over(Box::new(stream)).await
    }

    /// Runs the TLS handshake, if any, over an existing stream.
    ///
    /// # Errors
    /// If the handshake fails.
    #[boxed]
    pub async fn over(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        Ok(match self {
            Self::Plain => stream,
            Self::Tls(connector, name) => {
                let socket = Buffered::new(stream);
                let connected = connector.connect(name.clone(), socket).await;
                let mut stream = connected.map_err(explain_handshake)?;
                stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BYTES));
                Box::new(stream)
            }
        })
    }
}

/// Converts a host to a TLS server name.
pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| TlsError::Name(host.to_owned()))
}

impl std::fmt::Debug for Wire {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Plain => f.write_str("Plain"),
            Self::Tls(_, name) => f.debug_tuple("Tls").field(name).finish(),
        }
    }
}

/// The algorithms of every TLS connection that this crate opens or accepts.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but encrypts about twice as fast as aws-lc-rs: see ADR 32"
)]
pub(crate) fn crypto_provider() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    // Put P-384 last: a client sends a key share for its first group, and P-384 is the slowest.
    let groups = &mut provider.kx_groups;
    groups.sort_by_key(|it| it.name() == rustls::NamedGroup::secp384r1);
    provider
}

/// The algorithms with which the signatures of a handshake are verified.
pub(crate) static SIGNATURE_ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| crypto_provider().signature_verification_algorithms);

/// The methods with which a certificate verifier checks that the other side has its certificate's
/// key. It is a macro because rustls declares them in two traits, for servers and for clients.
macro_rules! verify_handshake_signatures {
    () => {
        $crate::wire::verify_handshake_signatures!(verify_tls12_signature);
        $crate::wire::verify_handshake_signatures!(verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::wire::SIGNATURE_ALGORITHMS.supported_schemes()
        }
    };
    ($verify:ident) => {
        fn $verify(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &$crate::wire::SIGNATURE_ALGORITHMS;
            rustls::crypto::$verify(message, certificate, signed, algorithms)
        }
    };
}
pub(crate) use verify_handshake_signatures;

/// Explains an error of rustls, if it is about a kind of certificate that rustls does not support.
pub(crate) fn unsupported_certificate(error: &str) -> Option<&'static str> {
    if error.contains("UnsupportedCertVersion") {
        Some(
            "it has X.509 version 1, and version 3 is required (`openssl x509 -req` needs -extfile for that)",
        )
    } else if error.contains("UnsupportedSignatureAlgorithm") {
        Some("it is signed with an unsupported algorithm, such as SHA-1 or ECDSA with P-521")
    } else {
        None
    }
}

fn explain_handshake(error: io::Error) -> io::Error {
    let text = error.to_string();
    let text = match unsupported_certificate(&text) {
        Some(cause) => format!("the server needs a new certificate: {cause}"),
        None if text.contains("HandshakeFailure") => format!(
            "{text}. The server may require a client's key, or have a key or ciphers that Holdfast does not support, such as P-521"
        ),
        None => return error,
    };
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, Certificate, CertificateParams, CertifiedKey, IsCa, KeyPair,
        generate_simple_self_signed,
    };
    use rustls::ServerConfig;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::trust::Names;

    /// Starts a TLS server that sends a greeting to each client.
    async fn start_server() -> (String, CertificateDer<'static>) {
        let params = CertificateParams::new(vec!["store.example".to_owned()]).unwrap();
        let (address, certificate) = start_server_with(params).await;
        (address, certificate.der().clone())
    }

    async fn start_server_with(params: CertificateParams) -> (String, Certificate) {
        let signing_key = KeyPair::generate().unwrap();
        let cert = params.self_signed(&signing_key).unwrap();
        let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![cert.der().clone()], key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                if let Ok(mut stream) = acceptor.accept(stream).await {
                    stream.write_all(b"hello").await.unwrap();
                    stream.shutdown().await.unwrap();
                }
            }
        });
        (address, cert)
    }

    async fn read_greeting(address: &str, trust: Trust, host: &str) -> io::Result<String> {
        let wire = Wire::trusting(trust, host).unwrap();
        let mut stream = wire.connect(address).await?;
        let mut greeting = String::new();
        stream.read_to_string(&mut greeting).await?;
        Ok(greeting)
    }

    #[tokio::test]
    async fn server_needs_a_trusted_certificate_for_the_requested_name() {
        let (address, certificate) = start_server().await;
        let trust = |certificate: &CertificateDer<'static>| {
            Trust::new(vec![certificate.clone()], Names::Checked).unwrap()
        };
        let greeting = read_greeting(&address, trust(&certificate), "store.example").await;
        assert_eq!(greeting.unwrap(), "hello");
        let other_name = read_greeting(&address, trust(&certificate), "other.example").await;
        assert!(other_name.is_err(), "another name than the certificate's");
        let (_, another) = start_server().await;
        let not_trusted = read_greeting(&address, trust(&another), "store.example").await;
        assert!(
            not_trusted.is_err(),
            "a certificate that nobody vouches for"
        );
    }

    /// Uses a certificate like those from `openssl req -x509`: a self-signed authority whose name
    /// matches no host.
    #[tokio::test]
    async fn a_certificate_pinned_in_a_file_is_accepted_under_any_name() {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let (address, certificate) = start_server_with(params).await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tls.crt");
        std::fs::write(&file, certificate.pem()).unwrap();
        let trust = Trust::of_file(&file).unwrap();
        assert_eq!(
            read_greeting(&address, trust, "127.0.0.1").await.unwrap(),
            "hello"
        );
        let CertifiedKey { cert, .. } = generate_simple_self_signed(["h".to_owned()]).unwrap();
        std::fs::write(&file, cert.pem()).unwrap();
        let trust = Trust::of_file(&file).unwrap();
        assert!(read_greeting(&address, trust, "127.0.0.1").await.is_err());
        std::fs::write(&file, "no certificate").unwrap();
        let refused = Trust::of_file(&file).unwrap_err().to_string();
        assert!(
            refused.contains("tls.crt contains no usable CA certificate"),
            "{refused}"
        );
    }

    #[test]
    fn invalid_server_names_are_rejected() {
        let CertifiedKey { cert, .. } = generate_simple_self_signed(["h".to_owned()]).unwrap();
        let trust = || Trust::new(vec![cert.der().clone()], Names::Checked).unwrap();
        assert!(Wire::trusting(trust(), "a b").is_err());
        assert!(Wire::trusting(trust(), "[::1]").is_ok());
    }
}
