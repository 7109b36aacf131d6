//! Scans *segments* (the log files of small fragments) sequentially, to build the index when a
//! drive is opened and for compaction.
//!
//! A record is accepted only if its header verifies for its exact position. A damaged range is
//! reported, and skipped by searching for the next valid record. Records after the last sync known
//! to have completed may be torn, so their payload is verified too. Those that fail were never
//! acknowledged. If a segment ends with a *summary* (a copy of all record headers), only the
//! summary is read.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::DriveId;
use holdfast_types::mutant::{self, Mutant};

use super::SEGMENTS;
use super::health::Health;
use super::index::IndexOwner;
use super::usage::Segment;
use crate::checksum::BlockChecksum;
use crate::disk::{DiskFile, PAGE};
use crate::failure::{Context, Failure, Op};
use crate::format::segment::{
    self, ALIGN, BadHead, Body, HEAD_LEN, MAX_RECORD_HEAD, Position, Record, SegmentHead, Version,
};
use crate::format::summary;
use crate::staged::Tree;

/// Bytes that a scan reads at once. Must exceed the longest record header.
const WINDOW: usize = 512 << 10;
const _: () = assert!(WINDOW > MAX_RECORD_HEAD + PAGE);

/// The result of scanning one segment.
pub(super) struct SegmentContents {
    /// The segment's accounting, with no records counted as live yet.
    pub(super) segment: Segment,
    /// The records in order, excluding torn ones.
    pub(super) records: Vec<Record>,
    /// Number of damaged ranges within the acknowledged data.
    pub(super) damaged: u64,
}

/// Why a drive's segments can't be used at all.
pub(super) enum Unusable {
    /// A segment has a newer format, so this release cannot tell which records are live.
    Newer {
        name: String,
        version: u16,
    },
    Failed(Failure),
}

