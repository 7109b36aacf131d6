//! Detects characters that look like a space or are invisible, as often found in text copied from a
//! web page.
//!
//! An object key may contain such a character, so a Deny may have it as a JSON escape, which shows
//! that it is intentional.

use std::fmt::Write as _;

use super::json::Json;

/// Returns the JSON document with its invisible characters escaped.
pub fn escape_invisible(document: &str) -> String {
    escape_with_prefix(document, "\\")
}

/// Returns, for each statement, its first string that has an unescaped invisible character. The
/// string is returned with escapes.
pub(super) fn in_statements(document: &str, statements: &[Json]) -> Vec<Option<String>> {
    if !document.contains(is_invisible) {
        return Vec::new();
    }
    // Parse a copy in which each invisible character is replaced by the literal text of its escape
    // (hence two backslashes). The strings of the two trees then differ only where such a character
    // is.
    let Ok(marked) = Json::parse(&escape_with_prefix(document, "\\\\")) else {
        return Vec::new();
    };
    let members = marked.members("").unwrap_or_default();
    let marked = members
        .iter()
        .filter(|it| it.0 == "Statement")
        .flat_map(|it| it.1.items());
    let first_difference = |(original, marked): (&Json, &Json)| {
        let mut pairs = texts(original).into_iter().zip(texts(marked));
        pairs.find(|it| it.0 != it.1).map(|it| it.1.to_owned())
    };
    statements
        .iter()
        .zip(marked)
        .map(first_difference)
        .collect()
}

/// Returns all names and values except the `Sid`, which is never matched against anything.
fn texts(json: &Json) -> Vec<&str> {
    match json {
        Json::Null => Vec::new(),
        Json::Text(text) => vec![text.as_str()],
        Json::List(items) => items.iter().flat_map(texts).collect(),
        Json::Object(members) => (members.iter().filter(|it| it.0 != "Sid"))
            .flat_map(|(name, value)| [name.as_str()].into_iter().chain(texts(value)))
            .collect(),
    }
}

fn escape_with_prefix(document: &str, backslash: &str) -> String {
    let mut text = String::with_capacity(document.len());
    for c in document.chars() {
        match is_invisible(c) {
            true => _ = write!(text, "{backslash}u{:04x}", u32::from(c)),
            false => text.push(c),
        }
    }
    text
}

fn is_invisible(c: char) -> bool {
    (c.is_whitespace() && !c.is_ascii())
        || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}
