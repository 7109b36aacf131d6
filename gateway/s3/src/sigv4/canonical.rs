//! Builds the canonical request, the normalized form of a request that both client and server sign.
//!
//! The path and query are decoded once and re-encoded by S3's rules, which escape everything except
//! letters, digits, `-._~`, and `/` in a path. A client that sends `%7E` or `!` therefore signs the
//! same text as one that sends `~` or `%21`. Path segments are not normalised: `//`, `.` and `..`
//! are ordinary parts of a key.
//!
//! Header values are trimmed, and inner runs of spaces become one space. The values of a repeated
//! header are joined with commas. Signers disagree about tabs: see [`Tabs`].

use std::borrow::Cow;

use http::{HeaderMap, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// The characters to escape: all except RFC 3986's unreserved characters.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// As [`QUERY`], but slashes are not escaped.
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// How a signer treats the tabs in a header's value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tabs {
    /// Tabs are preserved, as in AWS's signer for Rust.
    Kept,
    /// Tabs are treated as spaces, as in botocore.
    Folded,
}

/// Returns a path in its canonical encoding. `raw` is the path as received, still encoded and not
/// normalised.
pub fn encode_path(raw: &str) -> String {
    let decoded: Cow<'_, [u8]> = percent_decode_str(raw).into();
    let mut encoded = String::with_capacity(raw.len());
    encoded.extend(percent_encode(&decoded, PATH));
    encoded
}

/// Returns the canonical encoding of a decoded query name or value.
pub fn encode_query_component(decoded: &[u8]) -> String {
    percent_encode(decoded, QUERY).to_string()
}

/// Decodes the names and values of a query, in request order. A `+` is a space, as it is for every
/// signer that parses its query as a form, including the official one. A literal plus is `%2B`. A
/// name without `=` has an empty value.
pub fn decode_query(raw: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).collect();
    raw.split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(value))
        })
        .collect()
}

/// Returns the canonical query: all parameters except the signature, encoded and then sorted.
pub(super) fn canonical_query(parameters: &[(Vec<u8>, Vec<u8>)]) -> String {
    let mut encoded: Vec<(String, String)> = parameters
        .iter()
        .filter(|(name, _)| name != SIGNATURE_PARAMETER)
        .map(|(name, value)| (encode_query_component(name), encode_query_component(value)))
        .collect();
    encoded.sort_unstable();
    let pairs: Vec<String> = encoded
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    pairs.join("&")
}

/// Appends the canonical value of header `name`: all its values, trimmed and joined with commas.
fn append_header_value(into: &mut Vec<u8>, headers: &HeaderMap, name: &str, tabs: Tabs) {
    for (line, value) in headers.get_all(name).iter().enumerate() {
        if line > 0 {
            into.push(b',');
        }
        append_with_spaces_folded(into, value.as_bytes(), tabs);
    }
}

fn append_with_spaces_folded(into: &mut Vec<u8>, value: &[u8], tabs: Tabs) {
    let words = value
        .split(|&byte| byte == b' ' || (byte == b'\t' && tabs == Tabs::Folded))
        .filter(|word| !word.is_empty());
    for (index, word) in words.enumerate() {
        if index > 0 {
            into.push(b' ');
        }
        into.extend_from_slice(word);
    }
}

/// Builds the canonical request. `signed_headers` must be lower-case, sorted and unique.
pub(super) fn canonical_request(
    method: &Method,
    raw_path: &str,
    parameters: &[(Vec<u8>, Vec<u8>)],
    headers: &HeaderMap,
    signed_headers: &[String],
    payload_hash: &str,
    tabs: Tabs,
) -> Vec<u8> {
    let mut request = Vec::with_capacity(1024);
    for line in [
        method.as_str(),
        &encode_path(raw_path),
        &canonical_query(parameters),
    ] {
        request.extend_from_slice(line.as_bytes());
        request.push(b'\n');
    }
    for name in signed_headers {
        request.extend_from_slice(name.as_bytes());
        request.push(b':');
        append_header_value(&mut request, headers, name, tabs);
        request.push(b'\n');
    }
    request.push(b'\n');
    request.extend_from_slice(signed_headers.join(";").as_bytes());
    request.push(b'\n');
    request.extend_from_slice(payload_hash.as_bytes());
    request
}

/// The only parameter that the signature does not cover.
const SIGNATURE_PARAMETER: &[u8] = b"X-Amz-Signature";

#[cfg(test)]
mod tests {
    use super::*;

    fn canonical_header_value(headers: &HeaderMap, name: &str) -> Vec<u8> {
        let mut joined = Vec::new();
        append_header_value(&mut joined, headers, name, Tabs::Kept);
        joined
    }

    #[test]
    fn a_path_is_encoded_once_and_never_normalised() {
        for (raw, canonical) in [
            ("/", "/"),
            ("/b/a b", "/b/a%20b"),
            ("/b/a%20b", "/b/a%20b"),
            ("/b/%7Ea~%2f", "/b/~a~/"),
            ("/b//x/../y/./", "/b//x/../y/./"),
            ("/b/test$file.text", "/b/test%24file.text"),
            ("/b/a+b", "/b/a%2Bb"),
            ("/b/%2520", "/b/%2520"),
            ("/b/100%", "/b/100%25"),
            ("/b/%C3%A9", "/b/%C3%A9"),
            ("/b/é", "/b/%C3%A9"),
        ] {
            assert_eq!(encode_path(raw), canonical, "{raw}");
        }
    }

    #[test]
    fn a_query_is_sorted_by_its_encoded_form() {
        let canonical = |raw| canonical_query(&decode_query(raw));
        assert_eq!(canonical("prefix=J&max-keys=2"), "max-keys=2&prefix=J");
        assert_eq!(canonical("lifecycle"), "lifecycle=");
        assert_eq!(canonical("a=2&a=1&A=3&"), "A=3&a=1&a=2");
        assert_eq!(
            canonical("a=b+c&a=b%20c&a=b%2Bc"),
            "a=b%20c&a=b%20c&a=b%2Bc"
        );
        assert_eq!(canonical("k=a=b&k=%3D"), "k=%3D&k=a%3Db");
        assert_eq!(canonical("x=1&X-Amz-Signature=abc"), "x=1");
        assert_eq!(canonical(""), "");
    }

    #[test]
    fn header_values_are_trimmed_folded_and_joined() {
        let mut headers = HeaderMap::new();
        for value in ["  a   b ", "\tc\t", ""] {
            headers.append("x-amz-meta-m", value.parse().unwrap());
        }
        assert_eq!(
            canonical_header_value(&headers, "x-amz-meta-m"),
            b"a b,\tc\t,"
        );
        assert_eq!(canonical_header_value(&headers, "absent"), b"");
    }
}
