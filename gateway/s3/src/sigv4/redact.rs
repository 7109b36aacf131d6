//! Removes secrets from the signed text that a `SignatureDoesNotMatch` error shows.
//!
//! The client chooses which headers are signed. It could name a secret header that a proxy adds,
//! and then read its value in the error. Only the values of known headers are therefore shown.

use crate::head::is_hoisted;

const HIDDEN: &str = "(hidden)";

/// Redacts a canonical request of Version 4. Its lines are the method, the path, the query and one
/// `name:value` line for each header. The last three lines have no colon, so they are left
/// unchanged.
pub(super) fn canonical_request(text: &[u8]) -> String {
    map_lines(text, |index, line| match index {
        0 | 1 => line.to_owned(),
        2 => {
            let pairs = line.split('&').map(|it| hide_value(it, '=', is_secret));
            pairs.collect::<Vec<_>>().join("&")
        }
        _ => hide_value(line, ':', |name| is_secret(name) || !is_known(name)),
    })
}

/// Redacts a string to sign of Version 2, which names only `x-amz-*` headers.
pub(crate) fn version_2(text: &[u8]) -> String {
    map_lines(text, |_, line| hide_value(line, ':', is_secret))
}

fn map_lines(text: &[u8], map: fn(usize, &str) -> String) -> String {
    let text = String::from_utf8_lossy(text);
    let lines = text
        .split('\n')
        .enumerate()
        .map(|(index, line)| map(index, line));
    lines.collect::<Vec<_>>().join("\n")
}

fn hide_value(pair: &str, separator: char, hides: fn(&str) -> bool) -> String {
    match pair.split_once(separator) {
        Some((name, _)) if hides(&name.to_ascii_lowercase()) => {
            format!("{name}{separator}{HIDDEN}")
        }
        _ => pair.to_owned(),
    }
}

fn is_secret(name: &str) -> bool {
    name == "x-amz-security-token" || name.ends_with("-customer-key")
}

fn is_known(name: &str) -> bool {
    let prefixes = ["accept", "amz-sdk-", "content-", "x-amz-", "x-holdfast-"];
    matches!(
        name,
        "date" | "expect" | "host" | "transfer-encoding" | "user-agent"
    ) || is_hoisted(name)
        || prefixes.iter().any(|it| name.starts_with(it))
}
