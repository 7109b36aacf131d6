//! Fingerprints of root keys, by which a server recognizes the administrator's access key without
//! storing its secret. Fingerprints are stored on the drives and the secret may be a weak password,
//! so they must be expensive to guess.
//!
//! The *fast* form, which releases up to 0.23 stored, is the hexadecimal SHA-256 of id, line feed
//! and secret. The *slow* form is `argon2id:SALT:HASH`, where `HASH` is the Argon2id hash of the
//! fast form. So a stored fast form can be converted to the slow form without the secret.

use std::sync::{Mutex, PoisonError};

use argon2::{Algorithm, Argon2, Block, Params, Version};
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

use crate::key;

/// Identifies an access key together with its secret.
pub struct Fingerprint {
    fast: Zeroizing<String>,
    /// A cache of the computed slow forms. Each computation takes 19 MiB and tens of milliseconds.
    slow: Mutex<Vec<String>>,
}

impl Fingerprint {
    /// Computes the fingerprint of a key.
    pub fn of(access_key: &str, secret: &str) -> Self {
        let pair = Zeroizing::new(format!("{access_key}\n{secret}"));
        Self::from_fast(hex::encode(digest(&SHA256, pair.as_bytes())))
    }

    /// Creates a fingerprint from its fast form.
    pub fn from_fast(fast: String) -> Self {
        Self {
            fast: Zeroizing::new(fast),
            slow: Mutex::default(),
        }
    }

    /// Returns whether a stored fingerprint has the slow form.
    pub fn is_slow(stored: &str) -> bool {
        salt_of(stored).is_some()
    }

    /// Returns the fast form.
    pub fn fast(&self) -> String {
        self.fast.to_string()
    }

    /// Returns the slow form. If one of `others`, the fingerprints that are already stored, has a
    /// salt, that salt is reused. A key can then be compared with all of them at the cost of one
    /// Argon2 computation.
    pub fn slow<'a>(&self, others: impl IntoIterator<Item = &'a String>) -> String {
        let mut random = [0; 16];
        key::fill(&mut random);
        let reused = others.into_iter().find_map(|it| salt_of(it));
        self.with_salt(reused.unwrap_or(&hex::encode(random)))
    }

    /// Returns whether `stored` is this fingerprint, in either form.
    pub fn matches(&self, stored: &str) -> bool {
        match salt_of(stored) {
            Some(salt) => self.with_salt(salt) == stored,
            None => *self.fast == stored,
        }
    }

    fn with_salt(&self, salt: &str) -> String {
        let mut known = self.slow.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(slow) = known.iter().find(|it| salt_of(it) == Some(salt)) {
            return slow.clone();
        }
        // OWASP's recommendation. The parameters are part of the format.
        let params = Params::new(19 * 1024, 2, 1, None).expect("the parameters are valid");
        let (mut memory, mut hash) = (vec![Block::default(); params.block_count()], [0; 32]);
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into_with_memory(
                self.fast.as_bytes(),
                salt.as_bytes(),
                &mut hash,
                &mut memory,
            )
            .expect("the lengths of salt and hash are valid");
        let slow = format!("argon2id:{salt}:{}", hex::encode(hash));
        known.push(slow.clone());
        slow
    }
}

fn salt_of(stored: &str) -> Option<&str> {
    let (salt, _) = stored.strip_prefix("argon2id:")?.split_once(':')?;
    (salt.len() == 32).then_some(salt)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: &str = "002552e93e3047ee0fefb1f2376a0aa3c76403f4a7d9094b24248d9568137ab4";
    /// Computed with the reference implementation.
    const SLOW: &str = "argon2id:000102030405060708090a0b0c0d0e0f:08d57eced7d327b205a11e439e9f914b72058b09ecfe0197c5a25855d2527060";

    #[test]
    fn both_stored_forms_match_only_their_secret() {
        let (right, wrong) = (
            Fingerprint::of("KEY", "hush-hush"),
            Fingerprint::of("KEY", "hush-husk"),
        );
        for stored in [FAST, SLOW] {
            assert!(right.matches(stored) && !wrong.matches(stored));
        }
        let converted = Fingerprint::from_fast(FAST.to_owned());
        assert_eq!(converted.slow(&[FAST.to_owned(), SLOW.to_owned()]), SLOW);
        assert_ne!(converted.slow([]), SLOW, "a new store draws its own salt");
    }
}
