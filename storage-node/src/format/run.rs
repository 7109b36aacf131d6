//! A run: an immutable file of index entries, sorted by fragment id.
//!
//! ```text
//! pages     entries end to end, zeros, 8 checksum
//! fences    the first key of each page, then the last key of the run
//! filter    words of 8 bytes
//! trailer    0  8 magic "HFIDXRUN"     32  8 last flush
//!            8  8 version              40  8 entries
//!           16  8 index id             48  8 removals among them
//!           24  8 first flush          56  8 bytes of a key
//!                                      64  8 bytes of the filter
//!                                      72  8 CRC-64 from the fences up to here
//!
//! entry     key, 8 segment, 8 oldest segment, 4 offset, 4 length (0: removed, 1: a file)
//! ```
//! The filter is a Bloom filter with all bits of a key in one word (Putze et al., "Cache-, hash- and space-efficient
//! Bloom filters", 2007).
//!
//! A *segment* is a log file into which small fragments are packed. The index writes a new run at
//! each *flush* of its in-memory changes.

use std::ops::Range;

use holdfast_digest::Crc64;
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation, Region};

use super::segment::Position;
use super::{array_at, put, u32_at, u64_at};
use crate::disk::PAGE;

pub(crate) const TRAILER_LEN: usize = 80;
/// The longest key, rounded up to whole words.
pub(crate) const KEY_LEN: usize = 56;
/// Bytes of a key besides the region's name.
const KEY_FIXED_LEN: usize = 22;
const _: () = assert!(KEY_FIXED_LEN + Region::MAX_LEN <= KEY_LEN);
const VALUE_LEN: usize = 24;
const CHECKSUM_AT: usize = PAGE - 8;
const MAGIC: &[u8; 8] = b"HFIDXRUN";
const VERSION: u64 = 1;
const REMOVED: u32 = 0;
const FILE: u32 = 1;
/// Keys per 64-bit word of the Bloom filter, which gives each key 12.8 bits.
const KEYS_PER_WORD: u64 = 5;
const BITS_SET_PER_KEY: u32 = 5;

/// A fragment's location on the drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot {
    /// In a file of its own, whose name follows from the id.
    File,
    /// In a segment.
    Packed(Packed),
}

/// A put record in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Packed {
    pub(crate) at: Position,
    /// Bytes of the record.
    pub(crate) len: u32,
    /// The oldest segment that may still hold a record of this fragment. A compaction interrupted
    /// by a crash leaves two records.
    pub(crate) oldest: u64,
}

/// A key and its slot. `None` is a removal, which hides the key in older runs.
pub(crate) type Entry = (Key, Option<Slot>);

/// A fragment id encoded to sort like the id: blob, region, a zero, generation (big-endian), index,
/// zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(pub(crate) [u8; KEY_LEN]);

impl Key {
    pub(crate) fn of(id: &FragmentId) -> Self {
        let region = id.region.as_str().as_bytes();
        let mut key = [0; KEY_LEN];
        put(&mut key, 0, id.blob.as_bytes());
        put(&mut key, 16, region);
        put(&mut key, 17 + region.len(), &id.generation.0.to_be_bytes());
        key[21 + region.len()] = id.index.0;
        Self(key)
    }

    /// Returns the key length in bytes for this region.
    pub(crate) fn width(region: &Region) -> usize {
        KEY_FIXED_LEN + region.as_str().len()
    }

    pub(crate) fn id(&self) -> Option<FragmentId> {
        let len = (self.0[16..=16 + Region::MAX_LEN].iter()).position(|byte| *byte == 0)?;
        Some(FragmentId {
            blob: BlobId::from_bytes(array_at(&self.0, 0)),
            region: Region::parse(std::str::from_utf8(&self.0[16..16 + len]).ok()?).ok()?,
            generation: Generation(u32::from_be_bytes(array_at(&self.0, 17 + len))),
            index: FragmentIndex(self.0[21 + len]),
        })
    }

    /// Returns the offset of this key's word in a filter of `filter_len` bytes, and its bits in
    /// that word.
    fn filter_position(&self, filter_len: usize) -> (usize, u64) {
        let words = (0..KEY_LEN).step_by(8).map(|at| u64_at(&self.0, at));
        let hash = words.fold(0, |hash, word| mix(hash ^ word));
        let bits = (0..BITS_SET_PER_KEY).map(|number| 1 << (hash >> (6 * number) & 63));
        let word = ((hash >> 32) * (filter_len as u64 / 8)) >> 32;
        (word as usize * 8, bits.fold(0, |all, bit| all | bit))
    }

    pub(crate) fn add_to(&self, filter: &mut [u8]) {
        let (at, bits) = self.filter_position(filter.len());
        put(filter, at, &(u64_at(filter, at) | bits).to_le_bytes());
    }

