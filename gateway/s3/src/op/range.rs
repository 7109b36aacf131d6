//! Parses `Range: bytes=` and resolves it against an object's length.
//!
//! As at AWS, a header that is not a single valid byte range (another unit, several ranges, `b-a`
//! with `b > a`) is ignored, and the whole object is sent. A valid range that contains no byte of
//! the object fails with 416.

use std::ops::Range;

use crate::error::S3Error;

/// One range of bytes, as the client wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ByteRange {
    /// `bytes=first-last`: both ends included; `first <= last`.
    FromTo {
        /// The first byte.
        first: u64,
        /// The last byte, which may lie past the end.
        last: u64,
    },
    /// `bytes=first-`.
    From {
        /// The first byte.
        first: u64,
    },
    /// `bytes=-len`: the last `len` bytes.
    Last {
        /// The number of bytes. If it exceeds the object's length, the whole object is sent.
        len: u64,
    },
}

impl ByteRange {
    /// Parses the header's value. Returns `None` if the header must be ignored.
    pub fn parse(text: &str) -> Option<Self> {
        let (unit, spec) = text.trim().split_once('=')?;
        if !unit.trim().eq_ignore_ascii_case("bytes") {
            return None;
        }
        // Empty elements of a list do not count: RFC 9110 (5.6.1.2).
        let (first, last) = spec.trim_matches([',', ' ', '\t']).split_once('-')?;
        match (first.trim(), last.trim()) {
            ("", len) => Some(Self::Last { len: number(len)? }),
            (first, "") => Some(Self::From {
                first: number(first)?,
            }),
            (first, last) => {
                let (first, last) = (number(first)?, number(last)?);
                (first <= last).then_some(Self::FromTo { first, last })
            }
        }
    }

    /// Returns the selected bytes of an object of `object_len` bytes. The range is never empty.
    ///
    /// # Errors
    /// `InvalidRange` with `Content-Range: bytes */object_len` if no byte is selected.
    pub fn resolve(self, object_len: u64) -> Result<Range<u64>, S3Error> {
        let range = match self {
            Self::FromTo { first, last } => first..last.saturating_add(1).min(object_len),
            Self::From { first } => first..object_len,
            Self::Last { len } => object_len.saturating_sub(len)..object_len,
        };
        if range.is_empty() {
            return Err(S3Error::invalid_range(&self.text(), object_len));
        }
        Ok(range)
    }

    /// Formats the range as a header value.
    pub fn text(self) -> String {
        match self {
            Self::FromTo { first, last } => format!("bytes={first}-{last}"),
            Self::From { first } => format!("bytes={first}-"),
            Self::Last { len } => format!("bytes=-{len}"),
        }
    }
}

/// Parses digits only, because `parse` alone would accept a `+`. A number beyond `u64` saturates,
/// since it is past every object's end.
fn number(text: &str) -> Option<u64> {
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    digits.then(|| text.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    #[test]
    fn ranges_resolve_to_byte_offsets() {
        let cases = [
            ("bytes=0-0", 10, 0..1),
            ("bytes=0-9", 10, 0..10),
            ("bytes=0-99", 10, 0..10),
            ("bytes=3-5", 10, 3..6),
            ("bytes=3-", 10, 3..10),
            ("bytes=, 3-5,", 10, 3..6),
            ("bytes=-3", 10, 7..10),
            ("bytes=-99", 10, 0..10),
            ("BYTES = 3 - 5", 10, 3..6),
            ("bytes=9-18446744073709551615", 10, 9..10),
            ("bytes=9-99999999999999999999999", 10, 9..10),
        ];
        for (text, len, expected) in cases {
            assert_eq!(
                ByteRange::parse(text).unwrap().resolve(len).unwrap(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_range_without_a_byte_is_416() {
        for (text, len) in [
            ("bytes=10-", 10),
            ("bytes=10-20", 10),
            ("bytes=-0", 10),
            ("bytes=0-", 0),
            ("bytes=-5", 0),
            ("bytes=0-0", 0),
        ] {
            let error = ByteRange::parse(text).unwrap().resolve(len).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidRange, "{text}");
            assert_eq!(error.extra("ActualObjectSize"), Some(&*len.to_string()));
        }
    }

    #[test]
    fn invalid_and_multiple_ranges_are_ignored() {
        for text in [
            "",
            "bytes",
            "bytes=",
            "bytes=-",
            "bytes=5-3",
            "bytes=0-1,3-4",
            "items=0-1",
            "bytes=a-b",
            "bytes=+1-2",
            "bytes=--1",
            "bytes=1-2-3",
            "0-5",
        ] {
            assert_eq!(ByteRange::parse(text), None, "{text:?}");
        }
    }
}
