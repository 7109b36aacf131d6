//! The cluster's certificate authority, which issues the certificates that its processes
//! authenticate with.
//!
//! The root's key stays off the cluster. The root can delegate to two kinds of subordinate
//! authority. A *renewer* can only extend the validity of certificates that the root issued. An
//! *intermediate* can issue any certificate.

mod https;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SignatureAlgorithm,
};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use time::{Duration, OffsetDateTime};
use webpki::EndEntityCert;
use zeroize::Zeroizing;

use super::certificate::{
    CertificateError, INTERMEDIATE, PeerCertificate, RENEWER, ROOT, Signer, common_name, day,
    fields, id, now,
};
use super::{Peer, PeerRole};

/// The algorithm of every key in a cluster. Renewal relies on it, so it must not follow rcgen's
/// default.
static ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;

/// Issues certificates.
pub struct Authority {
    certificate: PeerCertificate,
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key, as PEM.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key, which must be kept secret.
    pub key: Zeroizing<String>,
}

/// Errors of a certificate authority.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The authority's certificate is invalid.
    #[error("invalid CA certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// The input is not PEM, or lacks the certificate or the key.
    #[error("can't read the certificate authority: {0}")]
    Pem(#[from] pem::Error),
    /// The key does not match the certificate.
    #[error("the key does not match the CA certificate")]
    OtherKey,
    /// The authority has expired and can't sign.
    #[error(
        "the certificate authority expired on {}: create a new one with `holdfast admin certs replace begin`",
        day(*ends)
    )]
    Expired {
        /// The expiry time in seconds since 1970.
        ends: i64,
    },
    /// The certificate library failed.
    #[error("can't create the certificate: {0}")]
    Making(#[from] rcgen::Error),
}

impl Authority {
    /// Creates a root authority for a cluster. Returns its certificate and key as PEM, for
    /// [`Self::open`].
    ///
    /// # Errors
    /// If `cluster` is not valid in a certificate.
    pub fn create(cluster: &str) -> Result<Zeroizing<String>, AuthorityError> {
        let lifetime = lifetime_or("HOLDFAST_TEST_AUTHORITY_SECONDS", AUTHORITY_LIFETIME);
        Self::self_signed(&authority_params(cluster, ROOT, lifetime)?)
    }

    fn self_signed(params: &CertificateParams) -> Result<Zeroizing<String>, AuthorityError> {
        let key = KeyPair::generate_for(ALGORITHM)?;
        let key_pem = Zeroizing::new(key.serialize_pem());
        let certificate = params.self_signed(&key)?.pem();
        Ok(Zeroizing::new(certificate + &key_pem))
    }

    /// Loads an existing authority from PEM.
    ///
    /// # Errors
    /// If `pem` is not the certificate and key of an authority.
    pub fn open(pem: &str) -> Result<Self, AuthorityError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes())?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())?;
        let key = KeyPair::try_from(&key)?;
        let certificate = PeerCertificate::read(&der)?;
        let parsed = EndEntityCert::try_from(&der).map_err(CertificateError::from)?;
        let key_matches = *parsed.subject_public_key_info() == *key.subject_public_key_info();
        if certificate.peer.is_some() || !key_matches {
            return Err(AuthorityError::OtherKey);
        }
        let begins = pem.find(PEM_BEGIN).unwrap_or_default();
        let ends = pem[begins..]
            .find(PEM_END)
            .map_or(pem.len(), |at| begins + at + PEM_END.len());
        let mut params = CertificateParams::default();
        let fields = fields(&der).ok_or(CertificateError::NoPeer)?;
        let name = common_name(fields.subject()).ok_or(CertificateError::NoPeer)?;
        params.distinguished_name = subject(&certificate.cluster, name);
        params.key_usages = AUTHORITY_USAGES.to_vec();
        Ok(Self {
            certificate,
            pem: format!("{}\n", &pem[begins..ends]),
            issuer: Issuer::new(params, key),
        })
    }

    /// Returns the authority's certificate as PEM, for others to trust.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the authority's parsed certificate.
    pub const fn certificate(&self) -> &PeerCertificate {
        &self.certificate
    }

    /// Whether the authority signed its own certificate.
    pub fn is_root(&self) -> bool {
        self.has_signed(&self.certificate)
    }

    /// Whether `certificate` names this root as its issuer.
    pub fn has_signed(&self, certificate: &PeerCertificate) -> bool {
        matches!(&certificate.signer, Signer::Authority(serial) if *serial == self.certificate.serial)
    }

    /// Creates a renewer that expires with this root: its certificate and its key, for [`Self::open`].
    ///
    /// # Errors
    /// If this authority has expired.
    pub fn create_renewer(&self) -> Result<Zeroizing<String>, AuthorityError> {
        self.delegate(RENEWER)
    }

    /// Creates an intermediate authority that expires with this root: its certificate and its key,
    /// for [`Self::open`].
    ///
    /// # Errors
    /// If this authority has expired.
    pub fn create_intermediate(&self) -> Result<Zeroizing<String>, AuthorityError> {
        self.delegate(INTERMEDIATE)
    }

    fn delegate(&self, kind: &str) -> Result<Zeroizing<String>, AuthorityError> {
        let key = KeyPair::generate_for(ALGORITHM)?;
        let mut params = authority_params(&self.certificate.cluster, kind, AUTHORITY_LIFETIME)?;
        // A renewed certificate keeps the start date of its original, which may be older than the
        // renewer. So the renewer is valid from the start of the root.
        params.not_before = time_from_seconds(self.certificate.begins);
        let key_pem = Zeroizing::new(key.serialize_pem());
        Ok(Zeroizing::new(self.sign(params, &key)? + &key_pem))
    }

    /// Issues a certificate with a new key for a process of the cluster. It is valid for a year, or
    /// until the authority expires if that is earlier.
    ///
    /// # Errors
    /// If the authority has expired or the certificate library fails.
    pub fn issue(&self, peer: &Peer) -> Result<Issued, AuthorityError> {
        self.issue_for(
            peer,
            lifetime_or("HOLDFAST_TEST_CERTIFICATE_SECONDS", PEER_LIFETIME),
        )
    }

    pub(super) fn issue_for(
        &self,
        peer: &Peer,
        lifetime: Duration,
    ) -> Result<Issued, AuthorityError> {
        let key = KeyPair::generate_for(ALGORITHM)?;
        let params = peer_params(&self.certificate.cluster, peer, lifetime)?;
        Ok(Issued {
            certificate: self.sign(params, &key)?,
            key: Zeroizing::new(key.serialize_pem()),
        })
    }

    /// Renews `original`: signs a certificate with the same key, name and serial number, which
    /// expires after the original's lifetime, counted from now.
    pub(super) fn extend(&self, original: &CertificateDer<'_>) -> Result<String, AuthorityError> {
        let parsed_original = PeerCertificate::read(original)?;
        let parsed = EndEntityCert::try_from(original).map_err(CertificateError::from)?;
        let (Some(peer), Some(fields)) = (&parsed_original.peer, fields(original)) else {
            return Err(CertificateError::NoPeer.into());
        };
        let lifetime = Duration::seconds(parsed_original.ends - parsed_original.begins);
        let mut params = peer_params(&parsed_original.cluster, peer, lifetime)?;
        // Keep the original's start date, so that peers accept the renewal even if this machine's
        // clock is ahead.
        params.not_before = time_from_seconds(parsed_original.begins);
        params.serial_number = Some(SerialNumber::from_slice(parsed.serial()));
        self.sign(
            params,
            &PublicKey(&fields.public_key().subject_public_key.data),
        )
    }

    /// Signs a certificate, and returns it as PEM. This authority's own certificate follows it,
    /// unless this authority is the root.
    fn sign(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<String, AuthorityError> {
        let ends = self.certificate.ends;
        if ends <= now() {
            return Err(AuthorityError::Expired { ends });
        }
        params.not_after = params.not_after.min(time_from_seconds(ends));
        params.use_authority_key_identifier_extension = true;
        let chain = if self.is_root() { "" } else { self.pem() };
        Ok(params.signed_by(key, &self.issuer)?.pem() + chain)
    }
}

