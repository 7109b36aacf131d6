//! The names and contents of the journal's files. `docs/internals/formats.md` describes both.
//!
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start. A large segment is stored as several files, its *parts*.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};

use super::JournalError;
use crate::recovery::image::{Cell, CellReader, Header, Malformed, checksum, put_cell};

const MAGIC: &[u8; 8] = b"HFROWS\0\0";
const VERSION: u16 = 1;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const TRAILER: u8 = 3;
/// The change number given to rows that a walk has read. It is higher than all real ones, because
/// such a row already includes every change in its segment.
pub(crate) const WALK_CHANGE_NUMBER: u64 = u64::MAX >> 1;

/// Identifies a segment. Later segments compare as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SegmentId {
    /// The epoch of the database, a counter that rises with each restore or migration.
    pub epoch: u64,
    /// Orders the segments. It is the time in milliseconds, raised above the stamps of all earlier
    /// segments if the clock went back.
    pub stamp: u64,
    /// Distinguishes the segments of concurrent writers.
    pub random: u64,
}

/// The file name of one part of a segment. The names alone determine which states can be recovered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    /// The segment that this file is a part of.
    pub segment: SegmentId,
    pub(super) part: u64,
    /// Whether this is the segment's last part.
    pub is_last: bool,
    /// `random` of the parent; 0 at the start of a chain.
    pub(super) parent: u64,
    /// In the last part: the stamp at which the last finished walk began, or 0.
    pub(super) base: u64,
    pub(super) taken_ms: u64,
    /// A checksum of the region's name.
    pub(super) region: u64,
}

/// The last entry of a segment. It has everything except rows that is needed to rebuild the
/// database as of that segment.
#[derive(Serialize, Deserialize)]
pub(crate) struct Trailer {
    pub(crate) header: Header,
    pub(super) counters: Vec<(String, i64)>,
    /// Column defaults by `table.column`, for rows that were journalled before the column was
    /// added.
    pub(super) defaults: BTreeMap<String, Cell>,
}

pub(super) enum Entry<'a> {
    Row {
        table: &'a [u8],
        /// Orders the changes of one row within a segment.
        number: u64,
        is_deleted: bool,
        /// The row, or the key of a deleted one.
        cells: &'a [u8],
    },
    Trailer(&'a [u8]),
}

impl FileName {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let fields = text.split('-').map(|it| u64::from_str_radix(it, 16).ok());
        let [
            epoch,
            stamp,
            random,
            part,
            last,
            parent,
            base,
            taken_ms,
            region,
        ] = fields.collect::<Option<Vec<_>>>()?[..]
        else {
            return None;
        };
        let segment = SegmentId {
            epoch,
            stamp,
            random,
        };
        Some(Self {
            segment,
            part,
            is_last: last == 1,
            parent,
            base,
            taken_ms,
            region,
        })
    }

    pub(super) fn pack(&self, entries: &[u8]) -> io::Result<Bytes> {
        let head = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        let mut encoder = DeflateEncoder::new(head, Compression::new(2));
        encoder.write_all(entries)?;
        let mut file = encoder.finish()?;
        file.extend(self.checksum(&file));
        Ok(file.into())
    }

    /// Whether `file` is an undamaged copy of the file with this name.
    pub fn is_intact(&self, file: &[u8]) -> bool {
        file.split_last_chunk()
            .is_some_and(|(rest, sum)| rest.starts_with(MAGIC) && self.checksum(rest) == *sum)
    }

    fn checksum(&self, bytes: &[u8]) -> [u8; 8] {
        checksum(&[self.to_string().as_bytes(), bytes]).to_le_bytes()
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            part,
            parent,
            base,
            taken_ms,
            region,
            ..
        } = self;
        let (
            SegmentId {
                epoch,
                stamp,
                random,
            },
            last,
        ) = (self.segment, u8::from(self.is_last));
        write!(
            f,
            "{epoch:x}-{stamp:x}-{random:x}-{part:x}-{last}-{parent:x}-{base:x}-{taken_ms:x}-{region:x}"
        )
    }
}

/// Decompresses the entries of an intact file.
pub(super) fn unpack(file: &[u8]) -> Result<Vec<u8>, JournalError> {
    let mut reader = CellReader(file);
    reader.take(MAGIC.len())?;
    let version = reader.u16()?;
    if version != VERSION {
        return Err(JournalError::Newer(version));
    }
    let mut entries = Vec::new();
    DeflateDecoder::new(reader.0).read_to_end(&mut entries)?;
    Ok(entries)
}

impl<'a> Entry<'a> {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Row {
                table,
                number,
                is_deleted,
                cells,
            } => {
                out.push(if is_deleted { DELETE } else { PUT });
                put_length_prefixed(out, table);
                out.extend_from_slice(&number.to_le_bytes());
                put_length_prefixed(out, cells);
            }
            Self::Trailer(json) => {
                out.push(TRAILER);
                put_length_prefixed(out, json);
            }
        }
    }

    pub(super) fn read(reader: &mut CellReader<'a>) -> Result<Self, Malformed> {
        match reader.u8()? {
            kind @ (PUT | DELETE) => Ok(Self::Row {
                table: take_length_prefixed(reader)?,
                number: reader.u64()?,
                is_deleted: kind == DELETE,
                cells: take_length_prefixed(reader)?,
            }),
            TRAILER => Ok(Self::Trailer(take_length_prefixed(reader)?)),
            _ => Err(Malformed("an entry has an unknown type")),
        }
    }
}

fn put_length_prefixed(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn take_length_prefixed<'a>(reader: &mut CellReader<'a>) -> Result<&'a [u8], Malformed> {
    let len = reader.u32()? as usize;
    reader.take(len)
}

pub(crate) fn encode_cells(cells: &[Cell]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    cells.iter().for_each(|cell| put_cell(&mut bytes, cell));
    bytes
}

pub(super) fn decode_cells(bytes: &[u8]) -> Result<Vec<Cell>, Malformed> {
    let (mut reader, mut cells) = (CellReader(bytes), Vec::new());
    while !reader.0.is_empty() {
        cells.push(reader.cell()?);
    }
    Ok(cells)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrupted_truncated_or_renamed_file_is_detected() {
        let text = "1-19b7-ab-0-1-cd-19b0-19b7-ef";
        let name = FileName::parse(text).unwrap();
        assert_eq!(name.to_string(), text);
        assert_eq!(FileName::parse("1-2-3"), None);
        let file = name.pack(b"some entries").unwrap();
        assert!(name.is_intact(&file));
        assert_eq!(unpack(&file).unwrap(), b"some entries");
        assert!(!FileName { part: 1, ..name }.is_intact(&file));
        for at in 0..file.len() {
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            assert!(
                !name.is_intact(&changed) && !name.is_intact(&file[..at]),
                "{at}"
            );
        }
    }
}