impl From<Failure> for Unusable {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// Returns the numbers of all segments in the order in which they were written.
pub(super) fn segment_numbers(tree: &Tree) -> Result<Vec<u64>, Failure> {
    let names = tree.volume.list(SEGMENTS).during(Op::List, SEGMENTS)?;
    let mut segment_numbers: Vec<u64> = names
        .iter()
        .filter_map(|name| segment::parse_file_name(name))
        .collect();
    segment_numbers.sort_unstable();
    Ok(segment_numbers)
}

/// Scans one segment, and makes its records durable.
pub(super) fn read(
    owner: &IndexOwner,
    health: &Health,
    number: u64,
    newest: Option<u64>,
) -> Result<SegmentContents, Unusable> {
    let (tree, drive) = (&*owner.tree, owner.drive);
    let name = segment::file_name(number);
    let path = format!("{SEGMENTS}/{name}");
    let file = tree.volume.open(&path).during(Op::Open, &path)?;
    if Some(number) == newest {
        // If the previous process exited after a failed sync, the page cache may hold data that is
        // not on disk. So read its active segment from the disk.
        record_result(tree, health, tree.sync_file(&*file, &path));
        file.evict_cache();
    }
    let (version, generation) = match check_head(&*file, &path, number, drive) {
        Ok(head) => head.map(|head| (head.version, head.generation)).unzip(),
        Err(HeadError::Newer(version)) => return Err(Unusable::Newer { name, version }),
        Err(HeadError::Foreign) => {
            tracing::error!(%drive, segment = name, "ignoring a segment that belongs to another drive");
            return Ok(SegmentContents {
                segment: Segment::foreign(file.len_bytes().unwrap_or(0)),
                records: Vec::new(),
                damaged: 1,
            });
        }
    };
    let scanner = Scanner::new(file, path, number, version, generation)?;
    Ok(scan_segment(tree, health, scanner)?)
}

fn record_result(tree: &Tree, health: &Health, result: Result<(), Failure>) {
    if let Err(failure) = result {
        health.record(&failure, &tree.counters);
    }
}

enum HeadError {
    Newer(u16),
    Foreign,
}

/// Reads and validates the segment header. Returns `None` if it is damaged, in which case the
/// segment's generation (its random id) is taken from the records.
fn check_head(
    file: &dyn DiskFile,
    path: &str,
    number: u64,
    drive: DriveId,
) -> Result<Option<SegmentHead>, HeadError> {
    let mut page = vec![0; HEAD_LEN];
    let Ok(count) = file.read_at(&mut page, 0) else {
        return Ok(None);
    };
    match segment::decode_head(&page[..count]) {
        Err(BadHead::Newer(version)) => Err(HeadError::Newer(version)),
        Err(BadHead::Damaged) => {
            tracing::warn!(%drive, segment = path, "segment has a damaged header");
            Ok(None)
        }
        Ok(head) if head.drive == drive && head.segment == number => Ok(Some(head)),
        Ok(head) if mutant::active(Mutant::SkipIdentity) => Ok(Some(head)),
        Ok(_) => Err(HeadError::Foreign),
    }
}

fn scan_segment(
    tree: &Tree,
    health: &Health,
    mut scanner: Scanner,
) -> Result<SegmentContents, Failure> {
    let mut records = Vec::new();
    while let Some(record) = scanner.next()? {
        records.push(record);
    }
    let mut has_read_errors = !scanner.failures.is_empty();
    for failure in scanner.failures.drain(..) {
        health.record(&failure, &tree.counters);
    }
    let synced_to = match scanner.summary {
        Some(_) => scanner.end,
        None => {
            (records.iter().map(|record| record.origin.synced_to).max()).unwrap_or(HEAD_LEN as u64)
        }
    };
    if records
        .iter()
        .any(|record| record.origin.at.offset >= synced_to)
    {
        // After a process kill, these records may be only in the page cache. They must be durable
        // before they are indexed.
        record_result(tree, health, tree.sync_file(&*scanner.file, &scanner.path));
    }
    let damaged = scanner
        .damaged
        .iter()
        .filter(|stretch| stretch.start < synced_to)
        .count();
    if damaged > 0 {
        let (segment, stretches) = (&scanner.path, &scanner.damaged);
        tracing::error!(
            segment,
            ?stretches,
            "segment is damaged: fragments may be lost"
        );
    }
    let is_long = |record: &Record| segment::is_long(record.payload_len as u64);
    let version = scanner
        .version
        .or_else(|| records.iter().any(is_long).then_some(Version::V2));
    records.retain(|record| {
        let offset = record.origin.at.offset;
        if offset < synced_to {
            return true;
        }
        let is_intact = scanner.is_intact(record);
        has_read_errors |= is_intact.is_err();
        let is_torn = !is_intact.unwrap_or(false);
        if is_torn {
            tracing::info!(segment = scanner.path, offset, "torn record");
        }
        !is_torn
    });
    Ok(SegmentContents {
        segment: Segment {
            is_damaged: damaged > 0 || has_read_errors,
            ..Segment::new(scanner.end, version, scanner.generation)
        },
        records,
        damaged: damaged as u64,
    })
}

/// Returns the records listed in a segment's summary, or `None` if the summary is unreadable. The
/// caller then scans the segment, which reports any error.
fn read_summary(file: &dyn DiskFile, generation: u64, file_len: u64) -> Option<Vec<Record>> {
    let read_last = |bytes: &mut [u8]| {
        let count = file.read_at(bytes, file_len.checked_sub(bytes.len() as u64)?);
        (count.ok()? == bytes.len()).then_some(())
    };
    let mut trailer = [0; summary::TRAILER_LEN];
    read_last(&mut trailer)?;
    let mut bytes = vec![0; summary::len(&trailer, generation, file_len)?];
    read_last(&mut bytes)?;
    summary::decode(&bytes)
}

/// Walks the records of one segment.
pub(super) struct Scanner {
    file: Arc<dyn DiskFile>,
    path: String,
    segment: u64,
    version: Option<Version>,
    generation: Option<u64>,
    at: u64,
    end: u64,
    /// The remaining records, if the segment has a summary.
    summary: Option<std::vec::IntoIter<Record>>,
    window: Vec<u8>,
    window_at: u64,
    /// Byte ranges that are neither valid records nor zeros.
    damaged: Vec<Range<u64>>,
    failures: Vec<Failure>,
}

impl Scanner {
    pub(super) fn new(
        file: Arc<dyn DiskFile>,
        path: String,
        segment: u64,
        version: Option<Version>,
        generation: Option<u64>,
    ) -> Result<Self, Failure> {
        let end = file.len_bytes().during(Op::Read, &path)?;
        let summary = generation
            .filter(|_| version == Some(Version::V2))
            .and_then(|generation| read_summary(&*file, generation, end));
        Ok(Self {
            summary: summary.map(Vec::into_iter),
            file,
            path,
            segment,
            version,
            generation,
            at: HEAD_LEN as u64,
            end,
            window: Vec::new(),
            window_at: 0,
            damaged: Vec::new(),
            failures: Vec::new(),
        })
    }

