//! Key pairs: generation, and the rules for imported pairs and descriptions.

use std::fmt;

use holdfast_identity::limits::{InvalidMigratedKey, check_migrated_key};
use rand::RngExt;
use rand::distr::{Alphanumeric, SampleString};

/// The description of the server's root key. No other key may have it, because rows with this
/// description are replaced when the root key changes.
pub const ROOT_KEY_DESCRIPTION: &str = "root key";

/// An access key and its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPair {
    /// The access key id.
    pub access_key: String,
    /// The secret access key.
    pub secret_key: String,
}

impl fmt::Debug for KeyPair {
    /// Never shows the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair")
            .field("access_key", &self.access_key)
            .finish_non_exhaustive()
    }
}

/// Why an imported key or a key description is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The access key id is invalid.
    #[error("an access key is 3 to 128 letters, digits, `.`, `_` or `-`")]
    AccessKey,
    /// The secret key is invalid.
    #[error("a secret key is 8 to 128 printable ASCII characters without spaces, quotes or `\\`")]
    SecretKey,
    /// The pair fails the checks of [`KeyPair::migrated`].
    #[error(transparent)]
    Migrated(#[from] InvalidMigratedKey),
    /// The description is invalid.
    #[error(
        "a description is at most 200 characters without line breaks, and not `{ROOT_KEY_DESCRIPTION}`"
    )]
    Description,
}

impl KeyPair {
    /// Generates a pair. The access key is `HF` and 18 characters, and the secret has 40 characters
    /// (238 bits).
    pub fn generate() -> Self {
        Self {
            access_key: random_id("HF", 18),
            secret_key: Alphanumeric.sample_string(&mut rand::rng(), 40),
        }
    }

    /// Accepts a user's pair from another store, where access keys are often e-mail addresses and
    /// secrets are passwords.
    ///
    /// # Errors
    /// If the pair could not sign a request.
    pub fn migrated(access_key: String, secret_key: String) -> Result<Self, InvalidKey> {
        check_migrated_key(&access_key, &secret_key)?;
        Ok(Self {
            access_key,
            secret_key,
        })
    }

    /// Accepts a pair that was generated elsewhere.
    ///
    /// # Errors
    /// If the pair is not safe to use in headers, credential scopes, URLs and shells.
    pub fn import(access_key: String, secret_key: String) -> Result<Self, InvalidKey> {
        let is_access_key_valid = (3..=128).contains(&access_key.len())
            && access_key
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'));
        if !is_access_key_valid {
            return Err(InvalidKey::AccessKey);
        }
        let is_secret_key_valid = (8..=128).contains(&secret_key.len())
            && secret_key
                .bytes()
                .all(|b| b.is_ascii_graphic() && !matches!(b, b'"' | b'\'' | b'\\'));
        if !is_secret_key_valid {
            return Err(InvalidKey::SecretKey);
        }
        Ok(Self {
            access_key,
            secret_key,
        })
    }
}

/// Checks the description of a new key.
///
/// # Errors
/// If it is too long, has control characters or is reserved for the root key.
pub fn check_description(description: &str) -> Result<(), InvalidKey> {
    let is_valid = description.chars().count() <= 200
        && !description.chars().any(char::is_control)
        && description != ROOT_KEY_DESCRIPTION;
    if is_valid {
        Ok(())
    } else {
        Err(InvalidKey::Description)
    }
}

/// Returns `prefix` followed by `len` random letters and digits of five bits each.
pub(crate) fn random_id(prefix: &str, len: usize) -> String {
    let mut random = rand::rng();
    let letters =
        (0..len).map(|_| char::from(ID_LETTERS[random.random_range(0..ID_LETTERS.len())]));
    prefix.chars().chain(letters).collect()
}

/// The alphabet for ids, without letters and digits that look alike.
const ID_LETTERS: &[u8] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_pairs_are_valid_and_distinct() {
        let pair = KeyPair::generate();
        assert_eq!(pair.access_key.len(), 20);
        assert_eq!(pair.secret_key.len(), 40);
        let again = KeyPair::import(pair.access_key.clone(), pair.secret_key.clone()).unwrap();
        assert_eq!(again, pair);
        let other = KeyPair::generate();
        assert!(other.access_key != pair.access_key && other.secret_key != pair.secret_key);
        assert!(!format!("{pair:?}").contains(&pair.secret_key));
    }

    #[test]
    fn import_rejects_invalid_lengths_and_characters() {
        let import = |access: &str, secret: &str| {
            KeyPair::import(access.to_owned(), secret.to_owned()).map(|_| ())
        };
        assert_eq!(import("minioadmin", "minioadmin"), Ok(()));
        assert_eq!(
            import(
                "AKIAIOSFODNN7EXAMPLE",
                "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
            ),
            Ok(())
        );
        for access in ["", "ab", "a b c", "a/b/c", "schlüssel", &"a".repeat(129)] {
            assert_eq!(
                import(access, "longenough"),
                Err(InvalidKey::AccessKey),
                "{access}"
            );
        }
        for secret in [
            "",
            "short",
            "with space",
            "quote'd-secret",
            "new\nline-secret",
            &"a".repeat(129),
        ] {
            assert_eq!(
                import("abc", secret),
                Err(InvalidKey::SecretKey),
                "{secret}"
            );
        }
    }

    #[test]
    fn multiline_long_and_reserved_descriptions_are_rejected() {
        assert_eq!(check_description("for backups"), Ok(()));
        for bad in [ROOT_KEY_DESCRIPTION, "a\nb", &"x".repeat(201)] {
            assert_eq!(check_description(bad), Err(InvalidKey::Description));
        }
    }
}