/// The public half of a key for [`ALGORITHM`].
struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        ALGORITHM
    }
}

fn peer_params(
    cluster: &str,
    peer: &Peer,
    lifetime: Duration,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = params(cluster, Some(peer), lifetime)?;
    let name = peer.to_string();
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // A node sends no requests.
    if peer.role != PeerRole::Node {
        let client = ExtendedKeyUsagePurpose::ClientAuth;
        params.extended_key_usages.push(client);
    }
    Ok(params)
}

fn authority_params(
    cluster: &str,
    kind: &str,
    lifetime: Duration,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = params(cluster, None, lifetime)?;
    let serial = params.serial_number.as_ref().map(SerialNumber::to_bytes);
    // The serial number gives two authorities of one cluster different names.
    let name = format!("{kind} {}", hex::encode(serial.unwrap_or_default()));
    params.distinguished_name = subject(cluster, &name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(u8::from(kind == ROOT)));
    params.key_usages = AUTHORITY_USAGES.to_vec();
    Ok(params)
}

/// Returns `default`, or the shorter lifetime in seconds that a test has set in the environment
/// variable `variable`.
fn lifetime_or(variable: &str, default: Duration) -> Duration {
    let seconds = std::env::var(variable).ok().and_then(|it| it.parse().ok());
    seconds.map_or(default, |it| {
        Duration::seconds(it).clamp(Duration::SECOND, default)
    })
}

fn time_from_seconds(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::seconds(seconds))
}

fn params(
    cluster: &str,
    peer: Option<&Peer>,
    lifetime: Duration,
) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    let now = OffsetDateTime::now_utc();
    params.not_before = now
        - if lifetime.is_positive() {
            MAX_CLOCK_SKEW.min(lifetime / 10_i32)
        } else {
            MAX_CLOCK_SKEW
        };
    params.not_after = now + lifetime;
    params.serial_number = Some(new_serial());
    params.subject_alt_names = vec![SanType::URI(id(cluster, peer).try_into()?)];
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

fn subject(cluster: &str, common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, format!("Holdfast {cluster}"));
    name.push(DnType::CommonName, common_name);
    name
}

/// Generates a serial number of 16 hexadecimal digits. The first bits are fixed, so that it is
/// positive and has no leading zeros.
fn new_serial() -> SerialNumber {
    let mut serial: [u8; 8] = rand::random();
    serial[0] = serial[0] & 0x3f | 0x40;
    SerialNumber::from_slice(&serial)
}

/// Long enough to outlive the machines. The root's key is kept offline.
const AUTHORITY_LIFETIME: Duration = Duration::days(3650);
const PEER_LIFETIME: Duration = Duration::days(365);

/// New certificates are backdated by up to this time, for machines whose clocks are behind.
const MAX_CLOCK_SKEW: Duration = Duration::hours(1);

const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const PEM_END: &str = "-----END CERTIFICATE-----";

const AUTHORITY_USAGES: [KeyUsagePurpose; 2] =
    [KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
