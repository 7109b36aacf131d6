//! Maps ranges of the content to ranges of the sealed (encrypted) blob.
//!
//! Chunk `i` holds the content from offset `i * 64 KiB` up to the next chunk or the end. Its
//! ciphertext has the same length and is followed by a 16-byte tag. There is no header, and empty
//! content is never sealed. All offsets therefore follow from the content's length.

use std::ops::Range;

/// Content bytes per chunk; the last chunk may be shorter. At 64 KiB, the tag adds 0.02 %, a
/// one-byte read decrypts little, and a request buffers only one chunk.
pub const CHUNK_LEN: u64 = 64 << 10;

/// Length in bytes of the AES-256-GCM tag that follows each chunk's content.
pub const TAG_LEN: u64 = 16;

/// Returns the length in bytes of the sealed blob for `content_len` bytes of content.
pub const fn sealed_len(content_len: u64) -> u64 {
    content_len + content_len.div_ceil(CHUNK_LEN) * TAG_LEN
}

/// The chunks that must be decrypted to read a range of the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Index of the first chunk.
    pub first_chunk: u64,
    /// Byte range of these chunks in the sealed blob.
    pub sealed: Range<u64>,
    /// Number of content bytes in the first chunk that precede the range.
    pub skip: u64,
    /// Length of the range in content bytes.
    pub len: u64,
}

impl Span {
    /// Returns the chunks that `range` overlaps, or `None` if it is empty or exceeds the content.
    pub const fn of(content_len: u64, range: &Range<u64>) -> Option<Self> {
        if range.start >= range.end || range.end > content_len {
            return None;
        }
        let first_chunk = range.start / CHUNK_LEN;
        let end_chunk = range.end.div_ceil(CHUNK_LEN);
        let chunks_end = end_chunk * (CHUNK_LEN + TAG_LEN);
        let blob_len = sealed_len(content_len);
        Some(Self {
            first_chunk,
            sealed: first_chunk * (CHUNK_LEN + TAG_LEN)..if chunks_end < blob_len {
                chunks_end
            } else {
                blob_len
            },
            skip: range.start - first_chunk * CHUNK_LEN,
            len: range.end - range.start,
        })
    }
}

/// Returns the number of chunks for content of this length.
pub(crate) const fn chunks_of(content_len: u64) -> u64 {
    content_len.div_ceil(CHUNK_LEN)
}

/// Returns the number of content bytes in the chunk with index `chunk`.
pub(crate) const fn chunk_len(content_len: u64, chunk: u64) -> u64 {
    let left = content_len.saturating_sub(chunk * CHUNK_LEN);
    if left < CHUNK_LEN { left } else { CHUNK_LEN }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};

    #[test]
    fn tags_lie_between_the_chunks() {
        let chunk = CHUNK_LEN;
        assert_eq!(sealed_len(1), 17);
        assert_eq!(sealed_len(chunk), chunk + 16);
        assert_eq!(sealed_len(chunk + 1), chunk + 1 + 32);
        let span = |len, range| Span::of(len, &range).unwrap();
        assert_eq!(
            span(10, 3..5),
            Span {
                first_chunk: 0,
                sealed: 0..26,
                skip: 3,
                len: 2
            }
        );
        let len = 3 * chunk + 1;
        let second = span(len, chunk..2 * chunk);
        assert_eq!(second.sealed, chunk + 16..2 * (chunk + 16));
        assert_eq!((second.first_chunk, second.skip), (1, 0));
        let across = span(len, chunk - 1..chunk + 1);
        assert_eq!(across.sealed, 0..2 * (chunk + 16));
        assert_eq!(across.skip, chunk - 1);
        let last = span(len, 3 * chunk..len);
        assert_eq!(last.sealed, 3 * (chunk + 16)..sealed_len(len));
        for outside in [0..0, 5..5, 0..len + 1, len..len] {
            assert_eq!(Span::of(len, &outside), None);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn a_span_covers_exactly_the_chunks_of_its_range(
            len in 1..10 * CHUNK_LEN,
            a in any::<u64>(),
            b in any::<u64>(),
        ) {
            let (start, end) = (a % len, 1 + b % len);
            let range = start.min(end - 1)..end.max(start + 1);
            let span = Span::of(len, &range).unwrap();
            let first = range.start / CHUNK_LEN;
            let last = (range.end - 1) / CHUNK_LEN;
            let sealed: u64 = (first..=last).map(|i| chunk_len(len, i) + TAG_LEN).sum();
            prop_assert_eq!(span.first_chunk, first);
            prop_assert_eq!(span.sealed.end - span.sealed.start, sealed);
            prop_assert!(span.sealed.end <= sealed_len(len));
            prop_assert_eq!(span.sealed.end == sealed_len(len), last + 1 == chunks_of(len));
            prop_assert_eq!(first * CHUNK_LEN + span.skip, range.start);
        }
    }
}
