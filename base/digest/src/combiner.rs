//! Decides which MD5 streams are hashed together, when, and by which task.
//!
//! The idea is flat combining (Hendler, Incze, Shavit and Tzafrir, 2010): a task that has to do its
//! own work also does the pending work of others. A stream that needs hashing starts a *run*, and
//! fills the unused SIMD lanes with up to fifteen other streams. A run ends once the starting
//! stream has hashed what it needs and any stream of the run is out of data. It also ends after
//! [`RUN_LEN`] bytes, so that no task is delayed long by the work of others.
//!
//! Hashing each piece immediately would leave nothing to share: while one of two streams hashes,
//! only the other can supply more data. Pieces therefore wait until every lane or every existing
//! stream has a piece, or until one stream has [`MAX_WAITING`] bytes pending. If there is only one
//! stream, it is hashed immediately. While another thread does that, the stream may have up to
//! [`MAX_WAITING_SINGLE_STREAM`] bytes pending. Sixteen waiting streams are always hashed, so the
//! total of pending bytes does not grow with the number of streams.
//!
//! A run is synchronous, so a cancelled task can't leave it half done, and a panic returns its
//! streams in their current state. A stream depends on other tasks only for a wake-up when a run
//! ends, because it can always hash its remaining bytes itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use holdfast_types::memory::scaled;

use crate::kernel::{self, Block, INITIAL_STATE, MAX_LANES, State};

/// A run hashes at most this much of each stream: less than 1 ms at 0.45 GB/s per lane.
const RUN_LEN: usize = 384 << 10;

/// A stream with this many pending bytes must hash, or wait for a run, before it accepts more. The
/// limit is just over 1 MiB, so that an upload of 1 MiB can write its data to the drives first, and
/// be hashed together with the uploads that arrive meanwhile.
const MAX_WAITING: usize = (1 << 20) + (64 << 10);

/// The same limit for a single stream while another thread hashes it. With this much pending, the
/// thread never runs out of data, and the upload's data is synced to the drives while the thread is
/// still hashing.
const MAX_WAITING_SINGLE_STREAM: usize = 16 << 20;

/// The streams that may be hashed together. A *lane* is the slot of one stream in a run.
#[derive(Debug)]
pub(crate) struct Combiner {
    /// Maximum number of streams in a run.
    lanes: usize,
    shared: Mutex<Shared>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct StreamId(u64);

/// The condition that a stream's task waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitFor {
    /// The stream can accept more bytes.
    HasCapacity,
    /// All bytes of the stream are hashed.
    Empty,
}

#[derive(Debug)]
struct Shared {
    next_id: u64,
    streams: BTreeMap<StreamId, Stream>,
    /// The streams that have pending pieces and are not in a run.
    ready: BTreeSet<StreamId>,
    /// Number of active runs, each in its own thread.
    runs: usize,
}

#[derive(Debug)]
struct Stream {
    /// The MD5 state. `None` while a run owns it, together with the pieces that were pending when
    /// the run started.
    state: Option<State>,
    /// The pending pieces. Each consists of one or more whole blocks.
    pieces: VecDeque<Bytes>,
    /// Number of bytes that are not hashed yet, including those in a run.
    waiting_len: usize,
    /// The waker of the stream's task, while the task waits for a run to end.
    task: Option<Waker>,
}

impl Combiner {
    pub(crate) const fn new(lanes: usize) -> Self {
        Self {
            lanes,
            shared: Mutex::new(Shared {
                next_id: 0,
                streams: BTreeMap::new(),
                ready: BTreeSet::new(),
                runs: 0,
            }),
        }
    }

    pub(crate) fn join(&self) -> StreamId {
        let mut shared = self.lock();
        let id = StreamId(shared.next_id);
        shared.next_id += 1;
        let stream = Stream {
            state: Some(INITIAL_STATE),
            pieces: VecDeque::new(),
            waiting_len: 0,
            task: None,
        };
        shared.streams.insert(id, stream);
        id
    }

    /// Removes a stream. A run that includes it continues, and discards its result.
    pub(crate) fn leave(&self, id: StreamId) {
        let mut shared = self.lock();
        shared.ready.remove(&id);
        let stream = shared.streams.remove(&id);
        drop(shared);
        // Free the buffers outside the lock, so that other streams need not wait.
        drop(stream);
    }

