//! Extracts the signer that a request claims, before anything is verified.

use http::header::AUTHORIZATION;
use http::request::Parts;

use super::canonical::decode_query;
use super::header::{self, Claim};
use super::query;
use crate::sigv2;

/// Returns whether the request carries any part of a signature. A request without one is anonymous.
/// A request with a malformed signature is refused, and is never treated as anonymous.
pub fn is_signed(head: &Parts) -> bool {
    head.headers.contains_key(AUTHORIZATION)
        || query::has_signature_parameter(&decode_query(head.uri.query().unwrap_or_default()))
}

/// Returns the access key that the request names, in either signature version.
pub fn claimed_access_key(head: &Parts) -> Option<String> {
    if let Some(access_key) = header::access_key(&head.headers) {
        return Some(access_key.to_owned());
    }
    match claim(head) {
        Some(claim) => Some(claim.access_key),
        None => sigv2::claimed_access_key(head),
    }
}

/// Returns the service in the request's credential scope, such as `s3` or `iam`.
pub fn claimed_service(head: &Parts) -> Option<String> {
    claim(head).map(|claim| claim.scope.service)
}

fn claim(head: &Parts) -> Option<Claim> {
    if head.headers.contains_key(AUTHORIZATION) {
        return header::parse(&head.headers).ok();
    }
    let parameters = decode_query(head.uri.query()?);
    Some(query::parse(&parameters).ok()?.claim)
}
