//! Decides when the log thread checkpoints the index, to bound the index's memory and the replay at
//! the next opening.
//!
//! A *checkpoint* saves the index together with its *horizon*, the position in the log up to which
//! it is complete. The log's files are called *segments*.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Appender;
use crate::drive::index::WriteError;
use crate::format::segment::Position;

/// A checkpoint is due when the log has grown by this many bytes times the `index_changes` setting:
/// 2 GiB by default.
const LOG_BYTES_PER_CHANGE: u64 = 16 << 10;
/// A record moved by compaction counts as this many changes. Moves are the only records whose
/// replay needs an index lookup on the disk, so they slow the next opening most.
const MOVE_WEIGHT: u64 = 8;
/// The delay before the next attempt, after a checkpoint failed or the drive had no space for it.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Activity since the last checkpoint.
#[derive(Default)]
pub(in crate::drive) struct SinceCheckpoint {
    pub(in crate::drive) moves: u64,
    /// Whether compaction is waiting for a checkpoint.
    pub(in crate::drive) is_wanted: bool,
    retry_at: Option<Instant>,
}

impl Appender {
    fn is_checkpoint_due(&self) -> bool {
        let (since, limit) = (&self.since_checkpoint, self.core.config.index_changes);
        let replayed = self.segments.range(self.index_writer.first_replayed()..);
        // Estimate the bytes that would be replayed. Skip the segment that contains the
        // checkpoint's horizon, because most of it may precede the horizon.
        let log_bytes = || replayed.skip(1).map(|(_, it)| it.len).sum::<u64>();
        // Do not checkpoint during a compaction. Its last step changes index entries without a log
        // record, so a replay from that checkpoint would miss those changes.
        self.compaction.is_none()
            && (since.is_wanted
                || self.index_writer.is_full()
                || (since.moves * MOVE_WEIGHT >= limit && self.core.index.has_runs())
                || log_bytes() >= limit.saturating_mul(LOG_BYTES_PER_CHANGE))
            && since.retry_at.is_none_or(|at| Instant::now() >= at)
    }

    /// Checkpoints an index that was rebuilt or is far behind. Called while the drive is opened.
    pub(in crate::drive) fn checkpoint_at_opening(&mut self) {
        let is_unsaved = self.core.index.has_runs() && self.index_writer.first_replayed() == 0;
        if is_unsaved || self.is_checkpoint_due() {
            self.checkpoint();
        }
    }

    pub(super) fn has_index_work(&self) -> bool {
        (self.index_writer.has_merge_to_do() || self.since_checkpoint.is_wanted)
            && self.core.health.check_deletable().is_ok()
    }

    /// Writes a checkpoint if one is due, and does one step of a merge.
    pub(super) fn maintain_index(&mut self) {
        let is_due = self.is_checkpoint_due();
        self.since_checkpoint.is_wanted = false;
        if !(is_due || self.index_writer.has_merge_to_do())
            || self.core.health.check_deletable().is_err()
        {
            return;
        }
        let core = Arc::clone(&self.core);
        let Ok(_gate) = core.enter() else {
            return self.index_writer.cancel_merge();
        };
        if is_due {
            self.checkpoint();
        }
        if !self.index_writer.has_merge_to_do() || core.health.check_deletable().is_err() {
            return;
        }
        match self.index_writer.merge_step() {
            Ok(()) => {}
            Err(WriteError::Damaged(failure)) => drop(core.fail_index(failure)),
            Err(WriteError::Failed(failure)) => core.record_failure(&failure),
        }
    }

    fn checkpoint(&mut self) {
        let (segment, offset) = match &self.active {
            Some(active) => (active.segment, active.tail),
            None => (self.next_segment, 0),
        };
        self.since_checkpoint.retry_at = Some(Instant::now() + RETRY_AFTER);
        if !self.index_writer.can_flush() {
            return;
        }
        let horizon = Position { segment, offset };
        match self.index_writer.checkpoint(&self.segments, horizon) {
            Ok(()) => {
                self.since_checkpoint = SinceCheckpoint::default();
                self.should_find_victim = true;
            }
            Err(failure) => self.core.record_failure(&failure),
        }
    }
}
