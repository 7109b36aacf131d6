//! URL encoding: decodes paths, encodes names for listings, and converts continuation tokens.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::error::{ErrorCode, S3Error};
use super::op::ListPosition;

const ESCAPED_IN_NAMES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'*')
    .remove(b'/');

/// Decodes `%XX` exactly once. Unlike in a form, `+` stays a plus.
///
/// # Errors
/// `InvalidURI` for a `%` without two hex digits, or bytes that are not UTF-8.
pub fn decode_path(raw: &str) -> Result<String, S3Error> {
    let invalid = || S3Error::new(ErrorCode::InvalidURI).with("URI", raw);
    // The decoder would pass a bad escape through unchanged.
    let starts_with_two_hex_digits = |text: &str| {
        let digits = text.as_bytes().first_chunk::<2>();
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !raw.split('%').skip(1).all(starts_with_two_hex_digits) {
        return Err(invalid());
    }
    let mut decoded = Vec::with_capacity(raw.len());
    decoded.extend(percent_decode_str(raw));
    String::from_utf8(decoded).map_err(|_| invalid())
}

/// Encodes a name for a listing with `encoding-type=url`, in a form that all common decoders read
/// alike. A slash is kept, and a space becomes `%20`. AWS writes `+`, which a path decoder would
/// not convert.
pub fn encode_name(name: &str) -> String {
    let mut encoded = String::with_capacity(name.len() + 16);
    encoded.extend(utf8_percent_encode(name, ESCAPED_IN_NAMES));
    encoded
}

/// Returns whether XML 1.0 can't represent this character, even as a character reference.
pub const fn is_forbidden_in_xml(character: char) -> bool {
    !matches!(character,
        '\t' | '\n' | '\r' | '\u{20}'..='\u{D7FF}' | '\u{E000}'..='\u{FFFD}'
        | '\u{10000}'..='\u{10FFFF}')
}

/// Returns whether XML 1.0 can represent this text.
pub fn fits_xml(text: &str) -> bool {
    // No early exit, so that the loop is vectorised.
    let is_plain = |all: bool, byte: u8| all & (b' '..=b'~').contains(&byte);
    text.bytes().fold(true, is_plain) || !text.chars().any(is_forbidden_in_xml)
}

/// The first byte of a continuation token: the version of its format.
const TOKEN_VERSION: u8 = 1;
/// Maximum accepted length of a token. A token encodes a position in a listing, which is a key (up
/// to 1024 bytes) and a few more fields.
const MAX_TOKEN_LEN: usize = 4096;

/// Returns the continuation token for a position. It is opaque to clients, and its content is not
/// trusted when it comes back.
pub fn token(position: &[u8]) -> String {
    let mut bytes = Vec::with_capacity(1 + position.len());
    bytes.push(TOKEN_VERSION);
    bytes.extend_from_slice(position);
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes a continuation token into a position.
///
/// # Errors
/// `InvalidArgument` if the text is not a valid token.
pub fn position(token: &str) -> Result<ListPosition, S3Error> {
    let decoded = (token.len() <= MAX_TOKEN_LEN)
        .then(|| URL_SAFE_NO_PAD.decode(token).ok())
        .flatten();
    match decoded.as_deref() {
        Some([TOKEN_VERSION, position @ ..]) => Ok(ListPosition(position.to_vec())),
        _ => Err(S3Error::invalid_argument(
            "The continuation token provided is incorrect",
            "continuation-token",
            token,
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_decoded_once() {
        for (raw, decoded) in [
            ("a%20b", "a b"),
            ("a+b", "a+b"),
            ("%2520", "%20"),
            ("%2e%2E/%2F", "..//"),
            ("%00%01", "\0\u{1}"),
            ("%F0%9F%A6%80", "🦀"),
        ] {
            assert_eq!(decode_path(raw).unwrap(), decoded, "{raw}");
        }
        for bad in ["%", "%4", "%zz", "a%2", "%FF", "%C3", "%+1"] {
            let error = decode_path(bad).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidURI, "{bad}");
        }
    }

    #[test]
    fn names_survive_encoding_whatever_their_bytes() {
        assert_eq!(encode_name("a/b c+d%&é\u{1}"), "a/b%20c%2Bd%25%26%C3%A9%01");
        for name in ["a/b c+d", "\0\u{1}\r\n", "🦀", "test_file(3).png"] {
            assert_eq!(decode_path(&encode_name(name)).unwrap(), name);
        }
    }

    #[test]
    fn xml_can_not_carry_control_characters() {
        assert!(fits_xml("tab\tnewline\ncr\r é 🦀"));
        for bad in ["\0", "\u{1}", "\u{b}", "\u{1f}", "\u{fffe}", "\u{ffff}"] {
            assert!(!fits_xml(bad), "{bad:?}");
        }
    }

    #[test]
    fn token_round_trips_its_position() {
        for at in [&b""[..], b"a/b", "é\0🦀".as_bytes()] {
            assert_eq!(position(&token(at)).unwrap().0, at);
        }
        for bad in ["", "!", "a", "AA", &"A".repeat(5000)] {
            let error = position(bad).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidArgument, "{bad}");
        }
    }
}
