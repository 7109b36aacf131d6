//! TLS settings for a client that may present a certificate, or that speaks another protocol than
//! HTTP.

use std::sync::{Arc, OnceLock};

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsConnector;

use crate::trust::{Names, Trust};
use crate::wire::{TlsError, Wire, crypto_provider, server_name};

/// Authorities in PEM that count as this machine's.
static ADDED_AUTHORITIES: OnceLock<String> = OnceLock::new();

impl Trust {
    /// Makes [`client_tls`] trust these authorities beside the machine's. Only the first call counts.
    pub fn add_client_authorities(pem: String) {
        let _already_set = ADDED_AUTHORITIES.set(pem);
    }
}

/// Builds the settings from PEM texts. They trust only `authorities`, or else this machine's, which
/// are read from disk. `identity` is the client's certificate chain and its private key.
///
/// # Errors
/// A message that names the unusable text.
pub fn client_tls(
    authorities: Option<&str>,
    identity: Option<(&str, &str)>,
) -> Result<ClientConfig, String> {
    let trust = match authorities {
        Some(pem) => Trust::of_pem(pem).map_err(|_| "the CA file has no certificate in PEM")?,
        None => {
            let mut all = rustls_native_certs::load_native_certs().certs;
            let added = ADDED_AUTHORITIES.get().map_or("", String::as_str);
            all.extend(CertificateDer::pem_slice_iter(added.as_bytes()).flatten());
            Trust::new(all, Names::Checked).map_err(|error| error.to_string())?
        }
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let Some((chain, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).flatten();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| "the client's key is not an unencrypted private key in PEM")?;
    builder
        .with_client_auth_cert(chain.collect(), key)
        .map_err(|error| format!("the client's certificate and key can't be used: {error}"))
}

impl Wire {
    /// Creates a transport for HTTPS to `host` from the result of [`client_tls`].
    ///
    /// # Errors
    /// If `host` is no valid server name.
    pub fn with_settings(mut settings: ClientConfig, host: &str) -> Result<Self, TlsError> {
        settings.alpn_protocols = vec![b"http/1.1".to_vec()];
        let connector = TlsConnector::from(Arc::new(settings));
        Ok(Self::Tls(connector, server_name(host)?))
    }
}
