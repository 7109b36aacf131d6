//! The key filters of notification rules.

/// Decodes a rule's prefix or suffix. AWS requires filters to be URL-encoded, with `+` for a space.
/// A `%` without two hexadecimal digits is left unchanged.
pub fn decode_filter(filter: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(&filter.replace('+', " ")).collect()
}
