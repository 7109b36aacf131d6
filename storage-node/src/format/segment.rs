//! Segment files: a header page, then records, appended in batches that begin on a new page.
//!
//! ```text
//! header page                          record
//!    0  8 magic "HFSEGMNT"               0  4 magic "HFRC"
//!    8  2 version                        4  1 1 put, 2 tombstone
//!   10  6 zero                           5  3 zero
//!   16 16 drive id                       8  8 segment          \  the record's position, which is
//!   32  8 segment                       16  8 generation        > checksummed so that a misplaced
//!   40  8 generation (random)           24  8 offset           /  record never verifies
//!   48    zero                          32  8 synced up to
//! 4088  8 CRC-64 of 0..4088             40  4 length of the payload
//!                                       44  4 number of blocks
//!                                       48 72 fragment header (`header.rs`)
//!                                      120    put: 8 bytes a block, its seeded CRC-64
//!                                             tombstone: 8 horizon segment, 8 horizon offset,
//!                                             8 oldest and 8 newest segment of the deleted records
//!                                          8 CRC-64 of the record so far
//!                                             the payload: the blocks; zeros to the next 8 bytes
//! ```
//! A record's *head* is everything before its payload. Version 2 adds *long* records, whose payload
//! exceeds [`MAX_SHORT_PAYLOAD`] and begins on a page boundary. A version 2 segment may also end with a
//! summary (`summary.rs`).
//!
//! No segment has the number 0, so a tombstone whose horizon is in segment 0 deletes nothing. A
//! [`FileNote`] is encoded as such a tombstone, so that older releases, which do not know notes,
//! ignore it.
//!
//! "Synced up to" is the durable length of the segment when the record was written. Records before
//! the highest such value were acknowledged. Later records may be torn and unacknowledged.
//!
//! Segments form the log into which a drive packs its small fragments. A *tombstone* deletes a
//! fragment's records before its *horizon*, a position in the log.

use holdfast_types::{DriveId, FragmentHeader, FragmentId, Layout};

use super::{array_at, header, put, u16_at, u32_at, u64_at};
use crate::checksum;
use crate::disk::PAGE;

/// Bytes of the header page: records begin after it.
pub(crate) const HEAD_LEN: usize = PAGE;
/// The longest payload in version 1.
pub(crate) const MAX_SHORT_PAYLOAD: u64 = 128 << 10;
/// The longest payload in version 2: three blocks of the default length, which an upload has in memory anyway.
pub(crate) const MAX_LONG_PAYLOAD: u64 = 384 << 10;
/// Records begin at multiples of this.
pub(crate) const ALIGN: usize = 8;
/// The maximum length of a record head, reached by the longest payload in 4096-byte blocks plus one
/// partial block.
pub(crate) const MAX_RECORD_HEAD: usize = TABLE_AT + (MAX_LONG_PAYLOAD as usize / PAGE + 1) * 8 + 8;
/// The first bytes of every record.
pub(crate) const MAGIC: &[u8; 4] = b"HFRC";
const SEGMENT_MAGIC: &[u8; 8] = b"HFSEGMNT";
const CHECKSUM_AT: usize = PAGE - 8;
const TABLE_AT: usize = 48 + header::LEN;
const TOMBSTONE_LEN: usize = 32;
const PUT: u8 = 1;
const TOMBSTONE: u8 = 2;
/// Bytes of a tombstone or a note.
pub(crate) const TOMBSTONE_RECORD_LEN: usize = TABLE_AT + TOMBSTONE_LEN + 8;
const NOTE_CHANGING: u64 = 1;
const NOTE_PRESENT: u64 = 2;
const NOTE_ABSENT: u64 = 4;

/// The segment format version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    V1 = 1,
    V2 = 2,
}

/// The contents of a segment's header page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHead {
    pub(crate) version: Version,
    pub(crate) drive: DriveId,
    pub(crate) segment: u64,
    pub(crate) generation: u64,
}

/// Why a segment's header page is unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BadHead {
    Newer(u16),
    Damaged,
}

/// A position in the log. Positions sort in write order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

/// A record's position, with the segment's generation and durable length when it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordOrigin {
    pub(crate) at: Position,
    pub(crate) generation: u64,
    pub(crate) synced_to: u64,
}

/// Deletes one fragment's records before `horizon`. They are all in segments `oldest..=newest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tombstone {
    pub(crate) id: FragmentId,
    pub(crate) horizon: Position,
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
    /// The length of the deleted record in `newest`, or 0 if a release before 0.7.0 wrote the
    /// tombstone.
    pub(crate) deleted_len: u32,
}