    /// Queues one or more whole blocks.
    pub(crate) fn push(&self, id: StreamId, blocks: Bytes) {
        assert!(!blocks.is_empty() && blocks.len().is_multiple_of(size_of::<Block>()));
        let mut shared = self.lock();
        let stream = shared.stream(id);
        stream.waiting_len += blocks.len();
        stream.pieces.push_back(blocks);
        if stream.state.is_some() {
            shared.ready.insert(id);
        }
    }

    /// Returns the MD5 state after all pieces. The caller must first wait for [`WaitFor::Empty`].
    pub(crate) fn state(&self, id: StreamId) -> State {
        let mut shared = self.lock();
        let stream = shared.stream(id);
        assert_eq!(stream.waiting_len, 0, "some of the stream is not hashed");
        stream.state.expect("a run has only streams with pieces")
    }

    /// Returns a run that the stream's task must hash now, or `None` if the condition `until` is
    /// met. Returns `Pending` while the task must wait for another thread's run to end.
    pub(crate) fn poll_run(
        &self,
        id: StreamId,
        until: WaitFor,
        context: &mut Context<'_>,
    ) -> Poll<Option<Run<'_>>> {
        let mut shared = self.lock();
        let is_ready = shared.ready.contains(&id);
        let can_fill_lanes = shared.ready.len() >= shared.streams.len().min(self.lanes);
        let is_idle = shared.runs == 0;
        let max_waiting = match shared.streams.len() == 1 && !is_idle {
            true => scaled(MAX_WAITING_SINGLE_STREAM).max(MAX_WAITING),
            false => MAX_WAITING,
        };
        let stream = shared.stream(id);
        let (is_satisfied, has_to_hash) = match until {
            WaitFor::Empty => (stream.waiting_len == 0, true),
            WaitFor::HasCapacity => {
                let is_full = stream.waiting_len >= max_waiting;
                (!is_full, can_fill_lanes || is_full && is_idle)
            }
        };
        if is_ready && has_to_hash {
            return Poll::Ready(Some(self.start_run(&mut shared, id, until)));
        }
        if is_satisfied {
            return Poll::Ready(None);
        }
        stream.task = Some(context.waker().clone());
        Poll::Pending
    }

    fn start_run(&self, shared: &mut Shared, id: StreamId, until: WaitFor) -> Run<'_> {
        let waiting_len = shared.stream(id).waiting_len;
        Run {
            combiner: self,
            lanes: shared.take_lanes(id, self.lanes),
            needed_len: match until {
                WaitFor::Empty => waiting_len,
                WaitFor::HasCapacity => (waiting_len + 1).saturating_sub(MAX_WAITING),
            },
            is_only_stream: shared.streams.len() == 1,
        }
    }

    /// Takes the lock, ignoring poisoning. No code panics between two related changes, so the state
    /// stays consistent.
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    fn stream(&mut self, id: StreamId) -> &mut Stream {
        self.streams
            .get_mut(&id)
            .expect("a stream leaves when it is dropped")
    }

    /// Starts a run with `first` and the next ready streams in order of age, so that every stream
    /// gets its turn.
    fn take_lanes(&mut self, first: StreamId, count: usize) -> Vec<Lane> {
        self.runs += 1;
        let next = self.ready.range(first..).chain(self.ready.range(..first));
        let ids: Vec<StreamId> = next.take(count).copied().collect();
        let lanes = ids.into_iter().map(|id| {
            self.ready.remove(&id);
            let stream = self.stream(id);
            Lane {
                id,
                state: stream.state.take().expect("a ready stream is in no run"),
                pieces: std::mem::take(&mut stream.pieces),
                hashed_len: 0,
            }
        });
        lanes.collect()
    }

    /// Ends a run. Returns the tasks to wake: those of its streams, and those that waited to start
    /// a run.
    fn return_lanes(&mut self, lanes: &mut [Lane]) -> Vec<Waker> {
        self.runs -= 1;
        for lane in lanes.iter_mut() {
            let Some(stream) = self.streams.get_mut(&lane.id) else {
                continue;
            };
            lane.pieces.append(&mut stream.pieces);
            std::mem::swap(&mut stream.pieces, &mut lane.pieces);
            stream.state = Some(lane.state);
            stream.waiting_len -= lane.hashed_len;
            if !stream.pieces.is_empty() {
                self.ready.insert(lane.id);
            }
        }
        let ids = lanes.iter().map(|lane| &lane.id).chain(&self.ready);
        ids.filter_map(|id| self.streams.get_mut(id)?.task.take())
            .collect()
    }
}

