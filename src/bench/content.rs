//! Generates object content from the key and length alone, so that any reader can check any byte at
//! almost no cost to the client.
//!
//! An object is a 32-byte header (a magic, the length and the key's fingerprint), followed by a
//! window into one shared, cyclic pattern of pseudo-random bytes. The fingerprint determines where
//! the window starts. The pattern's length is prime, so it never lines up with a store's block
//! size, and a misplaced block is detected. Bodies are slices of the pattern, so sending needs no
//! copy and checking needs only a comparison.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use sha2::{Digest, Sha256};

/// The pseudo-random bytes of which all objects are slices.
#[derive(Debug, Clone)]
pub(crate) struct Pattern(Bytes);

impl Pattern {
    pub(crate) fn new() -> Self {
        let mut bytes = Vec::with_capacity(PATTERN_LEN + 8);
        let mut state = PATTERN_SEED;
        while bytes.len() < PATTERN_LEN {
            bytes.extend_from_slice(&split_mix(&mut state).to_le_bytes());
        }
        bytes.truncate(PATTERN_LEN);
        Self(Bytes::from(bytes))
    }

    /// Returns the content of the object `key` with `len` bytes.
    pub(crate) fn object(&self, key: &str, len: u64) -> Content {
        let digest = Sha256::digest(key.as_bytes());
        let fingerprint: [u8; 8] = digest[..8].try_into().expect("a SHA-256 has 32 bytes");
        let mut header = [0; HEADER_LEN];
        header[..16].copy_from_slice(MAGIC);
        header[16..24].copy_from_slice(&len.to_le_bytes());
        header[24..].copy_from_slice(&fingerprint);
        Content {
            pattern: self.0.clone(),
            header: Arc::new(header),
            pattern_offset: u64::from_le_bytes(fingerprint) % PATTERN_LEN as u64,
            len,
        }
    }
}

/// The bytes of one object.
#[derive(Debug, Clone)]
pub(crate) struct Content {
    pattern: Bytes,
    header: Arc<[u8; HEADER_LEN]>,
    /// The offset in the pattern that corresponds to byte 0 of the object.
    pattern_offset: u64,
    len: u64,
}

impl Content {
    /// A body of the bytes in `range`, which lies within the object.
    pub(crate) fn body(&self, range: Range<u64>) -> ContentBody {
        assert!(range.start <= range.end && range.end <= self.len);
        ContentBody {
            content: self.clone(),
            rest: range,
            chunked_frames: VecDeque::new(),
        }
    }

    /// The SHA-256 of the bytes in `range`, in hexadecimal.
    pub(crate) fn sha256_hex(&self, range: Range<u64>) -> String {
        let mut hasher = Sha256::new();
        let mut rest = range;
        while let Some(piece) = self.take(&mut rest) {
            hasher.update(&piece);
        }
        hex::encode(hasher.finalize())
    }

    /// Returns the next piece of the range `rest`, and advances the range.
    fn take(&self, rest: &mut Range<u64>) -> Option<Bytes> {
        if rest.is_empty() {
            return None;
        }
        let wanted = usize::try_from(rest.end - rest.start).unwrap_or(usize::MAX);
        let piece = if rest.start < HEADER_LEN as u64 {
            let from = rest.start as usize;
            Bytes::copy_from_slice(&self.header[from..HEADER_LEN.min(from.saturating_add(wanted))])
        } else {
            let from = ((self.pattern_offset + rest.start) % PATTERN_LEN as u64) as usize;
            let len = wanted.min(PIECE_LEN).min(PATTERN_LEN - from);
            self.pattern.slice(from..from + len)
        };
        rest.start += piece.len() as u64;
        Some(piece)
    }

    /// Returns a checker for the received bytes of `range`.
    pub(crate) fn check(&self, range: Range<u64>) -> Check<'_> {
        Check {
            content: self,
            rest: range,
        }
    }
}

/// Compares received bytes with the expected content.
#[derive(Debug)]
pub(crate) struct Check<'a> {
    content: &'a Content,
    rest: Range<u64>,
}

impl Check<'_> {
    /// Checks the next received bytes. The error describes the mismatch.
    pub(crate) fn next(&mut self, mut arrived: &[u8]) -> Result<(), String> {
        while !arrived.is_empty() {
            let mut piece_range = self.rest.start
                ..self
                    .rest
                    .end
                    .min(self.rest.start.saturating_add(arrived.len() as u64));
            let Some(piece) = self.content.take(&mut piece_range) else {
                return Err(format!("more than the {} bytes requested", self.rest.end));
            };
            let (received, remaining) = arrived.split_at(piece.len());
            if received != piece {
                let differs = received
                    .iter()
                    .zip(&piece)
                    .position(|(one, other)| one != other);
                let at = self.rest.start + differs.unwrap_or(0) as u64;
                return Err(format!("wrong data from byte {at}"));
            }
            self.rest.start += piece.len() as u64;
            arrived = remaining;
        }
        Ok(())
    }

    /// Checks that all expected bytes were received.
    pub(crate) fn end(&self) -> Result<(), String> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(format!(
                "ended at byte {} instead of {}",
                self.rest.start, self.rest.end
            ))
        }
    }
}

/// A body of known length whose frames are slices of the pattern.
#[derive(Debug)]
pub(crate) struct ContentBody {
    content: Content,
    rest: Range<u64>,
    /// All frames of a chunked body. If there are any, `rest` is empty.
    chunked_frames: VecDeque<Bytes>,
}

