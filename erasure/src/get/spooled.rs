//! Reads a *run* (consecutive stripes) of another region's blob through this region's block cache,
//! the [spool](holdfast_types::spool).
//!
//! A cached block is served from the spool. For a missing block, the first reader gets a *claim*:
//! it reads the block from the other region's drives and uploads it to the spool. The block is
//! *pending* for other readers, which wait for it. A run fetches its claimed blocks even while it
//! waits for others, so two readers can't deadlock. If the spool does not respond, the blocks are
//! read from their drives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use holdfast_types::spool::{Claim, Extent, Spool, Spooled, Wait};
use holdfast_types::{BlobLocation, Block};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::GetError;
use super::run_task::wanted;
use crate::blobs::Blobs;
use crate::get::reading::{ReadState, Unavailable};
use crate::get::run::{ResponseBegun, Run};

/// Interval at which a run polls for its pending blocks while earlier runs of its reader are
/// unfinished. Only the first run keeps a request open, so that a long read-ahead does not use one
/// connection per run.
const POLL: Duration = Duration::from_millis(500);

/// How long a run waits for another reader that keeps renewing its claim but delivers nothing. The
/// run then reads the blocks itself.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The state that the gets of one reader share.
#[derive(Default)]
pub(crate) struct SpoolReader {
    /// The state of the reader's newest run: `true` once it has queued its read requests, and
    /// closed once it has ended.
    last_run: Mutex<Option<watch::Receiver<bool>>>,
    hit_bytes: AtomicU64,
}

/// The spool of one get.
pub(crate) struct SpoolAccess {
    spool: Arc<dyn Spool>,
    reader: Arc<SpoolReader>,
}

