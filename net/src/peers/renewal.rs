//! Renewal of peer certificates without the root's key.
//!
//! A renewal is the original certificate with a later expiry, signed by a worker's *renewer*: a key
//! to which the root authority has delegated only this right. It is presented as a chain of three:
//! the renewal, the renewer and the original. The key never changes, so a chain is public and can
//! be stored anywhere. The serial number never changes, so a revocation covers all renewals.
//!
//! The caller decides which peers are members of the cluster.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::CertifiedKey;

use super::certificate::{Signer, day, now};
use super::credentials::{Credentials, Expiry, usage_of};
use super::tls::TlsProof;
use super::{AuthorityError, Peer, PeerCertificate, PeerIdentity};

/// The state of a process's own certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateStatus {
    /// The certificate's subject.
    pub peer: Peer,
    /// Seconds until expiry, or 0 if it has expired.
    pub seconds_left: u64,
    /// The lifetime of the original certificate, which is also that of each renewal.
    pub lifetime_seconds: u64,
    /// Whether workers can renew it. Otherwise its issuer does.
    pub is_renewable: bool,
    /// Whether the certificate is a renewal.
    pub is_renewed: bool,
    /// Whether a worker should renew it now.
    pub wants_renewal: bool,
    /// Whether this process can renew certificates.
    pub has_renewer: bool,
    /// The certificate of the root authority that issued it, if `holdfast admin certs` created that
    /// root.
    pub authority: Option<PeerCertificate>,
}

/// Why a certificate is not renewed, or a renewal is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// The chain is malformed, untrusted, revoked or another peer's.
    #[error("{0}")]
    Invalid(String),
    /// This process has no suitable renewer. Another worker may have one.
    #[error("this process has no renewer.pem from the authority that issued the certificate")]
    NoRenewer,
    /// The certificate expired more than one lifetime ago.
    #[error(
        "the certificate expired on {}, too long ago for automatic renewal: run `holdfast admin certs renew` \
         where the authority's key is",
        day(*ends)
    )]
    TooLate {
        /// The expiry time in seconds since 1970.
        ends: i64,
    },
    /// The renewer could not sign.
    #[error(transparent)]
    Signing(#[from] AuthorityError),
}

impl PeerIdentity {
    /// Returns the state of this process's certificate, or `None` if it has none.
    pub fn certificate_status(&self) -> Option<CertificateStatus> {
        let credentials = self.tls_proof()?.credentials();
        let (own, original) = (&credentials.own, &credentials.original);
        let authority = credentials.root_of(credentials.pair.cert.last()?);
        let is_renewable = matches!(original.signer, Signer::Authority(_));
        let renewer = credentials.renewer.as_ref();
        Some(CertificateStatus {
            peer: own.peer.clone()?,
            seconds_left: own.left(now()).as_secs(),
            lifetime_seconds: original.life().as_secs(),
            is_renewable,
            is_renewed: own.signer == Signer::Renewer,
            wants_renewal: is_renewable && authority.is_some_and(|it| is_due(own, original, it)),
            has_renewer: renewer.is_some_and(|it| it.certificate().signer == original.signer),
            authority: authority.cloned(),
        })
    }

    /// Returns the certificate chain that this process presents, as PEM.
    pub fn certificate_chain(&self) -> Option<String> {
        Some(pem(&self.tls_proof()?.credentials().pair.cert))
    }

