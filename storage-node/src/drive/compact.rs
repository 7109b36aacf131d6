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
const UNDERSIZED: u64 = 8;
/// Number of undersized segments that are tolerated without merging.
const UNDERSIZED_LEFT: usize = 8;
/// A checkpoint of the index lists every segment, so compaction triggers one only if that frees
/// this many bytes per segment.
const FREED_BYTES_PER_SEGMENT: u64 = 1 << 10;

/// The state of a running compaction.
pub(super) struct Compaction {
    victim: u64,
    scanner: Scanner,
    scanned: bool,
    moved: Vec<FragmentId>,
}

struct Move {
    id: FragmentId,
    was: Packed,
    now: Packed,
}

impl Appender {
    pub(super) fn has_compaction_to_do(&self) -> bool {
        (self.compaction.is_some() || self.look_for_victims)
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
            self.look_for_victims = false;
            return;
        };
        let Some(mut compaction) = chosen.or_else(|| self.choose()) else {
            return;
        };
        match self.step(&mut compaction) {
            Ok(true) => self.finish(compaction),
            Ok(false) => self.compaction = Some(compaction),
            Err(error) => {
                let segment = compaction.victim;
                tracing::warn!(drive = %core.id, segment, %error, "compaction was aborted");
                self.pin(segment);
            }
        }
    }

    /// Excludes a segment from compaction until the drive is reopened.
    fn pin(&mut self, segment: u64) {
        if let Some(segment) = self.segments.get_mut(&segment) {
            segment.pinned = true;
        }
    }

    fn choose(&mut self) -> Option<Compaction> {
        if !std::mem::take(&mut self.look_for_victims) {
            return None;
        }
        let active = self.active.as_ref().map(|active| active.segment);
        let size = self.core.config.segment_bytes;
        let sealed = || {
            self.segments.iter().filter(|(number, segment)| {
                Some(**number) != active && !segment.pinned && !segment.is_foreign
            })
        };
        let undersized = |segment: &Segment| segment.len < size / UNDERSIZED;
        let crowd = sealed().filter(|(_, segment)| undersized(segment)).count() > UNDERSIZED_LEFT;
        let mut victims = sealed().filter(|(_, segment)| match undersized(segment) {
            true => crowd || segment.kept_bytes() == 0,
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
                scanned: false,
                moved: Vec::new(),
            }),
            Err(failure) => {
                self.core.health.note(&failure, &self.core.counters);
                self.pin(victim);
                None
            }
        }
    }

    /// Copies up to `STEP_BYTES`. Returns `true` once the victim has been read to its end.
    fn step(&mut self, compaction: &mut Compaction) -> Result<bool, StoreError> {
        self.buffer.clear();
        let mut moves = Vec::new();
        let mut graves = Vec::new();
        // A segment with nothing to keep is not read.
        let kept = self
            .segments
            .get(&compaction.victim)
            .is_some_and(|victim| !victim.is_dead());
        compaction.scanned |= !kept;
        while !compaction.scanned && self.buffer.len() < STEP_BYTES {
            let next = compaction
                .scanner
                .next()
                .map_err(|failure| self.core.fail(failure))?;
            match next {
                None => compaction.scanned = true,
                Some(record) => self.carry(compaction, &record, &mut moves, &mut graves)?,
            }
        }
        self.append(|| {})?;
        let Some(target) = self.active.as_ref().map(|active| active.segment) else {
            return Ok(compaction.scanned);
        };
        self.since_checkpoint.moves += moves.len() as u64;
        for Move { id, was, now } in moves {
            self.core.index.set(id.clone(), Some(Slot::Packed(now)));
            if let Some(victim) = self.segments.get_mut(&compaction.victim) {
                victim.remove_live(was.len);
            }
            if let Some(target) = self.segments.get_mut(&target) {
                target.add_live(now.len);
            }
            compaction.moved.push(id);
        }
        if let Some(target) = self.segments.get_mut(&target) {
            graves
                .into_iter()
                .for_each(|grave| target.graves.add(grave));
        }
        Ok(compaction.scanned)
    }

    /// Copies a record to the buffer if it is still needed.
    fn carry(
        &mut self,
        compaction: &mut Compaction,
        record: &Record,
        moves: &mut Vec<Move>,
        graves: &mut Vec<TombstoneRange>,
    ) -> Result<(), StoreError> {
        match &record.body {
            Body::Put { header, table } => {
                let was = self.core.packed(&header.id)?;
                let Some(was) = was.filter(|was| was.at == record.place.at) else {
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
                let place = self.next_place();
                let len = self.buffer.add_put(place, header, table, &[payload.into()]);
                let now = Packed {
                    at: place.at,
                    len,
                    oldest: was.oldest,
                };
                moves.push(Move {
                    id: header.id.clone(),
                    was,
                    now,
                });
            }
            Body::Tombstone(tombstone) => {
                if self.is_needed(tombstone, compaction.victim) {
                    self.ensure_active()?;
                    let place = self.next_place();
                    graves.push(self.add_tombstone(place, tombstone));
                }
            }
            // Notes (records of changes to fragment files) are not copied, because a checkpoint
            // already includes their effect.
            Body::Note(_) => {}
        }
        Ok(())
    }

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
            return self.pin(victim);
        }
        if let Err(failure) = self.core.tree.remove(SEGMENTS, &segment::file_name(victim)) {
            self.core.health.note(&failure, &self.core.counters);
            return self.pin(victim);
        }
        self.segments.remove(&victim);
        self.look_for_victims = true;
        self.core.counters.compactions.one();
        for id in compaction.moved {
            self.forget_older(&id, victim);
        }
        usage::drop_idle_graves(&mut self.segments, Some(victim));
    }

    /// Updates a fragment's `oldest` segment after `victim` was removed, leaving only the current
    /// record.
    fn forget_older(&self, id: &FragmentId, victim: u64) {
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
