//! Brings a drive's index up to date when the drive is opened.
//!
//! The drive's log consists of *segment* files, whose records are puts of small fragments,
//! *tombstones* (deletes) and *notes* (changes of large fragments' files). A *checkpoint* is a
//! saved state of the index. With one, only the log from its *horizon* (the first position that it
//! does not cover) is replayed. If the checkpoint is missing or inconsistent with the drive, the
//! index is rebuilt from all segments and file names. The rebuild uses bounded memory if the drive
//! is writable.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::FragmentId;

use super::health::{Health, is_disk_fault};
use super::index::{self, Index, IndexOwner, IndexWriter, Packed, Slot, WriteError};
use super::scan::{self, Unusable};
use super::usage::{self, Segment, TombstoneRange};
use super::{FRAGMENTS, large};
use crate::failure::{Context, Failure, Op};
use crate::format::segment::{Body, FileNote, Position, Tombstone};

/// How often a long rebuild reports its progress.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// The state that the log's thread starts with.
pub(super) struct RecoveredState {
    pub(super) writer: IndexWriter,
    pub(super) segments: BTreeMap<u64, Segment>,
    /// Whether the index may be written while the drive is opened.
    pub(super) is_writable: bool,
}

/// Why a checkpoint was not used.
enum CheckpointError {
    /// The index must be rebuilt, for this reason.
    Stale(String),
    Unusable(Unusable),
}

impl From<Failure> for CheckpointError {
    fn from(failure: Failure) -> Self {
        match is_disk_fault(&failure) {
            true => Self::Stale(failure.to_string()),
            false => Self::Unusable(Unusable::Failed(failure)),
        }
    }
}

/// Loads or rebuilds the drive's index. Blocks on the disk.
pub(super) fn recover(
    owner: &IndexOwner,
    health: &Health,
    is_writable: bool,
) -> Result<RecoveredState, Unusable> {
    let segment_numbers = scan::segment_numbers(&owner.tree)?;
    let resumed = match health.is_index_damaged() {
        true => Ok(None),
        false => resume(owner, health, &segment_numbers, is_writable),
    };
    let replay = match resumed {
        Ok(Some(replay)) => replay,
        Ok(None) => rebuild(owner, health, &segment_numbers, is_writable)?,
        Err(CheckpointError::Stale(reason)) => {
            tracing::warn!(drive = %owner.drive, reason, "rebuilding the drive's index");
            rebuild(owner, health, &segment_numbers, is_writable)?
        }
        Err(CheckpointError::Unusable(unusable)) => return Err(unusable),
    };
    health.set_index_damaged(false);
    owner.tree.counters.bad_records.set(replay.damaged);
    let mut segments = replay.segments;
    usage::drop_unneeded_tombstones(&mut segments, None);
    Ok(RecoveredState {
        writer: replay.writer,
        segments,
        is_writable: replay.is_writable,
    })
}

