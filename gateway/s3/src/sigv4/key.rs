//! Signing keys, which sign both requests and chunks.

use std::fmt::{self, Write as _};

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::credential::SecretKey;
use super::scope::{AmzDate, CredentialScope};

/// The signing key of one credential scope, derived from the secret. Never printed.
#[derive(Clone)]
pub struct SigningKey([u8; 32]);

impl SigningKey {
    /// Derives the key by an HMAC chain over day, region, service and terminator.
    pub fn derive(secret: &SecretKey, scope: &CredentialScope) -> Self {
        let first = hmac_sha256(["AWS4", secret.expose()].concat().as_bytes(), &scope.day);
        let region = hmac_sha256(&first, &scope.region);
        let service = hmac_sha256(&region, &scope.service);
        Self(hmac_sha256(&service, "aws4_request"))
    }

    /// Returns the signature of `string_to_sign` as 64 lower-case hexadecimal digits.
    pub fn sign(&self, string_to_sign: &str) -> String {
        hex::encode(hmac_sha256(&self.0, string_to_sign))
    }

    /// Returns whether `signature` is valid for `string_to_sign`. Compares in constant time.
    pub fn verify(&self, string_to_sign: &str, signature: &str) -> bool {
        let expected = hex_digits(hmac_sha256(&self.0, string_to_sign));
        expected[..].ct_eq(signature.as_bytes()).into()
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(..)")
    }
}

/// The state needed to verify the signatures of a request's chunks.
#[derive(Debug, Clone)]
pub struct SigningContext {
    /// The key of the request's scope.
    pub key: SigningKey,
    /// When the request was signed.
    pub date: AmzDate,
    /// The request's credential scope.
    pub scope: CredentialScope,
    /// The request's signature, to which the first chunk's signature is chained.
    pub seed_signature: String,
}

/// Builds the string to sign for a request.
pub(super) fn string_to_sign(
    date: AmzDate,
    scope: &CredentialScope,
    canonical_request: &[u8],
) -> String {
    let mut text = String::with_capacity(192);
    let _ = write!(text, "{ALGORITHM}\n{date}\n{scope}\n");
    text.extend(hex_digits(Sha256::digest(canonical_request).into()).map(char::from));
    text
}

fn hex_digits(bytes: [u8; 32]) -> [u8; 64] {
    let mut digits = [0; 64];
    hex::encode_to_slice(bytes, &mut digits).expect("32 bytes have 64 digits");
    digits
}

pub(super) fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn hmac_sha256(key: &[u8], message: &str) -> [u8; 32] {
    let mut mac =
        Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length, even none");
    mac.update(message.as_bytes());
    mac.finalize().into_bytes().into()
}

/// The only accepted algorithm.
pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
