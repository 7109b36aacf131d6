//! One body's MD5: cuts pieces into whole blocks, and pads the last one.

use std::future::{Future, poll_fn};
use std::sync::LazyLock;
use std::task::Poll;

use bytes::{Buf, Bytes};

use crate::combiner::{Combiner, StreamId, Until};
use crate::kernel::{self, Block, INITIAL_STATE};

/// Computes the MD5 of one body, together with all others that the process computes.
///
/// Works on every async runtime. Dropping it, or one of its futures, at any point costs other streams
/// nothing.
#[derive(Debug)]
pub struct Md5Stream {
    combiner: &'static Combiner,
    /// `None` before the first whole block.
    id: Option<StreamId>,
    len: u64,
    /// Whole blocks of short pieces, which wait here until they are worth handing over.
    gathered: Vec<u8>,
    /// The last `len % 64` bytes, which are no whole block yet.
    tail: Block,
    spawn: Option<Spawn>,
}

/// Runs work on another thread.
pub type Spawn = fn(Box<dyn FnOnce() + Send>);

/// From here on a stream is worth a thread.
const LONG_LEN: u64 = 1 << 20;

/// A piece that is shorter is copied: it may keep a read buffer alive that is many times as large.
const SHORT_LEN: usize = 16 << 10;

/// So many copied bytes become a piece.
const GATHERED_LEN: usize = 64 << 10;

impl Md5Stream {
    /// The MD5 of nothing so far.
    pub fn new() -> Self {
        static OF_PROCESS: LazyLock<Combiner> = LazyLock::new(|| Combiner::new(kernel::lanes()));
        Self::on(&OF_PROCESS)
    }

    /// Lets a long stream that is alone be hashed on another thread, while its task receives and stores it.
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

    /// Takes the next bytes, without copying them unless they are few.
    ///
    /// They are taken when this is called, so cancelling the future neither loses nor repeats them.
    /// The future may hash up to about 1 ms at a time, for other streams too. It may also leave the
    /// bytes for later: about 1 MiB and the last piece wait, and keep their buffers alive; 16 MiB of a stream that is alone.
    pub fn update(&mut self, piece: Bytes) -> impl Future<Output = ()> + Send + use<'_> {
        self.take(piece);
        self.hash(Until::Room)
    }

    /// The digest of all bytes that were taken.
    pub async fn finish(mut self) -> [u8; 16] {
        self.hand_over_gathered();
        self.hash(Until::Empty).await;
        let mut state = [self.id.map_or(INITIAL_STATE, |id| self.combiner.state(id))];
        kernel::compress(&mut state, &[self.padded_tail().as_chunks().0]);
        let mut digest = [0; 16];
        for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(state[0]) {
            *bytes = word.to_le_bytes();
        }
        digest
    }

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
        if piece.len() < SHORT_LEN {
            self.gather(&piece);
        } else {
            self.hand_over_gathered();
            self.hand_over(piece);
        }
    }

    fn gather(&mut self, blocks: &[u8]) {
        self.gathered.extend_from_slice(blocks);
        if self.gathered.len() >= GATHERED_LEN {
            self.hand_over_gathered();
        }
    }

    fn hand_over_gathered(&mut self) {
        if !self.gathered.is_empty() {
            let gathered = std::mem::take(&mut self.gathered);
            self.hand_over(gathered.into());
        }
    }

    fn hand_over(&mut self, blocks: Bytes) {
        let id = *self.id.get_or_insert_with(|| self.combiner.join());
        self.combiner.push(id, blocks);
    }

    /// Hashes what waits, as far as it is this stream's turn.
    async fn hash(&self, until: Until) {
        let Some(id) = self.id else { return };
        let mut spawn = self
            .spawn
            .filter(|_| self.len > LONG_LEN && matches!(until, Until::Room));
        while let Some(run) = poll_fn(|context| self.combiner.poll_turn(id, until, context)).await {
            if let Some(spawn) = spawn.take_if(|_| run.is_alone) {
                spawn(Box::new(move || run.hash_while_alone()));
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

    /// The tail, a one bit, zeros, and the length in bits: one block, or two if one is too short.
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
