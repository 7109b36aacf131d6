//! The secret key of temporary credentials. It is derived from their session token and is not
//! stored.
//!
//! The database holds a salt and the token's hash. A presigned URL exposes the token. Neither the
//! database nor the token alone reveals the secret.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use crate::key::Secret;

/// The stored half of a session's credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionSalt(String);

impl SessionSalt {
    /// Generates a salt for `token`. The token must be random.
    pub fn new(token: &str) -> Self {
        let salt = hex::encode(Secret::random().bytes());
        Self(format!("{salt}:{}", hash(token)))
    }

    /// Restores a salt from the text that [`Self::as_str`] returned.
    pub const fn from_stored(text: String) -> Self {
        Self(text)
    }

    /// Returns `SALT:HASH`, both in hexadecimal.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Derives the secret access key. Returns `None` if `token` is not the session's token.
    pub fn secret(&self, token: &str) -> Option<String> {
        // Comparing hashes need not take constant time, because it reveals nothing about the token.
        let (salt, _) = self.0.split_once(':').filter(|it| it.1 == hash(token))?;
        let derived = Secret::of(&hex::decode(salt).ok()?)?.derive(PURPOSE, &[token.as_bytes()]);
        Some(URL_SAFE_NO_PAD.encode(&derived[..30]))
    }
}

impl std::fmt::Debug for SessionSalt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SessionSalt")
    }
}

fn hash(token: &str) -> String {
    hex::encode(digest(&SHA256, token.as_bytes()))
}

const PURPOSE: &str = "holdfast 1: the secret of a session";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_needs_both_the_token_and_the_salt() {
        let salt = SessionSalt::new("token");
        let secret = salt.secret("token").unwrap();
        let stored = SessionSalt::from_stored(salt.as_str().to_owned());
        assert_eq!(stored.secret("token"), Some(secret.clone()));
        assert_eq!((salt.secret("tokem"), salt.secret("")), (None, None));
        assert_ne!(SessionSalt::new("token").secret("token"), Some(secret));
    }
}
