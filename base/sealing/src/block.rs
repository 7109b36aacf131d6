//! Encrypts temporary blocks that the processes of a store share through its drives.
//!
//! Each process derives the same key from a master key and a name, so no key is stored. A sealed
//! block is `nonce (12) ‖ ciphertext ‖ tag (16)`. It opens only under its name and its number.

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use zeroize::Zeroizing;

use crate::key;
use crate::keyring::MasterKey;

const PURPOSE: &str = "holdfast 1: a master key encrypts spooled blocks";

/// The key for the blocks of one name.
pub struct BlockKey(LessSafeKey);

impl BlockKey {
    /// How much longer a sealed block is than its content.
    pub const OVERHEAD: usize = NONCE_LEN + 16;

    /// Derives the key for `name`.
    pub fn new(master: &MasterKey, name: &[u8]) -> Self {
        let derived = Zeroizing::new(master.secret.derive(PURPOSE, &[name]));
        Self(key::cipher(&derived))
    }

    /// Encrypts `content`, padded with zeros to `len` bytes.
    pub fn seal(&self, number: u64, content: &[u8], len: usize) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        key::fill(&mut nonce);
        let mut sealed = Vec::with_capacity(len + Self::OVERHEAD);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(content);
        sealed.resize(NONCE_LEN + len, 0);
        let tag = self
            .0
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(number.to_le_bytes()),
                &mut sealed[NONCE_LEN..],
            )
            .expect("a block is far below the length limit of AES-GCM");
        sealed.extend_from_slice(tag.as_ref());
        sealed
    }

    /// Returns the padded content, or `None` if the block has another key or number.
    pub fn open(&self, number: u64, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut content) = (Nonce::assume_unique_for_key(*nonce), rest.to_vec());
        let number = Aad::from(number.to_le_bytes());
        let len = self
            .0
            .open_in_place(nonce, number, &mut content)
            .ok()?
            .len();
        content.truncate(len);
        Some(content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_opens_only_under_its_master_key_name_and_number() {
        let (master, other) = (MasterKey::random(0), MasterKey::random(0));
        let sealed = BlockKey::new(&master, b"a").seal(7, b"secret", 8);
        assert_eq!(sealed.len(), 8 + BlockKey::OVERHEAD);
        let open = |master, name: &[u8], number| BlockKey::new(master, name).open(number, &sealed);
        assert_eq!(open(&master, b"a", 7).unwrap(), b"secret\0\0");
        assert_eq!(open(&master, b"a", 8), None);
        assert_eq!(open(&master, b"b", 7), None);
        assert_eq!(open(&other, b"a", 7), None);
    }
}
