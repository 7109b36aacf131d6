//! The MD5 of one body: splits its pieces into whole 64-byte blocks, and pads the last block.
//!
//! The blocks are queued in the process's [`Combiner`], which hashes several bodies at once in SIMD
//! lanes. Whenever the combiner returns a *run* (a batch of streams to hash), this stream's task
//! hashes it, including the other streams' blocks.

use std::future::{Future, poll_fn};
use std::sync::LazyLock;
use std::task::Poll;

use bytes::{Buf, Bytes};

use crate::combiner::{Combiner, StreamId, WaitFor};
use crate::kernel::{self, Block, INITIAL_STATE};

/// Computes the MD5 of one body, together with the other bodies that the process is hashing.
///
/// Works on every async runtime. Dropping the stream or one of its futures at any point does not
/// affect other streams.
#[derive(Debug)]
pub struct Md5Stream {
    combiner: &'static Combiner,
    /// The stream's id in the combiner. `None` before the first whole block.
    id: Option<StreamId>,
    len: u64,
    /// Whole blocks from short pieces, collected until there are enough to queue.
    gathered: Vec<u8>,
    /// The last `len % 64` bytes, which don't fill a block yet.
    tail: Block,
    spawn: Option<Spawn>,
}

/// A function that runs work on another thread.
pub type Spawn = fn(Box<dyn FnOnce() + Send>);

/// Length from which a stream is worth its own thread.
const MIN_LEN_FOR_THREAD: u64 = 1 << 20;

/// Shorter pieces are copied, because they may keep a much larger read buffer alive.
const MIN_UNCOPIED_LEN: usize = 16 << 10;

/// Number of copied bytes that are queued as one piece.
const GATHERED_LEN: usize = 64 << 10;

impl Md5Stream {
    /// Starts an empty stream.
    pub fn new() -> Self {
        static PROCESS_COMBINER: LazyLock<Combiner> =
            LazyLock::new(|| Combiner::new(kernel::lanes()));
        Self::on(&PROCESS_COMBINER)
    }

    /// Lets a long stream be hashed on another thread while it is the only stream, so that its task
    /// can receive and store it meanwhile.
    #[must_use]
    pub fn with_threads(mut self, spawn: Spawn) -> Self {
        self.spawn = Some(spawn);
        self
    }

    pub(crate) fn on(combiner: &'static Combiner) -> Self {
        Self {
            combiner,
            id: None,
            len: 0,
            gathered: Vec::new(),
            tail: [0; 64],
            spawn: None,
        }
    }

    /// Adds the next bytes. They are copied only if they are few.
    ///
    /// The call itself adds the bytes, so cancelling the future neither loses nor repeats them. The
    /// future may hash for up to about 1 ms at a time, also for other streams. It may also leave
    /// the bytes pending, which keeps their buffers alive: about 1 MiB plus the last piece, or 16
    /// MiB if this is the only stream.
    pub fn update(&mut self, piece: Bytes) -> impl Future<Output = ()> + Send + use<'_> {
        self.take(piece);
        self.hash(WaitFor::HasCapacity)
    }

    /// Returns the digest of all bytes that were added.
    pub async fn finish(mut self) -> [u8; 16] {
        self.enqueue_gathered();
        self.hash(WaitFor::Empty).await;
        let mut state = [self.id.map_or(INITIAL_STATE, |id| self.combiner.state(id))];
        kernel::compress(&mut state, &[self.padded_tail().as_chunks().0]);
        let mut digest = [0; 16];
        for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(state[0]) {
            *bytes = word.to_le_bytes();
        }
        digest
    }

    /// Queues the whole blocks of `piece`, and keeps the remaining bytes in `tail`.
    fn take(&mut self, mut piece: Bytes) {
        let filled = self.tail_len();
        self.len += piece.len() as u64;
        if filled > 0 {
            let missing = piece.len().min(64 - filled);
            piece.copy_to_slice(&mut self.tail[filled..filled + missing]);
            if filled + missing < 64 {
                return;
            }
            let block = self.tail;
            self.gather(&block);
        }
        let tail = piece.split_off(piece.len() - piece.len() % 64);
        self.tail[..tail.len()].copy_from_slice(&tail);
        if piece.len() < MIN_UNCOPIED_LEN {
            self.gather(&piece);
        } else {
            self.enqueue_gathered();
            self.enqueue(piece);
        }
    }

    fn gather(&mut self, blocks: &[u8]) {
        self.gathered.extend_from_slice(blocks);
        if self.gathered.len() >= GATHERED_LEN {
            self.enqueue_gathered();
        }
    }

    fn enqueue_gathered(&mut self) {
        if !self.gathered.is_empty() {
            let gathered = std::mem::take(&mut self.gathered);
            self.enqueue(gathered.into());
        }
    }

    fn enqueue(&mut self, blocks: Bytes) {
        let id = *self.id.get_or_insert_with(|| self.combiner.join());
        self.combiner.push(id, blocks);
    }

    /// Hashes pending bytes whenever it is this stream's turn, until the condition `until` is met.
    async fn hash(&self, until: WaitFor) {
        let Some(id) = self.id else { return };
        let mut spawn = self
            .spawn
            .filter(|_| self.len > MIN_LEN_FOR_THREAD && matches!(until, WaitFor::HasCapacity));
        while let Some(run) = poll_fn(|context| self.combiner.poll_run(id, until, context)).await {
            if let Some(spawn) = spawn.take_if(|_| run.is_only_stream) {
                spawn(Box::new(move || run.hash_while_only_stream()));
                continue;
            }
            if run.hash() {
                return;
            }
            yield_now().await;
        }
    }

    fn tail_len(&self) -> usize {
        (self.len % 64) as usize
    }

    /// Returns the tail, a one bit, zeros, and the length in bits. That is one block, or two if one
    /// is too short.
    fn padded_tail(&self) -> Vec<u8> {
        let mut padded = self.tail[..self.tail_len()].to_vec();
        padded.push(0x80);
        padded.resize((padded.len() + 8).next_multiple_of(64) - 8, 0);
        padded.extend(self.len.wrapping_mul(8).to_le_bytes());
        padded
    }
}

impl Default for Md5Stream {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Md5Stream {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.combiner.leave(id);
        }
    }
}

/// Lets the other tasks of this thread run once.
async fn yield_now() {
    let mut yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
