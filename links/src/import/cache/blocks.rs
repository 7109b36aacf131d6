//! Reads from a cache's source in blocks, which all readers of an object and the cache's own copy
//! share through the [spool](holdfast_types::spool).
//!
//! A read is cut into *windows* of at most one chunk of the spool. A task for each window takes the
//! blocks that the spool has, fetches those that it can claim, and waits for the others. It does not
//! depend on its consumer, so a slow client holds no claim.
//!
//! A block's place in the spool depends only on its key and offset. So the first reader can claim
//! blocks before it knows the object, and its GET replaces the HEAD. Each block is padded to the full
//! size, and sealed under a key that includes the ETag. A block of another version therefore does
//! not open, and is looked up again in a second place, which depends on the ETag too.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_gateway::ops::transfer::unavailable;
use holdfast_metadata::model::{BucketId, Version};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::ByteStream;
use holdfast_sealing::{BlockKey, MasterKey};
use holdfast_types::BlobId;
use holdfast_types::memory::scaled;
use holdfast_types::spool::{CHUNK_BYTES, Claim, Extent, Spool, Spooled, Wait};
use md5::{Digest, Md5};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;

use crate::import::source::Source;
use crate::remote::{Result, TransferError};

const BLOCK_LEN: u64 = 128 << 10;
const SEALED_LEN: u64 = BLOCK_LEN + BlockKey::OVERHEAD as u64;
const CHUNK_BLOCKS: u64 = CHUNK_BYTES / BLOCK_LEN;
const _: () = assert!((CHUNK_BLOCKS - 1) * SEALED_LEN < CHUNK_BYTES);

/// Number of windows that one read fetches at once.
const MAX_WINDOWS: usize = 4;
/// A read that finds no free memory continues with one window of this many blocks at a time.
const SMALL_WINDOW_BLOCKS: u64 = 8;

/// How long a window waits for other readers. It then fetches the blocks itself.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// No object reaches this offset, and no block number before it overflows.
const MAX_OFFSET: u64 = 1 << 60;

/// The memory for the windows of clients and for those of copies, in blocks. It is outside the
/// memory budget.
static READ_MEMORY: LazyLock<Semaphore> = LazyLock::new(|| memory(256 << 20));
static COPY_MEMORY: LazyLock<Semaphore> = LazyLock::new(|| memory(128 << 20));

fn memory(bytes: usize) -> Semaphore {
    Semaphore::new(scaled(bytes) / BLOCK_LEN as usize)
}

/// The spool, and the master key that protects the blocks in it.
#[derive(Clone)]
pub(super) struct Sharing {
    pub(super) spool: Arc<dyn Spool>,
    pub(super) master: Arc<MasterKey>,
}

/// The blocks of one window, and their memory unless they are few.
struct Window {
    blocks: Range<u64>,
    memory: Option<SemaphorePermit<'static>>,
}

impl Source {
    /// Reads a range of a cache's object. Returns once the first block has arrived, and fails with
    /// `Changed` if the source has another version by then.
    pub(in crate::import) async fn read_shared(
        &self,
        version: &Version,
        range: Range<u64>,
    ) -> Result<ByteStream> {
        let mut reader = Reader {
            object: Arc::new(SourceObject::new(self, version)),
            is_copy: self.is_throttled,
            unstarted: blocks_of(&range),
            range,
            windows: VecDeque::new(),
        };
        let first = reader.next().await?;
        let later = stream::try_unfold(reader, |mut reader| async move {
            match reader.next().await {
                Ok(bytes) => Ok(bytes.map(|bytes| (bytes, reader))),
                Err(error) => Err(reader.body_error(error)),
            }
        });
        let body = stream::iter(first.map(Ok::<_, S3Error>))
            .chain(later)
            .boxed();
        // The bandwidth limit slows down the consumer, and not a fetch for which clients may wait.
        Ok(match self.is_throttled {
            true => self.remote.throttle(body),
            false => body,
        })
    }

