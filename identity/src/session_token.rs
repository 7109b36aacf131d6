//! Session tokens, in the form `EXPIRY.RANDOM`.
//!
//! The expiry is in seconds since 1970. It is used only to choose the error for a session whose row
//! has been deleted. SDKs renew their credentials after `ExpiredToken`, and give up after
//! `InvalidToken`.

/// Formats a session token. `random` must not be guessable.
pub fn session_token(expires_ms: u64, random: &str) -> String {
    format!("{}.{random}", expires_ms / 1000)
}

/// Returns the expiry that a token states. It is not authenticated.
pub fn token_expiry_seconds(token: &str) -> Option<u64> {
    token.split_once('.')?.0.parse().ok()
}
