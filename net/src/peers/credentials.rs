//! A process's credentials as loaded from its files: its certificate, the trusted authorities and
//! the revocation list.
//!
//! The certificates of other processes (*peers*) are validated against them. A peer may present a
//! *renewal*: its original certificate with a later expiry, signed by a worker's *renewer* key. A
//! renewal is valid only together with that original.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_runtime::decode_pem;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use zeroize::Zeroizing;

use super::certificate::{PeerCertificate, Signer, now};
use super::refusals::Cause;
use super::{Authority, Peer, PeerError, PeerFiles, PeerRole};
use crate::server::{TlsFiles, read_pair};

/// A snapshot of the credentials with which a process authenticates itself and validates its peers.
/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Credentials {
    /// The key and certificate chain, with the newest renewal if there is one.
    pub(super) pair: Arc<CertifiedKey>,
    /// The certificate that this process presents: the original or its newest renewal.
    pub(super) own: PeerCertificate,
    /// The certificate in the file.
    pub(super) original: PeerCertificate,
    pub(super) renewer: Option<Arc<Authority>>,
    authorities: Arc<Authorities>,
    revoked: Arc<Revoked>,
    digests: FileDigests,
}

struct Authorities {
    anchors: Vec<TrustAnchor<'static>>,
    /// The roots that `holdfast admin certs` created.
    roots: Vec<PeerCertificate>,
}

/// Whether a check refuses an expired certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Enforced,
    /// An expired certificate is accepted, so that it can be renewed. This has no effect on a
    /// certificate from another issuer, which workers can't renew.
    Ignored,
}

/// Digests of the files from which the credentials were read.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct FileDigests {
    pair: [u8; 32],
    authorities: [u8; 32],
    revoked: [u8; 32],
    renewer: [u8; 32],
}

impl Credentials {
    /// Reads all files.
    pub(super) fn read(
        files: &PeerFiles,
        me: &Peer,
        provider: &CryptoProvider,
    ) -> Result<Self, PeerError> {
        let (pair, pair_digest) = read_own_certificate(files, me, provider)?;
        let (authorities, authorities_digest) = read_authorities(&files.authority)?;
        let (revoked, revoked_digest) = Revoked::read(files.revoked.as_deref())?;
        // A damaged renewer file must not stop the process. The first reload logs the error.
        let (renewer, renewer_digest) = read_renewer(files, me).unwrap_or_default();
        let read = Self {
            renewer,
            original: pair.1.clone(),
            own: pair.1,
            pair: Arc::new(pair.0),
            authorities: Arc::new(authorities),
            revoked: Arc::new(revoked),
            digests: FileDigests {
                pair: pair_digest,
                authorities: authorities_digest,
                revoked: revoked_digest,
                renewer: renewer_digest,
            },
        };
        read.check_own_certificate(files, me, Expiry::Ignored, provider)?;
        Ok(read)
    }

    /// Reads the files again. Each part that is invalid keeps its previous value, so that a bad
    /// certificate does not block a revocation. Also returns the first error.
    pub(super) fn reread(
        &self,
        files: &PeerFiles,
        me: &Peer,
        provider: &CryptoProvider,
    ) -> (Self, Option<PeerError>) {
        let mut new = self.clone();
        let mut errors = Vec::new();
        match Revoked::read(files.revoked.as_deref()) {
            Ok((revoked, digest)) => {
                new.revoked = Arc::new(revoked);
                new.digests.revoked = digest;
            }
            Err(error) => errors.push(error),
        }
        match read_authorities(&files.authority) {
            Ok((authorities, digest)) => {
                new.authorities = Arc::new(authorities);
                new.digests.authorities = digest;
            }
            Err(error) => errors.push(error),
        }
        match read_renewer(files, me) {
            Ok(read) => (new.renewer, new.digests.renewer) = read,
            Err(error) => errors.push(error),
        }
        let renewed =
            read_own_certificate(files, me, provider).and_then(|((pair, own), digest)| {
                let mut renewed = new.clone();
                // If the files are unchanged, they were validated before. Loading them again would
                // replace a renewal that is in use with the older certificate from the file.
                if digest != self.digests.pair {
                    renewed.pair = Arc::new(pair);
                    renewed.original = own.clone();
                    renewed.own = own;
                    renewed.digests.pair = digest;
                    renewed.check_own_certificate(files, me, Expiry::Enforced, provider)?;
                }
                Ok(renewed)
            });
        match renewed {
            Ok(renewed) => new = renewed,
            Err(error) => errors.push(error),
        }
        (new, errors.into_iter().next())
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.digests == other.digests
    }