/// A log record of the intent or outcome of creating or removing a fragment file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileNote {
    pub(crate) id: FragmentId,
    /// Whether the file may be created or removed after this note.
    pub(crate) is_changing: bool,
    /// The outcome of a change, if the note has one.
    pub(crate) is_present: Option<bool>,
    /// If the note has an outcome, the drive's file count after the change.
    pub(crate) files: u64,
}

/// The contents of a record, without its payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Body {
    Put {
        header: FragmentHeader,
        table: Vec<u64>,
    },
    Tombstone(Tombstone),
    Note(FileNote),
}

/// A record whose head was verified; its payload was not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) origin: RecordOrigin,
    pub(crate) body: Body,
    pub(crate) head_len: usize,
    pub(crate) payload_len: usize,
}

impl Record {
    /// Bytes from this record to the next of its batch.
    pub(crate) const fn len(&self) -> usize {
        let end = (self.payload_at() - self.origin.at.offset) as usize + self.payload_len;
        end.next_multiple_of(ALIGN)
    }

    /// Returns the payload's offset in the segment.
    pub(crate) const fn payload_at(&self) -> u64 {
        let head_end = self.origin.at.offset + self.head_len as u64;
        payload_at(head_end, self.payload_len as u64)
    }
}

/// Whether a record with such a payload needs version 2.
pub(crate) const fn is_long(payload_len: u64) -> bool {
    payload_len > MAX_SHORT_PAYLOAD
}

/// Returns the offset of a payload that follows a head ending at `head_end`.
pub(crate) const fn payload_at(head_end: u64, payload_len: u64) -> u64 {
    if is_long(payload_len) {
        head_end.next_multiple_of(PAGE as u64)
    } else {
        head_end
    }
}

/// Bytes of a put record's head.
pub(crate) const fn put_head_len(blocks: u64) -> usize {
    TABLE_AT + blocks as usize * 8 + 8
}

pub(crate) fn encode_head(head: SegmentHead) -> Vec<u8> {
    let mut bytes = vec![0; HEAD_LEN];
    put(&mut bytes, 0, SEGMENT_MAGIC);
    put(&mut bytes, 8, &(head.version as u16).to_le_bytes());
    put(&mut bytes, 16, head.drive.as_bytes());
    put(&mut bytes, 32, &head.segment.to_le_bytes());
    put(&mut bytes, 40, &head.generation.to_le_bytes());
    let checksum = checksum::of(&bytes[..CHECKSUM_AT]);
    put(&mut bytes, CHECKSUM_AT, &checksum.to_le_bytes());
    bytes
}

pub(crate) fn decode_head(page: &[u8]) -> Result<SegmentHead, BadHead> {
    let has_head = page.len() >= HEAD_LEN && page.starts_with(SEGMENT_MAGIC);
    if !has_head || u64_at(page, CHECKSUM_AT) != checksum::of(&page[..CHECKSUM_AT]) {
        return Err(BadHead::Damaged);
    }
    let version = match u16_at(page, 8) {
        0 => return Err(BadHead::Damaged),
        1 => Version::V1,
        2 => Version::V2,
        newer => return Err(BadHead::Newer(newer)),
    };
    Ok(SegmentHead {
        version,
        drive: DriveId::from_bytes(array_at(page, 16)),
        segment: u64_at(page, 32),
        generation: u64_at(page, 40),
    })
}

/// Appends the head of a put record to `out`. The caller adds the zeros up to [`payload_at`] and
/// the payload.
pub(crate) fn encode_put_head(
    out: &mut Vec<u8>,
    origin: RecordOrigin,
    header: &FragmentHeader,
    table: &[u64],
) {
    let entries: Vec<u8> = table.iter().flat_map(|entry| entry.to_le_bytes()).collect();
    encode_record_head(
        out,
        origin,
        PUT,
        header,
        (header.len() as u32, table.len()),
        &entries,
    );
}

/// Appends a tombstone to `out`.
pub(crate) fn encode_tombstone(out: &mut Vec<u8>, origin: RecordOrigin, tombstone: &Tombstone) {
    let fields = [
        tombstone.horizon.segment,
        tombstone.horizon.offset,
        tombstone.oldest,
        tombstone.newest,
    ];
    encode_as_tombstone(
        out,
        origin,
        &tombstone.id,
        tombstone.deleted_len.into(),
        fields,
    );
}

/// Appends a note to `out`.
pub(crate) fn encode_note(out: &mut Vec<u8>, origin: RecordOrigin, note: &FileNote) {
    let outcome = match note.is_present {
        None => 0,
        Some(true) => NOTE_PRESENT,
        Some(false) => NOTE_ABSENT,
    };
    let flags = outcome + u64::from(note.is_changing) * NOTE_CHANGING;
    encode_as_tombstone(out, origin, &note.id, note.files, [0, flags, 0, 0]);
}