impl Blobs {
    /// Returns a clone for one reader, whose gets share blocks from other regions with this
    /// region's other readers. Code that verifies stored bytes must not use it.
    #[must_use]
    pub fn through_spool(&self) -> Self {
        Self {
            spool_reader: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Returns how many of the `bytes` that this reader has read came from the other region and not
    /// from the spool. Each byte from the spool is subtracted only once across calls.
    pub fn without_spool_hits(&self, bytes: u64) -> u64 {
        let Some(reader) = &self.spool_reader else {
            return bytes;
        };
        let hits = reader.hit_bytes.load(Ordering::Relaxed).min(bytes);
        reader.hit_bytes.fetch_sub(hits, Ordering::Relaxed);
        bytes - hits
    }

    /// Tells the spool to free a blob's blocks, because this region is about to have its own copy.
    pub fn release_spooled(&self, source: &BlobLocation) {
        if let Some(spool) = self.shared.store.spool_for(&source.placement.region) {
            spool.release(source.blob, source.len);
        }
    }

    /// Returns the spool to use for a blob, if any. A blob whose region is offline is not served
    /// from the spool, because a response must not depend on what happens to be cached.
    pub(super) fn spooling(&self, location: &BlobLocation) -> Option<SpoolAccess> {
        let spool = self.shared.store.spool_for(&location.placement.region)?;
        let reader = Arc::clone(self.spool_reader.as_ref()?);
        self.is_reachable(location)
            .then_some(SpoolAccess { spool, reader })
    }
}

/// One run of a get that uses the spool.
pub(super) struct SpooledRun {
    reading: Arc<ReadState>,
    spool: Arc<dyn Spool>,
    reader: Arc<SpoolReader>,
    previous_run: Option<watch::Receiver<bool>>,
    is_queued: watch::Sender<bool>,
}

/// Indices of blocks within the run.
type BlockIndices = Vec<usize>;

enum Event {
    LookedUp(BlockIndices, Option<(Vec<Spooled>, Box<dyn Claim>)>),
    Fetched(Box<Fetch>, Result<Bytes, Unavailable>),
}

/// Blocks that are being read from their drives.
struct Fetch {
    run: Run,
    numbers: BlockIndices,
    blocks: Vec<(Extent, Bytes)>,
    claim: Option<Box<dyn Claim>>,
}

impl Fetch {
    async fn next(mut self: Box<Self>) -> Event {
        let block = self
            .run
            .next()
            .await
            .expect("one block for each that is wanted");
        Event::Fetched(self, block.map(|it| it.1))
    }
}

impl SpooledRun {
    /// Queues a run behind the reader's earlier runs. Returns `None` if the get has no spool.
    pub(super) fn of(reading: &Arc<ReadState>) -> Option<Self> {
        let SpoolAccess { spool, reader } = reading.spooling.as_ref()?;
        let (is_queued, receiver) = watch::channel(false);
        Some(Self {
            reading: Arc::clone(reading),
            spool: Arc::clone(spool),
            reader: Arc::clone(reader),
            previous_run: reader.last_run.lock().replace(receiver),
            is_queued,
        })
    }

    /// Passes each block to `take`, in order.
    pub(super) async fn read(
        self,
        parts: &[Block],
        begun: ResponseBegun,
        mut take: impl FnMut(&Block, Bytes) + Send,
    ) -> Result<(), GetError> {
        let all = Vec::from_iter(0..parts.len());
        let chunks = all.chunk_by(|a, b| extent(&parts[*a]).chunk() == extent(&parts[*b]).chunk());
        let first = join_all(chunks.map(|it| self.look_up(parts, it.to_vec(), Wait::No))).await;
        // Wait until the reader's previous run has queued its read requests. Requests to another
        // region are sent in the order of queueing, so earlier bytes must be queued first.
        if let Some(mut previous_run) = self.previous_run.clone() {
            let _late_or_ended = timeout(POLL, previous_run.wait_for(|is_queued| *is_queued))
                .await
                .is_ok();
        }
        let (mut blocks, mut delivered_count, began) = (vec![None; parts.len()], 0, Instant::now());
        let (mut first, mut events) = (
            first.into_iter(),
            FuturesUnordered::<BoxFuture<'_, Event>>::new(),
        );
        while delivered_count < parts.len() {
            let event = match first.next() {
                Some(event) => event,
                None => {
                    self.is_queued
                        .send_if_modified(|it| !std::mem::replace(it, true));
                    events.next().await.expect("a missing block has a request")
                }
            };
            match event {
                Event::LookedUp(numbers, None) => {
                    events.push(self.fetch(parts, numbers, begun, None))
                }
                Event::LookedUp(numbers, Some((states, claim))) => {
                    let (mut claimed, mut pending) = (Vec::new(), Vec::new());
                    for (number, states) in numbers.into_iter().zip(states) {
                        match states {
                            Spooled::Here(block) => {
                                self.reader
                                    .hit_bytes
                                    .fetch_add(block.len() as u64, Ordering::Relaxed);
                                blocks[number] = Some(block);
                            }
                            Spooled::Claimed => claimed.push(number),
                            Spooled::Pending => pending.push(number),
                        }
                    }
                    if !claimed.is_empty() {
                        events.push(self.fetch(parts, claimed, begun, Some(claim)));
                    }
                    if !pending.is_empty() {
                        events.push(self.await_claimant(parts, pending, began).boxed());
                    }
                }
                Event::Fetched(mut fetch, block) => {
                    let number = fetch.numbers[fetch.blocks.len()];
                    let block = block?.slice(..parts[number].data_len as usize);
                    fetch.blocks.push((extent(&parts[number]), block.clone()));
                    blocks[number] = Some(block);
                    if fetch.blocks.len() < fetch.numbers.len() {
                        events.push(fetch.next().boxed());
                    } else if let Some(claim) = fetch.claim {
                        claim.store(fetch.blocks);
                    }
                }
            }
            while let Some(block) = blocks.get_mut(delivered_count).and_then(Option::take) {
                take(&parts[delivered_count], block);
                delivered_count += 1;
            }
        }
        Ok(())
    }

    async fn look_up(&self, parts: &[Block], numbers: BlockIndices, wait: Wait) -> Event {
        let extents = Vec::from_iter(numbers.iter().map(|it| extent(&parts[*it])));
        let states = self
            .spool
            .look_up(self.reading.location.blob, &extents, wait)
            .await;
        Event::LookedUp(numbers, states)
    }

    async fn await_claimant(
        &self,
        parts: &[Block],
        numbers: BlockIndices,
        began: Instant,
    ) -> Event {
        if began.elapsed() >= WAIT_TIMEOUT {
            return Event::LookedUp(numbers, None);
        }
        let mut wait = Wait::ForFirst;
        if let Some(mut previous_run) = self.previous_run.clone()
            && timeout(POLL, previous_run.wait_for(|_| false))
                .await
                .is_err()
        {
            wait = Wait::No;
        }
        self.look_up(parts, numbers, wait).await
    }

    fn fetch(
        &self,
        parts: &[Block],
        numbers: BlockIndices,
        begun: ResponseBegun,
        claim: Option<Box<dyn Claim>>,
    ) -> BoxFuture<'static, Event> {
        let stripes = parts[numbers[0]].stripe..parts[numbers[numbers.len() - 1]].stripe + 1;
        let begun = if numbers[0] == 0 {
            begun
        } else {
            ResponseBegun::Yes
        };
        let run = Run::start(
            Arc::clone(&self.reading),
            stripes,
            numbers.iter().map(|it| wanted(&parts[*it])),
            begun,
        );
        let blocks = Vec::new();
        Box::new(Fetch {
            run,
            numbers,
            blocks,
            claim,
        })
        .next()
        .boxed()
    }
}

const fn extent(part: &Block) -> Extent {
    Extent {
        offset: part.blob_start,
        len: part.data_len,
    }
}