    /// Returns the next record whose header verifies.
    pub(super) fn next(&mut self) -> Result<Option<Record>, Failure> {
        if let Some(summary) = &mut self.summary {
            return Ok(summary.next());
        }
        while self.at + (ALIGN as u64) <= self.end {
            let at = Position {
                segment: self.segment,
                offset: self.at,
            };
            let generation = self.generation;
            let head = self.bytes(at.offset, MAX_RECORD_HEAD)?;
            if let Some(record) = segment::decode_record(head, at, generation)
                && at.offset + record.len() as u64 <= self.end
            {
                self.generation.get_or_insert(record.origin.generation);
                self.at += record.len() as u64;
                return Ok(Some(record));
            }
            self.skip()?;
        }
        Ok(None)
    }

    /// Advances to the next possible record: past zero padding, or by one alignment step in a
    /// damaged range.
    fn skip(&mut self) -> Result<(), Failure> {
        let at = self.at;
        let page_end = (at + 1).next_multiple_of(PAGE as u64);
        let rest = self.bytes(at, (page_end - at) as usize)?;
        if rest.iter().all(|byte| *byte == 0) {
            self.at = page_end;
            return Ok(());
        }
        self.at = at + ALIGN as u64;
        match self.damaged.last_mut() {
            Some(last) if last.end == at => last.end = self.at,
            _ => self.damaged.push(at..self.at),
        }
        Ok(())
    }

    /// Returns `len` bytes at `at`, or fewer at the end of the file.
    fn bytes(&mut self, at: u64, len: usize) -> Result<&[u8], Failure> {
        let len = len.min((self.end - at) as usize);
        let loaded = self.window_at..self.window_at + self.window.len() as u64;
        if !loaded.contains(&at) || at + len as u64 > loaded.end {
            self.load(at / PAGE as u64 * PAGE as u64)?;
        }
        let start = (at - self.window_at) as usize;
        let end = (start + len).min(self.window.len());
        Ok(&self.window[start.min(end)..end])
    }

    /// Reads a window. Unreadable pages are zeroed and recorded as damaged.
    fn load(&mut self, at: u64) -> Result<(), Failure> {
        self.window_at = at;
        self.window.resize(WINDOW.min((self.end - at) as usize), 0);
        match self.file.read_at(&mut self.window, at) {
            Ok(count) => self.window[count..].fill(0),
            Err(_) => self.load_pages(at),
        }
        Ok(())
    }

    fn load_pages(&mut self, at: u64) {
        for (number, page) in self.window.chunks_mut(PAGE).enumerate() {
            let page_at = at + (number * PAGE) as u64;
            page.fill(0);
            if let Err(error) = self.file.read_at(page, page_at) {
                page.fill(0);
                self.damaged.push(page_at..page_at + PAGE as u64);
                let path = self.path.clone();
                self.failures.push(Failure {
                    op: Op::Read,
                    path,
                    source: error,
                });
            }
        }
    }

    /// Reads a record's payload, which is short if the file was truncated.
    pub(super) fn payload(&self, record: &Record) -> Result<Vec<u8>, Failure> {
        let mut payload = vec![0; record.payload_len];
        let count = self
            .file
            .read_at(&mut payload, record.payload_at())
            .during(Op::Read, &self.path)?;
        payload.truncate(count);
        Ok(payload)
    }

    /// Returns whether all blocks of a record match their checksums.
    fn is_intact(&self, record: &Record) -> Result<bool, Failure> {
        let Body::Put { header, table } = &record.body else {
            return Ok(true);
        };
        let payload = self.payload(record)?;
        if payload.len() != record.payload_len {
            return Ok(false);
        }
        let checksum = BlockChecksum::new(&header.id);
        let mut rest = Bytes::from(payload);
        Ok((0..).zip(table).all(|(number, expected)| {
            let block = rest.split_to(header.block_len(number) as usize);
            checksum.holds(number, &block, *expected)
        }))
    }
}
