//! The log of small fragments. One thread appends the records of all waiting writers as a batch,
//! with one sync (group commit).
//!
//! A batch starts on a new page and is written in one call. It becomes visible and is acknowledged
//! only after the sync. Its last page is padded, so that a page with synced records is never
//! rewritten. Only this thread changes segments, so puts, tombstones and compaction have a total
//! order.
//!
//! A *segment* is one file of the log. Its records are puts, *tombstones* (deletes) and *notes*
//! (changes of large fragments' files, which the index needs after a crash). A full segment is
//! *sealed*, and may end with a *summary* of its record headers.

mod batch;
mod checkpoints;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{CommitDelay, Deleted, FragmentHeader, FragmentId, StoreError};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use self::batch::Batch;
use self::checkpoints::SinceCheckpoint;
use super::compact::Compaction;
use super::index::{IndexWriter, Packed, Reservation};
use super::lanes::Held;
use super::recover::RecoveredState;
use super::usage::{Segment, TombstoneRange};
use super::{Core, SEGMENTS};
use crate::disk::{Cache, DiskFile, PAGE};
use crate::failure::{Context, Failure, Op};
use crate::format::segment::{
    self, FileNote, Position, RecordOrigin, SegmentHead, Tombstone, Version,
};
use crate::format::summary;
use crate::staged::StagedFile;
use crate::zero_fill::ZeroFill;

/// The capacity of the job queue. Further writers wait for a free slot.
const JOB_QUEUE_LEN: usize = 256;
/// A batch is closed at this size, which bounds the buffer and the first writer's latency.
const BATCH_BYTES: usize = 2 << 20;

/// A fragment to be put into the log.
pub(super) struct PutJob {
    pub(super) header: FragmentHeader,
    pub(super) blocks: Vec<Bytes>,
    /// The checksum of each block.
    pub(super) table: Vec<u64>,
    pub(super) reservation: Reservation,
    pub(super) _held: Held,
}

/// A request to the log thread.
pub(super) enum Job {
    Put(PutJob, oneshot::Sender<Result<(), StoreError>>),
    Delete(FragmentId, oneshot::Sender<Result<Deleted, StoreError>>),
    /// Log that the fragment's file is about to be created or removed.
    Note(FragmentId, oneshot::Sender<Result<(), StoreError>>),
}

impl Job {
    fn refuse(self, error: StoreError) {
        // Send errors are ignored, because the caller may have been cancelled.
        match self {
            Self::Put(put, done) => {
                // Release the id before responding, because the caller may retry at once.
                drop(put);
                drop(done.send(Err(error)));
            }
            Self::Delete(_, done) => drop(done.send(Err(error))),
            Self::Note(_, done) => drop(done.send(Err(error))),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Put(put, _) => put.header.len() as usize,
            Self::Delete(..) | Self::Note(..) => PAGE,
        }
    }
}

/// A handle to the log thread, which exits when this handle and all senders are dropped.
pub(super) struct Log {
    sender: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Log {
    pub(super) fn start(
        core: Arc<Core>,
        recovered: RecoveredState,
    ) -> Result<Self, std::io::Error> {
        let (sender, jobs) = mpsc::channel(JOB_QUEUE_LEN);
        let name = format!("log-{:.8}", core.id.to_string());
        let mut appender = Appender::new(core, recovered.segments, recovered.writer);
        if recovered.is_writable && !appender.core.health.has_write_failure() {
            appender.checkpoint_at_opening();
        }
        let thread = std::thread::Builder::new()
            .name(name)
            .spawn(move || appender.run(jobs))?;
        Ok(Self {
            sender: Some(sender),
            thread: Some(thread),
        })
    }

    /// Returns whether the thread has exited, which happens only after a panic.
    pub(super) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }

    pub(super) fn sender(&self) -> mpsc::Sender<Job> {
        self.sender
            .clone()
            .expect("it is taken only when the log is dropped")
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        // If writers of small fragments still hold the channel open, do not join the thread. It can
        // change nothing, because its core is retired. Otherwise the thread exits at once and drops
        // the last reference to the drive's folder.
        let is_last_sender = self
            .sender
            .take()
            .is_some_and(|sender| sender.strong_count() == 1);
        if let Some(thread) = self.thread.take().filter(|_| is_last_sender) {
            // A panic in the thread was already logged.
            let _ = thread.join();
        }
    }
}