/// Encodes a tombstone or a note. `number` is the tombstone's `deleted_len` or the note's `files`.
/// It is stored in the header's blob length, which older releases do not read in a tombstone.
fn encode_as_tombstone(
    out: &mut Vec<u8>,
    origin: RecordOrigin,
    id: &FragmentId,
    number: u64,
    fields: [u64; 4],
) {
    let header = FragmentHeader {
        id: id.clone(),
        layout: Layout::Copies { n: 1 },
        blob_len: number,
    };
    let fields: Vec<u8> = fields
        .iter()
        .flat_map(|field| field.to_le_bytes())
        .collect();
    encode_record_head(out, origin, TOMBSTONE, &header, (0, 0), &fields);
}

fn encode_record_head(
    out: &mut Vec<u8>,
    origin: RecordOrigin,
    kind: u8,
    header: &FragmentHeader,
    (payload_len, blocks): (u32, usize),
    rest: &[u8],
) {
    let start = out.len();
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&[kind, 0, 0, 0]);
    for field in [
        origin.at.segment,
        origin.generation,
        origin.at.offset,
        origin.synced_to,
    ] {
        out.extend_from_slice(&field.to_le_bytes());
    }
    out.extend_from_slice(&payload_len.to_le_bytes());
    out.extend_from_slice(&(blocks as u32).to_le_bytes());
    out.extend_from_slice(&header::encode(header));
    out.extend_from_slice(rest);
    let checksum = checksum::of(&out[start..]);
    out.extend_from_slice(&checksum.to_le_bytes());
}

/// Decodes the record head at the start of `bytes`, which was read at position `at`. Returns `None`
/// if there is no head, it is damaged, or it was written for another position.
pub(crate) fn decode_record(bytes: &[u8], at: Position, generation: Option<u64>) -> Option<Record> {
    decode_record_head(bytes).filter(|Record { origin, .. }| {
        origin.at == at && generation.is_none_or(|generation| generation == origin.generation)
    })
}

/// Decodes the record head at the start of `bytes` without checking its position.
pub(super) fn decode_record_head(bytes: &[u8]) -> Option<Record> {
    if bytes.len() < TABLE_AT || !bytes.starts_with(MAGIC) {
        return None;
    }
    let (kind, blocks) = (bytes[4], u32_at(bytes, 44) as usize);
    let rest_len = if kind == PUT {
        blocks.checked_mul(8)?
    } else {
        TOMBSTONE_LEN
    };
    let sum_at = TABLE_AT.checked_add(rest_len)?;
    let head_len = sum_at + 8;
    if head_len > MAX_RECORD_HEAD || bytes.len() < head_len {
        return None;
    }
    if u64_at(bytes, sum_at) != checksum::of(&bytes[..sum_at]) {
        return None;
    }
    let origin = RecordOrigin {
        at: Position {
            segment: u64_at(bytes, 8),
            offset: u64_at(bytes, 24),
        },
        generation: u64_at(bytes, 16),
        synced_to: u64_at(bytes, 32),
    };
    let header = header::decode(&bytes[48..TABLE_AT])?;
    let payload_len = u32_at(bytes, 40) as usize;
    let body = match kind {
        PUT => {
            let fits = header.len() == payload_len as u64 && header.blocks() == blocks as u64;
            if !fits || payload_len as u64 > MAX_LONG_PAYLOAD {
                return None;
            }
            let table = (0..blocks)
                .map(|number| u64_at(bytes, TABLE_AT + number * 8))
                .collect();
            Body::Put { header, table }
        }
        TOMBSTONE if u64_at(bytes, TABLE_AT) == 0 => {
            let has = |flag: u64| u64_at(bytes, TABLE_AT + 8) & flag != 0;
            Body::Note(FileNote {
                id: header.id,
                is_changing: has(NOTE_CHANGING),
                is_present: has(NOTE_PRESENT | NOTE_ABSENT).then_some(has(NOTE_PRESENT)),
                files: header.blob_len,
            })
        }
        TOMBSTONE => Body::Tombstone(Tombstone {
            deleted_len: u32::try_from(header.blob_len).ok()?,
            id: header.id,
            horizon: Position {
                segment: u64_at(bytes, TABLE_AT),
                offset: u64_at(bytes, TABLE_AT + 8),
            },
            oldest: u64_at(bytes, TABLE_AT + 16),
            newest: u64_at(bytes, TABLE_AT + 24),
        }),
        _ => return None,
    };
    Some(Record {
        origin,
        body,
        head_len,
        payload_len,
    })
}

