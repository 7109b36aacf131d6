//! Keeps the text of users from ending a line of a log or controlling a terminal.

use std::fmt::Write as _;

/// Whether a character controls a terminal, ends a line or changes the direction of text.
#[must_use]
pub fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The same JSON with escapes for the unprintable characters that JSON allows in strings. `None` if it needs none.
#[must_use]
pub fn printable_json(json: &[u8]) -> Option<Vec<u8>> {
    if json.is_ascii() && !json.contains(&0x7f) {
        return None;
    }
    let mut text = String::with_capacity(json.len());
    for c in String::from_utf8_lossy(json).chars() {
        if c > ' ' && is_unprintable(c) {
            write!(text, "\\u{:04x}", u32::from(c)).expect("a string takes any text");
        } else {
            text.push(c);
        }
    }
    Some(text.into_bytes())
}