    /// Returns the certificate chain that `peer` should use from now on. That is the newer of the
    /// chain that it has `presented` and the one `recorded` earlier, renewed if a renewal is due.
    ///
    /// # Errors
    /// See [`RenewalError`]. An invalid `recorded` is ignored.
    pub fn renew(
        &self,
        peer: &Peer,
        presented: &str,
        recorded: Option<&str>,
    ) -> Result<String, RenewalError> {
        let proof = self.tls_proof().ok_or(RenewalError::NoRenewer)?;
        let credentials = proof.credentials();
        let presented = Chain::validate(presented, proof, &credentials)?;
        if presented.current.peer.as_ref() != Some(peer) {
            return Err(invalid(format!("the certificate is not that of {peer}")));
        }
        let recorded = recorded.and_then(|it| Chain::validate(it, proof, &credentials).ok());
        let is_newer = |it: &Chain| {
            it.original == presented.original && it.current.ends > presented.current.ends
        };
        let newest = recorded.filter(is_newer).unwrap_or(presented);
        let (current, original) = (&newest.current, &newest.original);
        // The renewer must be from the same root as the original. Otherwise the renewal would need
        // both roots, and would become invalid when `certs replace finish` drops one of them.
        let renewer = credentials.renewer.as_ref();
        let renewer = renewer.filter(|it| it.certificate().signer == original.signer);
        let renewer = renewer.ok_or(RenewalError::NoRenewer)?;
        if !is_due(current, original, renewer.certificate()) {
            return Ok(pem(&newest.certificates));
        }
        if now() - current.ends > original.ends - original.begins {
            return Err(RenewalError::TooLate { ends: current.ends });
        }
        let last = &newest.certificates[newest.certificates.len() - 1..];
        Ok(renewer.extend(&last[0])? + &pem(last))
    }

    /// Presents `chain` from now on, if it expires later than the current chain. An expired renewal
    /// is accepted too, because the time limit for the next renewal counts from its expiry.
    ///
    /// # Errors
    /// If it is not a renewal of the certificate in this process's file.
    pub fn accept_renewal(&self, chain: &str) -> Result<(), RenewalError> {
        let proof = self.tls_proof();
        let proof = proof.ok_or_else(|| invalid("this process has no certificate"))?;
        loop {
            let old = proof.credentials();
            let chain = Chain::validate(chain, proof, &old)?;
            let ends = chain.current.ends;
            if chain.original != old.original {
                return Err(invalid("it is the renewal of another certificate"));
            }
            if ends <= old.own.ends {
                return Ok(());
            }
            let mut new = Credentials::clone(&old);
            new.pair = Arc::new(CertifiedKey::new(
                chain.certificates,
                Arc::clone(&old.pair.key),
            ));
            new.own = chain.current;
            if proof.replace(&old, new) {
                tracing::info!(serial = old.own.serial, until = %day(ends), "using a renewed peer certificate");
                return Ok(());
            }
        }
    }
}

/// An original or a renewal that is valid, except that it may have expired.
struct Chain {
    /// The original alone, or the renewal, the renewer and the original.
    certificates: Vec<CertificateDer<'static>>,
    current: PeerCertificate,
    original: PeerCertificate,
}

impl Chain {
    fn validate(
        text: &str,
        proof: &TlsProof,
        credentials: &Credentials,
    ) -> Result<Self, RenewalError> {
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
        let certificates: Vec<CertificateDer<'static>> =
            certificates.collect::<Result<_, _>>().map_err(invalid)?;
        let current = PeerCertificate::read_pem(text).map_err(invalid)?;
        let (original, peer) = match (&current.signer, &certificates[..], &current.peer) {
            (Signer::Authority(_), [original], Some(peer))
            | (Signer::Renewer, [_, _, original], Some(peer)) => (original, peer),
            _ => return Err(invalid("the certificate is from another issuer")),
        };
        let (first, rest) = (&certificates[0], &certificates[1..]);
        credentials
            .validate(
                first,
                rest,
                usage_of(peer),
                Expiry::Ignored,
                &proof.provider,
            )
            .map_err(invalid)?;
        let original = PeerCertificate::read(original).map_err(invalid)?;
        Ok(Self {
            certificates,
            current,
            original,
        })
    }
}

/// Returns whether `current` should be renewed: at most half of the original's lifetime is left,
/// and `issuer` expires later, so that a renewal would gain time.
fn is_due(current: &PeerCertificate, original: &PeerCertificate, issuer: &PeerCertificate) -> bool {
    current.left(now()) <= original.life() / 2 && current.ends < issuer.ends
}

fn invalid(cause: impl ToString) -> RenewalError {
    RenewalError::Invalid(cause.to_string())
}

fn pem(certificates: &[CertificateDer<'_>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in certificate.chunks(PEM_LINE_BYTES) {
            STANDARD.encode_string(line, &mut text);
            text.push('\n');
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

const PEM_LINE_BYTES: usize = 48;