    /// Looks up a key whose `wanted` bytes a client is about to read. If no other reader has begun
    /// with them, one GET both finds the object and brings their first window into the spool.
    pub(super) async fn find_and_prefetch(
        &self,
        key: &str,
        wanted: Range<u64>,
    ) -> Result<Option<Version>> {
        let sharing = self.cache.as_ref().and_then(|it| it.sharing.as_ref());
        if let Some(sharing) = sharing.filter(|_| wanted.start < MAX_OFFSET)
            && let Some(version) = self.prefetch(&*sharing.spool, key, wanted).await?
        {
            return Ok(Some(version));
        }
        self.find(key, None).await
    }

    /// Returns `None` if the key still has to be looked up.
    async fn prefetch(
        &self,
        spool: &dyn Spool,
        key: &str,
        wanted: Range<u64>,
    ) -> Result<Option<Version>> {
        let window = Window::reserve(blocks_of(&wanted), &READ_MEMORY);
        let (id, first) = (
            spool_id(self.bucket, key.as_bytes(), ""),
            window.blocks.start,
        );
        // The first block is claimed alone, so that a reader who comes too late claims nothing.
        let Some((_, first_claim)) = claim(spool, id, first..first + 1).await else {
            return Ok(None);
        };
        let others = claim(spool, id, first + 1..window.blocks.end).await;
        let end = first + 1 + others.as_ref().map_or(0, |it| it.0);
        let found = self.find_by_get(key, first * BLOCK_LEN..end * BLOCK_LEN);
        let Some((version, range, body)) = found.await? else {
            return Ok(None);
        };
        let object = SourceObject::new(self, &version);
        tokio::spawn(async move {
            let (_until_stored, mut blocks) = (window, Vec::new());
            let received =
                object.receive(body, range, |number, block| blocks.push((number, block)));
            // After a failure the claims end, and the reader fetches the blocks itself.
            if received.await.is_ok() {
                object.store(first_claim, &blocks[..1]);
                if let Some((_, claim)) = others {
                    object.store(claim, &blocks[1..]);
                }
            }
        });
        Ok(Some(version))
    }
}

/// Claims blocks without waiting. Returns how many of the first ones it got, unless that is none.
async fn claim(spool: &dyn Spool, id: BlobId, blocks: Range<u64>) -> Option<(u64, Box<dyn Claim>)> {
    if blocks.is_empty() {
        return None;
    }
    let extents = Vec::from_iter(blocks.map(extent));
    let (states, claim) = spool.look_up(id, &extents, Wait::No).await?;
    let count = states
        .iter()
        .take_while(|it| **it == Spooled::Claimed)
        .count();
    (count > 0).then_some((count as u64, claim))
}

impl Window {
    /// Returns the first window of `blocks`.
    fn reserve(blocks: Range<u64>, memory: &'static Semaphore) -> Self {
        let start = blocks.start;
        let end = blocks.end.min((start / CHUNK_BLOCKS + 1) * CHUNK_BLOCKS);
        let memory = memory.try_acquire_many((end - start) as u32).ok();
        let end = match memory {
            Some(_) => end,
            None => end.min(start + SMALL_WINDOW_BLOCKS),
        };
        Self {
            blocks: start..end,
            memory,
        }
    }
}

