//! Parses peer certificates.
//!
//! A certificate has exactly one URI among its names, a SPIFFE id: `spiffe://CLUSTER/node/n1`, or
//! `spiffe://CLUSTER` for the authority itself. So issuers other than `holdfast admin certs` can
//! create peer certificates too.
//!
//! A *peer* is a process of the cluster. A *renewer* is a key with which a worker can extend
//! certificates that the root authority issued.

use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use time::Date;
use webpki::{EndEntityCert, Error};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use super::Peer;

/// The parsed fields of a certificate. Parsing does not validate it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The cluster that the certificate belongs to.
    pub cluster: String,
    /// The subject, or `None` for an authority.
    pub peer: Option<Peer>,
    /// Its serial number in hexadecimal digits.
    pub serial: String,
    /// The start of the validity period, in seconds since 1970.
    pub begins: i64,
    /// The last second of the validity period, in seconds since 1970.
    pub ends: i64,
    /// The kind of issuer, as derived from the issuer's name.
    pub signer: Signer,
}

/// The issuer of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Signer {
    /// A root authority from `holdfast admin certs`, with its serial number.
    Authority(String),
    /// A worker's renewer.
    Renewer,
    /// An intermediate authority or another issuer, which renews its certificates itself.
    Other,
}

impl Signer {
    fn from_issuer_name(issuer: &X509Name<'_>) -> Self {
        match common_name(issuer).and_then(|name| name.split_once(' ')) {
            Some((ROOT, serial)) => Self::Authority(serial.to_owned()),
            Some((RENEWER, _)) => Self::Renewer,
            _ => Self::Other,
        }
    }
}

/// Why a certificate names no peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The certificate is malformed or unsupported.
    #[error("it can't be read: {0}")]
    Unreadable(#[from] Error),
    /// It has no single name of the form `spiffe://CLUSTER/ROLE/NAME`.
    #[error("it does not name a process of a Holdfast cluster")]
    NoPeer,
}

impl PeerCertificate {
    /// Parses a certificate.
    ///
    /// # Errors
    /// If it is malformed, or is not a certificate of a Holdfast cluster.
    pub fn read(certificate: &CertificateDer<'_>) -> Result<Self, CertificateError> {
        let parsed = EndEntityCert::try_from(certificate)?;
        let mut names = parsed.valid_uri_names();
        let (Some(id), None) = (names.next(), names.next()) else {
            return Err(CertificateError::NoPeer);
        };
        let id = id.strip_prefix(SCHEME).ok_or(CertificateError::NoPeer)?;
        let (cluster, peer) = match id.split_once('/') {
            None => (id, None),
            Some((cluster, peer)) => {
                let peer = peer.parse().map_err(|_| CertificateError::NoPeer)?;
                (cluster, Some(peer))
            }
        };
        if cluster.is_empty() {
            return Err(CertificateError::NoPeer);
        }
        let fields = fields(certificate).ok_or(Error::BadDer)?;
        let (begins, ends) = period(&fields);
        Ok(Self {
            cluster: cluster.to_owned(),
            peer,
            serial: hex::encode(parsed.serial()),
            begins,
            ends,
            signer: Signer::from_issuer_name(fields.issuer()),
        })
    }

    /// Parses the first certificate of a PEM text.
    ///
    /// # Errors
    /// If there is none, or it is not a certificate of a Holdfast cluster.
    pub fn read_pem(pem: &str) -> Result<Self, CertificateError> {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes());
        Self::read(&certificate.map_err(|_| Error::BadDer)?)
    }

    /// Returns the length of the validity period.
    pub fn life(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.ends - self.begins).unwrap_or(0))
    }

    /// Returns the time until expiry, or zero if the certificate has expired.
    pub fn left(&self, now: i64) -> Duration {
        Duration::from_secs(u64::try_from(self.ends - now).unwrap_or(0))
    }

    /// Returns whether two thirds of the validity period have passed, so that a renewal is due.
    pub fn is_due(&self, now: i64) -> bool {
        self.left(now) <= self.life() / 3
    }
}

/// Parses the fields that webpki does not expose.
pub(super) fn fields(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    Some(x509_parser::parse_x509_certificate(certificate).ok()?.1)
}

