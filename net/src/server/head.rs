//! Checks that a request's head (its request line and headers) is unambiguous and of bounded size.
//!
//! hyper refuses invalid HTTP: conflicting lengths, a final encoding other than chunked, folded
//! lines and bad names. If a request has both a length and an encoding, hyper uses the encoding and
//! then closes the connection, as RFC 9112 (6.1) requires. This module refuses valid HTTP that an
//! object store has no use for, or in which the host or the target's form is ambiguous.

use http::header::{COOKIE, HOST, TRANSFER_ENCODING};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Method, Version};

use super::limits::{MAX_COOKIE_BYTES, MAX_HEAD_BYTES, MAX_HEAD_LINE_BYTES, MAX_HEADERS};
use super::service::Refusal;

/// Validates a head, and ensures that it has a `Host` header.
pub(super) fn check(head: &mut Parts) -> Result<(), Refusal> {
    check_size(head)?;
    if head.method == Method::CONNECT {
        return Err(Refusal::Malformed("The CONNECT method is not supported."));
    }
    if !head.uri.path().starts_with('/') {
        return Err(Refusal::Malformed("The request's target must be a path."));
    }
    check_encoding(head)?;
    check_host(head)
}

fn check_size(head: &Parts) -> Result<(), Refusal> {
    let target = head
        .uri
        .path_and_query()
        .map_or(0, |target| target.as_str().len());
    let request_line = head.method.as_str().len() + target + " HTTP/1.1  \r\n".len();
    let mut total = request_line;
    let mut longest = request_line;
    let (mut lines, mut cookie_bytes) = (0, 0);
    for (name, value) in &head.headers {
        let line = name.as_str().len() + value.len() + ": \r\n".len();
        if name == COOKIE {
            cookie_bytes += line;
        } else {
            (total, longest, lines) = (total + line, longest.max(line), lines + 1);
        }
    }
    let fits = total <= MAX_HEAD_BYTES
        && longest <= MAX_HEAD_LINE_BYTES
        && lines <= MAX_HEADERS
        && cookie_bytes <= MAX_COOKIE_BYTES;
    if fits {
        Ok(())
    } else {
        Err(Refusal::HeadTooLarge)
    }
}

/// Allows only a single `chunked`. `gzip, chunked` is legal, but we would not decode such a body.
fn check_encoding(head: &Parts) -> Result<(), Refusal> {
    let mut encodings = head.headers.get_all(TRANSFER_ENCODING).iter();
    match (encodings.next(), encodings.next()) {
        (None, _) => Ok(()),
        (Some(one), None) if one.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err(Refusal::Malformed(
            "The only supported Transfer-Encoding is chunked.",
        )),
    }
}

/// Requires exactly one host, in `Host`, `:authority` or an absolute target. If it appears in two
/// of them, they must match.
fn check_host(head: &mut Parts) -> Result<(), Refusal> {
    let authority = head.uri.authority().map(Authority::as_str);
    let mut hosts = head.headers.get_all(HOST).iter();
    match (hosts.next(), hosts.next(), authority) {
        (Some(_), Some(_), _) => Err(Refusal::Malformed(
            "The request must have exactly one Host header.",
        )),
        (Some(host), None, Some(authority))
            if !host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()) =>
        {
            Err(Refusal::Malformed(
                "The Host header does not match the request's target.",
            ))
        }
        (Some(_), None, _) => Ok(()),
        (None, _, Some(authority)) if head.version >= Version::HTTP_2 => {
            let host = HeaderValue::from_str(authority)
                .map_err(|_| Refusal::Malformed("The request's authority is not a valid host."))?;
            head.headers.insert(HOST, host);
            Ok(())
        }
        // Load balancers send health checks as HTTP/1.0 without a host.
        (None, _, None) if head.version < Version::HTTP_11 => {
            head.headers.insert(HOST, HeaderValue::from_static(""));
            Ok(())
        }
        (None, ..) => Err(Refusal::Malformed(
            "The request must have exactly one Host header.",
        )),
    }
}