/// One read of a range.
struct Reader {
    object: Arc<SourceObject>,
    /// Whether the cache's worker reads, and not a client.
    is_copy: bool,
    /// The bytes that are still to be returned.
    range: Range<u64>,
    /// The blocks that are in no window yet.
    unstarted: Range<u64>,
    windows: VecDeque<(Arc<Window>, mpsc::UnboundedReceiver<Result<Bytes>>)>,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.range.is_empty() {
            return Ok(None);
        }
        self.start_windows();
        let (window, blocks) = self
            .windows
            .front_mut()
            .expect("a window has the next block");
        let stopped = || TransferError::Local(unavailable("The read from the source was stopped."));
        let block = blocks.recv().await.ok_or_else(stopped)??;
        if self.range.start / BLOCK_LEN + 1 == window.blocks.end {
            self.windows.pop_front();
        }
        let from = self.range.start % BLOCK_LEN;
        let to = BLOCK_LEN.min(from + (self.range.end - self.range.start));
        self.range.start += to - from;
        Ok(Some(block.slice(from as usize..to as usize)))
    }

    fn start_windows(&mut self) {
        let memory: &'static Semaphore = match self.is_copy {
            true => &COPY_MEMORY,
            false => &READ_MEMORY,
        };
        while !self.unstarted.is_empty() && self.windows.len() < MAX_WINDOWS {
            let window = Window::reserve(self.unstarted.clone(), memory);
            if window.memory.is_none() && !self.windows.is_empty() {
                return;
            }
            self.unstarted.start = window.blocks.end;
            let (window, (sender, receiver)) = (Arc::new(window), mpsc::unbounded_channel());
            self.windows.push_back((Arc::clone(&window), receiver));
            let object = Arc::clone(&self.object);
            tokio::spawn(async move {
                let mut output = Output {
                    sender,
                    next: window.blocks.start,
                    early: BTreeMap::new(),
                };
                if let Err(error) = object.fill(window.blocks.clone(), &mut output).await {
                    let _ignored_by_a_dropped_reader = output.sender.send(Err(error));
                }
            });
        }
    }

    fn body_error(&self, error: TransferError) -> S3Error {
        match error {
            TransferError::Changed if self.is_copy => S3Error::new(ErrorCode::PreconditionFailed),
            error if self.is_copy => unavailable(error.to_string()),
            TransferError::Changed => {
                unavailable("The cache's source has changed the object. Please retry.")
            }
            error => self.object.source.explain(error).into(),
        }
    }
}

/// Passes the blocks of a window to its reader in order. The window bounds the queue.
struct Output {
    sender: mpsc::UnboundedSender<Result<Bytes>>,
    next: u64,
    /// The blocks that have arrived before an earlier one.
    early: BTreeMap<u64, Bytes>,
}

impl Output {
    fn deliver(&mut self, number: u64, block: Bytes) {
        self.early.insert(number, block);
        while let Some(block) = self.early.remove(&self.next) {
            let _ignored_by_a_dropped_reader = self.sender.send(Ok(block));
            self.next += 1;
        }
    }
}

/// One version at the source.
struct SourceObject {
    source: Source,
    version: Version,
    /// The spool, and the key for the blocks of this version.
    spool: Option<(Arc<dyn Spool>, BlockKey)>,
}

impl SourceObject {
    fn new(source: &Source, version: &Version) -> Self {
        let facts = format!("{} {} {}\n", source.bucket.0, version.size, version.etag);
        let name = [facts.as_bytes(), &version.key[..]].concat();
        let sharing = source.cache.as_ref().and_then(|it| it.sharing.as_ref());
        Self {
            spool: sharing.map(|it| (Arc::clone(&it.spool), BlockKey::new(&it.master, &name))),
            source: Source {
                is_throttled: false,
                ..source.clone()
            },
            version: version.clone(),
        }
    }

    /// Delivers the blocks of one window.
    async fn fill(&self, blocks: Range<u64>, output: &mut Output) -> Result<()> {
        let (mut missing, deadline) = (Vec::from_iter(blocks), Instant::now() + WAIT_TIMEOUT);
        for etag in ["", self.version.etag.as_str()] {
            let id = spool_id(self.source.bucket, &self.version.key, etag);
            missing = self.share(id, missing, deadline, output).await?;
        }
        if !output.sender.is_closed() {
            self.fetch(&missing, output).await?;
        }
        Ok(())
    }

