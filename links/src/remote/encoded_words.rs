//! User metadata in the form of RFC 2047, which S3 uses for text that is not ASCII.
//!
//! AWS reads unencoded non-ASCII bytes as Latin-1. It decodes the encoded words that it receives,
//! and may return them in another encoding.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;

/// Encodes `text` as Holdfast does for its own clients.
pub(crate) fn encode(text: &str) -> String {
    let is_plain = |byte: u8| byte == b'\t' || (0x20..0x7f).contains(&byte);
    match text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => format!("=?UTF-8?B?{}?=", STANDARD.encode(text)),
    }
}

/// Decodes the encoded words in `value`. A word that is invalid, or has an unsupported character
/// set, is left unchanged.
pub(crate) fn decode(value: &str) -> String {
    let (mut text, mut held_space) = (String::new(), None::<String>);
    for piece in value.split_inclusive([' ', '\t']) {
        let word = piece.trim_end_matches([' ', '\t']);
        match (decode_word(word), &mut held_space) {
            // Space between two encoded words is not part of the text.
            (Some(decoded), held) => {
                text += &decoded;
                *held = Some(piece[word.len()..].to_owned());
            }
            (None, Some(space)) if word.is_empty() => *space += piece,
            (None, held) => text.extend([&held.take().unwrap_or_default(), piece]),
        }
    }
    text + &held_space.unwrap_or_default()
}

fn decode_word(word: &str) -> Option<String> {
    let (charset, rest) = word.strip_prefix("=?")?.split_once('?')?;
    let (encoding, encoded) = rest.strip_suffix("?=")?.split_once('?')?;
    let bytes: Vec<u8> = match encoding {
        "B" | "b" => STANDARD.decode(encoded).ok()?,
        "Q" | "q" => {
            let escaped = encoded.replace('%', "%25").replace('=', "%");
            percent_decode_str(&escaped.replace('_', " ")).collect()
        }
        _ => return None,
    };
    match charset.to_ascii_lowercase().as_str() {
        "utf-8" | "us-ascii" => String::from_utf8(bytes).ok(),
        "iso-8859-1" => Some(bytes.into_iter().map(char::from).collect()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_decode_to_the_same_text() {
        let text = "Müller  & 5%41";
        for value in [
            text,
            encode(text).as_str(),
            "=?utf-8?q?M=C3=BCller__&_5%41?=",
            "=?ISO-8859-1?Q?M=FC?= \t =?UTF-8?B?bGxlcg==?=  & 5%41",
        ] {
            assert_eq!(decode(value), text, "{value}");
        }
        assert_eq!(encode("a  =?b"), "a  =?b");
    }

    #[test]
    fn invalid_words_are_left_unchanged() {
        for value in ["=?=", "=?UTF-8?B?!?=", "=?UTF-8?Q?=FF?=", "=?KOI8-R?Q?a?="] {
            assert_eq!(decode(value), value);
        }
    }
}