impl ContentBody {
    /// Converts the body to `aws-chunked` with a CRC32 trailer. Returns the decoded length.
    pub(crate) fn add_trailer(&mut self) -> u64 {
        let len = self.rest.end - self.rest.start;
        let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32IsoHdlc);
        while !self.rest.is_empty() {
            let mut chunk = self.rest.start..self.rest.end.min(self.rest.start + CHUNK_LEN);
            self.rest.start = chunk.end;
            self.chunked_frames
                .push_back(format!("{:x}\r\n", chunk.end - chunk.start).into());
            while let Some(piece) = self.content.take(&mut chunk) {
                crc.update(&piece);
                self.chunked_frames.push_back(piece);
            }
            self.chunked_frames.push_back("\r\n".into());
        }
        let crc = STANDARD.encode((crc.finalize() as u32).to_be_bytes());
        self.chunked_frames
            .push_back(format!("0\r\nx-amz-checksum-crc32:{crc}\r\n\r\n").into());
        len
    }
}

impl Body for ContentBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        let this = self.get_mut();
        Poll::Ready(
            this.content
                .take(&mut this.rest)
                .or_else(|| this.chunked_frames.pop_front())
                .map(|piece| Ok(Frame::data(piece))),
        )
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.chunked_frames.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        let chunked_frames: usize = self.chunked_frames.iter().map(Bytes::len).sum();
        SizeHint::with_exact(self.rest.end - self.rest.start + chunked_frames as u64)
    }
}

/// Returns the next number of a SplitMix64 sequence. Source: Steele, Lea, Flood, "Fast splittable
/// pseudorandom number generators" (2014).
pub(crate) fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// The first prime above 4 MiB.
const PATTERN_LEN: usize = 4_194_319;
/// Maximum frame size: large enough to need few calls, small enough to fit a socket's buffer.
const PIECE_LEN: usize = 256 << 10;
/// The chunk size of botocore.
const CHUNK_LEN: u64 = 1 << 20;
const HEADER_LEN: usize = 32;
const MAGIC: &[u8; 16] = b"holdfast-bench-1";
/// Must not change, because one run checks the objects of an earlier run.
const PATTERN_SEED: u64 = 0x686f_6c64_6661_7374;

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    fn bytes_of(content: &Content, mut range: Range<u64>) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(piece) = content.take(&mut range) {
            all.extend_from_slice(&piece);
        }
        all
    }

    #[test]
    fn the_pattern_has_a_prime_length() {
        assert!((2..2048).all(|divisor| !PATTERN_LEN.is_multiple_of(divisor)));
    }

    #[test]
    fn content_is_determined_by_key_and_length() {
        let pattern = Pattern::new();
        let one = bytes_of(&pattern.object("k", 100_000), 0..100_000);
        assert_eq!(
            one,
            bytes_of(&Pattern::new().object("k", 100_000), 0..100_000)
        );
        assert_eq!(&one[..16], MAGIC);
        assert_ne!(
            one,
            bytes_of(&pattern.object("K", 100_000), 0..100_000),
            "another key, other bytes"
        );
        let longer = bytes_of(&pattern.object("k", 100_001), 0..100_000);
        assert_ne!(one, longer, "the stamp knows the length");
        // The content must stay stable, so that a later version can check the objects of an earlier
        // one.
        assert_eq!(
            pattern.object("k", 100_000).sha256_hex(0..100_000),
            hex::encode(Sha256::digest(&one))
        );
    }

    #[test]
    fn ranges_match_the_whole_object() {
        let len = PATTERN_LEN as u64 * 2 + 5;
        let content = Pattern::new().object("some/key", len);
        let whole = bytes_of(&content, 0..len);
        assert_eq!(whole.len() as u64, len);
        for range in [
            0..0,
            0..1,
            5..31,
            5..33,
            32..40,
            4_000_000..4_500_000,
            len - 1..len,
            0..len,
        ] {
            let expected = &whole[range.start as usize..range.end as usize];
            assert!(
                bytes_of(&content, range.clone()) == expected,
                "{range:?} is cut out of the whole"
            );
        }
    }

    #[test]
    fn check_detects_wrong_bytes_and_wrong_lengths() {
        let content = Pattern::new().object("k", 1000);
        let good = bytes_of(&content, 0..1000);
        for piece in [1, 7, 32, 33, 1000] {
            let mut check = content.check(0..1000);
            for arrived in good.chunks(piece) {
                check.next(arrived).unwrap();
            }
            check.end().unwrap();
        }
        for at in [0, 20, 31, 32, 999] {
            let mut bad = good.clone();
            bad[at] ^= 1;
            let error = content.check(0..1000).next(&bad).unwrap_err();
            assert_eq!(error, format!("wrong data from byte {at}"));
        }
        let mut short = content.check(0..1000);
        short.next(&good[..999]).unwrap();
        assert_eq!(
            short.end().unwrap_err(),
            "ended at byte 999 instead of 1000"
        );
        let mut long = content.check(0..1000);
        long.next(&good).unwrap();
        assert_eq!(
            long.next(b"x").unwrap_err(),
            "more than the 1000 bytes requested"
        );
        let mut middle = content.check(500..600);
        middle.next(&good[500..600]).unwrap();
        middle.end().unwrap();
    }

    #[tokio::test]
    async fn body_has_the_content_and_an_exact_size_hint() {
        let content = Pattern::new().object("k", 1 << 20);
        let body = content.body(10..700_000);
        assert_eq!(body.size_hint().exact(), Some(699_990));
        let sent = body.collect().await.unwrap().to_bytes();
        assert!(sent == bytes_of(&content, 10..700_000));
        assert!(content.body(3..3).is_end_stream());
    }
}
