//! Parses peer certificates.
//!
//! A certificate has exactly one URI among its names, a SPIFFE id: `spiffe://CLUSTER/node/n1`, or
//! `spiffe://CLUSTER` for the authority itself. So issuers other than `holdfast admin certs` can
//! create peer certificates too.

use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use time::{Date, Month, PrimitiveDateTime, Time};
use webpki::{EndEntityCert, Error};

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
    /// The issuer, according to the issuer's name.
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
    fn named(issuer: &[u8]) -> Self {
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
        let (begins, ends) = validity(certificate).ok_or(Error::BadDer)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            peer,
            serial: hex::encode(parsed.serial()),
            begins,
            ends,
            signer: Signer::named(parsed.issuer()),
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

/// `NAME` of the distinguished name `O=Holdfast CLUSTER, CN=NAME`; `None` for any other name.
pub(super) fn common_name(name: &[u8]) -> Option<&str> {
    let (organization, rest) = attribute(name)?;
    let (common, _) = attribute(rest)?;
    organization.starts_with("Holdfast ").then_some(common)
}

/// The value of the first attribute of a distinguished name, and the other attributes.
fn attribute(name: &[u8]) -> Option<(&str, &[u8])> {
    let (set, rest) = field(name, SET)?;
    let (pair, _) = field(set, SEQUENCE)?;
    let (_, value) = field(pair, OBJECT_ID)?;
    let (text, _) = field(value, UTF8_STRING)?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

/// The key in a `SubjectPublicKeyInfo`.
pub(super) fn public_key(info: &[u8]) -> Option<&[u8]> {
    let (info, _) = field(info, SEQUENCE)?;
    let (_algorithm, rest) = field(info, SEQUENCE)?;
    field(rest, BIT_STRING)?.0.strip_prefix(&[0])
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

/// Returns the validity period, the fifth field of the certificate's signed part. webpki checks it
/// but does not expose it.
pub(crate) fn validity(certificate: &[u8]) -> Option<(i64, i64)> {
    let (certificate, _) = field(certificate, SEQUENCE)?;
    let (mut rest, _) = field(certificate, SEQUENCE)?;
    for before in [VERSION, SERIAL, SEQUENCE, SEQUENCE] {
        (_, rest) = field(rest, before)?;
    }
    let (validity, _) = field(rest, SEQUENCE)?;
    let (begins, rest) = moment(validity)?;
    let (ends, _) = moment(rest)?;
    Some((begins, ends))
}

/// The IP addresses among a certificate's alternative names. webpki lists only DNS names and URIs.
pub(crate) fn ip_addresses(certificate: &[u8]) -> Vec<IpAddr> {
    let address = |bytes: &[u8]| match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => Some(IpAddr::from(v4)),
        Err(_) => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
    };
    let names = alternative_names(certificate).unwrap_or_default();
    fields(names, IP_ADDRESS).filter_map(address).collect()
}

fn alternative_names(certificate: &[u8]) -> Option<&[u8]> {
    let (certificate, _) = field(certificate, SEQUENCE)?;
    let (signed, _) = field(certificate, SEQUENCE)?;
    let (extensions, _) = field(fields(signed, EXTENSIONS).next()?, SEQUENCE)?;
    let (_, extension) = fields(extensions, SEQUENCE)
        .filter_map(|it| field(it, OBJECT_ID))
        .find(|it| it.0 == SUBJECT_ALT_NAME)?;
    Some(field(fields(extension, OCTET_STRING).next()?, SEQUENCE)?.0)
}

/// The contents of the DER fields that have this tag.
fn fields(mut der: &[u8], tag: u8) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let found = *der.first()?;
            let (content, rest) = field(der, found)?;
            der = rest;
            if found == tag {
                return Some(content);
            }
        }
    })
}

/// Returns the content of the first DER field, which must have this tag, and the remaining input.
fn field(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&found, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            let length = digits.iter().fold(0, |sum, &it| sum << 8 | usize::from(it));
            (length, rest)
        }
        _ => return None,
    };
    (found == tag).then(|| rest.split_at_checked(length))?
}

/// Parses a leading time (`YYMMDDHHMMSSZ`, or with a four-digit year) into seconds since 1970.
fn moment(der: &[u8]) -> Option<(i64, &[u8])> {
    let (text, rest, century) = match *der.first()? {
        UTC_TIME => {
            let (text, rest) = field(der, UTC_TIME)?;
            let century = if *text.first()? < b'5' { "20" } else { "19" };
            (text, rest, century)
        }
        _ => {
            let (text, rest) = field(der, GENERALIZED_TIME)?;
            (text, rest, "")
        }
    };
    let text = format!("{century}{}", std::str::from_utf8(text).ok()?);
    let digits = text.strip_suffix('Z').filter(|it| it.len() == 14)?;
    let number = |from: usize, to: usize| digits.get(from..to)?.parse::<u8>().ok();
    let month = Month::try_from(number(4, 6)?).ok()?;
    let date = Date::from_calendar_date(digits.get(..4)?.parse().ok()?, month, number(6, 8)?);
    let time = Time::from_hms(number(8, 10)?, number(10, 12)?, number(12, 14)?);
    let moment = PrimitiveDateTime::new(date.ok()?, time.ok()?).assume_utc();
    Some((moment.unix_timestamp(), rest))
}

const SCHEME: &str = "spiffe://";

// The first word in the common name of each kind of authority.
pub(super) const ROOT: &str = "authority";
pub(super) const RENEWER: &str = "renewer";
pub(super) const INTERMEDIATE: &str = "intermediate";

const SERIAL: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const IP_ADDRESS: u8 = 0x87;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

/// The object id 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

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
    fn a_certificate_says_who_where_and_how_long() {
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
    fn a_certificate_that_names_nobody_or_several_is_none() {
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