/// Up to [`MAX_LANES`] streams that one thread hashes together. Dropping the run returns them to
/// the combiner.
#[derive(Debug)]
#[must_use]
pub(crate) struct Run<'a> {
    combiner: &'a Combiner,
    /// The streams of the run. The first is the stream that started it.
    lanes: Vec<Lane>,
    /// Number of bytes of the starting stream that must be hashed before its task may continue.
    needed_len: usize,
    /// Whether there was no other stream when the run started.
    pub(crate) is_only_stream: bool,
}

#[derive(Debug)]
struct Lane {
    id: StreamId,
    state: State,
    pieces: VecDeque<Bytes>,
    hashed_len: usize,
}

impl Run<'_> {
    /// Hashes the bytes that the starting stream needs, and continues while no lane is idle.
    /// Returns `false` if the run reached its size limit first.
    pub(crate) fn hash(mut self) -> bool {
        self.advance_up_to_limit()
    }

    fn advance_up_to_limit(&mut self) -> bool {
        while self.lanes[0].hashed_len < self.needed_len
            || self.lanes.iter().all(|lane| !lane.pieces.is_empty())
        {
            if self.lanes[0].hashed_len == RUN_LEN {
                return false;
            }
            self.advance();
        }
        true
    }

    /// Hashes run after run, until the stream has no pending bytes or another stream has joined.
    pub(crate) fn hash_while_only_stream(mut self) {
        let id = self.lanes[0].id;
        self.needed_len = 0;
        loop {
            self.advance_up_to_limit();
            let mut shared = self.combiner.lock();
            let has_more = |stream: &Stream| stream.waiting_len > self.lanes[0].hashed_len;
            if shared.streams.len() > 1 || !shared.streams.get(&id).is_some_and(has_more) {
                return;
            }
            // End this run and start the next under one lock. Otherwise the stream's task could
            // find it in no run and start a second thread.
            let tasks = shared.return_lanes(&mut self.lanes);
            self.lanes = shared.take_lanes(id, self.combiner.lanes);
            drop(shared);
            tasks.into_iter().for_each(Waker::wake);
        }
    }

    /// Hashes the same number of blocks from each busy stream, limited by the shortest first piece.
    fn advance(&mut self) {
        let left = RUN_LEN - self.lanes[0].hashed_len;
        let mut states = [INITIAL_STATE; MAX_LANES];
        let mut blocks: [&[Block]; MAX_LANES] = [&[]; MAX_LANES];
        let mut count = 0;
        for lane in &self.lanes {
            if let Some(piece) = lane.pieces.front() {
                states[count] = lane.state;
                blocks[count] = piece.as_chunks().0;
                count += 1;
            }
        }
        let blocks = &mut blocks[..count];
        let shortest = blocks.iter().map(|blocks| blocks.len()).min();
        let common = shortest.unwrap_or(0).min(left / size_of::<Block>());
        for blocks in blocks.iter_mut() {
            *blocks = &blocks[..common];
        }
        kernel::compress(&mut states[..count], blocks);
        let busy = self.lanes.iter_mut().filter(|lane| !lane.pieces.is_empty());
        for (lane, state) in busy.zip(states) {
            lane.state = state;
            lane.skip(common * size_of::<Block>());
        }
    }
}

impl Lane {
    fn skip(&mut self, len: usize) {
        self.hashed_len += len;
        let piece = &mut self.pieces[0];
        piece.advance(len);
        if piece.is_empty() {
            self.pieces.pop_front();
        }
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        let tasks = self.combiner.lock().return_lanes(&mut self.lanes);
        tasks.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests;