/// Loads the checkpoint and replays the log after it. Returns `None` if the drive has no
/// checkpoint.
fn resume<'r>(
    owner: &'r IndexOwner,
    health: &'r Health,
    segment_numbers: &'r [u64],
    is_writable: bool,
) -> Result<Option<Replay<'r>>, CheckpointError> {
    let Some(loaded) = index::load(owner)? else {
        return Ok(None);
    };
    let is_writable = is_writable && record_result(owner, health, loaded.clean_up(&owner.tree));
    let horizon = loaded.checkpoint.horizon;
    let mut replay = Replay {
        horizon: Some(horizon),
        segments: loaded.segments,
        files: loaded.checkpoint.files,
        changing: loaded.checkpoint.changing.into_iter().collect(),
        ..Replay::new(owner, health, segment_numbers, loaded.writer, is_writable)
    };
    let (covered, later) =
        segment_numbers.split_at(segment_numbers.partition_point(|it| *it < horizon.segment));
    if let Some(number) = covered.iter().find(|it| !replay.segments.contains_key(it)) {
        return Err(CheckpointError::Stale(format!(
            "segment {number:x} is not in it"
        )));
    }
    replay.check_damaged(covered)?;
    for (expected, number) in (horizon.segment..).zip(later) {
        if *number != expected {
            return Err(CheckpointError::Stale(format!(
                "segment {expected:x} is missing"
            )));
        }
        let contents = replay.read(*number).map_err(CheckpointError::Unusable)?;
        if contents.damaged > 0 {
            return Err(CheckpointError::Stale(format!(
                "segment {number:x} is damaged"
            )));
        }
        replay.apply(*number, contents)?;
    }
    let is_missing = |number: &u64| segment_numbers.binary_search(number).is_err();
    let mut missing = replay.segments.iter().filter(|(it, _)| is_missing(it));
    if let Some((number, _)) =
        missing.find(|(at, it)| it.live_records > 0 || **at >= horizon.segment)
    {
        return Err(CheckpointError::Stale(format!(
            "segment {number:x} is missing"
        )));
    }
    replay.segments.retain(|number, _| !is_missing(number));
    // Holdfast never removes a folder of fragments, but a file system check or an operator may.
    if replay.files > 0 && owner.tree.list(FRAGMENTS)?.is_empty() {
        return Err(CheckpointError::Stale(format!("{FRAGMENTS}/ is empty")));
    }
    replay.set_counts();
    replay.check_changing()?;
    Ok(Some(replay))
}

fn rebuild<'r>(
    owner: &'r IndexOwner,
    health: &'r Health,
    segment_numbers: &'r [u64],
    is_writable: bool,
) -> Result<Replay<'r>, Unusable> {
    let mut is_writable = is_writable;
    if let Err(failure) = index::discard(&owner.tree) {
        health.record(&failure, &owner.tree.counters);
        // The old checkpoint could not be removed. Continue only if that error has made the drive
        // read-only. If the drive changed while the old checkpoint exists, the next opening would
        // load a wrong index.
        if !health.has_write_failure() {
            return Err(Unusable::Failed(failure));
        }
        is_writable = false;
    }
    let writer = IndexWriter::new(owner.clone());
    let mut replay = Replay::new(owner, health, segment_numbers, writer, is_writable);
    for (done, number) in segment_numbers.iter().enumerate() {
        let contents = replay.read(*number)?;
        replay.damaged += contents.damaged;
        replay.apply(*number, contents)?;
        replay.spill()?;
        replay.report("segments", done + 1, segment_numbers.len());
    }
    let folders = owner.tree.list(FRAGMENTS)?;
    let mut strange = 0_u64;
    for (done, folder) in folders.iter().enumerate() {
        let folder = format!("{FRAGMENTS}/{folder}");
        for name in owner.tree.list(&folder)? {
            match name.parse::<FragmentId>() {
                Ok(id) if large::folder(&id) == folder => {
                    replay.index.set(id, Some(Slot::File));
                    replay.files += 1;
                    replay.spill()?;
                }
                _ => strange += 1,
            }
        }
        replay.report("folders", done + 1, folders.len());
    }
    if strange > 0 {
        tracing::warn!(drive = %owner.drive, strange, "ignored files that are not fragments");
    }
    replay.set_counts();
    if replay.index.has_runs() {
        tracing::info!(drive = %owner.drive, fragments = replay.index.count(), "built the drive's index");
    }
    Ok(replay)
}

/// Records any failure and returns whether `result` succeeded. An unwritable drive can still be read.
fn record_result(owner: &IndexOwner, health: &Health, result: Result<(), Failure>) -> bool {
    result
        .inspect_err(|failure| health.record(failure, &owner.tree.counters))
        .is_ok()
}