    pub(crate) fn may_be_in(&self, filter: &[u8]) -> bool {
        let (at, bits) = self.filter_position(filter.len());
        u64_at(filter, at) & bits == bits
    }
}

/// One step of SplitMix64.
const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

/// A run's identity. Flushes are numbered from 1, and the run holds the entries of the flushes
/// `first..=last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunId {
    /// The id of the index. It is random, and changes each time the index is rebuilt.
    pub(crate) index: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl RunId {
    pub(crate) fn file_name(&self) -> String {
        format!("{:016x}-{:016x}.run", self.first, self.last)
    }

    pub(crate) fn parse(index: u64, name: &str) -> Option<Self> {
        let (first, last) = name.strip_suffix(".run")?.split_once('-')?;
        let [first, last] = [first, last].map(|hex| u64::from_str_radix(hex, 16).ok());
        let (first, last) = first.zip(last)?;
        Some(Self { index, first, last }).filter(|id| first <= last && id.file_name() == name)
    }

    /// The checksum covers the run's id and the page number, so that a misplaced page does not
    /// verify.
    fn page_checksum(&self, number: u64, page: &[u8]) -> u64 {
        let mut digest = Crc64::default();
        for field in [self.index, self.first, self.last, number] {
            digest.update(&field.to_le_bytes());
        }
        digest.update(&page[..CHECKSUM_AT]);
        digest.finalize()
    }

    pub(crate) fn seal_page(&self, number: u64, page: &mut [u8]) {
        let checksum = self.page_checksum(number, page);
        put(page, CHECKSUM_AT, &checksum.to_le_bytes());
    }

    pub(crate) fn verify_page(&self, number: u64, page: &[u8]) -> bool {
        u64_at(page, CHECKSUM_AT) == self.page_checksum(number, page)
    }
}

/// The counts and lengths in a run's trailer. All offsets in the file follow from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunShape {
    pub(crate) id: RunId,
    pub(crate) entries: u64,
    pub(crate) removals: u64,
    /// Bytes of each key.
    pub(crate) width: usize,
    pub(crate) filter_len: usize,
}

impl RunShape {
    /// An empty run whose filter has space for `capacity` keys.
    pub(crate) fn new(id: RunId, width: usize, capacity: u64) -> Self {
        Self {
            id,
            entries: 0,
            removals: 0,
            width: width.max(KEY_FIXED_LEN),
            filter_len: (capacity / KEYS_PER_WORD + 1) as usize * 8,
        }
    }

    pub(crate) const fn entry_len(&self) -> usize {
        self.width + VALUE_LEN
    }

    pub(crate) const fn per_page(&self) -> u64 {
        (CHECKSUM_AT / self.entry_len()) as u64
    }

    pub(crate) const fn pages(&self) -> u64 {
        self.entries.div_ceil(self.per_page())
    }

    pub(crate) const fn fences_len(&self) -> usize {
        (self.pages() as usize + 1) * self.width
    }

    /// Returns the file range of the fences, the filter and the trailer.
    pub(crate) const fn tail(&self) -> Range<u64> {
        let start = self.pages() * PAGE as u64;
        start..start + (self.fences_len() + self.filter_len + TRAILER_LEN) as u64
    }

