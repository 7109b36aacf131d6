//! The format of a segment: a journal file on a drive. Only the writer that created a segment
//! appends records to it.
//!
//! ```text
//!  0  8  HFJOURNL                     48 16  id of the segment, random
//!  8  2  version, 1                   64  8  epoch
//! 10  6  zero                         72  8  term
//! 16 16  cluster                      80  4  length of the schema
//! 32 16  drive                        84     the schema as JSON
//!                                         8  checksum of all before; zeros to the next page
//! ```
//!
//! Records follow, each on a page boundary. Data that fails verification is skipped page by page.
//! At the end of a segment, such data is a torn record. Elsewhere it is damage, and other drives
//! have the same record. On a hard disk, zeros may follow the last record.

use std::io;
use std::sync::Arc;

use holdfast_types::{ClusterId, DriveId, FileReader, FileWriter};
use uuid::Uuid;

use super::record::{HEAD_LEN, PAGE, Record, RecordHeader};
use crate::recovery::image::{CellReader, Schema, checksum};

const MAGIC: &[u8; 8] = b"HFJOURNL";
const VERSION: u16 = 1;
const FIXED_LEN: usize = 84;
/// A schema is a few thousand bytes.
const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// Maximum size of a record that is read. A real record is smaller, because the limits on requests
/// bound the changes of one commit.
const MAX_RECORD_BYTES: u64 = 1 << 30;

/// The fields of a segment's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) cluster: ClusterId,
    pub(super) drive: DriveId,
    pub(super) epoch: u64,
    pub(super) term: u64,
    pub(super) schema: Schema,
}

/// A segment that this process appends to.
pub(super) struct SegmentWriter {
    file: Box<dyn FileWriter>,
    id: Uuid,
    len: u64,
}

impl SegmentWriter {
    /// Creates a segment under `name`, durably.
    pub(super) fn create(
        mut file: Box<dyn FileWriter>,
        name: &str,
        header: &SegmentHeader,
    ) -> io::Result<Self> {
        let id = Uuid::new_v4();
        let head = encode_head(header, &id);
        file.append(&head)?;
        file.publish(name)?;
        Ok(Self {
            file,
            id,
            len: head.len() as u64,
        })
    }

    /// Appends a record, durably.
    pub(super) fn append(&mut self, record: &Record) -> io::Result<u64> {
        let bytes = record.encode(&self.id, self.len);
        self.file.append(&bytes)?;
        self.file.sync()?;
        self.len += bytes.len() as u64;
        Ok(bytes.len() as u64)
    }
}

fn encode_head(header: &SegmentHeader, id: &Uuid) -> Vec<u8> {
    let schema = serde_json::to_vec(&header.schema).expect("a schema is plain data");
    let mut bytes = Vec::with_capacity(2 * PAGE);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    bytes.extend_from_slice(&[0; 6]);
    bytes.extend_from_slice(header.cluster.as_bytes());
    bytes.extend_from_slice(header.drive.as_bytes());
    bytes.extend_from_slice(id.as_bytes());
    bytes.extend_from_slice(&header.epoch.to_le_bytes());
    bytes.extend_from_slice(&header.term.to_le_bytes());
    bytes.extend_from_slice(&(schema.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&schema);
    let sum = checksum(&[&bytes]);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes.resize(bytes.len().next_multiple_of(PAGE), 0);
    bytes
}

/// A segment that is open for reading.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) file: Arc<dyn FileReader>,
    pub(super) header: SegmentHeader,
    id: Uuid,
    first_record_offset: u64,
}

/// A record's header and its offset in the segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordPosition {
    pub(super) head: RecordHeader,
    offset: u64,
}

