//! Decides which streams are hashed together, when, and by whom.
//!
//! The idea is flat combining (Hendler, Incze, Shavit and Tzafrir, 2010): whoever has to work for
//! itself does the others' waiting work with it. A stream that hashes starts a *run*, and takes up to
//! fifteen others along, in the lanes that it would leave empty. A run ends when one of its streams has no
//! more and its starter may go on, or after [`RUN_LEN`], so others' work holds up nobody for long.
//!
//! Hashing each piece at once would leave nothing to share: while one of two streams hashes, only the
//! other one can bring more. So pieces wait until every lane has one, or every stream there is, or
//! until one stream has [`MAX_WAITING`]. A stream that is alone is hashed at once, and may be
//! [`MAX_WAITING_ALONE`] ahead of a thread that does so. As sixteen waiting streams
//! are always hashed, the bytes that wait in total do not grow with the number of streams.
//!
//! A run is synchronous, so no cancelled task can leave one half done, and a panic returns its streams
//! as they are. Nothing is owed to a stream but a wake-up when a run ends: it can always hash for
//! itself what it still needs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use holdfast_types::memory::scaled;

use crate::kernel::{self, Block, INITIAL_STATE, MAX_LANES, State};

/// A run hashes at most this much of each stream: less than 1 ms at 0.45 GB/s per lane.
const RUN_LEN: usize = 384 << 10;

/// A stream with this much waiting has to hash, or to wait for a run, before it takes more. A body of 1 MiB can wait
/// whole, until its fragments are durable and other bodies have come.
const MAX_WAITING: usize = (1 << 20) + (64 << 10);

/// The same for the only stream, while another thread hashes it. With this lead that thread never runs dry, and the
/// fragments are synced before it ends.
const MAX_WAITING_ALONE: usize = 16 << 20;

/// The streams that may be hashed together.
#[derive(Debug)]
pub(crate) struct Combiner {
    /// How many streams a run takes at most.
    lanes: usize,
    shared: Mutex<Shared>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct StreamId(u64);

/// What a stream's task waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// It may take more bytes.
    Room,
    /// All its bytes are hashed.
    Empty,
}

#[derive(Debug)]
struct Shared {
    next_id: u64,
    streams: BTreeMap<StreamId, Stream>,
    /// Those with pieces waiting that are in no run.
    ready: BTreeSet<StreamId>,
    /// How many runs there are, each in a thread of its own.
    runs: usize,
}

#[derive(Debug)]
struct Stream {
    /// `None` while the stream is in a run, which then has it, and the pieces up to then.
    state: Option<State>,
    /// Of whole blocks, none empty.
    pieces: VecDeque<Bytes>,
    /// Bytes that are not hashed yet, those in a run included.
    waiting_len: usize,
    /// The stream's own task, while it waits for the end of a run.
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

    /// Forgets a stream. A run that has it goes on, and drops its result.
    pub(crate) fn leave(&self, id: StreamId) {
        let mut shared = self.lock();
        shared.ready.remove(&id);
        let stream = shared.streams.remove(&id);
        drop(shared);
        // Frees buffers, which the others need not wait for.
        drop(stream);
    }

    /// Adds whole blocks, at least one.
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

    /// The state after all pieces, which [`Until::Empty`] waits for.
    pub(crate) fn state(&self, id: StreamId) -> State {
        let mut shared = self.lock();
        let stream = shared.stream(id);
        assert_eq!(stream.waiting_len, 0, "some of the stream is not hashed");
        stream.state.expect("a run has only streams with pieces")
    }

    /// A run that the stream's task has to hash now; `None` if it has what it waits for. Pending until
    /// a run of another thread ends.
    pub(crate) fn poll_turn(
        &self,
        id: StreamId,
        until: Until,
        context: &mut Context<'_>,
    ) -> Poll<Option<Run<'_>>> {
        let mut shared = self.lock();
        let is_ready = shared.ready.contains(&id);
        let is_worth_it = shared.ready.len() >= shared.streams.len().min(self.lanes);
        let is_nobody_hashing = shared.runs == 0;
        let max_waiting = match shared.streams.len() == 1 && !is_nobody_hashing {
            true => scaled(MAX_WAITING_ALONE).max(MAX_WAITING),
            false => MAX_WAITING,
        };
        let stream = shared.stream(id);
        let (is_satisfied, has_to_hash) = match until {
            Until::Empty => (stream.waiting_len == 0, true),
            Until::Room => {
                let is_full = stream.waiting_len >= max_waiting;
                (!is_full, is_worth_it || is_full && is_nobody_hashing)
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

    fn start_run(&self, shared: &mut Shared, id: StreamId, until: Until) -> Run<'_> {
        let waiting_len = shared.stream(id).waiting_len;
        Run {
            combiner: self,
            lanes: shared.take_lanes(id, self.lanes),
            needed_len: match until {
                Until::Empty => waiting_len,
                Until::Room => (waiting_len + 1).saturating_sub(MAX_WAITING),
            },
            is_alone: shared.streams.len() == 1,
        }
    }

    /// Nothing panics between two changes that belong together, so a poisoned lock is as good as new.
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

    /// Starts a run with a stream and those that come along: the next ones by age, so that all have
    /// their turn.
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

    /// Ends a run; gives the tasks to wake: those of its streams, and those that waited to start one.
    fn put_back(&mut self, lanes: &mut [Lane]) -> Vec<Waker> {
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

/// Up to [`MAX_LANES`] streams that one thread hashes together. Dropping it returns them.
#[derive(Debug)]
#[must_use]
pub(crate) struct Run<'a> {
    combiner: &'a Combiner,
    /// First the stream that started the run.
    lanes: Vec<Lane>,
    /// What must be hashed of that stream before its task may go on.
    needed_len: usize,
    /// Whether there was no other stream when it started.
    pub(crate) is_alone: bool,
}

#[derive(Debug)]
struct Lane {
    id: StreamId,
    state: State,
    pieces: VecDeque<Bytes>,
    hashed_len: usize,
}

impl Run<'_> {
    /// Hashes what the stream that started the run needs, and goes on while no lane is idle. `false` if
    /// that is more than one run may hash.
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

    /// Hashes run after run, until the stream has nothing waiting or another one has joined.
    pub(crate) fn hash_while_alone(mut self) {
        let id = self.lanes[0].id;
        self.needed_len = 0;
        loop {
            self.advance_up_to_limit();
            let mut shared = self.combiner.lock();
            let has_more = |stream: &Stream| stream.waiting_len > self.lanes[0].hashed_len;
            if shared.streams.len() > 1 || !shared.streams.get(&id).is_some_and(has_more) {
                return;
            }
            // Under one lock: a task that found its stream in no run would start a second thread.
            let tasks = shared.put_back(&mut self.lanes);
            self.lanes = shared.take_lanes(id, self.combiner.lanes);
            drop(shared);
            tasks.into_iter().for_each(Waker::wake);
        }
    }

    /// Hashes as many blocks of each stream as all have in one piece.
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
        let tasks = self.combiner.lock().put_back(&mut self.lanes);
        tasks.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests;
