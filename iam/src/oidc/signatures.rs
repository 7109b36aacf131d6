//! Verifies a token against a key set, using `jsonwebtoken` with ring for the cryptography.
//!
//! Only asymmetric algorithms are accepted, and the key type must match the algorithm. This rules
//! out both `none` and an HMAC keyed with a public key.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::signature::{self, Verifier};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation, decode, decode_header,
};
use ring::signature::{
    self as algorithms, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
    VerificationAlgorithm,
};
use serde_json::{Map, Value};

use super::OidcError;

/// How far the provider's clock may differ from ours.
const LEEWAY_SECONDS: u64 = 60;

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Verifies a token and returns its payload, without checking the audience. Returns `None` if no
/// key verifies the signature.
pub(super) fn verify(
    token: &str,
    keys: &[Jwk],
    issuer: &str,
) -> Result<Option<Map<String, Value>>, OidcError> {
    // Install ring as the cryptography backend of `jsonwebtoken`. This fails only if a backend is
    // already installed.
    let _ = RING.install_default();
    let header = decode_header(token)
        .ok()
        .filter(|it| it.alg.family() != AlgorithmFamily::Hmac);
    let header = header.ok_or_else(|| {
        OidcError::Invalid("The token must be signed with RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA.".to_owned())
    })?;
    let issuer = issuer.trim_end_matches('/');
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "exp", "sub"]);
    validation.set_issuer(&[issuer, &format!("{issuer}/")]);
    validation.validate_aud = false;
    (validation.leeway, validation.validate_nbf) = (LEEWAY_SECONDS, true);
    let candidates = keys.iter().filter(|key| {
        let common = &key.common;
        (header.kid.is_none() || common.key_id.is_none() || common.key_id == header.kid)
            && common
                .public_key_use
                .as_ref()
                .is_none_or(|it| *it == PublicKeyUse::Signature)
            && common
                .key_algorithm
                .is_none_or(|it| it.to_string() == format!("{:?}", header.alg))
    });
    for key in candidates.filter_map(|key| DecodingKey::from_jwk(key).ok()) {
        let reason = match decode(token, &key, &validation).map_err(Error::into_kind) {
            Ok(token) => return Ok(Some(token.claims)),
            Err(ErrorKind::InvalidSignature | ErrorKind::InvalidKeyFormat) => continue,
            Err(ErrorKind::ExpiredSignature) => return Err(OidcError::Expired),
            Err(ErrorKind::InvalidIssuer) => {
                "The token's issuer is not that of the provider.".to_owned()
            }
            Err(ErrorKind::ImmatureSignature) => {
                "The token is not valid yet. Compare the clocks.".to_owned()
            }
            Err(ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name)) => {
                format!("The token's claim {name} is missing or has the wrong type.")
            }
            Err(_) => "The token is malformed.".to_owned(),
        };
        return Err(OidcError::Invalid(reason));
    }
    Ok(None)
}

enum PublicKey {
    Rsa(&'static RsaParameters, RsaPublicKeyComponents<Vec<u8>>),
    Point(UnparsedPublicKey<Vec<u8>>),
}

struct RingVerifier(Algorithm, PublicKey);

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>, Error> {
    let rsa = |parameters| match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            // Some providers encode the modulus as a signed number.
            let n = n.strip_prefix(&[0]).unwrap_or(n).to_vec();
            Some(PublicKey::Rsa(
                parameters,
                RsaPublicKeyComponents { n, e: e.clone() },
            ))
        }
        DecodingKeyKind::SecretOrDer(_) => None,
    };
    let point = |curve: &'static dyn VerificationAlgorithm| {
        let bytes = key.try_get_as_bytes().ok()?.to_vec();
        Some(PublicKey::Point(UnparsedPublicKey::new(curve, bytes)))
    };
    let public = match algorithm {
        _ if key.family() != algorithm.family() => None,
        Algorithm::RS256 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => point(&algorithms::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => point(&algorithms::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => point(&algorithms::ED25519),
        _ => None,
    };
    Ok(Box::new(RingVerifier(
        *algorithm,
        public.ok_or(ErrorKind::InvalidKeyFormat)?,
    )))
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match &self.1 {
            PublicKey::Rsa(parameters, key) => key.verify(parameters, message, signed),
            PublicKey::Point(key) => key.verify(message, signed),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}
