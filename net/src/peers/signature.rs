//! The signature of one request to one node, in its `authorization` header:
//! `holdfast-1 ROLE/NAME/TIME/NONCE/SIGNATURE`.
//!
//! It covers the sender, the node, the time, the method, the path with its query, `content-length`
//! and every header whose name begins with `holdfast-`. Each field is preceded by its length, so
//! that different requests never have the same signed bytes. Headers that proxies add or change
//! (`host`, `via`, `x-forwarded-for`) are not covered, and the node must not rely on them.

use hmac::{Hmac, Mac};
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::request::Parts;
use http::{HeaderName, HeaderValue};
use sha2::Sha256;

use super::Peer;
use super::refusals::Cause;
use super::secret::NodeKey;

/// The fields of the `authorization` header besides the signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The signer.
    pub(super) from: Peer,
    /// The time of signing, by the signer's clock.
    pub(super) time_ms: u64,
    /// A random number that makes the request unique.
    pub(super) nonce: u64,
}

/// Signs a request to the node `node` with that node's key.
pub(super) fn sign(head: &mut Parts, key: &NodeKey, node: &str, stamp: &Stamp) {
    let signature = hex::encode(mac(head, key, node, stamp).finalize().into_bytes());
    let Stamp {
        from,
        time_ms,
        nonce,
    } = stamp;
    let value = format!("{SCHEME}{from}/{time_ms}/{nonce:016x}/{signature}");
    let mut value =
        HeaderValue::from_bytes(value.as_bytes()).expect("names of peers can stand in a header");
    value.set_sensitive(true);
    head.headers.insert(AUTHORIZATION, value);
}

/// Verifies a request's signature against each of this node's keys, and returns its stamp. The
/// caller must check for replays.
pub(super) fn check(head: &Parts, keys: &[NodeKey], node: &str) -> Result<Stamp, Cause> {
    let mut values = head.headers.get_all(AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err(Cause::NoCredentials);
    };
    let value = value.to_str().ok().and_then(|it| it.strip_prefix(SCHEME));
    let (stamp, signature) = parse(value.ok_or(Cause::NoCredentials)?).ok_or(Cause::Malformed)?;
    let verifies = |key| {
        let mac = mac(head, key, node, &stamp);
        mac.verify_slice(&signature).is_ok()
    };
    if keys.iter().any(verifies) {
        Ok(stamp)
    } else {
        Err(Cause::Signature(stamp.from))
    }
}

fn parse(value: &str) -> Option<(Stamp, [u8; 32])> {
    let (from, rest) = value
        .match_indices('/')
        .nth(1)
        .map(|(at, _)| value.split_at(at))?;
    let mut parts = rest[1..].split('/');
    let time_ms = parts.next()?.parse().ok()?;
    let nonce = u64::from_str_radix(parts.next()?, 16).ok()?;
    let mut signature = [0; 32];
    hex::decode_to_slice(parts.next()?, &mut signature).ok()?;
    let stamp = Stamp {
        from: from.parse().ok()?,
        time_ms,
        nonce,
    };
    parts.next().is_none().then_some((stamp, signature))
}

fn mac(head: &Parts, key: &NodeKey, node: &str, stamp: &Stamp) -> Hmac<Sha256> {
    let mut mac = key.mac();
    let mut add_field = |field: &[u8]| {
        mac.update(&(field.len() as u64).to_be_bytes());
        mac.update(field);
    };
    add_field(SCHEME.as_bytes());
    add_field(node.as_bytes());
    add_field(stamp.from.to_string().as_bytes());
    add_field(&stamp.time_ms.to_be_bytes());
    add_field(&stamp.nonce.to_be_bytes());
    add_field(head.method.as_str().as_bytes());
    let target = head.uri.path_and_query().map_or("/", |it| it.as_str());
    add_field(target.as_bytes());
    // The HTTP library may send an empty body with a length of 0 or without a length.
    let length = head.headers.get(CONTENT_LENGTH);
    add_field(length.map_or(b"0", HeaderValue::as_bytes));
    for (name, value) in covered_headers(head) {
        add_field(name.as_str().as_bytes());
        add_field(value.as_bytes().trim_ascii());
    }
    mac
}

/// Returns the signed headers sorted by name. Values of the same name keep their order.
fn covered_headers(head: &Parts) -> Vec<(&HeaderName, &HeaderValue)> {
    let mut covered: Vec<_> = head
        .headers
        .iter()
        .filter(|(name, _)| name.as_str().starts_with(SIGNED_PREFIX))
        .collect();
    covered.sort_by_key(|(name, _)| name.as_str());
    covered
}

const SCHEME: &str = "holdfast-1 ";
const SIGNED_PREFIX: &str = "holdfast-";
