//! AWS's rules for the names of buckets.

use std::net::Ipv4Addr;

/// The suffix of a bucket alias that addresses a past state.
pub const ALIAS_SUFFIX: &str = "-s3alias";

/// Name prefixes that AWS reserves.
const RESERVED_PREFIXES: [&str; 3] = ["xn--", "sthree-", "amzn-s3-demo-"];
const RESERVED_SUFFIXES: [&str; 5] = [ALIAS_SUFFIX, "--ol-s3", ".mrap", "--x-s3", "--table-s3"];

/// Whether a replication rule can name this link, or this bucket of another store. Other stores allow
/// more names than AWS.
pub fn is_remote_name(text: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-._".contains(&b);
    (1..=255).contains(&text.len()) && text.bytes().all(is_plain)
}

/// Whether a bucket may have this name, which must also be a DNS name.
pub fn is_bucket_name(text: &str) -> bool {
    let alphanumeric = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = text.as_bytes();
    (3..=63).contains(&bytes.len())
        && bytes
            .iter()
            .all(|b| alphanumeric(b) || *b == b'.' || *b == b'-')
        && bytes.first().is_some_and(alphanumeric)
        && bytes.last().is_some_and(alphanumeric)
        && !text.contains("..")
        && text.parse::<Ipv4Addr>().is_err()
        && !looks_like_an_address(text)
        && !RESERVED_PREFIXES
            .iter()
            .any(|prefix| text.starts_with(prefix))
        && !RESERVED_SUFFIXES
            .iter()
            .any(|suffix| text.ends_with(suffix))
}

/// Whether the name has the form of an IPv4 address. AWS also rejects invalid addresses such as
/// `999.01.2.3`.
fn looks_like_an_address(text: &str) -> bool {
    let fields: Vec<&str> = text.split('.').collect();
    fields.len() == 4
        && fields
            .iter()
            .all(|field| field.bytes().all(|b| b.is_ascii_digit()))
}