impl Segment {
    /// Reads a segment's header, or describes what is wrong with it.
    pub(super) fn open(file: Box<dyn FileReader>) -> Result<Self, String> {
        let failed = |error: io::Error| error.to_string();
        let mut bytes = vec![0; FIXED_LEN];
        let read = file.read_at(&mut bytes, 0).map_err(failed)?;
        bytes.truncate(read);
        let mut reader = CellReader(&bytes);
        let truncated = |_| "its header is truncated".to_owned();
        if reader.take(8).map_err(truncated)? != MAGIC {
            return Err("it is not a journal file".to_owned());
        }
        let version = reader.u16().map_err(truncated)?;
        if version != VERSION {
            return Err(format!(
                "it has format version {version}, and this program reads up to {VERSION}"
            ));
        }
        reader.take(6).map_err(truncated)?;
        let cluster = ClusterId::from_bytes(reader.id().map_err(truncated)?);
        let drive = DriveId::from_bytes(reader.id().map_err(truncated)?);
        let id = Uuid::from_bytes(reader.id().map_err(truncated)?);
        let (epoch, term) = (
            reader.u64().map_err(truncated)?,
            reader.u64().map_err(truncated)?,
        );
        let schema_len = reader.u32().map_err(truncated)? as usize;
        if schema_len > MAX_SCHEMA_BYTES {
            return Err("its header is damaged".to_owned());
        }
        let total_len = FIXED_LEN + schema_len + 8;
        bytes.resize(total_len, 0);
        let read = file.read_at(&mut bytes, 0).map_err(failed)?;
        let (body, sum) = bytes.split_at(total_len - 8);
        if read != total_len || sum != checksum(&[body]).to_le_bytes() {
            return Err("its header is damaged".to_owned());
        }
        let schema = serde_json::from_slice(&body[FIXED_LEN..])
            .map_err(|_| "its schema can't be read".to_owned())?;
        Ok(Self {
            file: file.into(),
            header: SegmentHeader {
                cluster,
                drive,
                epoch,
                term,
                schema,
            },
            id,
            first_record_offset: total_len.next_multiple_of(PAGE) as u64,
        })
    }

    /// Returns all records that pass verification, in order, and the number of damaged pages
    /// between them.
    pub(super) fn scan(&self) -> io::Result<(Vec<RecordPosition>, u64)> {
        let (mut locations, mut damaged, mut unreadable_pages) = (Vec::new(), 0, 0);
        let len = self.file.len_bytes()?;
        let (mut offset, mut written_to) = (self.first_record_offset, 0);
        while offset < len {
            match self.record_at(offset)? {
                // Unreadable pages precede this record. They may have been zeros that a concurrent
                // writer has filled since they were read. The writer is past them now, so read them
                // again before counting them as damaged.
                Some(_) if unreadable_pages > 0 && offset > written_to => {
                    written_to = offset;
                    offset -= std::mem::take(&mut unreadable_pages) * PAGE as u64;
                }
                Some((head, _)) => {
                    damaged += std::mem::take(&mut unreadable_pages);
                    locations.push(RecordPosition { head, offset });
                    offset += head.record_len().next_multiple_of(PAGE as u64);
                }
                None => {
                    unreadable_pages += 1;
                    offset += PAGE as u64;
                }
            }
        }
        Ok((locations, damaged))
    }

    /// Reads a record again.
    pub(super) fn read(&self, location: &RecordPosition) -> io::Result<Option<Record>> {
        Ok(self.record_at(location.offset)?.map(|(_, record)| record))
    }

    fn record_at(&self, offset: u64) -> io::Result<Option<(RecordHeader, Record)>> {
        let mut bytes = vec![0; HEAD_LEN];
        if self.file.read_at(&mut bytes, offset)? < HEAD_LEN {
            return Ok(None);
        }
        let Some(head) = RecordHeader::decode(&bytes, &self.id, offset) else {
            return Ok(None);
        };
        // A damaged length must not cause a huge allocation.
        let remaining_len = self.file.len_bytes()?.saturating_sub(offset);
        if head.record_len() > remaining_len.min(MAX_RECORD_BYTES) {
            return Ok(None);
        }
        bytes.resize(head.record_len() as usize, 0);
        self.file.read_at(&mut bytes, offset)?;
        Ok(Record::decode(&bytes, &self.id, offset).map(|record| (head, record)))
    }
}
