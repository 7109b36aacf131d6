//! The secrets of access keys, encrypted under a master key.
//!
//! The text form is `MASTER_KEY_ID:BASE64(1 ‖ nonce (12) ‖ AES-256-GCM(secret) ‖ tag (16))`. The
//! cipher's key is derived from the master key and the access key id, so a secret that is copied to
//! another key's row can't be decrypted.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use zeroize::Zeroizing;

use crate::key;
use crate::keyring::{Keyring, MasterKey};

/// Why the secret of an access key can't be decrypted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The process lacks this master key, and the operator must supply it.
    #[error(
        "its secret is encrypted under master key {0}, which this server does not have: restore that \
         master key, or replace the access key"
    )]
    MissingMasterKey(String),
    /// The encrypted secret is invalid, and the operator must replace the access key.
    #[error("its encrypted secret is damaged or belongs to another key: replace the access key")]
    Damaged,
}

impl MasterKey {
    /// Encrypts the secret of `access_key`.
    pub fn seal_secret(&self, access_key: &str, secret: &str) -> String {
        let mut nonce = [0; NONCE_LEN];
        key::fill(&mut nonce);
        let mut sealed = secret.as_bytes().to_vec();
        let tag = self
            .cipher_for(access_key)
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(access_key),
                &mut sealed,
            )
            .expect("a secret is far below the length limit of AES-GCM");
        let bytes = [&[VERSION], &nonce[..], &sealed[..], tag.as_ref()].concat();
        format!("{}:{}", self.id(), STANDARD.encode(bytes))
    }

    fn open_secret(&self, access_key: &str, base64: &str) -> Option<String> {
        let mut bytes = Zeroizing::new(STANDARD.decode(base64).ok()?);
        let [VERSION, rest @ ..] = &mut bytes[..] else {
            return None;
        };
        let (nonce, sealed) = rest.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let cipher = self.cipher_for(access_key);
        let secret = cipher.open_in_place(nonce, Aad::from(access_key), sealed);
        String::from_utf8(secret.ok()?.to_vec()).ok()
    }

    fn cipher_for(&self, access_key: &str) -> LessSafeKey {
        let derived = self.secret.derive(PURPOSE, &[access_key.as_bytes()]);
        key::cipher(&Zeroizing::new(derived))
    }
}

impl Keyring {
    /// Decrypts the result of [`MasterKey::seal_secret`].
    ///
    /// # Errors
    /// See [`SecretError`].
    pub fn open_secret(&self, access_key: &str, sealed: &str) -> Result<String, SecretError> {
        let (id, base64) = sealed.split_once(':').ok_or(SecretError::Damaged)?;
        let keys = self.keys();
        let key = keys.iter().find(|key| key.id().as_str() == id);
        key.ok_or_else(|| SecretError::MissingMasterKey(id.to_owned()))?
            .open_secret(access_key, base64)
            .ok_or(SecretError::Damaged)
    }
}

const VERSION: u8 = 1;
const PURPOSE: &str = "holdfast 1: a master key encrypts an access key's secret";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_only_for_its_access_key_and_master_key() {
        let ring = Keyring::new([MasterKey::random(0)]).unwrap();
        let master = ring.wrapping().unwrap();
        let sealed = master.seal_secret("KEY", "hush-hush");
        assert_ne!(sealed, master.seal_secret("KEY", "hush-hush"));
        assert_eq!(ring.open_secret("KEY", &sealed).unwrap(), "hush-hush");
        assert_eq!(ring.open_secret("KEZ", &sealed), Err(SecretError::Damaged));
        for len in 0..sealed.len() {
            let opened = ring.open_secret("KEY", &sealed[..len]);
            assert_eq!(opened, Err(SecretError::Damaged), "{len}");
        }
        let other = Keyring::new([MasterKey::random(0)]).unwrap();
        let missing = SecretError::MissingMasterKey(master.id().to_string());
        assert_eq!(other.open_secret("KEY", &sealed), Err(missing));
    }

    #[test]
    fn the_stored_formats_do_not_change() {
        let master = MasterKey::parse("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=", 0).unwrap();
        let ring = Keyring::new([master]).unwrap();
        let sealed = "450b25e9df484c70:AQAAAAAAAAAAAAAAALCExOggFbyV9l0Q7ear5eG2iZvMU6UBexI=";
        assert_eq!(ring.open_secret("KEY", sealed).unwrap(), "hush-hush");
    }
}
