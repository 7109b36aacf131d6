//! The log of small fragments: one thread that appends what all writers wait for, with one sync.
//!
//! A batch begins on a new page, is written in one go, synced once, and only then becomes visible
//! and acknowledged. A page that was synced with a record is never written again: the last page of
//! a batch is padded. The thread is the only one that changes segments, so that puts, tombstones
//! and compaction are always in one order.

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
use super::recover::Recovered;
use super::usage::{Grave, Segment};
use super::{Core, SEGMENTS};
use crate::disk::{Cache, DiskFile, PAGE};
use crate::failure::{Context, Failure, Op};
use crate::format::segment::{self, FileNote, Place, Position, SegmentHead, Tombstone, Version};
use crate::format::summary;
use crate::staged::Staged;
use crate::zero_fill::ZeroFill;

/// How many writers can wait before the next one waits for a place in the queue.
const QUEUE: usize = 256;
/// A batch takes no more after this many bytes: it bounds the buffer and the wait of the first.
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

/// What the log's thread is asked for.
pub(super) enum Job {
    Put(PutJob, oneshot::Sender<Result<(), StoreError>>),
    Delete(FragmentId, oneshot::Sender<Result<Deleted, StoreError>>),
    /// Log that the fragment's file is about to be created or removed.
    Note(FragmentId, oneshot::Sender<Result<(), StoreError>>),
}