    /// Delivers blocks through their place `id` in the spool. Returns those that it could not get
    /// there. The claimed blocks are fetched before the next wait, so two readers can't deadlock.
    async fn share(
        &self,
        id: BlobId,
        mut pending: Vec<u64>,
        deadline: Instant,
        output: &mut Output,
    ) -> Result<Vec<u64>> {
        let Some((spool, key)) = &self.spool else {
            return Ok(pending);
        };
        let mut unusable = Vec::new();
        while !pending.is_empty() && Instant::now() < deadline && !output.sender.is_closed() {
            let extents = Vec::from_iter(pending.iter().copied().map(extent));
            let Some((states, claim)) = spool.look_up(id, &extents, Wait::ForFirst).await else {
                break;
            };
            let mut claimed = Vec::new();
            for (number, state) in std::mem::take(&mut pending).into_iter().zip(states) {
                match state {
                    Spooled::Here(sealed) => match key.open(number, &sealed) {
                        Some(block) => output.deliver(number, block.into()),
                        None => unusable.push(number),
                    },
                    Spooled::Claimed => claimed.push(number),
                    Spooled::Pending => pending.push(number),
                }
            }
            let fetched = self.fetch(&claimed, output).await?;
            self.store(claim, &fetched);
        }
        unusable.extend(pending);
        unusable.sort_unstable();
        Ok(unusable)
    }

    /// Delivers and returns blocks from the source, with one GET for each run of them.
    async fn fetch(&self, numbers: &[u64], output: &mut Output) -> Result<Vec<(u64, Bytes)>> {
        let runs = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| {
            let end = (run[run.len() - 1] + 1) * BLOCK_LEN;
            run[0] * BLOCK_LEN..end.min(self.version.size)
        });
        let (runs, mut blocks) = (Vec::from_iter(runs), Vec::new());
        for range in runs {
            let (body, _) = self
                .source
                .read_with_kms(&self.version, range.clone())
                .await?;
            let take = |number: u64, block: Bytes| {
                output.deliver(number, block.clone());
                blocks.push((number, block));
            };
            self.receive(body, range, take).await?;
        }
        Ok(blocks)
    }

    /// Cuts the body of `range`, which begins with a block, into numbered blocks.
    async fn receive(
        &self,
        mut body: ByteStream,
        range: Range<u64>,
        mut take: impl FnMut(u64, Bytes) + Send,
    ) -> Result<()> {
        let mut buffer = BytesMut::with_capacity((range.end - range.start) as usize);
        let mut number = range.start / BLOCK_LEN;
        while let Some(piece) = body.try_next().await.map_err(TransferError::Local)? {
            if let Some(cache) = &self.source.cache {
                cache.counter.count_fetched(self.source.bucket, piece.len());
            }
            buffer.extend_from_slice(&piece);
            while buffer.len() >= BLOCK_LEN as usize {
                take(number, buffer.split_to(BLOCK_LEN as usize).freeze());
                number += 1;
            }
        }
        if !buffer.is_empty() {
            take(number, buffer.freeze());
        }
        Ok(())
    }

    fn store(&self, claim: Box<dyn Claim>, blocks: &[(u64, Bytes)]) {
        let Some((_, key)) = self.spool.as_ref().filter(|_| !blocks.is_empty()) else {
            return;
        };
        let seal = |(number, block): &(u64, Bytes)| {
            let sealed = key.seal(*number, block, BLOCK_LEN as usize);
            (extent(*number), Bytes::from(sealed))
        };
        claim.store(blocks.iter().map(seal).collect());
    }
}

const fn blocks_of(range: &Range<u64>) -> Range<u64> {
    range.start / BLOCK_LEN..range.end.div_ceil(BLOCK_LEN)
}

/// Returns the place of a sealed block. The blocks of one chunk of the object all begin in the same
/// chunk of the spool.
const fn extent(number: u64) -> Extent {
    Extent {
        offset: number / CHUNK_BLOCKS * CHUNK_BYTES + number % CHUNK_BLOCKS * SEALED_LEN,
        len: SEALED_LEN as u32,
    }
}

/// Returns the id under which the spool has the blocks of a key. `etag` is empty for their first
/// place. A collision is harmless, because the blocks of another object don't open.
fn spool_id(bucket: BucketId, key: &[u8], etag: &str) -> BlobId {
    let facts = format!("{} {etag}\n", bucket.0);
    BlobId::from_bytes(Md5::digest([facts.as_bytes(), key].concat()).into())
}
