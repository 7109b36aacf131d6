//! Reads text files as editors and shells save them: UTF-8, or UTF-16 with a byte order mark.

use std::io;
use std::path::Path;

/// Reads a text file, without its byte order mark.
///
/// # Errors
/// If the file can't be read, or is not text.
pub fn read_text(file: impl AsRef<Path>) -> io::Result<String> {
    decode_text(&std::fs::read(file)?)
}

/// Reads a PEM file, without its byte order mark. Bytes that are not text are replaced and not
/// refused, because the comments around the PEM sections may be in any encoding.
///
/// # Errors
/// If the file can't be read.
pub fn read_pem(file: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode_pem(&std::fs::read(file)?))
}

/// Decodes the content of a PEM file, as [`read_pem`] does.
pub fn decode_pem(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// Decodes the content of a text file, without its byte order mark.
///
/// # Errors
/// `InvalidData` if it is not text. That includes UTF-16 without a mark, which has zero bytes.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        let cause = "it is not text in UTF-8 or UTF-16; save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\r\n\"Id\": \"é\"}";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn common_encodings_give_the_same_text() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.into(),
            marked.clone().into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(&bytes).unwrap(), TEXT, "{bytes:?}");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_advice() {
        let unmarked = utf16("{}", u16::to_le_bytes);
        for bad in [
            &b"{\xe9}"[..],
            b"\xff\xfe{",
            b"\xff\xfe\0\0{\0\0\0",
            &unmarked,
        ] {
            let error = decode_text(bad).unwrap_err().to_string();
            assert!(error.ends_with("save it as UTF-8"), "{bad:?}: {error}");
        }
    }
}
