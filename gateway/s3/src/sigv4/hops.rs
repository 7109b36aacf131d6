//! Handles signed headers that proxies and CDNs drop, rewrite or add between the client and this
//! server.
//!
//! Such a change breaks the signature. So a signature is also accepted if it matches the headers as
//! the client may have sent them. That is safe because none of these headers changes what a request
//! does, except `Content-Length`. A missing `Content-Length` is therefore restored only as 0, and
//! only for a request without a chunked body.

use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue};

/// CloudFront adds this to each request to its origin.
pub(crate) const ADDED_BY_CDN: &str = "x-amz-cf-id";

/// Returns the variants of the headers that the client may have signed, beginning with those
/// received. There are at most 18.
pub(super) fn header_variants(received: &HeaderMap, signed: &[String]) -> Vec<HeaderMap> {
    let is_signed = |name: &HeaderName| signed.iter().any(|it| it == name.as_str());
    let mut restored = received.clone();
    for (name, value) in [
        (EXPECT, "100-continue"),
        (TRANSFER_ENCODING, "chunked"),
        (CONTENT_LENGTH, "0"),
    ] {
        let may_have_body = name == CONTENT_LENGTH && received.contains_key(TRANSFER_ENCODING);
        if is_signed(&name) && !received.contains_key(&name) && !may_have_body {
            restored.insert(name, HeaderValue::from_static(value));
        }
    }
    let mut capitalized = restored.clone();
    if is_signed(&EXPECT) && !received.contains_key(EXPECT) {
        capitalized.insert(EXPECT, HeaderValue::from_static("100-Continue"));
    }
    let mut variants = vec![received.clone(), restored, capitalized];
    variants.dedup();
    // AWS's SDK for Go signs `Accept-Encoding: identity`, and CDNs replace the value.
    if is_signed(&ACCEPT_ENCODING) {
        let identity = HeaderValue::from_static("identity");
        add_variants(&mut variants, &ACCEPT_ENCODING, &[identity]);
    }
    let host = received.get(HOST).and_then(|it| it.to_str().ok());
    add_variants(
        &mut variants,
        &HOST,
        &equivalent_hosts(host.unwrap_or_default()),
    );
    variants
}

fn add_variants(variants: &mut Vec<HeaderMap>, name: &HeaderName, values: &[HeaderValue]) {
    for index in 0..variants.len() {
        for value in values {
            let mut variant = variants[index].clone();
            variant.insert(name, value.clone());
            variants.push(variant);
        }
    }
}

/// Returns the other spellings of `host`: with a default port added, or with its default port
/// removed. Behind a proxy the client's scheme is unknown, so both 80 and 443 count as default
/// ports.
fn equivalent_hosts(host: &str) -> Vec<HeaderValue> {
    const DEFAULT_PORTS: [&str; 2] = [":443", ":80"];
    let name = crate::address::without_port(host);
    let hosts = match &host[name.len()..] {
        "" => DEFAULT_PORTS.map(|port| format!("{name}{port}")).to_vec(),
        port if DEFAULT_PORTS.contains(&port) => vec![name.to_owned()],
        _ => Vec::new(),
    };
    hosts.into_iter().flat_map(HeaderValue::try_from).collect()
}