/// A segment's file name: its number in hexadecimal, so that names sort as numbers do.
pub(crate) fn file_name(segment: u64) -> String {
    format!("{segment:016x}.seg")
}

/// The number in a segment's file name.
pub(crate) fn parse_file_name(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_suffix(".seg")?, 16).ok()?;
    (file_name(number) == name).then_some(number)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BlobId, FragmentIndex, Generation, Region};

    use super::*;

    fn header() -> FragmentHeader {
        FragmentHeader {
            id: FragmentId {
                blob: BlobId::from_bytes([9; 16]),
                region: Region::parse("south").unwrap(),
                generation: Generation(1),
                index: FragmentIndex(0),
            },
            layout: "1+0/4096".parse().unwrap(),
            blob_len: 5000,
        }
    }

    fn encode_put<const N: usize>(
        out: &mut Vec<u8>,
        origin: RecordOrigin,
        header: &FragmentHeader,
        table: &[u64],
        payload: [&[u8]; N],
    ) {
        encode_put_head(out, origin, header, table);
        out.extend(payload.concat());
    }

    fn origin() -> RecordOrigin {
        let at = Position {
            segment: 3,
            offset: 4096,
        };
        RecordOrigin {
            at,
            generation: 77,
            synced_to: 4096,
        }
    }

    #[test]
    fn a_record_reads_back_only_where_it_was_written() {
        let mut bytes = Vec::new();
        let payload = vec![5; 5000];
        encode_put(
            &mut bytes,
            origin(),
            &header(),
            &[11, 22],
            [&payload[..4096], &payload[4096..]],
        );
        let record = decode_record(&bytes, origin().at, Some(77)).unwrap();
        assert_eq!(
            record.body,
            Body::Put {
                header: header(),
                table: vec![11, 22]
            }
        );
        assert_eq!(record.len(), bytes.len());
        assert_eq!(&bytes[record.head_len..record.head_len + 5000], &payload);
        let elsewhere = Position {
            segment: 3,
            offset: 8192,
        };
        assert_eq!(decode_record(&bytes, elsewhere, Some(77)), None);
        let other_segment = Position {
            segment: 4,
            offset: 4096,
        };
        assert_eq!(decode_record(&bytes, other_segment, Some(77)), None);
        assert_eq!(
            decode_record(&bytes, origin().at, Some(78)),
            None,
            "an older life of the number"
        );
        for at in 0..record.head_len {
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            assert_eq!(
                decode_record(&damaged, origin().at, Some(77)),
                None,
                "byte {at}"
            );
        }
    }

    #[test]
    fn a_tombstone_reads_back() {
        let tombstone = Tombstone {
            id: header().id,
            horizon: origin().at,
            oldest: 1,
            newest: 3,
            deleted_len: 200,
        };
        let mut bytes = Vec::new();
        encode_tombstone(&mut bytes, origin(), &tombstone);
        let record = decode_record(&bytes, origin().at, Some(77)).unwrap();
        assert_eq!(record.len(), bytes.len());
        assert_eq!(record.body, Body::Tombstone(tombstone));
    }

    #[test]
    fn a_segment_head_reads_back() {
        let head = SegmentHead {
            version: Version::V2,
            drive: DriveId::generate(),
            segment: 5,
            generation: 6,
        };
        let mut page = encode_head(head);
        assert_eq!(decode_head(&page), Ok(head));
        page[100] = 1;
        assert_eq!(decode_head(&page), Err(BadHead::Damaged));
    }

    #[test]
    fn segment_names_sort_as_their_numbers() {
        assert_eq!(parse_file_name(&file_name(255)), Some(255));
        assert!(file_name(9) < file_name(10));
        assert_eq!(parse_file_name("ff.seg"), None);
    }

    /// The version 1 encoding must not change, because such segments exist in deployed stores.
    #[test]
    fn version_1_is_frozen() {
        let drive = DriveId::from_bytes([8; 16]);
        let mut bytes = encode_head(SegmentHead {
            version: Version::V1,
            drive,
            segment: 3,
            generation: 77,
        });
        encode_put(&mut bytes, origin(), &header(), &[11, 22], [&[5; 5000][..]]);
        let tombstone = Tombstone {
            id: header().id,
            horizon: origin().at,
            oldest: 1,
            newest: 3,
            deleted_len: 0,
        };
        encode_tombstone(&mut bytes, origin(), &tombstone);
        assert_eq!(checksum::of(&bytes), GOLDEN);
    }

    const GOLDEN: u64 = 15_950_619_593_106_483_998;
}
