//! `Forwarded`, `X-Forwarded-For` and `X-Real-IP`: the hops of a request, the farthest first.

use std::net::{IpAddr, SocketAddr};

use http::header::FORWARDED;
use http::{HeaderMap, HeaderName};

use super::super::transport::Scheme;
use super::scheme;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// One proxy's report of the connection on which it received a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hop {
    /// `None` if the address is missing or unusable (`unknown`, `_hidden`).
    pub(super) address: Option<SocketAddr>,
    pub(super) scheme: Option<Scheme>,
}

/// The hops of all three headers, in no useful order.
pub(super) fn all(headers: &HeaderMap) -> Vec<Hop> {
    let mut hops = elements(headers);
    hops.extend(x_forwarded_for(headers));
    hops.extend(addresses(headers, X_REAL_IP));
    hops
}

/// The elements of all `Forwarded` headers.
pub(super) fn elements(headers: &HeaderMap) -> Vec<Hop> {
    let mut hops = Vec::new();
    for value in headers.get_all(FORWARDED) {
        let text = value.to_str().unwrap_or_default();
        hops.extend(split_unquoted(text, ',').map(parse_element));
    }
    hops
}

fn parse_element(text: &str) -> Hop {
    let mut hop = Hop {
        address: None,
        scheme: None,
    };
    for pair in split_unquoted(text, ';') {
        let Some((name, value)) = pair.trim().split_once('=') else {
            continue;
        };
        let value = value.strip_prefix('"').unwrap_or(value);
        let value = value.strip_suffix('"').unwrap_or(value);
        if name.eq_ignore_ascii_case("for") {
            hop.address = parse_address(value);
        } else if name.eq_ignore_ascii_case("proto") {
            hop.scheme = scheme(value);
        }
    }
    hop
}

/// The addresses of all `X-Forwarded-For` headers.
pub(super) fn x_forwarded_for(headers: &HeaderMap) -> Vec<Hop> {
    addresses(headers, X_FORWARDED_FOR)
}

fn addresses(headers: &HeaderMap, name: HeaderName) -> Vec<Hop> {
    let mut hops = Vec::new();
    for value in headers.get_all(name) {
        let text = value.to_str().unwrap_or_default();
        hops.extend(text.split(',').map(|one| Hop {
            address: parse_address(one.trim()),
            scheme: None,
        }));
    }
    hops
}

/// Returns the last `X-Forwarded-Proto` value, which is that of the nearest proxy.
pub(super) fn x_forwarded_proto(headers: &HeaderMap) -> Option<Scheme> {
    let last = headers.get_all("x-forwarded-proto").iter().next_back()?;
    scheme(last.to_str().ok()?.rsplit(',').next()?.trim())
}

/// Parses an address in one of these forms: `192.0.2.1`, `192.0.2.1:80`, `2001:db8::1`,
/// `[2001:db8::1]`, `[2001:db8::1]:80`.
fn parse_address(text: &str) -> Option<SocketAddr> {
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let address: IpAddr = bare.unwrap_or(text).parse().ok()?;
    Some(SocketAddr::new(address, 0))
}

/// Splits at a character, but not within quotes.
fn split_unquoted(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut quoted, mut escaped) = (false, false);
    text.split(move |c| {
        if escaped {
            escaped = false;
            return false;
        }
        match c {
            '"' => quoted = !quoted,
            '\\' if quoted => escaped = true,
            _ => {}
        }
        c == separator && !quoted
    })
}
