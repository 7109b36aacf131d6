//! The format of a journal record. It holds the row changes of one *group* (the commands that
//! SQLite commits together), and the group's position in the history. A *mark* is a group's random
//! id. The *term* rises with each change of the journal's drives, and the *epoch* with each
//! restore.
//!
//! ```text
//!  0  4  HFJR                         56  8  group
//!  4  4  zero                         64 16  mark of the group
//!  8  4  length of the changes        80 16  mark of the group before
//! 12  4  number of changes            96     changes
//! 16 16  id of the segment                8  checksum of all before
//! 32  8  offset in the segment               zeros to the next page
//! 40  8  epoch
//! 48  8  term
//!
//! change: kind (1: 1 insert, 2 update, 3 delete), table (2), cells (2), the cells
//! ```
//!
//! An insert or update carries the new values of all columns, and a delete carries the key columns.
//! A record fails verification if it is found anywhere other than where it was written.

use uuid::Uuid;

use super::Position;
use crate::recovery::image::{Cell, CellReader, Malformed, checksum};

/// The unit in which disks write. A record begins on a page boundary, so synced data is never
/// rewritten.
pub(super) const PAGE: usize = 4096;
const MAGIC: &[u8; 4] = b"HFJR";
/// The length of a record's header, which precedes its changes.
pub(super) const HEAD_LEN: usize = 96;
const SUM_LEN: usize = 8;

/// How a row changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// The row is new.
    Insert { table: usize, row: Vec<Cell> },
    /// The row with this key gets these values.
    Update { table: usize, row: Vec<Cell> },
    /// The row with this key is deleted.
    Delete { table: usize, key: Vec<Cell> },
}

/// The changes of one commit group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) position: Position,
    pub(crate) term: u64,
    /// The mark of the previous group.
    pub(crate) before: Uuid,
    /// How many changes are in `changes`.
    pub(crate) count: u32,
    /// The encoded changes.
    pub(crate) changes: Vec<u8>,
}

/// A record's decoded header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub(super) position: Position,
    pub(super) term: u64,
    pub(super) before: Uuid,
    pub(super) len: u32,
    pub(super) count: u32,
}

impl RecordHeader {
    /// Returns the length of the whole record, without padding.
    pub(super) const fn record_len(&self) -> u64 {
        (HEAD_LEN + SUM_LEN) as u64 + self.len as u64
    }

    /// Decodes the first [`HEAD_LEN`] bytes of a page, if a record of this segment begins there.
    pub(super) fn decode(bytes: &[u8], segment: &Uuid, offset: u64) -> Option<Self> {
        let mut reader = CellReader(bytes);
        let is_valid = reader.take(4).ok()? == MAGIC && reader.u32().ok()? == 0;
        let (len, count) = (reader.u32().ok()?, reader.u32().ok()?);
        let is_valid =
            is_valid && reader.id().ok()? == *segment.as_bytes() && reader.u64().ok()? == offset;
        let (epoch, term, group) = (reader.u64().ok()?, reader.u64().ok()?, reader.u64().ok()?);
        let mark = Uuid::from_bytes(reader.id().ok()?);
        let before = Uuid::from_bytes(reader.id().ok()?);
        let position = Position { epoch, group, mark };
        is_valid.then_some(Self {
            position,
            term,
            before,
            len,
            count,
        })
    }
}

