//! The session token of a request.

use holdfast_identity::token_expiry_seconds;
use http::request::Parts;

use super::canonical::decode_query;
use super::credential::Credential;
use super::error::AuthError;
use crate::header::SECURITY_TOKEN;

/// How far the metadata store's clock, which decides when sessions expire, may be ahead of this
/// process's clock.
const CLOCK_MARGIN_MS: u64 = 2000;

/// Returns the session token in a request's headers or query. Several different tokens are treated
/// as one invalid token.
pub fn claimed_token(head: &Parts) -> Option<String> {
    let parameters = decode_query(head.uri.query().unwrap_or_default());
    let in_query = (parameters.iter())
        .filter(|(name, _)| name.eq_ignore_ascii_case(SECURITY_TOKEN.as_str().as_bytes()))
        .map(|(_, value)| value.as_slice());
    let in_headers = head.headers.get_all(SECURITY_TOKEN).iter();
    let mut all = in_headers.map(http::HeaderValue::as_bytes).chain(in_query);
    let first = all.next()?;
    let token = if all.all(|it| it == first) {
        first
    } else {
        b""
    };
    Some(String::from_utf8_lossy(token).into_owned())
}

/// Refuses a request whose token belongs to no valid session. `found` is the credential of the
/// request's access key, if any. The error is `ExpiredToken` if the expiry time encoded in the
/// token has passed, and otherwise `InvalidToken`.
pub(super) fn check(
    token: Option<&str>,
    found: Option<&Credential>,
    now_ms: u64,
) -> Result<(), AuthError> {
    let Some(token) = token.filter(|_| found.is_none_or(|it| it.identity.session.is_none())) else {
        return Ok(());
    };
    match token_expiry_seconds(token) {
        Some(seconds) if seconds <= (now_ms + CLOCK_MARGIN_MS) / 1000 => {
            Err(AuthError::ExpiredToken)
        }
        _ => Err(AuthError::InvalidToken),
    }
}