    /// Validates a certificate for `usage` at the current time, and returns the peer that it
    /// identifies.
    pub(super) fn validate_current(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        provider: &CryptoProvider,
    ) -> Result<(Peer, PeerCertificate), Cause> {
        self.validate(
            certificate,
            intermediates,
            usage,
            Expiry::Enforced,
            provider,
        )
    }

    /// Like [`Self::validate_current`], but `expiry` decides whether an expired certificate is
    /// refused.
    pub(super) fn validate(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        expiry: Expiry,
        provider: &CryptoProvider,
    ) -> Result<(Peer, PeerCertificate), Cause> {
        let parsed = PeerCertificate::read(certificate)?;
        let peer = parsed.peer.clone().ok_or(Cause::Authority)?;
        let now = now();
        if let Some(root) = self.root_of(intermediates.last().unwrap_or(certificate))
            && root.ends < now
        {
            let (serial, ends) = (root.serial.clone(), root.ends);
            return Err(Cause::AuthorityExpired { serial, ends });
        }
        let check_time = if parsed.signer == Signer::Other {
            now
        } else {
            now.min(parsed.ends)
        };
        let serials = self.verify_path(certificate, intermediates, usage, check_time, provider);
        let serials = serials.map_err(|error| Cause::Certificate(peer.clone(), error))?;
        if parsed.cluster != self.own.cluster {
            return Err(Cause::OtherCluster(peer, parsed.cluster));
        }
        if let Some(serial) = serials.into_iter().find(|it| self.revoked.has(&peer, it)) {
            return Err(Cause::Revoked(peer, serial));
        }
        if parsed.signer == Signer::Renewer {
            // A renewal counts only together with an original that has the same key, name and
            // serial number. So a renewer can extend a certificate, but can't create a new
            // identity.
            let original = intermediates
                .last()
                .filter(|it| has_same_key(it, certificate));
            let original = original.ok_or_else(|| Cause::NoOriginal(peer.clone()))?;
            let (original_peer, original) =
                self.validate(original, &[], usage, Expiry::Ignored, provider)?;
            if original_peer != peer || original.serial != parsed.serial {
                return Err(Cause::NoOriginal(peer));
            }
        }
        if check_time < now && expiry == Expiry::Enforced {
            return Err(Cause::Expired {
                peer,
                ends: check_time,
            });
        }
        Ok((peer, parsed))
    }

    /// Verifies a chain at the time `check_time`. Returns the serial numbers of the certificate and
    /// its intermediates.
    fn verify_path(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        check_time: i64,
        provider: &CryptoProvider,
    ) -> Result<Vec<String>, webpki::Error> {
        let parsed = EndEntityCert::try_from(certificate)?;
        let algorithms = provider.signature_verification_algorithms.all;
        let check_time =
            UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(check_time).unwrap_or(0)));
        let anchors = &self.authorities.anchors;
        let path = parsed.verify_for_usage(
            algorithms,
            anchors,
            intermediates,
            check_time,
            usage,
            None,
            None,
        )?;
        let mut serials = vec![hex::encode(parsed.serial())];
        for intermediate in path.intermediate_certificates() {
            serials.push(hex::encode(intermediate.serial()));
        }
        Ok(serials)
    }

    /// The trusted root that the last certificate of a chain names as its issuer.
    pub(super) fn root_of(&self, last: &CertificateDer<'_>) -> Option<&PeerCertificate> {
        let Signer::Authority(serial) = PeerCertificate::read(last).ok()?.signer else {
            return None;
        };
        self.authorities.roots.iter().find(|it| it.serial == serial)
    }

    /// Checks that peers which trust the same authorities will accept this process's certificate.
    fn check_own_certificate(
        &self,
        files: &PeerFiles,
        me: &Peer,
        expiry: Expiry,
        provider: &CryptoProvider,
    ) -> Result<(), PeerError> {
        let (certificate, intermediates) = match self.pair.cert.split_first() {
            Some(chain) => chain,
            None => return Ok(()),
        };
        self.validate(certificate, intermediates, usage_of(me), expiry, provider)
            .map(drop)
            .map_err(|cause| PeerError::Certificate {
                path: files.cert.clone(),
                reason: cause.to_string(),
            })
    }
}

pub(super) const fn usage_of(peer: &Peer) -> KeyUsage {
    match peer.role {
        PeerRole::Gateway | PeerRole::Worker => KeyUsage::client_auth(),
        PeerRole::Node => KeyUsage::server_auth(),
    }
}

