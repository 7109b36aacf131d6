//! Compaction of *segments*, the log files into which small fragments are packed. It copies the
//! live records of a mostly dead segment (the *victim*) to the active segment, then removes the
//! victim.
//!
//! Each step is crash-safe. The copies are durable before the index points to them, and the victim
//! is removed only when no index entry points into it. After a crash in between, both copies are
//! found and the newer one wins. Checksums are copied and never recomputed, so a corrupt block
//! stays detectable. A *tombstone* (the record of a delete) is copied as long as any segment may
//! still hold the deleted record.

use std::sync::Arc;

use holdfast_types::{FragmentId, StoreError};

use super::SEGMENTS;
use super::index::{Packed, Slot};
use super::log::Appender;
use super::scan::Scanner;
use super::usage::{self, Segment, TombstoneRange};
use crate::failure::{Context, Op};
use crate::format::segment::{self, Body, Record, Tombstone};

/// Bytes that one step copies before it yields to writers.
const STEP_BYTES: usize = 1 << 20;
/// Segments smaller than the full size divided by this are undersized, and are merged when there
/// are many. They accumulate because each opening of the drive starts a new segment.
const UNDERSIZED_DIVISOR: u64 = 8;
/// Number of undersized segments that are tolerated without merging.
const MAX_UNDERSIZED_SEGMENTS: usize = 8;
/// The index's last checkpoint (its saved state) may still need a segment for replay. Such a
/// segment can be compacted only after a new checkpoint. A checkpoint lists every segment, so its
/// cost grows with their number. Compaction therefore requests one only if the drive is full, or if
/// the victims' total size is at least this many bytes times the number of segments.
const FREED_BYTES_PER_SEGMENT: u64 = 1 << 10;

/// The state of a running compaction.
pub(super) struct Compaction {
    victim: u64,
    scanner: Scanner,
    is_scan_done: bool,
    moved: Vec<FragmentId>,
}

struct Move {
    id: FragmentId,
    old: Packed,
    new: Packed,
}

impl Appender {
    pub(super) fn has_compaction_to_do(&self) -> bool {
        (self.compaction.is_some() || self.should_find_victim)
            && self.core.health.check_deletable().is_ok()
    }

    /// Runs one compaction step, choosing a new victim first if necessary.
    pub(super) fn compact(&mut self) {
        if self.core.health.check_deletable().is_err() {
            return;
        }
        let core = Arc::clone(&self.core);
        let chosen = self.compaction.take();
        let Ok(_gate) = core.enter() else {
            self.should_find_victim = false;
            return;
        };
        let Some(mut compaction) = chosen.or_else(|| self.choose_victim()) else {
            return;
        };
        match self.step(&mut compaction) {
            Ok(true) => self.finish(compaction),
            Ok(false) => self.compaction = Some(compaction),
            Err(error) => {
                let segment = compaction.victim;
                tracing::warn!(drive = %core.id, segment, %error, "compaction was aborted");
                self.exclude_from_compaction(segment);
            }
        }
    }

    /// Excludes a segment from compaction until the drive is reopened.
    fn exclude_from_compaction(&mut self, segment: u64) {
        if let Some(segment) = self.segments.get_mut(&segment) {
            segment.pinned = true;
        }
    }

    fn choose_victim(&mut self) -> Option<Compaction> {
        if !std::mem::take(&mut self.should_find_victim) {
            return None;
        }
        let active = self.active.as_ref().map(|active| active.segment);
        let size = self.core.config.segment_bytes;
        let sealed = || {
            self.segments.iter().filter(|(number, segment)| {
                Some(**number) != active && !segment.pinned && !segment.is_foreign
            })
        };
        let undersized = |segment: &Segment| segment.len < size / UNDERSIZED_DIVISOR;
        let has_many_undersized =
            sealed().filter(|(_, segment)| undersized(segment)).count() > MAX_UNDERSIZED_SEGMENTS;
        let mut victims = sealed().filter(|(_, segment)| match undersized(segment) {
            true => has_many_undersized || segment.needed_bytes() == 0,
            false => segment.is_mostly_dead(),
        });
        let (&victim, first) = victims.next()?;
        if victim >= self.index_writer.first_protected() {
            let bytes = first.len + victims.map(|(_, segment)| segment.len).sum::<u64>();
            self.since_checkpoint.is_wanted = self.core.health.is_full()
                || bytes >= self.segments.len() as u64 * FREED_BYTES_PER_SEGMENT;
            return None;
        }
        let (version, generation) = (first.version, first.generation);
        let path = format!("{SEGMENTS}/{}", segment::file_name(victim));
        let opened = self
            .core
            .tree
            .volume
            .open(&path)
            .during(Op::Open, &path)
            .and_then(|file| Scanner::new(file, path, victim, version, generation));
        match opened {
            Ok(scanner) => Some(Compaction {
                victim,
                scanner,
                is_scan_done: false,
                moved: Vec::new(),
            }),
            Err(failure) => {
                self.core.health.record(&failure, &self.core.counters);
                self.exclude_from_compaction(victim);
                None
            }
        }
    }

