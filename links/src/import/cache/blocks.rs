//! Reads from a cache's source in blocks, which all readers of an object and the cache's own copy
//! share through the [spool](holdfast_types::spool).
//!
//! A reader takes its blocks from the spool, a few at a time. If it finds one missing, it claims a
//! *run* of blocks, at most to the end of their chunk, and starts a task that stores them as they
//! arrive. So the read-ahead is on the drives, and a slow client holds neither memory nor a claim.
//! If the spool fails, a reader streams from the source.
//!
//! A block's place in the spool depends only on its key and offset. So the first reader can claim
//! blocks before it knows the object, and its GET replaces the HEAD. Each block is padded to the full
//! size, and sealed under a key that includes the ETag. A block of another version therefore does
//! not open, and is looked up again in a second place, which depends on the ETag too.

use std::ops::Range;
use std::sync::{Arc, LazyLock, Weak};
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
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::import::source::Source;
use crate::remote::{Result, TransferError};

const BLOCK_LEN: u64 = 128 << 10;
const SEALED_LEN: u64 = BLOCK_LEN + BlockKey::OVERHEAD as u64;
const CHUNK_BLOCKS: u64 = CHUNK_BYTES / BLOCK_LEN;
const _: () = assert!((CHUNK_BLOCKS - 1) * SEALED_LEN < CHUNK_BYTES);

/// Number of blocks that a reader takes from the spool at once, and holds while its client pauses.
const PIECE_BLOCKS: usize = 2;

/// A reader fetches ahead as much as it reads in this time, up to `MAX_AHEAD_BYTES`.
const AHEAD_SECONDS: u64 = 4;
const MAX_AHEAD_BYTES: u64 = 3 * CHUNK_BYTES;
/// A reader that can't use the spool tries it again after this many bytes.
const UNSHARED_BYTES: u64 = 8 * CHUNK_BYTES;

/// How long a reader waits for one block before it reads without the spool.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for the wait for a slot.
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);

/// No object reaches this offset, and no block number before it overflows.
const MAX_OFFSET: u64 = 1 << 60;

/// Number of runs that a process fetches at once. Each takes about 1 MiB, outside the memory budget.
const MAX_RUNS: usize = 96;
static SLOTS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(scaled(MAX_RUNS)));
type Slot = SemaphorePermit<'static>;

/// Returns a slot for a run that no reader waits for yet. Such runs leave half of the slots free.
fn spare_slot() -> Option<Slot> {
    let slot = SLOTS.try_acquire().ok();
    slot.filter(|_| SLOTS.available_permits() >= scaled(MAX_RUNS) / 2)
}

/// The spool, and the master key that protects the blocks in it.
#[derive(Clone)]
pub(super) struct Sharing {
    pub(super) spool: Arc<dyn Spool>,
    pub(super) master: Arc<MasterKey>,
}