/// `NAME` of the distinguished name `O=Holdfast CLUSTER, CN=NAME`; `None` for any other name.
pub(super) fn common_name<'a>(name: &'a X509Name<'_>) -> Option<&'a str> {
    let mut values = name.iter_attributes().map(|it| it.as_str().ok());
    let (organization, common) = (values.next()??, values.next()??);
    organization.starts_with("Holdfast ").then_some(common)
}

/// The day of a time in seconds since 1970, in UTC.
pub(super) fn day(seconds: i64) -> Date {
    time::OffsetDateTime::from_unix_timestamp(seconds).map_or(Date::MAX, |it| it.date())
}

/// Seconds since 1970.
pub(super) fn now() -> i64 {
    time::OffsetDateTime::now_utc().unix_timestamp()
}

/// Returns the SPIFFE id for a certificate.
pub(super) fn id(cluster: &str, peer: Option<&Peer>) -> String {
    match peer {
        Some(peer) => format!("{SCHEME}{cluster}/{peer}"),
        None => format!("{SCHEME}{cluster}"),
    }
}

/// Returns the first and the last second of the validity period, since 1970.
pub(crate) fn validity(certificate: &[u8]) -> Option<(i64, i64)> {
    fields(certificate).as_ref().map(period)
}

fn period(certificate: &X509Certificate<'_>) -> (i64, i64) {
    let validity = certificate.validity();
    (
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
    )
}

/// The IP addresses among a certificate's alternative names.
pub(crate) fn ip_addresses(certificate: &[u8]) -> Vec<IpAddr> {
    let address = |name: &GeneralName<'_>| match *name {
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
            .ok(),
        _ => None,
    };
    let certificate = fields(certificate);
    let extension = certificate
        .as_ref()
        .and_then(|it| it.subject_alternative_name().ok()?);
    let names = extension.iter().flat_map(|it| &it.value.general_names);
    names.filter_map(address).collect()
}

const SCHEME: &str = "spiffe://";

// The first word in the common name of each kind of authority.
pub(super) const ROOT: &str = "authority";
pub(super) const RENEWER: &str = "renewer";
pub(super) const INTERMEDIATE: &str = "intermediate";

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, SanType, date_time_ymd};

    use super::*;

    fn certificate(names: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        let uri = |name: &&str| SanType::URI((*name).try_into().unwrap());
        params.subject_alt_names = names.iter().map(uri).collect();
        // The two forms of a time: two digits for the year until 2049, four from then on.
        params.not_before = date_time_ymd(2026, 2, 28);
        params.not_after = date_time_ymd(2050, 1, 1);
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    #[test]
    fn cluster_peer_and_validity_are_parsed() {
        let read = PeerCertificate::read(&certificate(&["spiffe://c1/node/n1"])).unwrap();
        assert_eq!(read.cluster, "c1");
        assert_eq!(read.peer, Some("node/n1".parse().unwrap()));
        assert_eq!((read.begins, read.ends), (1_772_236_800, 2_524_608_000));
        assert!(!read.is_due(read.begins + 2 * (read.ends - read.begins) / 3 - 1));
        assert!(read.is_due(read.begins + 2 * (read.ends - read.begins) / 3 + 1));
        assert_eq!(read.left(read.ends + 1), Duration::ZERO);
        let authority = PeerCertificate::read(&certificate(&["spiffe://c1"])).unwrap();
        assert_eq!(authority.peer, None);
    }

    #[test]
    fn certificates_without_exactly_one_valid_spiffe_id_are_rejected() {
        for names in [
            &[][..],
            &["https://c1/node/n1"],
            &["spiffe://"],
            &["spiffe:///node/n1"],
            &["spiffe://c1/admin/a1"],
            &["spiffe://c1/node/n1/more"],
            &["spiffe://c1/node/n1", "spiffe://c1/gateway/g1"],
        ] {
            let refused = PeerCertificate::read(&certificate(names)).unwrap_err();
            assert_eq!(refused, CertificateError::NoPeer, "{names:?}");
        }
        let whole = certificate(&["spiffe://c1/node/n1"]);
        for length in 0..whole.len() {
            let cut = CertificateDer::from(whole[..length].to_vec());
            assert!(PeerCertificate::read(&cut).is_err(), "{length} bytes");
            assert_eq!(validity(&whole[..length.min(40)]), None);
        }
    }
}
