//! The key filters of notification rules.

/// The bytes that a rule's prefix or suffix stands for. AWS requires filters to be URL-encoded, with `+`
/// for a space. A `%` without two hexadecimal digits stays as it is.
#[must_use]
pub fn decode_filter(filter: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(&filter.replace('+', " ")).collect()
}