impl Source {
    /// Reads a range of a cache's object. Returns once the first block has arrived, and fails with
    /// `Changed` if the source has another version by then.
    pub(in crate::import) async fn read_shared(
        &self,
        version: &Version,
        range: Range<u64>,
    ) -> Result<ByteStream> {
        // The range of a part comes from a request of its own, which may have met a longer object.
        if range.end > version.size {
            return Err(TransferError::Changed);
        }
        let mut reader = Reader {
            object: SourceObject::new(self, version),
            began: (Instant::now(), range.start),
            started_chunk: range.start / CHUNK_BYTES,
            range,
            ready: stream::empty().boxed(),
        };
        let first = reader.next().await?;
        let later = stream::try_unfold(reader, |mut reader| async move {
            match reader.next().await {
                Ok(bytes) => Ok(bytes.map(|bytes| (bytes, reader))),
                Err(error) => Err(reader.object.body_error(error)),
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
    /// with them, one GET both finds the object and fetches their first run.
    pub(super) async fn find_and_prefetch(
        &self,
        key: &str,
        wanted: Range<u64>,
    ) -> Result<Option<Version>> {
        if let Some(run) = self.claim_first_run(key, wanted).await
            && let Some((version, body)) = self.find_by_get(key, run.bytes()).await?
        {
            let object = SourceObject::new(self, &version);
            tokio::spawn(async move { run.store(Arc::downgrade(&object), body).await });
            return Ok(Some(version));
        }
        self.find(key, None).await
    }

    async fn claim_first_run(&self, key: &str, wanted: Range<u64>) -> Option<Run> {
        let spool = &*self.sharing().filter(|_| wanted.start < MAX_OFFSET)?.spool;
        let (id, slot) = (
            spool_id(self.bucket, key.as_bytes(), ""),
            SLOTS.try_acquire(),
        );
        let blocks = blocks_in_chunk(&wanted);
        let mut run = Run {
            id,
            blocks: blocks.start..blocks.start,
            claims: Vec::new(),
            _slot: Some(slot.ok()?),
        };
        // The first block is claimed alone, so that a reader who comes too late claims nothing.
        run.extend(spool, blocks.start + 1).await;
        if run.blocks.is_empty() {
            return None;
        }
        run.extend(spool, blocks.end).await;
        Some(run)
    }

    /// Removes the blocks of a version from the spool, because some of them arrived damaged.
    pub(in crate::import) fn discard_blocks(&self, version: &Version) {
        if let Some(sharing) = self.sharing() {
            for id in places(self.bucket, version) {
                sharing.spool.discard(id, version.size);
            }
        }
    }

    fn sharing(&self) -> Option<&Sharing> {
        self.cache.as_ref()?.sharing.as_ref()
    }
}

/// One read of a range.
struct Reader {
    object: Arc<SourceObject>,
    /// When and at which offset it began.
    began: (Instant, u64),
    /// The bytes that are still to be returned.
    range: Range<u64>,
    /// The first of these bytes.
    ready: ByteStream,
    /// The last chunk that was read or fetched ahead.
    started_chunk: u64,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let (deadline, mut may_fetch) = (Instant::now() + BLOCK_TIMEOUT, true);
        while !self.range.is_empty() {
            if let Some(bytes) = self.ready.try_next().await.map_err(TransferError::Local)? {
                self.range.start += bytes.len() as u64;
                return Ok(Some(bytes));
            }
            let turn = Turn::Now { may_fetch };
            let found = self.object.look_up(blocks_in_chunk(&self.range), turn);
            self.ready = match found.await? {
                Found::Blocks(blocks) => {
                    self.fetch_ahead();
                    let mut at = self.range.start / BLOCK_LEN * BLOCK_LEN;
                    let Range { start, end } = self.range;
                    let cut = blocks.into_iter().map(move |block| {
                        let part =
                            start.saturating_sub(at) as usize..(end - at).min(BLOCK_LEN) as usize;
                        at += BLOCK_LEN;
                        Ok(block.slice(part))
                    });
                    stream::iter(cut).boxed()
                }
                // If this fetch fails too, a read without the spool shows the cause.
                Found::Started => {
                    may_fetch = false;
                    continue;
                }
                Found::Pending if Instant::now() < deadline => continue,
                Found::Pending | Found::Unshared => {
                    let end = self.range.end.min(self.range.start + UNSHARED_BYTES);
                    self.object.fetch(self.range.start..end).await?
                }
            };
        }
        Ok(None)
    }

    /// Starts the runs of the chunks that the reader will soon reach. If one fails, the reader later
    /// claims its blocks again.
    fn fetch_ahead(&mut self) {
        let (at, (began_at, began_offset)) = (self.range.start, self.began);
        let rate = (at - began_offset) / began_at.elapsed().as_secs().max(1);
        let end = at + rate.saturating_mul(AHEAD_SECONDS).min(MAX_AHEAD_BYTES);
        self.started_chunk = self.started_chunk.max(at / CHUNK_BYTES);
        while (self.started_chunk + 1) * CHUNK_BYTES < end.min(self.range.end)
            && let Some(slot) = spare_slot()
        {
            self.started_chunk += 1;
            let blocks = blocks_in_chunk(&(self.started_chunk * CHUNK_BYTES..self.range.end));
            let object = Arc::clone(&self.object);
            tokio::spawn(async move { drop(object.look_up(blocks, Turn::Ahead(slot)).await) });
        }
    }
}

/// Why blocks are looked up.
enum Turn {
    /// A reader needs the first block.
    Now { may_fetch: bool },
    /// A reader will need them soon.
    Ahead(Slot),
}

/// The result of a lookup for its first block.
enum Found {
    /// That block and perhaps some of the next, with their padding.
    Blocks(Vec<Bytes>),
    /// The lookup has started its run.
    Started,
    /// Another run is fetching it.
    Pending,
    /// It must be read without the spool.
    Unshared,
}

/// One version at the source. Its runs stop when their reader drops it.
struct SourceObject {
    source: Source,
    /// Whether the cache's worker reads, and not a client.
    is_copy: bool,
    version: Version,
    /// The spool, and the key for the blocks of this version.
    spool: Option<(Arc<dyn Spool>, BlockKey)>,
}

impl SourceObject {
    fn new(source: &Source, version: &Version) -> Arc<Self> {
        let facts = format!("{} {}\n", source.bucket.0, identity(version));
        let name = [facts.as_bytes(), &version.key[..]].concat();
        let sharing = source.sharing();
        Arc::new(Self {
            spool: sharing.map(|it| (Arc::clone(&it.spool), BlockKey::new(&it.master, &name))),
            is_copy: source.is_throttled,
            source: Source {
                is_throttled: false,
                ..source.clone()
            },
            version: version.clone(),
        })
    }

    /// Looks up the first of some `blocks` of one chunk, and starts a run if it gets a claim.
    async fn look_up(self: &Arc<Self>, blocks: Range<u64>, turn: Turn) -> Result<Found> {
        let Some((spool, key)) = &self.spool else {
            return Ok(Found::Unshared);
        };
        let (count, wait) = match turn {
            Turn::Now { .. } => (scaled(PIECE_BLOCKS), Wait::ForFirst),
            Turn::Ahead(_) => (1, Wait::No),
        };
        let extents = Vec::from_iter(blocks.clone().take(count).map(extent));
        for id in places(self.source.bucket, &self.version) {
            let Some((states, claim)) = spool.look_up(id, &extents, wait).await else {
                break;
            };
            let numbered = blocks.clone().zip(&states);
            let opened = Vec::from_iter(numbered.map_while(|(number, state)| match state {
                Spooled::Here(sealed) => key.open(number, sealed).map(Bytes::from),
                _ => None,
            }));
            let found = match states[0] {
                Spooled::Here(_) if opened.is_empty() => continue,
                Spooled::Here(_) => Found::Blocks(opened),
                Spooled::Claimed => Found::Started,
                Spooled::Pending => Found::Pending,
            };
            let Some(first) = states.iter().position(|it| *it == Spooled::Claimed) else {
                return Ok(found);
            };
            let start = blocks.start + first as u64;
            let claimed = start..start + claimed_count(&states[first..]);
            let slot = match turn {
                Turn::Ahead(slot) => Some(slot),
                Turn::Now { may_fetch: false } if first == 0 => break,
                // The link limits the number of copies.
                Turn::Now { .. } if self.is_copy || blocks.end - start == 1 => None,
                Turn::Now { .. } => match timeout(SLOT_TIMEOUT, SLOTS.acquire()).await {
                    Ok(slot) => slot.ok(),
                    Err(_) => break,
                },
            };
            let mut run = Run {
                id,
                blocks: claimed,
                claims: vec![claim],
                _slot: slot,
            };
            if run.blocks.end == blocks.start + states.len() as u64 {
                run.extend(&**spool, blocks.end).await;
            }
            let Range { start, end } = run.bytes();
            let body = self.fetch(start..end.min(self.version.size)).await?;
            tokio::spawn(run.store(Arc::downgrade(self), body));
            return Ok(found);
        }
        Ok(Found::Unshared)
    }

    async fn fetch(&self, range: Range<u64>) -> Result<ByteStream> {
        let (body, _) = self.source.read_with_kms(&self.version, range).await?;
        Ok(body.fuse().boxed())
    }

    fn body_error(&self, error: TransferError) -> S3Error {
        match error {
            TransferError::Changed if self.is_copy => S3Error::new(ErrorCode::PreconditionFailed),
            error if self.is_copy => unavailable(error.to_string()),
            TransferError::Changed => {
                unavailable("The cache's source has changed the object. Please retry.")
            }
            error => self.source.explain(error).into(),
        }
    }
}

/// Consecutive blocks that one GET fetches. Those that it does not store are free again after it.
struct Run {
    id: BlobId,
    blocks: Range<u64>,
    claims: Vec<Box<dyn Claim>>,
    _slot: Option<Slot>,
}

impl Run {
    /// Adds the following blocks before `end`, up to the first that it can't claim.
    async fn extend(&mut self, spool: &dyn Spool, end: u64) {
        let extents = Vec::from_iter((self.blocks.end..end).map(extent));
        if !extents.is_empty()
            && let Some((states, claim)) = spool.look_up(self.id, &extents, Wait::No).await
        {
            self.blocks.end += claimed_count(&states);
            self.claims.push(claim);
        }
    }

    const fn bytes(&self) -> Range<u64> {
        self.blocks.start * BLOCK_LEN..self.blocks.end * BLOCK_LEN
    }

    /// Stores the blocks of `body` as they arrive. Returns `None` if it stops early.
    async fn store(self, object: Weak<SourceObject>, mut body: ByteStream) -> Option<()> {
        let (mut number, mut buffer) = (self.blocks.start, BytesMut::new());
        while let Some(piece) = body.try_next().await.ok()? {
            let (object, mut sealed) = (object.upgrade()?, Vec::new());
            let (spool, key) = object.spool.as_ref()?;
            buffer.extend_from_slice(&piece);
            drop(piece);
            while let Some(left) = object.version.size.checked_sub(number * BLOCK_LEN)
                && let len @ 1.. = left.min(BLOCK_LEN) as usize
                && buffer.len() >= len
            {
                let block = key.seal(number, &buffer.split_to(len), BLOCK_LEN as usize);
                sealed.push((extent(number), Bytes::from(block)));
                number += 1;
            }
            if !sealed.is_empty() {
                spool.store(self.id, sealed).await?;
            }
        }
        Some(())
    }
}

/// Returns how many of the first blocks are claimed.
fn claimed_count(states: &[Spooled]) -> u64 {
    let claimed = states.iter().take_while(|it| **it == Spooled::Claimed);
    claimed.count() as u64
}

/// Returns the blocks of a range that are in the chunk of its first byte.
fn blocks_in_chunk(range: &Range<u64>) -> Range<u64> {
    let chunk_end = (range.start / CHUNK_BYTES + 1) * CHUNK_BLOCKS;
    range.start / BLOCK_LEN..range.end.div_ceil(BLOCK_LEN).min(chunk_end)
}

/// Returns the place of a sealed block. The blocks of one chunk of the object all begin in the same
/// chunk of the spool.
const fn extent(number: u64) -> Extent {
    Extent {
        offset: number / CHUNK_BLOCKS * CHUNK_BYTES + number % CHUNK_BLOCKS * SEALED_LEN,
        len: SEALED_LEN as u32,
    }
}

/// Returns what distinguishes the versions of a key. The date matters for a store without ETags.
fn identity(version: &Version) -> String {
    let seconds = version.last_modified_ms / 1000;
    format!("{} {seconds} {}", version.size, version.etag)
}

/// Returns the first and the second place of a version's blocks.
fn places(bucket: BucketId, version: &Version) -> [BlobId; 2] {
    ["", identity(version).as_str()].map(|it| spool_id(bucket, &version.key, it))
}

/// Returns the id under which the spool has the blocks of a key. `identity` is empty for their first
/// place. A collision is harmless, because the blocks of another object don't open.
fn spool_id(bucket: BucketId, key: &[u8], identity: &str) -> BlobId {
    let facts = format!("{} {identity}\n", bucket.0);
    BlobId::from_bytes(Md5::digest([facts.as_bytes(), key].concat()).into())
}
