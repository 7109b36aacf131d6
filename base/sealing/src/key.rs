//! Data keys. Each is random and encrypts one blob, and is stored only wrapped (encrypted) by a key
//! that is kept elsewhere.
//!
//! Keys are wiped from memory when they are dropped, are never printed, and can't be compared or
//! cloned by accident.
//!
//! A wrapped key is `2 ‖ nonce (12) ‖ AES-256-GCM(data key) (32) ‖ tag (16)`. It is bound to its
//! wrapping key and to its blob, so it can't be unwrapped in another blob's row. Each data key is
//! wrapped by a key derived for its blob, because one AES-GCM key is safe for at most 2³² random
//! nonces (NIST SP 800-38D, 8.3). Format version 1 has no version byte, and uses one wrapping key
//! for all blobs.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use zeroize::{Zeroize, Zeroizing};

/// Length of every key in bytes.
pub(crate) const KEY_LEN: usize = 32;

/// Length of a wrapped key in bytes, without its version byte.
const WRAPPED_LEN: usize = NONCE_LEN + KEY_LEN + 16;

/// The format version that is written.
const VERSION: u8 = 2;

/// A key of 256 bits that is wiped when it is dropped.
pub(crate) struct Secret(Zeroizing<[u8; KEY_LEN]>);

impl Secret {
    pub(crate) fn random() -> Self {
        let mut bytes = Zeroizing::new([0; KEY_LEN]);
        fill(&mut *bytes);
        Self(bytes)
    }

    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        let mut key = Zeroizing::new([0; KEY_LEN]);
        if bytes.len() != KEY_LEN {
            return None;
        }
        key.copy_from_slice(bytes);
        Some(Self(key))
    }

    pub(crate) fn bytes(&self) -> &[u8; KEY_LEN] {
        &self.0
    }

    /// Returns a copy, for a caller that must hold the key longer than this value lives.
    pub(crate) fn copy(&self) -> Self {
        Self(self.0.clone())
    }

    /// Derives a value with HMAC-SHA256. It can't be computed without the key, and differs for each
    /// `purpose`.
    pub(crate) fn derive(&self, purpose: &str, inputs: &[&[u8]]) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.bytes());
        let mut context = hmac::Context::with_key(&key);
        context.update(purpose.as_bytes());
        for part in inputs {
            context.update(part);
        }
        let mut derived = [0; 32];
        derived.copy_from_slice(context.sign().as_ref());
        derived
    }
}

/// Fills `bytes` with random bytes from the operating system.
pub(crate) fn fill(bytes: &mut [u8]) {
    SystemRandom::new()
        .fill(bytes)
        .expect("the operating system gives random bytes, or nothing can be encrypted at all");
}

/// Returns the AES-256-GCM cipher for a key.
pub(crate) fn cipher(key: &[u8; KEY_LEN]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("a key of 256 bits has 256 bits"))
}

/// The key that encrypts one blob.
pub struct DataKey(Secret);

impl DataKey {
    /// Generates a random key.
    pub fn random() -> Self {
        Self(Secret::random())
    }

    pub(crate) fn cipher(&self) -> LessSafeKey {
        cipher(self.0.bytes())
    }

    #[cfg(test)]
    pub(crate) fn fixed(byte: u8) -> Self {
        Self(Secret::of(&[byte; KEY_LEN]).expect("32 bytes"))
    }

    #[cfg(test)]
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.0.bytes() == other.0.bytes()
    }
}

impl std::fmt::Debug for DataKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DataKey")
    }
}

/// A data key in its wrapped form, as it is stored.
pub type WrappedKey = Vec<u8>;

/// A data key can't be unwrapped, because another key wrapped it or its row was altered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("can't unwrap the data key: it was wrapped by a different key, or its row was altered")]
pub struct UnwrapError;

/// Wraps the data key of `blob` with a key derived from `wrapping_key` for `purpose`.
pub(crate) fn wrap(
    wrapping_key: &Secret,
    purpose: &str,
    blob: &[u8; 16],
    data: &DataKey,
) -> WrappedKey {
    let mut nonce = [0; NONCE_LEN];
    fill(&mut nonce);
    let mut wrapping = wrapping_key.derive(purpose, &[blob]);
    let mut sealed = *data.0.bytes();
    let tag = cipher(&wrapping)
        .seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(blob),
            &mut sealed,
        )
        .expect("32 bytes are not too long for AES-GCM");
    wrapping.zeroize();
    [&[VERSION], &nonce[..], &sealed[..], tag.as_ref()].concat()
}