/// Applies records to the index and to the segments' counts, in the order in which they were written.
struct Replay<'r> {
    owner: &'r IndexOwner,
    health: &'r Health,
    /// The segments on the disk, in order.
    segment_numbers: &'r [u64],
    writer: IndexWriter,
    index: Arc<Index>,
    is_writable: bool,
    /// The checkpoint's horizon, or `None` in a rebuild.
    horizon: Option<Position>,
    segments: BTreeMap<u64, Segment>,
    files: u64,
    /// Files whose creation or removal has no outcome in the log.
    changing: HashSet<FragmentId>,
    damaged: u64,
    last_report: Instant,
}

impl<'r> Replay<'r> {
    fn new(
        owner: &'r IndexOwner,
        health: &'r Health,
        segment_numbers: &'r [u64],
        writer: IndexWriter,
        is_writable: bool,
    ) -> Self {
        Self {
            owner,
            health,
            segment_numbers,
            index: Arc::clone(writer.index()),
            writer,
            is_writable,
            horizon: None,
            segments: BTreeMap::new(),
            files: 0,
            changing: HashSet::new(),
            damaged: 0,
            last_report: Instant::now(),
        }
    }

    fn read(&self, number: u64) -> Result<scan::SegmentContents, Unusable> {
        let newest = self.segment_numbers.last().copied();
        scan::read(self.owner, self.health, number, newest)
    }

    /// Rereads the segments that were damaged when they were indexed. If the cause, such as a bad
    /// cable, has been fixed, they hold records that the index lacks and that compaction would
    /// delete.
    fn check_damaged(&mut self, covered: &[u64]) -> Result<(), CheckpointError> {
        for number in covered {
            if self.segments.get(number).is_some_and(|it| it.is_damaged) {
                let contents = self.read(*number).map_err(CheckpointError::Unusable)?;
                if !contents.segment.is_damaged {
                    let reason = format!("segment {number:x} is no longer damaged");
                    return Err(CheckpointError::Stale(reason));
                }
                self.damaged += contents.damaged;
            }
        }
        Ok(())
    }

    fn apply(&mut self, number: u64, contents: scan::SegmentContents) -> Result<(), Failure> {
        // If the checkpoint's horizon is in this segment, keep the checkpoint's counts of its live
        // records, and update only its length and damage.
        let (len, is_damaged) = (contents.segment.len, contents.segment.is_damaged);
        let segment = self.segments.entry(number).or_insert(contents.segment);
        (segment.len, segment.is_damaged) = (len, is_damaged);
        for record in contents.records {
            let (at, len) = (record.origin.at, record.len() as u32);
            match record.body {
                _ if self.horizon.is_some_and(|horizon| at < horizon) => {}
                Body::Put { header, .. } => self.put(header.id, at, len)?,
                Body::Tombstone(tombstone) => self.tombstone(tombstone, at)?,
                Body::Note(note) if self.horizon.is_some() => self.note(note),
                Body::Note(_) => {}
            }
        }
        Ok(())
    }

    fn put(&mut self, id: FragmentId, at: Position, len: u32) -> Result<(), Failure> {
        let mut oldest = at.segment;
        match self.index.get(&id)? {
            // Compaction moved the record. The older copy is gone unless the compaction was
            // interrupted.
            Some(Slot::Packed(older)) => {
                self.remove_live(older.at.segment, older.len);
                let still_exists = self
                    .segment_numbers
                    .binary_search(&older.at.segment)
                    .is_ok();
                if still_exists || older.oldest != older.at.segment {
                    oldest = older.oldest;
                }
            }
            // The fragment had its own file before this put. The file was removed, but a crash tore
            // the note that recorded the removal.
            Some(Slot::File) => self.files = self.files.saturating_sub(1),
            None => {}
        }
        if let Some(segment) = self.segments.get_mut(&at.segment) {
            segment.add_live(len);
        }
        let packed = Packed { at, len, oldest };
        self.index.set(id, Some(Slot::Packed(packed)));
        Ok(())
    }

