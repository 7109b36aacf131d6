//! Session tokens: `EXPIRY.RANDOM`.
//!
//! The expiry, in seconds since 1970, only selects the error for a session whose row is gone. SDKs renew their
//! credentials after `ExpiredToken`, and give up after `InvalidToken`.

/// The token of a session. `random` must not be guessable.
#[must_use]
pub fn session_token(expires_ms: u64, random: &str) -> String {
    format!("{}.{random}", expires_ms / 1000)
}

/// The expiry that a token claims. It is not authenticated.
#[must_use]
pub fn token_expiry_seconds(token: &str) -> Option<u64> {
    token.split_once('.')?.0.parse().ok()
}