/// The segment that is appended to.
pub(super) struct ActiveSegment {
    pub(super) segment: u64,
    /// The segment's random id, which each of its records repeats.
    pub(super) generation: u64,
    file: Arc<dyn DiskFile>,
    path: String,
    /// The offset of the next batch. Everything before it is durable.
    pub(super) tail: u64,
    /// The headers of the segment's records, or `None` if the segment gets no summary.
    heads: Option<Vec<u8>>,
    /// Tracks the zeros that are written ahead of `tail` on a hard disk.
    zeros: ZeroFill,
}

/// The state of the log thread.
pub(super) struct Appender {
    pub(super) core: Arc<Core>,
    /// All segments, including the active one.
    pub(super) segments: BTreeMap<u64, Segment>,
    pub(super) active: Option<ActiveSegment>,
    pub(super) compaction: Option<Compaction>,
    /// Whether a record was deleted or a segment sealed since the last search for a segment to
    /// compact.
    pub(super) should_find_victim: bool,
    next_segment: u64,
    /// The format version of new segments.
    version: Version,
    commit_delay: CommitDelay,
    pub(super) buffer: Batch,
    pub(super) index_writer: IndexWriter,
    pub(super) since_checkpoint: SinceCheckpoint,
}

/// A change to apply once its batch is durable.
enum Effect {
    Put {
        put: PutJob,
        packed: Packed,
        done: Option<oneshot::Sender<Result<(), StoreError>>>,
    },
    Delete {
        tombstone_range: Option<DeletedRecord>,
        done: Option<oneshot::Sender<Result<Deleted, StoreError>>>,
    },
    Note(oneshot::Sender<Result<(), StoreError>>),
}

struct DeletedRecord {
    id: FragmentId,
    old_location: Packed,
    tombstone_range: TombstoneRange,
}

impl Appender {
    fn new(core: Arc<Core>, segments: BTreeMap<u64, Segment>, index_writer: IndexWriter) -> Self {
        // Never append to a segment from before this opening, because its last page may be torn.
        let next_segment = segments.keys().next_back().map_or(1, |last| last + 1);
        let next_segment = next_segment.max(index_writer.first_replayed());
        // Compaction copies existing long records regardless of the current setting.
        let has_long = segment::is_long(core.config.packed_bytes)
            || segments
                .values()
                .any(|segment| segment.version == Some(Version::V2));
        Self {
            version: if has_long { Version::V2 } else { Version::V1 },
            core,
            segments,
            active: None,
            compaction: None,
            should_find_victim: true,
            next_segment,
            commit_delay: CommitDelay::default(),
            buffer: Batch::default(),
            index_writer,
            since_checkpoint: SinceCheckpoint::default(),
        }
    }

    fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        loop {
            let first = if self.has_compaction_to_do() || self.has_index_work() {
                match jobs.try_recv() {
                    Ok(job) => Some(job),
                    Err(mpsc::error::TryRecvError::Empty) => None,
                    Err(mpsc::error::TryRecvError::Disconnected) => return,
                }
            } else {
                match jobs.blocking_recv() {
                    Some(job) => Some(job),
                    None => return,
                }
            };
            if let Some(first) = first {
                self.write_batch(first, &mut jobs);
            }
            self.compact();
            self.maintain_index();
        }
    }

    /// Writes `first` and the other queued jobs as one batch.
    fn write_batch(&mut self, first: Job, jobs: &mut mpsc::Receiver<Job>) {
        std::thread::sleep(self.commit_delay.before(jobs.len()));
        let began = Instant::now();
        let mut len = first.len();
        let mut batch = vec![first];
        while len < BATCH_BYTES {
            let Ok(job) = jobs.try_recv() else { break };
            len += job.len();
            batch.push(job);
        }
        self.core.counters.shared_syncs.add(batch.len() as u64 - 1);
        let core = Arc::clone(&self.core);
        let _gate = match core.enter() {
            Ok(gate) => gate,
            Err(error) => return batch.into_iter().for_each(|job| job.refuse(error.clone())),
        };
        let writers = batch.len();
        if let Some((notes, effects)) = self.prepare(batch) {
            self.append_batch(notes, effects);
        }
        self.commit_delay.record(writers, began.elapsed());
    }

    /// Rejects the jobs that cannot be admitted, and encodes the rest into the buffer.
    fn prepare(&mut self, batch: Vec<Job>) -> Option<(Vec<FileNote>, Vec<Effect>)> {
        self.buffer.clear();
        let mut admitted = Vec::with_capacity(batch.len());
        for job in batch {
            match self.admit(&job) {
                Ok(()) => admitted.push(job),
                Err(error) => job.refuse(error),
            }
        }
        if admitted.is_empty() {
            return None;
        }
        if let Err(error) = self.ensure_active() {
            admitted
                .into_iter()
                .for_each(|job| job.refuse(error.clone()));
            return None;
        }
        let notes = self.core.index.take_notes();
        for note in &notes {
            self.buffer.add_note(self.next_origin(), note);
        }
        let mut deleted = HashSet::new();
        let effects = admitted.into_iter();
        let effects = effects.filter_map(|job| self.encode(job, &mut deleted));
        Some((notes, effects.collect()))
    }

    fn admit(&self, job: &Job) -> Result<(), StoreError> {
        match job {
            Job::Put(put, _) => {
                self.core.health.check_writable()?;
                self.core.check_space(put.header.len())
            }
            Job::Delete(..) | Job::Note(..) => self.core.health.check_deletable(),
        }
    }

    /// Encodes a job into the buffer. Returns `None` if the job was rejected.
    fn encode(&mut self, job: Job, deleted: &mut HashSet<FragmentId>) -> Option<Effect> {
        Some(match job {
            Job::Put(put, done) => {
                let origin = self.next_origin();
                let len = self
                    .buffer
                    .add_put(origin, &put.header, &put.table, &put.blocks);
                let packed = Packed {
                    at: origin.at,
                    len,
                    oldest: origin.at.segment,
                };
                Effect::Put {
                    put,
                    packed,
                    done: Some(done),
                }
            }
            Job::Delete(id, done) => {
                let old_location = match self.core.packed(&id) {
                    Ok(old_location) => old_location,
                    Err(error) => {
                        Job::Delete(id, done).refuse(error);
                        return None;
                    }
                };
                // A second delete of the same fragment in a batch waits for the same sync and
                // reports `Absent`.
                let old_location = old_location.filter(|_| deleted.insert(id.clone()));
                let tombstone_range =
                    old_location.map(|old_location| self.encode_delete(id, old_location));
                Effect::Delete {
                    tombstone_range,
                    done: Some(done),
                }
            }
            Job::Note(id, done) => {
                let note = FileNote {
                    id,
                    is_changing: true,
                    is_present: None,
                    files: 0,
                };
                self.buffer.add_note(self.next_origin(), &note);
                Effect::Note(done)
            }
        })
    }

    fn encode_delete(&mut self, id: FragmentId, old_location: Packed) -> DeletedRecord {
        let origin = self.next_origin();
        let (oldest, newest) = (old_location.oldest, old_location.at.segment);
        let tombstone = Tombstone {
            id: id.clone(),
            horizon: origin.at,
            oldest,
            newest,
            deleted_len: old_location.len,
        };
        let tombstone_range = self.add_tombstone(origin, &tombstone);
        DeletedRecord {
            id,
            old_location,
            tombstone_range,
        }
    }

    /// Puts a tombstone into the buffer.
    pub(super) fn add_tombstone(
        &mut self,
        origin: RecordOrigin,
        tombstone: &Tombstone,
    ) -> TombstoneRange {
        self.buffer.add_tombstone(origin, tombstone);
        TombstoneRange {
            oldest: tombstone.oldest,
            newest: tombstone.newest,
        }
    }

    /// Returns the position and segment generation for the next record that is added to the buffer.
    pub(super) fn next_origin(&self) -> RecordOrigin {
        let active = self
            .active
            .as_ref()
            .expect("a batch is made only for an active segment");
        let offset = active.tail + self.buffer.len() as u64;
        RecordOrigin {
            at: Position {
                segment: active.segment,
                offset,
            },
            generation: active.generation,
            synced_to: active.tail,
        }
    }

    /// Writes and syncs the buffer, then applies its effects.
    fn append_batch(&mut self, notes: Vec<FileNote>, mut effects: Vec<Effect>) {
        match self.append(|| acknowledge_early(&mut effects)) {
            Ok(()) => effects.into_iter().for_each(|effect| self.apply(effect)),
            Err(error) => {
                self.core.index.return_notes(notes);
                (effects.into_iter()).for_each(|effect| effect.fail(error.clone()));
            }
        }
    }

    /// Durably appends the buffer to the active segment. After an error, none of its records take
    /// effect.
    pub(super) fn append(&mut self, before_sync: impl FnOnce()) -> Result<(), StoreError> {
        if self.buffer.len() == 0 {
            return Ok(());
        }
        let active = self
            .active
            .as_mut()
            .expect("a batch is made only for an active segment");
        let cache = self.core.effective_cache(Cache::Bypass);
        let written = (self.buffer.write(&*active.file, active.tail, cache)).and_then(|()| {
            let appended = active.tail..active.tail + self.buffer.len() as u64;
            // Preallocated zeros stop at the segment size, so that the summary is at the end of the
            // file.
            let limit = self.core.config.segment_bytes;
            (active.zeros).extend(&self.core, &*active.file, appended, limit)
        });
        if let Err(error) = written {
            let failure = Failure {
                op: Op::Write,
                path: active.path.clone(),
                source: error,
            };
            let error = self.core.fail(failure);
            self.truncate_failed_batch();
            return Err(error);
        }
        before_sync();
        if let Err(failure) = self.core.tree.sync_file(&*active.file, &active.path) {
            // The drive is now read-only, so the segment is not written again.
            return Err(self.core.fail(failure));
        }
        active.tail += self.buffer.len() as u64;
        if let Some(heads) = &mut active.heads {
            heads.extend_from_slice(self.buffer.heads());
        }
        active
            .heads
            .take_if(|heads| heads.len() > summary::MAX_HEADS_BYTES);
        self.core
            .counters
            .written_bytes
            .add(self.buffer.len() as u64);
        if let Some(segment) = self.segments.get_mut(&active.segment) {
            segment.len = active.tail;
        }
        Ok(())
    }

    /// Truncates a partially written batch, such as after ENOSPC. Otherwise a later scan could
    /// resurrect a fragment whose write failed and that the caller then deleted.
    fn truncate_failed_batch(&mut self) {
        let Some(active) = &mut self.active else {
            return;
        };
        active.zeros = ZeroFill::default();
        let truncated = active
            .file
            .truncate(active.tail)
            .during(Op::Truncate, &active.path)
            .and_then(|()| self.core.tree.sync_file(&*active.file, &active.path));
        if let Err(failure) = truncated {
            self.core.health.record(&failure, &self.core.counters);
        }
    }

    fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::Put { put, packed, done } => {
                if let Some(segment) = self.segments.get_mut(&packed.at.segment) {
                    segment.add_live(packed.len);
                }
                self.core.index.add_packed(put.header.id.clone(), packed);
                drop(put.reservation);
                self.core.counters.commits.one();
                let _ = done.map(|done| done.send(Ok(())));
            }
            Effect::Note(done) => drop(done.send(Ok(()))),
            Effect::Delete {
                tombstone_range: None,
                done,
            } => {
                let _ = done.map(|done| done.send(Ok(Deleted::Absent)));
            }
            Effect::Delete {
                tombstone_range: Some(deleted),
                done,
            } => {
                self.core.index.remove_packed(deleted.id);
                self.free_pages(deleted.old_location);
                if let Some(segment) = self.segments.get_mut(&deleted.old_location.at.segment) {
                    segment.remove_live(deleted.old_location.len);
                    self.should_find_victim |= segment.is_mostly_dead();
                }
                if let Some(active) = &self.active
                    && let Some(segment) = self.segments.get_mut(&active.segment)
                {
                    segment.tombstones.add(deleted.tombstone_range);
                }
                self.core.counters.deletes.one();
                let _ = done.map(|done| done.send(Ok(Deleted::Removed)));
            }
        }
    }

    /// Punches a hole for a long payload whose tombstone is durable, to free its space before
    /// compaction.
    fn free_pages(&self, deleted: Packed) {
        let page = PAGE as u64;
        if segment::is_long(u64::from(deleted.len).saturating_sub(segment::MAX_RECORD_HEAD as u64))
        {
            // Keep the record header, so that a scan can find the next record.
            let start =
                (deleted.at.offset + segment::MAX_RECORD_HEAD as u64).next_multiple_of(page);
            let end = (deleted.at.offset + u64::from(deleted.len)) / page * page;
            let path = format!("{SEGMENTS}/{}", segment::file_name(deleted.at.segment));
            self.core.tree.volume.punch_hole(&path, start..end);
        }
    }

    /// Closes the active segment, appending its summary if it gets one. The buffer is empty before
    /// and after.
    fn seal(&mut self) {
        if let Some(active) = &mut self.active
            && let Some(heads) = active.heads.take()
        {
            self.buffer
                .add_bytes(&summary::encode(heads, active.generation, active.tail));
            // A failure is already recorded in the drive's health, and a segment without a summary
            // is scanned.
            let _optional = self.append(|| {});
            self.buffer.clear();
        }
        self.active = None;
    }

    /// Starts a new segment unless the active one still has space.
    pub(super) fn ensure_active(&mut self) -> Result<(), StoreError> {
        let full = |active: &ActiveSegment| active.tail >= self.core.config.segment_bytes;
        if self.active.as_ref().is_some_and(|active| !full(active)) {
            return Ok(());
        }
        self.seal();
        self.core.health.check_deletable()?;
        self.should_find_victim = true;
        let active = (self.make_segment()).map_err(|failure| self.core.fail(failure))?;
        self.segments.insert(
            active.segment,
            Segment::new(active.tail, Some(self.version), Some(active.generation)),
        );
        self.active = Some(active);
        Ok(())
    }

    fn make_segment(&mut self) -> Result<ActiveSegment, Failure> {
        let number = self.next_segment;
        let generation = Uuid::new_v4().as_u64_pair().0;
        let name = segment::file_name(number);
        let head = segment::encode_head(SegmentHead {
            version: self.version,
            drive: self.core.id,
            segment: number,
            generation,
        });
        let staged = StagedFile::create(&self.core.tree, &name)?;
        staged.write(&head, 0)?;
        // Never reuse a number that a file may have had. A full disk fails before this point and so
        // leaves no gap in the numbers. A gap after a checkpoint would force an index rebuild at
        // the next opening.
        self.next_segment += 1;
        let file = (staged.publish(SEGMENTS, &name)).map_err(|error| error.into_failure(&name))?;
        let path = format!("{SEGMENTS}/{name}");
        Ok(ActiveSegment {
            segment: number,
            generation,
            file,
            path,
            tail: head.len() as u64,
            heads: (self.version == Version::V2).then(Vec::new),
            zeros: ZeroFill::default(),
        })
    }
}

impl Effect {
    fn fail(self, error: StoreError) {
        match self {
            Self::Put { put, done, .. } => {
                drop(put);
                drop(done.map(|done| done.send(Err(error))));
            }
            Self::Note(done) => drop(done.send(Err(error))),
            Self::Delete { done, .. } => drop(done.map(|done| done.send(Err(error)))),
        }
    }
}

/// Implements the `AckBeforeFsync` mutant, a deliberate bug that acknowledges before the sync.
fn acknowledge_early(effects: &mut [Effect]) {
    if !mutant::active(Mutant::AckBeforeFsync) {
        return;
    }
    for effect in effects {
        match effect {
            Effect::Put { done, .. } => drop(done.take().map(|done| done.send(Ok(())))),
            Effect::Note(_) => {}
            Effect::Delete {
                tombstone_range,
                done,
            } => {
                let found = if tombstone_range.is_some() {
                    Deleted::Removed
                } else {
                    Deleted::Absent
                };
                drop(done.take().map(|done| done.send(Ok(found))));
            }
        }
    }
}