fn has_same_key(one: &CertificateDer<'_>, other: &CertificateDer<'_>) -> bool {
    match (EndEntityCert::try_from(one), EndEntityCert::try_from(other)) {
        (Ok(one), Ok(other)) => one.subject_public_key_info() == other.subject_public_key_info(),
        _ => false,
    }
}

/// A value that was read from a file, with the SHA-256 of the file's content.
type Read<T> = Result<(T, [u8; 32]), PeerError>;

fn read_renewer(files: &PeerFiles, me: &Peer) -> Read<Option<Arc<Authority>>> {
    let path = files.renewer();
    if me.role == PeerRole::Node || !path.exists() {
        return Ok((None, [0; 32]));
    }
    let content = Zeroizing::new(read_file(&path)?);
    let renewer = Authority::open(&content);
    let renewer = renewer.map_err(|error| PeerError::Authority {
        path,
        reason: error.to_string(),
    })?;
    Ok((
        Some(Arc::new(renewer)),
        Sha256::digest(content.as_bytes()).into(),
    ))
}

fn read_own_certificate(
    files: &PeerFiles,
    me: &Peer,
    provider: &CryptoProvider,
) -> Read<(CertifiedKey, PeerCertificate)> {
    let (digest, pair) = read_pair(
        &TlsFiles {
            cert: files.cert.clone(),
            key: files.key.clone(),
        },
        provider,
    )?;
    let unusable = |reason: String| PeerError::Certificate {
        path: files.cert.clone(),
        reason,
    };
    let certificate = pair.end_entity_cert();
    let certificate = certificate.map_err(|error| unusable(error.to_string()))?;
    let own = PeerCertificate::read(certificate).map_err(|error| unusable(error.to_string()))?;
    match &own.peer {
        Some(peer) if peer == me => Ok(((pair, own), digest)),
        Some(peer) => Err(unusable(format!(
            "it was issued to {peer}, but this process is {me}"
        ))),
        None => Err(unusable("it is a CA certificate".to_owned())),
    }
}

fn read_authorities(file: &Path) -> Read<Authorities> {
    let content = read_file(file)?;
    let unusable = |reason: String| PeerError::Authority {
        path: file.to_owned(),
        reason,
    };
    let found: Vec<_> = CertificateDer::pem_slice_iter(content.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(error.to_string()))?;
    let anchors = found
        .iter()
        .map(|it| anchor_from_trusted_cert(it).map(|it| it.to_owned()));
    let anchors: Vec<_> = anchors
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(error.to_string()))?;
    if anchors.is_empty() {
        return Err(unusable("the file contains no certificate".to_owned()));
    }
    let roots = found.iter().filter_map(|it| PeerCertificate::read(it).ok());
    let roots = roots.collect();
    Ok((
        Authorities { anchors, roots },
        Sha256::digest(&content).into(),
    ))
}

/// The revoked peers and serial numbers.
#[derive(Debug, Default)]
struct Revoked(HashSet<String>);

impl Revoked {
    fn read(file: Option<&Path>) -> Read<Self> {
        let Some(file) = file else {
            return Ok((Self::default(), [0; 32]));
        };
        let content = read_file(file)?;
        let mut revoked = HashSet::new();
        for (number, line) in content.lines().enumerate() {
            let entry = line.split('#').next().unwrap_or_default().trim();
            if entry.is_empty() {
                continue;
            }
            let entry = revocable(entry).ok_or_else(|| PeerError::Revoked {
                path: file.to_owned(),
                line: number + 1,
            })?;
            revoked.insert(entry);
        }
        Ok((Self(revoked), Sha256::digest(&content).into()))
    }

    fn has(&self, peer: &Peer, serial: &str) -> bool {
        self.0.contains(serial) || self.0.contains(&peer.to_string())
    }
}

/// Normalises an entry of the revocation list to `ROLE/NAME`, or to a serial number in the form of
/// [`PeerCertificate::serial`]. Returns `None` for anything else.
pub fn revocable(entry: &str) -> Option<String> {
    if let Ok(peer) = entry.parse::<Peer>() {
        return Some(peer.to_string());
    }
    // openssl prints serial numbers in upper case, and some tools add colons.
    let serial = entry.replace(':', "").to_lowercase();
    let is_serial = !serial.is_empty() && serial.bytes().all(|it| it.is_ascii_hexdigit());
    is_serial.then_some(serial)
}

/// Reads a PEM file or the revocation list. The comments of both may be in any encoding.
fn read_file(file: &Path) -> Result<String, PeerError> {
    // The renewer's file holds a private key.
    let text = std::fs::read(file).map(|bytes| decode_pem(&Zeroizing::new(bytes)));
    text.map_err(|source| PeerError::Unreadable {
        path: file.to_owned(),
        source,
    })
}