/// Unwraps the result of [`wrap`].
pub(crate) fn unwrap(
    wrapping_key: &Secret,
    purpose: &str,
    blob: &[u8; 16],
    wrapped: &[u8],
) -> Result<DataKey, UnwrapError> {
    let (mut wrapping, wrapped) = match wrapped {
        [VERSION, wrapped @ ..] if wrapped.len() == WRAPPED_LEN => {
            (wrapping_key.derive(purpose, &[blob]), wrapped)
        }
        _ if wrapped.len() == WRAPPED_LEN => (wrapping_key.derive(purpose, &[]), wrapped),
        _ => return Err(UnwrapError),
    };
    let (nonce, sealed) = wrapped
        .split_first_chunk::<NONCE_LEN>()
        .ok_or(UnwrapError)?;
    let mut opened = Zeroizing::new(sealed.to_vec());
    let key = cipher(&wrapping)
        .open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(blob),
            &mut opened,
        )
        .map_err(|_| UnwrapError)
        .and_then(|key| Secret::of(key).ok_or(UnwrapError));
    wrapping.zeroize();
    key.map(DataKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapped_key_opens_for_its_key_purpose_and_blob_only() {
        let (wrapping_key, other) = (Secret::random(), Secret::random());
        let data = DataKey::random();
        let blob = [7; 16];
        let wrapped = wrap(&wrapping_key, "a", &blob, &data);
        assert_eq!(wrapped.len(), 1 + WRAPPED_LEN);
        assert!(
            unwrap(&wrapping_key, "a", &blob, &wrapped)
                .unwrap()
                .is(&data)
        );
        assert_eq!(
            unwrap(&other, "a", &blob, &wrapped).unwrap_err(),
            UnwrapError
        );
        assert_eq!(
            unwrap(&wrapping_key, "b", &blob, &wrapped).unwrap_err(),
            UnwrapError
        );
        assert_eq!(
            unwrap(&wrapping_key, "a", &[8; 16], &wrapped).unwrap_err(),
            UnwrapError
        );
        for at in 0..wrapped.len() {
            let mut changed = wrapped.clone();
            changed[at] ^= 1;
            assert_eq!(
                unwrap(&wrapping_key, "a", &blob, &changed).unwrap_err(),
                UnwrapError
            );
            assert_eq!(
                unwrap(&wrapping_key, "a", &blob, &wrapped[..at]).unwrap_err(),
                UnwrapError
            );
        }
        let longer = [&wrapped[..], &[0]].concat();
        assert_eq!(
            unwrap(&wrapping_key, "a", &blob, &longer).unwrap_err(),
            UnwrapError
        );
    }

    /// Keys that were wrapped in any stored format must stay readable.
    #[test]
    fn the_golden_keys_unwrap() {
        let wrapping_key = Secret::of(&[1; KEY_LEN]).unwrap();
        for wrapped in [
            "aa312fd77038ff34d1c2e5a25423f5fbc715bea99123bbc5d7b345508b16\
             1dcea9be2dda8d54faab202e8eac40a91b4fa0eb00bde9bbac2bb63a9a3f",
            "02000102030405060708090a0b03123cbdadf0655b7e2d9c52ce6636d22db6\
             2882f32669a4c06afe60f6ef3a896254909b6b8943d905c233ec6ba0278a",
        ] {
            let wrapped = hex::decode(wrapped).unwrap();
            let opened = unwrap(&wrapping_key, "golden", &[2; 16], &wrapped).unwrap();
            assert!(opened.is(&DataKey::fixed(3)));
        }
    }

    #[test]
    fn wrapping_is_randomized_and_debug_hides_the_key() {
        let (wrapping_key, data) = (Secret::random(), DataKey::fixed(1));
        assert_ne!(
            wrap(&wrapping_key, "a", &[0; 16], &data),
            wrap(&wrapping_key, "a", &[0; 16], &data)
        );
        assert_eq!(format!("{data:?}"), "DataKey");
    }
}
