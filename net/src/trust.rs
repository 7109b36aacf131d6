//! Decides which server certificates are trusted.
//!
//! A certificate is normally accepted if a trusted authority has signed it. A server may also
//! present one of the trusted certificates itself. `openssl req -x509` creates such certificates,
//! which TLS libraries would refuse because they are marked as authorities.

use std::path::Path;
use std::sync::Arc;

use holdfast_runtime::read_pem;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};

use crate::wire::{TlsError, verify_handshake_signatures};

/// The certificates that are trusted.
#[derive(Debug)]
pub struct Trust {
    authorities: Arc<WebPkiServerVerifier>,
    certificates: Vec<CertificateDer<'static>>,
    names: Names,
}

/// Whether the host name is checked when a server presents a trusted certificate itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Names {
    /// The name must match, because the certificate may be trusted for another server.
    Checked,
    /// Any name is accepted, because the user configured the certificate for this server.
    Ignored,
}

impl Trust {
    /// Trusts the system's certificate store, or the file in `SSL_CERT_FILE` instead.
    ///
    /// # Errors
    /// If it has no certificates.
    pub fn of_machine() -> Result<Self, TlsError> {
        let found = rustls_native_certs::load_native_certs();
        Self::new(found.certs, Names::Checked)
    }

    /// Trusts only the certificates of a PEM file. A server that presents one of them itself is
    /// accepted under any name, even after the certificate has expired.
    ///
    /// # Errors
    /// If the file has no certificate.
    pub fn of_file(file: &Path) -> Result<Self, TlsError> {
        let no_certificate = |reason: String| TlsError::NoCertificate {
            file: file.to_owned(),
            reason,
        };
        let pem = read_pem(file).map_err(|error| no_certificate(format!("I/O error: {error}")))?;
        let found = CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|error| no_certificate(error.to_string()))?;
        Self::new(found, Names::Ignored).map_err(|error| match error {
            TlsError::NoRoots => no_certificate("the file contains no certificate".to_owned()),
            error => error,
        })
    }

    /// Also accepts a server that presents the first certificate in `file`. An unreadable file is
    /// ignored.
    #[must_use]
    pub fn or_server_in(mut self, file: &Path) -> Self {
        let pem = read_pem(file).unwrap_or_default();
        self.certificates
            .extend(CertificateDer::from_pem_slice(pem.as_bytes()).ok());
        self
    }

    /// Trusts only the authorities in a PEM text.
    ///
    /// # Errors
    /// If the text has no certificate.
    pub fn of_pem(text: &str) -> Result<Self, TlsError> {
        let found = CertificateDer::pem_slice_iter(text.as_bytes());
        Self::new(found.flatten().collect(), Names::Checked)
    }

    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        names: Names,
    ) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err(TlsError::NoRoots);
        }
        let provider = Arc::new(crate::wire::crypto_provider());
        let authorities = WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
        Ok(Self {
            authorities: authorities.build()?,
            certificates,
            names,
        })
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.certificates.iter().any(|it| it == end_entity) {
            if self.names == Names::Checked {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        self.authorities.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        )
    }

    verify_handshake_signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_authorities_may_have_a_byte_order_mark_and_comments_in_any_encoding() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let pem = made.cert.pem().replace('\n', "\r\n");
        let file = tempfile::NamedTempFile::new().unwrap();
        let content = [b"\xEF\xBB\xBF", pem.as_bytes(), b"# caf\xE9\r\n"].concat();
        std::fs::write(&file, content).unwrap();

        let trust = Trust::of_file(file.path()).unwrap();
        assert_eq!(trust.certificates, [made.cert.der().clone()]);
    }
}
