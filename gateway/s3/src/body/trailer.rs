//! Parses the trailer after the last chunk, which must contain exactly the announced fields.
//!
//! AWS's documentation and clients differ in their line endings: CRLF, or LF followed by CRLF, and
//! some omit the last one. The parser therefore reads up to the end of the body and skips empty
//! lines. Every other line must have been announced, so that nothing can be appended.

use crate::error::{ErrorCode, S3Error};
use crate::op::checksum::{Checksum, ChecksumAlgorithm};
use crate::sigv4::ChunkSigner;

/// Maximum size of a trailer. The largest real one has about 200 bytes.
pub(super) const MAX_TAIL_BYTES: usize = 4 << 10;

/// The parsed trailer: the lines after the last chunk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tail {
    /// Lower-case names and trimmed values.
    fields: Vec<(String, String)>,
}

impl Tail {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, S3Error> {
        let text = std::str::from_utf8(bytes).map_err(|_| malformed())?;
        let mut fields = Vec::new();
        for line in text.split('\n') {
            let line = line.strip_suffix('\r').unwrap_or(line);
            if line.is_empty() {
                continue;
            }
            let (name, value) = line.split_once(':').ok_or_else(malformed)?;
            fields.push((
                name.to_ascii_lowercase(),
                value.trim_matches([' ', '\t']).to_owned(),
            ));
        }
        Ok(Self { fields })
    }

    /// Checks that the trailer contains only the announced checksum, plus its signature if the
    /// chunks are signed. Returns the checksum.
    pub(super) fn verify(
        self,
        announced: Option<ChecksumAlgorithm>,
        signer: Option<ChunkSigner>,
    ) -> Result<Option<Checksum>, S3Error> {
        let Some(algorithm) = announced else {
            return if self.fields.is_empty() {
                Ok(None)
            } else {
                Err(malformed())
            };
        };
        let mut fields = self.fields.into_iter();
        let (name, value) = fields.next().ok_or_else(malformed)?;
        if name != algorithm.header().as_str() {
            return Err(malformed());
        }
        if let Some(mut signer) = signer {
            let (signature_name, signature) = fields.next().ok_or_else(malformed)?;
            if signature_name != SIGNATURE {
                return Err(malformed());
            }
            if !signer.verify_trailer(format!("{name}:{value}\n").as_bytes(), &signature) {
                return Err(S3Error::new(ErrorCode::SignatureDoesNotMatch));
            }
        }
        match fields.next() {
            None => Checksum::parse(algorithm, &value).map(Some),
            Some(_) => Err(malformed()),
        }
    }
}

fn malformed() -> S3Error {
    S3Error::new(ErrorCode::MalformedTrailerError)
}

const SIGNATURE: &str = "x-amz-trailer-signature";

#[cfg(test)]
mod tests {
    use super::*;

    const CRC32C: ChecksumAlgorithm = ChecksumAlgorithm::Crc32c;

    #[test]
    fn all_known_line_endings_are_accepted() {
        for tail in [
            "x-amz-checksum-crc32c:sOO8/Q==\r\n\r\n",
            "X-Amz-Checksum-CRC32C: sOO8/Q== \r\n\r\n",
            "x-amz-checksum-crc32c:sOO8/Q==\n\r\n\r\n",
            "\r\nx-amz-checksum-crc32c:sOO8/Q==\r\n",
            "x-amz-checksum-crc32c:sOO8/Q==",
        ] {
            let checksum = Tail::parse(tail.as_bytes())
                .unwrap()
                .verify(Some(CRC32C), None);
            assert_eq!(checksum.unwrap().unwrap().text(), "sOO8/Q==", "{tail:?}");
        }
        let none = Tail::parse(b"\r\n").unwrap().verify(None, None).unwrap();
        assert_eq!(none, None);
    }

    #[test]
    fn missing_unannounced_and_invalid_fields_are_rejected() {
        for (tail, announced) in [
            ("", Some(CRC32C)),
            ("\r\n\r\n", Some(CRC32C)),
            ("x-amz-checksum-crc32:AAAAAA==\r\n", Some(CRC32C)),
            (
                "x-amz-checksum-crc32c:sOO8/Q==\r\nx-amz-meta-a:b\r\n",
                Some(CRC32C),
            ),
            (
                "x-amz-checksum-crc32c:sOO8/Q==\r\nx-amz-checksum-crc32c:sOO8/Q==\r\n",
                Some(CRC32C),
            ),
            ("x-amz-checksum-crc32c:sOO8/Q==\r\n", None),
            ("0\r\n\r\n", None),
        ] {
            let result = Tail::parse(tail.as_bytes()).and_then(|tail| tail.verify(announced, None));
            let code = result.unwrap_err().code();
            assert_eq!(code, ErrorCode::MalformedTrailerError, "{tail:?}");
        }
        let bad_value = Tail::parse(b"x-amz-checksum-crc32c:sOO8\r\n").unwrap();
        let code = bad_value.verify(Some(CRC32C), None).unwrap_err().code();
        assert_eq!(code, ErrorCode::InvalidRequest);
    }
}