    /// Copies up to `STEP_BYTES`. Returns `true` once the victim has been read to its end.
    fn step(&mut self, compaction: &mut Compaction) -> Result<bool, StoreError> {
        self.buffer.clear();
        let mut moves = Vec::new();
        let mut tombstones = Vec::new();
        // A segment with nothing to keep is not read.
        let has_live_data = self
            .segments
            .get(&compaction.victim)
            .is_some_and(|victim| !victim.is_dead());
        compaction.is_scan_done |= !has_live_data;
        while !compaction.is_scan_done && self.buffer.len() < STEP_BYTES {
            let next = compaction
                .scanner
                .next()
                .map_err(|failure| self.core.fail(failure))?;
            match next {
                None => compaction.is_scan_done = true,
                Some(record) => {
                    self.copy_if_needed(compaction, &record, &mut moves, &mut tombstones)?
                }
            }
        }
        self.append(|| {})?;
        let Some(target) = self.active.as_ref().map(|active| active.segment) else {
            return Ok(compaction.is_scan_done);
        };
        self.since_checkpoint.moves += moves.len() as u64;
        for Move { id, old, new } in moves {
            self.core.index.set(id.clone(), Some(Slot::Packed(new)));
            if let Some(victim) = self.segments.get_mut(&compaction.victim) {
                victim.remove_live(old.len);
            }
            if let Some(target) = self.segments.get_mut(&target) {
                target.add_live(new.len);
            }
            compaction.moved.push(id);
        }
        if let Some(target) = self.segments.get_mut(&target) {
            tombstones
                .into_iter()
                .for_each(|tombstone_range| target.tombstones.add(tombstone_range));
        }
        Ok(compaction.is_scan_done)
    }

    /// Copies a record to the buffer if it is still needed.
    fn copy_if_needed(
        &mut self,
        compaction: &mut Compaction,
        record: &Record,
        moves: &mut Vec<Move>,
        tombstones: &mut Vec<TombstoneRange>,
    ) -> Result<(), StoreError> {
        match &record.body {
            Body::Put { header, table } => {
                let old = self.core.packed(&header.id)?;
                let Some(old) = old.filter(|old| old.at == record.origin.at) else {
                    return Ok(());
                };
                let payload = compaction
                    .scanner
                    .payload(record)
                    .map_err(|f| self.core.fail(f))?;
                if payload.len() != record.payload_len {
                    return Ok(());
                }
                self.ensure_active()?;
                let origin = self.next_origin();
                let len = self
                    .buffer
                    .add_put(origin, header, table, &[payload.into()]);
                let new = Packed {
                    at: origin.at,
                    len,
                    oldest: old.oldest,
                };
                moves.push(Move {
                    id: header.id.clone(),
                    old,
                    new,
                });
            }
            Body::Tombstone(tombstone) => {
                if self.is_needed(tombstone, compaction.victim) {
                    self.ensure_active()?;
                    let origin = self.next_origin();
                    tombstones.push(self.add_tombstone(origin, tombstone));
                }
            }
            // Notes (records of changes to fragment files) are not copied, because a checkpoint
            // already includes their effect.
            Body::Note(_) => {}
        }
        Ok(())
    }

    /// Returns whether a segment other than `victim` may still hold the record that `tombstone`
    /// deletes.
    fn is_needed(&self, tombstone: &Tombstone, victim: u64) -> bool {
        self.segments
            .range(tombstone.oldest..=tombstone.newest)
            .any(|(number, _)| *number != victim)
    }

    /// Removes the victim if no index entry points into it.
    fn finish(&mut self, compaction: Compaction) {
        let victim = compaction.victim;
        if self
            .segments
            .get(&victim)
            .is_some_and(|segment| segment.live_records > 0)
        {
            // Some live records were unreadable and could not be copied, so keep the segment.
            tracing::error!(drive = %self.core.id, segment = victim, "keeping a damaged segment");
            return self.exclude_from_compaction(victim);
        }
        if let Err(failure) = self.core.tree.remove(SEGMENTS, &segment::file_name(victim)) {
            self.core.health.record(&failure, &self.core.counters);
            return self.exclude_from_compaction(victim);
        }
        self.segments.remove(&victim);
        self.should_find_victim = true;
        self.core.counters.compactions.one();
        for id in compaction.moved {
            self.advance_oldest_segment(&id, victim);
        }
        usage::drop_unneeded_tombstones(&mut self.segments, Some(victim));
    }

    /// A fragment's `oldest` is the first segment that may hold a record of it. If that was the
    /// removed `victim`, sets it to the segment of the current record.
    fn advance_oldest_segment(&self, id: &FragmentId, victim: u64) {
        if let Ok(Some(packed)) = self.core.packed(id)
            && packed.oldest == victim
        {
            let oldest = packed.at.segment;
            self.core
                .index
                .set(id.clone(), Some(Slot::Packed(Packed { oldest, ..packed })));
        }
    }
}