impl Job {
    fn refuse(self, error: StoreError) {
        // Whoever waited may be gone: then nobody needs the answer.
        match self {
            Self::Put(put, done) => {
                // The identity is free before the caller is told, who may try again at once.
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

/// The log's thread; it ends when this and all senders are dropped.
pub(super) struct Log {
    sender: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Log {
    pub(super) fn start(core: Arc<Core>, recovered: Recovered) -> Result<Self, std::io::Error> {
        let (sender, jobs) = mpsc::channel(QUEUE);
        let name = format!("log-{:.8}", core.id.to_string());
        let mut appender = Appender::new(core, recovered.segments, recovered.writer);
        if recovered.is_writable && !appender.core.health.is_broken() {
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

    /// Whether the thread is gone, which it never is by itself.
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
        // Small writers keep the channel open for as long as they live: then the thread is not
        // waited for, and can change nothing, since its core is retired. Else it ends at once, and
        // with it the last hold on the drive's folder.
        let alone = self
            .sender
            .take()
            .is_some_and(|sender| sender.strong_count() == 1);
        if let Some(thread) = self.thread.take().filter(|_| alone) {
            // A panic in it was shown when it happened.
            let _ = thread.join();
        }
    }
}

/// The segment that is appended to.
pub(super) struct Active {
    pub(super) segment: u64,
    pub(super) generation: u64,
    file: Arc<dyn DiskFile>,
    path: String,
    /// Where the next batch begins: all before is durable.
    pub(super) tail: u64,
    /// The heads of its records; `None` if it gets no summary.
    heads: Option<Vec<u8>>,
    zeros: ZeroFill,
}

/// The thread's own state.
pub(super) struct Appender {
    pub(super) core: Arc<Core>,
    /// All segments that there are, the active one included.
    pub(super) segments: BTreeMap<u64, Segment>,
    pub(super) active: Option<Active>,
    pub(super) compaction: Option<Compaction>,
    /// Something died or was sealed since a victim was looked for.
    pub(super) look_for_victims: bool,
    next_segment: u64,
    /// Of new segments.
    version: Version,
    commit_delay: CommitDelay,
    pub(super) buffer: Batch,
    pub(super) index_writer: IndexWriter,
    pub(super) since_checkpoint: SinceCheckpoint,
}

/// What becomes visible when the batch is durable.
enum Effect {
    Put {
        put: PutJob,
        packed: Packed,
        done: Option<oneshot::Sender<Result<(), StoreError>>>,
    },
    Bury {
        grave: Option<Buried>,
        done: Option<oneshot::Sender<Result<Deleted, StoreError>>>,
    },
    Note(oneshot::Sender<Result<(), StoreError>>),
}

struct Buried {
    id: FragmentId,
    was: Packed,
    grave: Grave,
}

impl Appender {
    fn new(core: Arc<Core>, segments: BTreeMap<u64, Segment>, index_writer: IndexWriter) -> Self {
        // Never append to a segment of an earlier life: its last page may be torn.
        let next_segment = segments.keys().next_back().map_or(1, |last| last + 1);
        let next_segment = next_segment.max(index_writer.first_replayed());
        // Compaction moves long records whatever the setting is by now.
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
            look_for_victims: true,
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
                self.serve(first, &mut jobs);
            }
            self.compact();
            self.maintain_index();
        }
    }

    /// Serves `first` and all who wait with it.
    fn serve(&mut self, first: Job, jobs: &mut mpsc::Receiver<Job>) {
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

    /// Refuses what can't be, and puts the rest into the buffer.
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
            self.buffer.add_note(self.next_place(), note);
        }
        let mut buried = HashSet::new();
        let effects = admitted.into_iter();
        let effects = effects.filter_map(|job| self.encode(job, &mut buried));
        Some((notes, effects.collect()))
    }

    fn admit(&self, job: &Job) -> Result<(), StoreError> {
        match job {
            Job::Put(put, _) => {
                self.core.health.check_writable()?;
                self.core.check_room(put.header.len())
            }
            Job::Delete(..) | Job::Note(..) => self.core.health.check_deletable(),
        }
    }

    /// `None` if the job was refused.
    fn encode(&mut self, job: Job, buried: &mut HashSet<FragmentId>) -> Option<Effect> {
        Some(match job {
            Job::Put(put, done) => {
                let place = self.next_place();
                let len = self
                    .buffer
                    .add_put(place, &put.header, &put.table, &put.blocks);
                let packed = Packed {
                    at: place.at,
                    len,
                    oldest: place.at.segment,
                };
                Effect::Put {
                    put,
                    packed,
                    done: Some(done),
                }
            }
            Job::Delete(id, done) => {
                let was = match self.core.packed(&id) {
                    Ok(was) => was,
                    Err(error) => {
                        Job::Delete(id, done).refuse(error);
                        return None;
                    }
                };
                // A second removal in one batch waits with the first and finds nothing.
                let was = was.filter(|_| buried.insert(id.clone()));
                let grave = was.map(|was| self.bury(id, was));
                Effect::Bury {
                    grave,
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
                self.buffer.add_note(self.next_place(), &note);
                Effect::Note(done)
            }
        })
    }

    fn bury(&mut self, id: FragmentId, was: Packed) -> Buried {
        let place = self.next_place();
        let (oldest, newest) = (was.oldest, was.at.segment);
        let tombstone = Tombstone {
            id: id.clone(),
            horizon: place.at,
            oldest,
            newest,
            killed_len: was.len,
        };
        let grave = self.add_tombstone(place, &tombstone);
        Buried { id, was, grave }
    }

    /// Puts a tombstone into the buffer.
    pub(super) fn add_tombstone(&mut self, place: Place, tombstone: &Tombstone) -> Grave {
        self.buffer.add_tombstone(place, tombstone);
        Grave {
            oldest: tombstone.oldest,
            newest: tombstone.newest,
        }
    }

    /// Where the next record of the buffer will be.
    pub(super) fn next_place(&self) -> Place {
        let active = self
            .active
            .as_ref()
            .expect("a batch is made only for an active segment");
        let offset = active.tail + self.buffer.len() as u64;
        Place {
            at: Position {
                segment: active.segment,
                offset,
            },
            generation: active.generation,
            synced_to: active.tail,
        }
    }

    /// Writes the buffer, makes it durable, and lets its effects be seen.
    fn append_batch(&mut self, notes: Vec<FileNote>, mut effects: Vec<Effect>) {
        match self.append(|| acknowledge_early(&mut effects)) {
            Ok(()) => effects.into_iter().for_each(|effect| self.apply(effect)),
            Err(error) => {
                self.core.index.return_notes(notes);
                (effects.into_iter()).for_each(|effect| effect.fail(error.clone()));
            }
        }
    }

    /// Appends the buffer to the active segment, durably. After an error nothing of it counts.
    pub(super) fn append(&mut self, before_sync: impl FnOnce()) -> Result<(), StoreError> {
        if self.buffer.len() == 0 {
            return Ok(());
        }
        let active = self
            .active
            .as_mut()
            .expect("a batch is made only for an active segment");
        let cache = self.core.allowed(Cache::Bypass);
        let written = (self.buffer.write(&*active.file, active.tail, cache)).and_then(|()| {
            let appended = active.tail..active.tail + self.buffer.len() as u64;
            // A full segment has no zeros left, so its summary ends the file.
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
            self.take_back();
            return Err(error);
        }
        before_sync();
        if let Err(failure) = self.core.tree.sync_file(&*active.file, &active.path) {
            // The drive takes no more writes: the segment is not written again.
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

    /// After a write that failed half-way (no room): nothing of it may be found by a later scan,
    /// or a fragment that was refused, and then removed for good measure, could come back.
    fn take_back(&mut self) {
        let Some(active) = &mut self.active else {
            return;
        };
        active.zeros = ZeroFill::default();
        let cut = active
            .file
            .truncate(active.tail)
            .during(Op::Truncate, &active.path)
            .and_then(|()| self.core.tree.sync_file(&*active.file, &active.path));
        if let Err(failure) = cut {
            self.core.health.note(&failure, &self.core.counters);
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
            Effect::Bury { grave: None, done } => {
                let _ = done.map(|done| done.send(Ok(Deleted::Absent)));
            }
            Effect::Bury {
                grave: Some(buried),
                done,
            } => {
                self.core.index.remove_packed(buried.id);
                self.free_pages(buried.was);
                if let Some(segment) = self.segments.get_mut(&buried.was.at.segment) {
                    segment.remove_live(buried.was.len);
                    self.look_for_victims |= segment.is_mostly_dead();
                }
                if let Some(active) = &self.active
                    && let Some(segment) = self.segments.get_mut(&active.segment)
                {
                    segment.graves.add(buried.grave);
                }
                self.core.counters.deletes.one();
                let _ = done.map(|done| done.send(Ok(Deleted::Removed)));
            }
        }
    }

    /// Gives the file system back the pages of a long payload whose tombstone is durable, without waiting for a compaction.
    fn free_pages(&self, dead: Packed) {
        let page = PAGE as u64;
        if segment::is_long(u64::from(dead.len).saturating_sub(segment::MAX_RECORD_HEAD as u64)) {
            // The head stays, so that a scan finds the next record.
            let start = (dead.at.offset + segment::MAX_RECORD_HEAD as u64).next_multiple_of(page);
            let end = (dead.at.offset + u64::from(dead.len)) / page * page;
            let path = format!("{SEGMENTS}/{}", segment::file_name(dead.at.segment));
            self.core.tree.volume.punch_hole(&path, start..end);
        }
    }

    /// Ends the active segment with its summary, if it is to have one. The buffer is empty before and after.
    fn seal(&mut self) {
        if let Some(active) = &mut self.active
            && let Some(heads) = active.heads.take()
        {
            self.buffer
                .add_bytes(&summary::encode(heads, active.generation, active.tail));
            // The drive's health has noted a failure, and a segment without a summary is scanned.
            let _optional = self.append(|| {});
            self.buffer.clear();
        }
        self.active = None;
    }

    /// Makes sure that there is a segment with room to append to.
    pub(super) fn ensure_active(&mut self) -> Result<(), StoreError> {
        let full = |active: &Active| active.tail >= self.core.config.segment_bytes;
        if self.active.as_ref().is_some_and(|active| !full(active)) {
            return Ok(());
        }
        self.seal();
        self.core.health.check_deletable()?;
        self.look_for_victims = true;
        let active = (self.make_segment()).map_err(|failure| self.core.fail(failure))?;
        self.segments.insert(
            active.segment,
            Segment::new(active.tail, Some(self.version), Some(active.generation)),
        );
        self.active = Some(active);
        Ok(())
    }

    fn make_segment(&mut self) -> Result<Active, Failure> {
        let number = self.next_segment;
        let generation = Uuid::new_v4().as_u64_pair().0;
        let name = segment::file_name(number);
        let head = segment::encode_head(SegmentHead {
            version: self.version,
            drive: self.core.id,
            segment: number,
            generation,
        });
        let staged = Staged::create(&self.core.tree, &name)?;
        staged.write(&head, 0)?;
        // A number is never used twice once a file may have had it. A full disk fails before this, and must leave no
        // gap in the numbers: a gap after a checkpoint makes the next opening rebuild the index.
        self.next_segment += 1;
        let file = (staged.publish(SEGMENTS, &name)).map_err(|error| error.into_failure(&name))?;
        let path = format!("{SEGMENTS}/{name}");
        Ok(Active {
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
            Self::Bury { done, .. } => drop(done.map(|done| done.send(Err(error)))),
        }
    }
}

/// The mutant that answers before the sync.
fn acknowledge_early(effects: &mut [Effect]) {
    if !mutant::active(Mutant::AckBeforeFsync) {
        return;
    }
    for effect in effects {
        match effect {
            Effect::Put { done, .. } => drop(done.take().map(|done| done.send(Ok(())))),
            Effect::Note(_) => {}
            Effect::Bury { grave, done } => {
                let found = if grave.is_some() {
                    Deleted::Removed
                } else {
                    Deleted::Absent
                };
                drop(done.take().map(|done| done.send(Ok(found))));
            }
        }
    }
}
