//! An HTTPS certificate with its key, and the certificate's names and dates.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use webpki::EndEntityCert;
use zeroize::Zeroizing;

use super::{Contents, TlsError, TlsFiles};
use crate::peers::{Authority, ip_addresses, validity};
use crate::wire::server_name;

/// A certificate chain and the key that belongs to it.
pub struct TlsPair {
    /// The SHA-256 of the first certificate, in hexadecimal digits.
    pub fingerprint: String,
    /// Its DNS names.
    pub names: Vec<String>,
    /// When it becomes valid.
    pub begins_ms: u64,
    /// When it expires.
    pub ends_ms: u64,
    /// Whether the certificate is not self-signed and the chain has no other certificate.
    pub lacks_issuer: bool,
    addresses: Vec<IpAddr>,
    pub(super) certified: Arc<CertifiedKey>,
    pem: Zeroizing<String>,
    /// The issuer, if its certificate and key follow those of the pair in the file.
    issuer: Option<Arc<Authority>>,
    /// When the operator chose the pair, if the PEM text records that in a first line `set-ms
    /// NUMBER`. PEM readers skip that line.
    pub set_ms: Option<u64>,
}

impl TlsPair {
    /// Reads two files, which may be the same.
    ///
    /// # Errors
    /// If they can't be read or don't belong together.
    pub fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Self::new(&Contents::read(files)?, files)
    }

    /// Parses the result of [`Self::pem`]. `source` names the text in error messages.
    ///
    /// # Errors
    /// If the certificate or its key is missing.
    pub fn parse(pem: &str, source: &str) -> Result<Self, TlsError> {
        let contents = Contents {
            cert: pem.into(),
            key: pem.into(),
        };
        Self::new(
            &contents,
            &TlsFiles {
                cert: source.into(),
                key: source.into(),
            },
        )
    }

    pub(super) fn new(contents: &Contents, files: &TlsFiles) -> Result<Self, TlsError> {
        let certified = Arc::new(contents.pair(files, &crate::wire::crypto_provider())?);
        let unusable = |reason: String| TlsError::Unusable {
            path: files.cert.clone(),
            what: "certificate",
            reason,
        };
        let first = certified.end_entity_cert()?;
        let parsed = EndEntityCert::try_from(first).map_err(|error| unusable(error.to_string()))?;
        let (begins, ends) =
            validity(first).ok_or_else(|| unusable("its dates can't be read".to_owned()))?;
        let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0) * 1000;
        Ok(Self {
            fingerprint: hex::encode(Sha256::digest(&first[..])),
            names: parsed
                .valid_dns_names()
                .map(str::to_ascii_lowercase)
                .collect(),
            begins_ms: ms(begins),
            ends_ms: ms(ends),
            lacks_issuer: certified.cert.len() == 1 && parsed.issuer() != parsed.subject(),
            addresses: ip_addresses(first),
            certified: Arc::clone(&certified),
            pem: Zeroizing::new(
                sections(&contents.cert, "CERTIFICATE-") + &sections(&contents.key, "PRIVATE KEY-"),
            ),
            issuer: issuer_in(&contents.key).map(Arc::new),
            set_ms: set_ms_in(&contents.cert),
        })
    }

    /// Returns whether the pair came with its issuer's key, as those that `cluster init` issues
    /// itself do.
    pub const fn renews_itself(&self) -> bool {
        self.issuer.is_some()
    }

    /// Returns a new pair for the same hosts, if this pair has its issuer's key and `now_ms` is
    /// outside the first half of its lifetime.
    pub(super) fn renewed(&self, now_ms: u64) -> Result<Option<Self>, TlsError> {
        let is_fresh = (self.begins_ms..self.begins_ms.midpoint(self.ends_ms)).contains(&now_ms);
        let Some(issuer) = self.issuer.as_ref().filter(|_| !is_fresh) else {
            return Ok(None);
        };
        let issued = issuer.issue_for_https(&self.hosts())?;
        let pem = Zeroizing::new(issued.certificate + &issued.key);
        Ok(Some(Self {
            issuer: self.issuer.clone(),
            set_ms: self.set_ms,
            ..Self::parse(&pem, "the renewed certificate")?
        }))
    }

    /// The chain and then the private key.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Its DNS names and IP addresses.
    pub fn hosts(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        self.names.iter().cloned().chain(addresses).collect()
    }

    /// Whether the certificate is for this host name, wildcard or IP address.
    pub fn covers(&self, host: &str) -> bool {
        let verified = || {
            let parsed = EndEntityCert::try_from(self.certified.cert.first()?).ok()?;
            parsed
                .verify_is_valid_for_subject_name(&server_name(host).ok()?)
                .ok()
        };
        self.names.iter().any(|it| it == host) || verified().is_some()
    }
}

/// A pair that an operator has put in place of the configured files.
#[derive(Clone)]
pub struct Replacement {
    /// The pair.
    pub pair: Arc<TlsPair>,
    /// When the operator did so.
    pub set_ms: u64,
}

impl Replacement {
    /// Returns whether the replacement takes precedence over `files`, the pair from the configured
    /// files.
    ///
    /// A valid pair in the files wins if it was issued after the replacement was set, or if the
    /// replacement has expired. A pair that renews itself is always recent, and clients may no
    /// longer trust its authority. So it wins only if the operator chose it after the replacement
    /// was set.
    pub(super) fn overrides(&self, files: &TlsPair, now_ms: u64) -> bool {
        let is_valid = (files.begins_ms..files.ends_ms).contains(&now_ms);
        let is_newer = match files.renews_itself() {
            true => files.set_ms > Some(self.set_ms),
            false => files.begins_ms > self.set_ms || self.pair.ends_ms <= now_ms,
        };
        !(is_valid && is_newer)
    }
}

fn set_ms_in(pem: &[u8]) -> Option<u64> {
    let line = str::from_utf8(pem).ok()?.lines().next()?;
    line.strip_prefix("set-ms ")?.parse().ok()
}

/// The authority whose certificate and key follow the first key of a PEM text.
fn issuer_in(pem: &[u8]) -> Option<Authority> {
    let (_, rest) = str::from_utf8(pem)
        .ok()?
        .split_once("-----END PRIVATE KEY-----")?;
    Authority::open(rest).ok()
}

/// The sections of a PEM text whose first line contains `label`.
fn sections(pem: &[u8], label: &str) -> String {
    let (mut found, mut is_inside) = (String::new(), false);
    for line in String::from_utf8_lossy(pem).lines() {
        is_inside |= line.starts_with("-----BEGIN ") && line.contains(label);
        if is_inside {
            found.extend([line, "\n"]);
        }
        is_inside &= !line.starts_with("-----END ");
    }
    found
}