impl Record {
    /// Encodes the record for the journal file with the id `segment`, at `offset`, padded to a
    /// page.
    pub(super) fn encode(&self, segment: &Uuid, offset: u64) -> Vec<u8> {
        let len =
            u32::try_from(self.changes.len()).expect("the writer limits the size of a record");
        let total_len = HEAD_LEN + self.changes.len() + SUM_LEN;
        let mut bytes = Vec::with_capacity(total_len.next_multiple_of(PAGE));
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&len.to_le_bytes());
        bytes.extend_from_slice(&self.count.to_le_bytes());
        bytes.extend_from_slice(segment.as_bytes());
        bytes.extend_from_slice(&offset.to_le_bytes());
        bytes.extend_from_slice(&self.position.epoch.to_le_bytes());
        bytes.extend_from_slice(&self.term.to_le_bytes());
        bytes.extend_from_slice(&self.position.group.to_le_bytes());
        bytes.extend_from_slice(self.position.mark.as_bytes());
        bytes.extend_from_slice(self.before.as_bytes());
        bytes.extend_from_slice(&self.changes);
        let sum = checksum(&[&bytes]);
        bytes.extend_from_slice(&sum.to_le_bytes());
        bytes.resize(total_len.next_multiple_of(PAGE), 0);
        bytes
    }

    /// Decodes a record from its bytes without padding. Returns `None` if it fails verification.
    pub(super) fn decode(bytes: &[u8], segment: &Uuid, offset: u64) -> Option<Self> {
        let head = RecordHeader::decode(bytes, segment, offset)?;
        let (body, sum) = bytes.split_at_checked(HEAD_LEN + head.len as usize)?;
        if sum != checksum(&[body]).to_le_bytes() {
            return None;
        }
        Some(Self {
            position: head.position,
            term: head.term,
            before: head.before,
            count: head.count,
            changes: body[HEAD_LEN..].to_vec(),
        })
    }

    /// Decodes the record's changes, in order.
    pub(crate) fn changes(&self) -> Result<Vec<Change>, Malformed> {
        let mut reader = CellReader(&self.changes);
        let changes = (0..self.count)
            .map(|_| {
                let kind = reader.u8()?;
                let table = usize::from(reader.u16()?);
                let count = reader.u16()?;
                let cells = (0..count)
                    .map(|_| reader.cell())
                    .collect::<Result<Vec<Cell>, _>>()?;
                match kind {
                    INSERT => Ok(Change::Insert { table, row: cells }),
                    UPDATE => Ok(Change::Update { table, row: cells }),
                    DELETE => Ok(Change::Delete { table, key: cells }),
                    _ => Err(Malformed("a change has an unknown type")),
                }
            })
            .collect::<Result<Vec<Change>, _>>()?;
        match reader.0 {
            [] => Ok(changes),
            _ => Err(Malformed("a record has trailing data")),
        }
    }
}

/// The `kind` byte of an insert.
pub(super) const INSERT: u8 = 1;
/// The `kind` byte of an update.
pub(super) const UPDATE: u8 = 2;
/// The `kind` byte of a delete.
pub(super) const DELETE: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::image::put_cell;

    fn record() -> Record {
        let mut changes = vec![INSERT, 1, 0, 2, 0];
        put_cell(&mut changes, &Cell::Integer(5));
        put_cell(&mut changes, &Cell::Text("x".repeat(5000)));
        changes.extend([DELETE, 0, 0, 1, 0]);
        put_cell(&mut changes, &Cell::Null);
        Record {
            position: Position {
                epoch: 1,
                group: 9,
                mark: Uuid::from_bytes([1; 16]),
            },
            term: 4,
            before: Uuid::from_bytes([2; 16]),
            count: 2,
            changes,
        }
    }

    #[test]
    fn a_record_reads_back_only_where_it_was_written() {
        let (segment, record) = (Uuid::from_bytes([7; 16]), record());
        let bytes = record.encode(&segment, 8192);
        assert_eq!(bytes.len() % PAGE, 0);
        let head = RecordHeader::decode(&bytes[..HEAD_LEN], &segment, 8192).unwrap();
        let bytes = &bytes[..head.record_len() as usize];
        assert_eq!(Record::decode(bytes, &segment, 8192).unwrap(), record);
        assert_eq!(Record::decode(bytes, &segment, 4096), None);
        assert_eq!(Record::decode(bytes, &Uuid::nil(), 8192), None);
        assert_eq!(record.changes().unwrap().len(), 2);
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert_eq!(Record::decode(&damaged, &segment, 8192), None, "byte {at}");
        }
    }
}
