//! The checkpoint format. A checkpoint names the runs that make up the index, and the log position
//! (the horizon) at which replay starts.
//!
//! The magic "HFCHKPNT" is followed by 8-byte words:
//!
//! ```text
//! version, drive id (2), inode of the identity file, index id, last flush, horizon segment, horizon offset, files
//! count, then for each segment: number, length, version (0: unknown),
//!     flags (1: has a generation, 2: foreign, 4: damaged),
//!     generation, live bytes, live records, tombstones, count of samples, oldest and newest segment of each
//! count, then for each file that is being created or removed: its key (7)
//! CRC-64 of all preceding bytes
//! ```
//!
//! A *run* is a sorted file of index entries, and a *segment* is a file of the drive's log.

use std::collections::BTreeMap;

use holdfast_types::{DriveId, FragmentId};

use super::run::{KEY_LEN, Key};
use super::segment::{Position, Version};
use super::{array_at, u64_at};
use crate::checksum;
use crate::drive::usage::{Segment, TombstoneRange, TombstoneSample};

const MAGIC: &[u8; 8] = b"HFCHKPNT";
const VERSION: u64 = 1;
const PREFIX: &str = "checkpoint-";
const HAS_GENERATION: u64 = 1;
const FOREIGN: u64 = 2;
const DAMAGED: u64 = 4;

/// A checkpoint without its segments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) drive: DriveId,
    /// The identity file's inode number. It differs on a file-by-file copy of the drive. The
    /// checkpoint is then not used, because the files may have been copied at different moments.
    pub(crate) inode: u64,
    /// The index's random id, which its runs repeat. See [`super::run::RunId`].
    pub(crate) index: u64,
    pub(crate) last_flush: u64,
    /// The runs include the effect of every record before this position.
    pub(crate) horizon: Position,
    /// Number of fragments that have their own file.
    pub(crate) files: u64,
    /// Files that were being created or removed.
    pub(crate) changing: Vec<FragmentId>,
}

pub(crate) fn file_name(last_flush: u64) -> String {
    format!("{PREFIX}{last_flush:016x}")
}

pub(crate) fn parse_file_name(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()?;
    (file_name(number) == name).then_some(number)
}

pub(crate) fn encode(checkpoint: &Checkpoint, segments: &BTreeMap<u64, Segment>) -> Vec<u8> {
    let add = |out: &mut Vec<u8>, words: &[u64]| {
        out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
    };
    let mut out = MAGIC.to_vec();
    add(&mut out, &[VERSION]);
    out.extend_from_slice(checkpoint.drive.as_bytes());
    add(
        &mut out,
        &[checkpoint.inode, checkpoint.index, checkpoint.last_flush],
    );
    add(
        &mut out,
        &[
            checkpoint.horizon.segment,
            checkpoint.horizon.offset,
            checkpoint.files,
        ],
    );
    add(&mut out, &[segments.len() as u64]);
    for (number, segment) in segments {
        let version = segment.version.map_or(0, |version| version as u64);
        let flags = u64::from(segment.generation.is_some()) * HAS_GENERATION
            + u64::from(segment.is_foreign) * FOREIGN
            + u64::from(segment.is_damaged) * DAMAGED;
        let generation = segment.generation.unwrap_or(0);
        add(
            &mut out,
            &[*number, segment.len, version, flags, generation],
        );
        add(&mut out, &[segment.live_bytes, segment.live_records]);
        let TombstoneSample { count, sample } = &segment.tombstones;
        add(&mut out, &[*count, sample.len() as u64]);
        for tombstone_range in sample {
            add(&mut out, &[tombstone_range.oldest, tombstone_range.newest]);
        }
    }
    add(&mut out, &[checkpoint.changing.len() as u64]);
    for id in &checkpoint.changing {
        out.extend_from_slice(&Key::of(id).0);
    }
    let checksum = checksum::of(&out);
    add(&mut out, &[checksum]);
    out
}

/// Decodes a checkpoint. Returns `None` if it is damaged or has another version.
pub(crate) fn decode(bytes: &[u8]) -> Option<(Checkpoint, BTreeMap<u64, Segment>)> {
    let (body, sum) = bytes.split_last_chunk::<8>()?;
    let mut words = WordReader(body.strip_prefix(MAGIC)?);
    if u64::from_le_bytes(*sum) != checksum::of(body) || words.next()? != VERSION {
        return None;
    }
    let mut checkpoint = Checkpoint {
        drive: DriveId::from_bytes(array_at(words.take(16)?, 0)),
        inode: words.next()?,
        index: words.next()?,
        last_flush: words.next()?,
        horizon: Position {
            segment: words.next()?,
            offset: words.next()?,
        },
        files: words.next()?,
        changing: Vec::new(),
    };
    let segments = (0..words.next()?).map(|_| Some((words.next()?, words.segment()?)));
    let segments = segments.collect::<Option<_>>()?;
    for _ in 0..words.next()? {
        let key = Key(array_at(words.take(KEY_LEN)?, 0));
        checkpoint.changing.push(key.id()?);
    }
    words.0.is_empty().then_some((checkpoint, segments))
}

struct WordReader<'b>(&'b [u8]);

impl<'b> WordReader<'b> {
    fn take(&mut self, len: usize) -> Option<&'b [u8]> {
        self.0.split_off(..len)
    }

    fn next(&mut self) -> Option<u64> {
        Some(u64_at(self.take(8)?, 0))
    }

    fn segment(&mut self) -> Option<Segment> {
        let len = self.next()?;
        let version = match self.next()? {
            0 => None,
            1 => Some(Version::V1),
            2 => Some(Version::V2),
            _ => return None,
        };
        let (flags, generation) = (self.next()?, self.next()?);
        let generation = (flags & HAS_GENERATION != 0).then_some(generation);
        let mut segment = Segment::new(len, version, generation);
        segment.is_foreign = flags & FOREIGN != 0;
        segment.is_damaged = flags & DAMAGED != 0;
        (segment.live_bytes, segment.live_records) = (self.next()?, self.next()?);
        segment.tombstones.count = self.next()?;
        for _ in 0..self.next()? {
            let (oldest, newest) = (self.next()?, self.next()?);
            segment
                .tombstones
                .sample
                .push(TombstoneRange { oldest, newest });
        }
        Some(segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_reads_back_only_intact_and_is_frozen() {
        let checkpoint = Checkpoint {
            drive: DriveId::from_bytes([4; 16]),
            inode: 12,
            index: 77,
            last_flush: 3,
            horizon: Position {
                segment: 9,
                offset: 8192,
            },
            files: 5,
            changing: vec![format!("{:032x}.local.1.0", 5).parse().unwrap()],
        };
        let mut segment = Segment::new(8192, Some(Version::V2), Some(6));
        segment.add_live(200);
        let (oldest, newest) = (1, 2);
        segment.tombstones.add(TombstoneRange { oldest, newest });
        let segments = BTreeMap::from([(8, Segment::foreign(10)), (9, segment)]);
        let bytes = encode(&checkpoint, &segments);
        assert_eq!(decode(&bytes), Some((checkpoint, segments)));
        assert_eq!(u64_at(&bytes, bytes.len() - 8), 7_884_913_249_791_165_863);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None, "byte {at}");
        }
    }
}
