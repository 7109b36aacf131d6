//! A customer-provided key (SSE-C). It comes with each request and is never stored.
//!
//! Each blob is encrypted with its own random *data key*, which the customer's key *wraps*
//! (encrypts). The store keeps only the wrapped data keys, and a salted [`KeyVerifier`] with each
//! version. The verifier detects a wrong key even if the object is empty or only its headers are
//! requested.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use crate::key::{self, DataKey, Secret, UnwrapError, WrappedKey, fill};

/// A customer's key. It is never printed, and is wiped when it is dropped.
pub struct CustomerKey(Secret);

impl CustomerKey {
    /// Creates a key from `bytes`. Returns `None` unless there are exactly 32.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        Secret::of(bytes).map(Self)
    }

    /// Generates a random key, for a key service to wrap.
    pub fn random() -> Self {
        Self(Secret::random())
    }

    /// Returns the key's bytes, for callers that must compute the same value from the key as the
    /// client did.
    pub fn bytes(&self) -> &[u8; 32] {
        self.0.bytes()
    }

    /// Wraps the data key of a blob.
    pub fn wrap(&self, blob: &[u8; 16], data: &DataKey) -> WrappedKey {
        key::wrap(&self.0, WRAP_PURPOSE, blob, data)
    }

    /// Unwraps the data key of a blob.
    ///
    /// # Errors
    /// `UnwrapError` if another key wrapped it.
    pub fn unwrap(&self, blob: &[u8; 16], wrapped: &[u8]) -> Result<DataKey, UnwrapError> {
        key::unwrap(&self.0, WRAP_PURPOSE, blob, wrapped)
    }

    /// Derives an ETag from the content's MD5, without revealing the MD5 to anyone who lacks the
    /// key. `write` is a unique id of the upload, so that no two uploads have the same ETag.
    pub fn etag(&self, write: &[u8; 16], md5: &[u8; 16]) -> [u8; 16] {
        let derived = self.0.derive(ETAG_PURPOSE, &[write, md5]);
        let mut etag = [0; 16];
        etag.copy_from_slice(&derived[..16]);
        etag
    }

    /// Derives the key for one SSE-KMS encryption context from a key that came from the key
    /// service.
    #[must_use]
    pub fn for_context(&self, context: &[u8]) -> Self {
        let derived = zeroize::Zeroizing::new(self.0.derive(CONTEXT_PURPOSE, &[context]));
        Self::new(&*derived).expect("a derived key has 32 bytes")
    }

    /// Creates a verifier against which the keys of later requests are checked.
    pub fn verifier(&self) -> KeyVerifier {
        let mut salt = [0; 16];
        fill(&mut salt);
        KeyVerifier {
            salt: STANDARD.encode(salt),
            code: STANDARD.encode(self.0.derive(VERIFIER_PURPOSE, &[&salt])),
        }
    }

    /// Returns whether the verifier was made with this key. The comparison takes constant time.
    pub fn matches_verifier(&self, verifier: &KeyVerifier) -> bool {
        let (Ok(salt), Ok(code)) = (
            STANDARD.decode(&verifier.salt),
            STANDARD.decode(&verifier.code),
        ) else {
            return false;
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.0.bytes());
        let message = [VERIFIER_PURPOSE.as_bytes(), &salt].concat();
        hmac::verify(&key, &message, &code).is_ok()
    }
}

impl Clone for CustomerKey {
    fn clone(&self) -> Self {
        Self(self.0.copy())
    }
}

impl PartialEq for CustomerKey {
    fn eq(&self, other: &Self) -> bool {
        self.matches_verifier(&other.verifier())
    }
}

impl Eq for CustomerKey {}

impl std::fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CustomerKey")
    }
}

/// A value that proves that a key is the one an object was written with, and reveals nothing else
/// about the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyVerifier {
    /// A random salt, in Base64.
    pub salt: String,
    /// The HMAC-SHA256 under the key, in Base64.
    pub code: String,
}

/// The purpose labels for derived keys and codes, so that a value for one purpose is useless for
/// another.
const WRAP_PURPOSE: &str = "holdfast 1: a customer's key wraps a data key";
const VERIFIER_PURPOSE: &str = "holdfast 1: a customer's key is the one of this object";
const CONTEXT_PURPOSE: &str = "holdfast 1: a key of a key service for an encryption context";
const ETAG_PURPOSE: &str = "holdfast 1: an ETag under a customer's key";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verifier_matches_only_its_key_and_debug_hides_the_key() {
        let key = CustomerKey::new(&[3; 32]).unwrap();
        let other = CustomerKey::new(&[4; 32]).unwrap();
        let verifier = key.verifier();
        assert!(key.matches_verifier(&verifier) && !other.matches_verifier(&verifier));
        assert_ne!(key.verifier(), verifier, "salted");
        let broken = KeyVerifier {
            salt: "?".to_owned(),
            ..verifier
        };
        assert!(!key.matches_verifier(&broken));
        assert_eq!(format!("{key:?}"), "CustomerKey");
        assert!(CustomerKey::new(&[0; 31]).is_none() && CustomerKey::new(&[0; 33]).is_none());
        assert!(key == key.clone() && key != other);
    }

    #[test]
    fn an_etag_depends_on_key_write_and_content() {
        let key = CustomerKey::new(&[3; 32]).unwrap();
        let other = CustomerKey::new(&[4; 32]).unwrap();
        let etag = key.etag(&[1; 16], &[2; 16]);
        assert_eq!(etag, key.etag(&[1; 16], &[2; 16]));
        for different in [
            key.etag(&[9; 16], &[2; 16]),
            key.etag(&[1; 16], &[9; 16]),
            other.etag(&[1; 16], &[2; 16]),
            [2; 16],
        ] {
            assert_ne!(etag, different);
        }
    }
}