    /// The entries of page `number`, without its padding.
    pub(crate) fn entries_of<'p>(&self, number: u64, page: &'p [u8]) -> &'p [u8] {
        let count = self.per_page().min(self.entries - number * self.per_page());
        &page[..count as usize * self.entry_len()]
    }

    pub(crate) fn encode_entry(&self, (key, slot): &Entry, out: &mut Vec<u8>) {
        let (segment, oldest, offset, len) = match slot {
            None => (0, 0, 0, REMOVED),
            Some(Slot::File) => (0, 0, 0, FILE),
            Some(Slot::Packed(it)) => (it.at.segment, it.oldest, it.at.offset as u32, it.len),
        };
        out.extend_from_slice(&key.0[..self.width]);
        out.extend_from_slice(&segment.to_le_bytes());
        out.extend_from_slice(&oldest.to_le_bytes());
        out.extend_from_slice(&offset.to_le_bytes());
        out.extend_from_slice(&len.to_le_bytes());
    }

    pub(crate) fn decode_entry(&self, bytes: &[u8]) -> Entry {
        let (stored, value) = bytes.split_at(self.width);
        let mut key = [0; KEY_LEN];
        put(&mut key, 0, stored);
        let slot = match u32_at(value, 20) {
            REMOVED => None,
            FILE => Some(Slot::File),
            len => Some(Slot::Packed(Packed {
                at: Position {
                    segment: u64_at(value, 0),
                    offset: u32_at(value, 16).into(),
                },
                len,
                oldest: u64_at(value, 8),
            })),
        };
        (Key(key), slot)
    }

    pub(crate) fn encode_trailer(&self, fences: &[u8], filter: &[u8]) -> Vec<u8> {
        let RunId { index, first, last } = self.id;
        let (width, filter_len) = (self.width as u64, self.filter_len as u64);
        let mut trailer = MAGIC.to_vec();
        for field in [VERSION, index, first, last] {
            trailer.extend_from_slice(&field.to_le_bytes());
        }
        for field in [self.entries, self.removals, width, filter_len] {
            trailer.extend_from_slice(&field.to_le_bytes());
        }
        let mut digest = Crc64::default();
        for part in [fences, filter, &trailer] {
            digest.update(part);
        }
        trailer.extend_from_slice(&digest.finalize().to_le_bytes());
        trailer
    }

    /// Decodes a trailer, or returns `None` if its values do not fit a file of `file_len` bytes.
    /// The checksum is verified later, by [`RunShape::verify_tail`].
    pub(crate) fn decode(id: RunId, trailer: &[u8; TRAILER_LEN], file_len: u64) -> Option<Self> {
        let field = |at| Some(u64_at(trailer, at)).filter(|value| *value <= file_len);
        let shape = Self {
            id,
            entries: field(40)?,
            removals: field(48)?,
            width: field(56)? as usize,
            filter_len: field(64)? as usize,
        };
        let is_consistent = (KEY_FIXED_LEN..=KEY_LEN).contains(&shape.width)
            && shape.filter_len >= 8
            && shape.tail().end == file_len;
        is_consistent.then_some(shape)
    }

    /// Whether `tail` (the fences, filter and trailer) matches its checksum, and its trailer has
    /// the current version and the values of `self`.
    pub(crate) fn verify_tail(&self, tail: &[u8]) -> bool {
        let (fences, rest) = tail.split_at(self.fences_len());
        let (filter, trailer) = rest.split_at(self.filter_len);
        self.encode_trailer(fences, filter) == trailer
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, any, proptest};

    use super::*;

    fn any_id() -> impl Strategy<Value = FragmentId> {
        let fields = (0..2_u8, "[a0-]{1,2}|z{32}", any::<u32>(), any::<u8>());
        fields.prop_map(|(blob, region, generation, index)| FragmentId {
            blob: BlobId::from_bytes([blob; 16]),
            region: Region::parse(&region).unwrap(),
            generation: Generation(generation),
            index: FragmentIndex(index),
        })
    }

    proptest! {
        #[test]
        fn keys_round_trip_and_sort_like_ids(one in any_id(), other in any_id()) {
            let (key, width) = (Key::of(&one), Key::width(&one.region));
            assert_eq!(key.cmp(&Key::of(&other)), one.cmp(&other));
            // A run compares only as many bytes as its own keys have.
            assert_eq!(key.0[..width].cmp(&Key::of(&other).0[..width]), one.cmp(&other));
            assert_eq!(key.id(), Some(one));
        }
    }

    fn key(number: u64) -> Key {
        Key::of(&format!("{number:032x}.local.1.0").parse().unwrap())
    }

    #[test]
    fn the_filter_passes_few_absent_keys() {
        let mut filter = vec![0; (10_000 / KEYS_PER_WORD * 8) as usize];
        (0..10_000).for_each(|number| key(number).add_to(&mut filter));
        let passed = |numbers: Range<u64>| numbers.filter(|n| key(*n).may_be_in(&filter)).count();
        assert_eq!(passed(0..10_000), 10_000);
        assert!(passed(10_000..20_000) < 150);
    }

    /// A change of the entries, the hash or the trailer needs a new version.
    #[test]
    fn version_1_is_frozen() {
        let (index, first, last) = (7, 1, 2);
        let mut shape = RunShape::new(RunId { index, first, last }, 27, 20);
        shape.entries = 1;
        let at = Position {
            segment: 3,
            offset: 4096,
        };
        let (len, oldest) = (200, 2);
        let entry = (key(5), Some(Slot::Packed(Packed { at, len, oldest })));
        let (mut page, mut filter) = (Vec::new(), vec![0; shape.filter_len]);
        shape.encode_entry(&entry, &mut page);
        assert_eq!(shape.decode_entry(&page), entry);
        entry.0.add_to(&mut filter);
        page.resize(PAGE, 0);
        shape.id.seal_page(0, &mut page);
        let trailer = shape.encode_trailer(&page[..27].repeat(2), &filter);
        assert_eq!(
            (u64_at(&page, CHECKSUM_AT), u64_at(&trailer, 72)),
            (14_120_648_863_349_269_493, 7_667_550_879_261_781_862)
        );
    }
}
