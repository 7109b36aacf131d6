//! Escapes user-supplied text, so that it can't end a log line or control a terminal.

use std::fmt::Write as _;

pub use holdfast_model::audit::is_unprintable;

/// Escapes the unprintable characters that JSON allows in strings. Returns `None` for printable
/// ASCII, which needs no change.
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
