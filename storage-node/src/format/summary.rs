//! The summary at the end of a full version 2 segment: a copy of each record's head.
//!
//! It lets a drive be opened without reading the payloads. It is written once all records are
//! durable, and is optional: a segment without a valid summary is scanned.
//!
//! ```text
//! from a page boundary   the heads, end to end, in the order of the records; zeros
//! the file's last bytes  0  8 magic "HFSUMMRY"
//!                        8  8 generation of the segment
//!                       16  8 offset of the summary
//!                       24  8 length of the heads
//!                       32  8 CRC-64 of the summary so far
//! ```
//!
//! A *segment* is a log file of small fragments, and a record's *head* is everything before its
//! payload.

use super::segment::{Record, decode_record_head};
use super::u64_at;
use crate::checksum;
use crate::disk::PAGE;

/// The length of a summary's trailer in bytes.
pub(crate) const TRAILER_LEN: usize = 40;
/// Maximum total length of the heads. A segment with more gets no summary. Its records are tiny, so
/// a copy of their heads could nearly double its size.
pub(crate) const MAX_HEADS_BYTES: usize = 4 << 20;
const MAGIC: &[u8; 8] = b"HFSUMMRY";

/// Encodes the summary as whole pages, to be appended at `offset`.
pub(crate) fn encode(heads: Vec<u8>, generation: u64, offset: u64) -> Vec<u8> {
    let (heads_len, mut bytes) = (heads.len(), heads);
    bytes.resize(padded_len(heads_len) - TRAILER_LEN, 0);
    bytes.extend_from_slice(MAGIC);
    for field in [generation, offset, heads_len as u64] {
        bytes.extend_from_slice(&field.to_le_bytes());
    }
    let checksum = checksum::of(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

const fn padded_len(heads_len: usize) -> usize {
    (heads_len + TRAILER_LEN).next_multiple_of(PAGE)
}

/// Returns the summary's length if `trailer` is valid for this segment and `file_len`. A segment
/// without a summary may end with a client's data. That data cannot pass as a trailer, because
/// clients do not know the segment's random `generation`.
pub(crate) fn len(trailer: &[u8; TRAILER_LEN], generation: u64, file_len: u64) -> Option<usize> {
    let heads_len = usize::try_from(u64_at(trailer, 24)).ok();
    let len = padded_len(heads_len.filter(|len| *len <= MAX_HEADS_BYTES)?);
    let matches_segment = trailer.starts_with(MAGIC) && u64_at(trailer, 8) == generation;
    (matches_segment && file_len.checked_sub(len as u64)? == u64_at(trailer, 16)).then_some(len)
}

/// Decodes the records of a complete summary, or returns `None` if it does not verify.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<Record>> {
    let trailer: &[u8; TRAILER_LEN] = bytes.last_chunk()?;
    if u64_at(trailer, 32) != checksum::of(&bytes[..bytes.len() - 8]) {
        return None;
    }
    let mut heads = bytes.get(..usize::try_from(u64_at(trailer, 24)).ok()?)?;
    let mut records = Vec::new();
    while !heads.is_empty() {
        let record = decode_record_head(heads)?;
        heads = &heads[record.head_len..];
        records.push(record);
    }
    Some(records)
}

#[cfg(test)]
mod tests {
    use super::{PAGE, checksum, decode, encode, len};
    use crate::conformance::Sample;
    use crate::format::segment::{Position, RecordOrigin, encode_put_head};

    /// Returns the summary of one long record on the segment's second page.
    fn summary() -> Vec<u8> {
        let at = Position {
            segment: 3,
            offset: 4096,
        };
        let origin = RecordOrigin {
            at,
            generation: 77,
            synced_to: 4096,
        };
        let mut header = Sample::new("copies:2", 200_000, 1).header;
        header.id.blob = holdfast_types::BlobId::from_bytes([9; 16]);
        let mut heads = Vec::new();
        encode_put_head(&mut heads, origin, &header, &[11, 22]);
        encode(heads, 77, 51 * 4096)
    }

    #[test]
    fn damaged_or_misplaced_summaries_are_rejected() {
        let bytes = summary();
        let [record] = &decode(&bytes).unwrap()[..] else {
            panic!("one record was summed up");
        };
        assert_eq!((record.payload_at(), record.len()), (8192, 204_096));
        let trailer = bytes.last_chunk().unwrap();
        assert_eq!(len(trailer, 77, 52 * 4096), Some(PAGE));
        assert_eq!(len(trailer, 78, 52 * 4096), None);
        assert_eq!(len(trailer, 77, 53 * 4096), None);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            assert_eq!(decode(&damaged), None, "byte {at}");
        }
    }

    /// The version 2 encoding must not change.
    #[test]
    fn version_2_is_frozen() {
        assert_eq!(
            checksum::of(&summary()[..PAGE - 8]),
            251_725_416_172_020_866
        );
    }
}