    fn tombstone(&mut self, tombstone: Tombstone, at: Position) -> Result<(), Failure> {
        let (oldest, newest) = (tombstone.oldest, tombstone.newest);
        if let Some(segment) = self.segments.get_mut(&at.segment) {
            segment.tombstones.add(TombstoneRange { oldest, newest });
        }
        if let Some((segment, len)) = self.deleted_by(&tombstone, at)? {
            self.remove_live(segment, len);
            self.index.set(tombstone.id, None);
        }
        Ok(())
    }

    /// Returns the segment and length of the live record that a tombstone deletes. If the
    /// checkpoint covers that record, both values are usually taken from the tombstone itself. That
    /// saves an index lookup on the disk for each delete.
    fn deleted_by(
        &self,
        tombstone: &Tombstone,
        at: Position,
    ) -> Result<Option<(u64, u32)>, Failure> {
        let is_covered = (self.horizon).is_some_and(|horizon| tombstone.newest < horizon.segment);
        if is_covered && tombstone.deleted_len > 0 && !self.index.is_recent(&tombstone.id) {
            // A tombstone's `horizon` is the position at which it was first written. At any other
            // position it is a copy made by compaction, and the original has already taken effect.
            return Ok(
                (tombstone.horizon == at).then_some((tombstone.newest, tombstone.deleted_len))
            );
        }
        Ok(match self.index.get(&tombstone.id)? {
            Some(Slot::Packed(live)) if live.at < tombstone.horizon => {
                Some((live.at.segment, live.len))
            }
            _ => None,
        })
    }

    fn remove_live(&mut self, segment: u64, len: u32) {
        if let Some(segment) = self.segments.get_mut(&segment) {
            segment.remove_live(len);
        }
    }

    fn note(&mut self, note: FileNote) {
        if let Some(is_present) = note.is_present {
            let slot = is_present.then_some(Slot::File);
            self.index.set(note.id.clone(), slot);
            self.files = note.files;
        }
        match note.is_changing {
            true => self.changing.insert(note.id),
            false => self.changing.remove(&note.id),
        };
    }

    fn set_counts(&self) {
        let packed = self.segments.values().map(|it| it.live_records).sum();
        self.index.set_counts(self.files, packed);
    }

    /// Checks on the disk whether each file in `changing` exists, and corrects the index.
    fn check_changing(&mut self) -> Result<(), Failure> {
        for id in self.changing.drain() {
            let path = large::path(&id);
            let is_present = match self.owner.tree.volume.open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                other => other.map(|_| true).during(Op::Open, &path)?,
            };
            if let (None, true) | (Some(Slot::File), false) = (self.index.get(&id)?, is_present) {
                self.index.set_file(id, is_present);
            }
        }
        Ok(())
    }

    /// Flushes the in-memory entries to the disk once they reach their limit. If that fails, all
    /// further entries stay in memory.
    fn spill(&mut self) -> Result<(), Failure> {
        if !self.is_writable || !self.writer.is_full() {
            return Ok(());
        }
        self.is_writable = self.writer.can_flush()
            && record_result(self.owner, self.health, self.writer.flush().map(drop));
        while self.is_writable && self.writer.has_merge_to_do() {
            match self.writer.merge_step() {
                Ok(()) => {}
                Err(WriteError::Damaged(failure)) => return Err(failure),
                Err(WriteError::Failed(failure)) => {
                    self.is_writable = record_result(self.owner, self.health, Err(failure));
                }
            }
        }
        if !self.is_writable {
            tracing::warn!(drive = %self.owner.drive, "the drive is full or read-only: keeping its index in memory");
        }
        Ok(())
    }

    fn report(&mut self, reading: &str, done: usize, total: usize) {
        if self.last_report.elapsed() >= REPORT_EVERY {
            self.last_report = Instant::now();
            tracing::info!(drive = %self.owner.drive, reading, done, total, "building the drive's index");
        }
    }
}
