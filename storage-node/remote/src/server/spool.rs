//! A node's part of its region's [spool](holdfast_types::spool), which caches blocks read from
//! other regions.
//!
//! A *chunk* is a fixed-size range of a blob. Each chunk is a sparse file in a drive's `staging/`
//! folder. The file is never synced, and is removed when the drive is next opened. The [`index`] is
//! in memory. The node verifies nothing: it passes the checksums from the uploading reader to the
//! other readers.
//!
//! The first reader that misses a block gets a *claim*: it must fetch the block from the other
//! region and upload it here. Until then the block is *pending* for other readers.

mod index;
pub(crate) mod local;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use holdfast_net::server::RequestBody;
use holdfast_types::spool::{CHUNK_BYTES, Extent, Wait};
use holdfast_types::{BlobId, Buffer, Drive, DriveState, Layout};
use http::Response;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use self::index::{BlockState, Checksum, Index};
use super::response_body::ResponseBody;
use crate::frame::{CHECKSUM_LEN, Frames};
use crate::message::{Failure, SpoolUsage};
use crate::spool::{CACHED, CLAIMED, Lookup, MAX_LOOKUP_WAIT, PENDING, Renewal};

/// Maximum concurrent file operations. A hung drive can block at most this many threads.
const THREADS: usize = 32;
const FILE_DEADLINE: Duration = Duration::from_secs(2);

/// The longest list of blocks in an upload, as JSON.
const MAX_LIST_BYTES: usize = 1 << 20;

/// The spooled blocks of one node.
pub(super) struct Spool {
    index: Mutex<Index>,
    /// Wakes the lookups that wait for a pending block.
    changed: Notify,
    threads: Arc<Semaphore>,
    hit_bytes: AtomicU64,
    miss_bytes: AtomicU64,
}

impl Spool {
    pub(super) fn new() -> Self {
        Self {
            index: Mutex::new(Index::new(rand::random())),
            changed: Notify::new(),
            threads: Arc::new(Semaphore::new(THREADS)),
            hit_bytes: AtomicU64::new(0),
            miss_bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn usage(&self) -> SpoolUsage {
        let (bytes, limit_bytes) = self.index.lock().bytes_and_limit();
        SpoolUsage {
            bytes,
            limit_bytes,
            hit_bytes: self.hit_bytes.load(Ordering::Relaxed),
            miss_bytes: self.miss_bytes.load(Ordering::Relaxed),
        }
    }

    /// Counts hits and misses. A pending block is counted by the later lookup that gets or claims
    /// it.
    fn count(&self, blocks: &[Extent], states: &[u8]) {
        for (block, state) in blocks.iter().zip(states) {
            let counter = match *state {
                CACHED => &self.hit_bytes,
                CLAIMED => &self.miss_bytes,
                _ => continue,
            };
            counter.fetch_add(block.len.into(), Ordering::Relaxed);
        }
    }

    /// Adjusts the size limit to the drives' space, and removes expired chunks. Should be called
    /// every second.
    pub(super) fn maintain(&self, drives: &[Drive]) {
        self.index.lock().maintain(drives, Instant::now());
        self.remove_files();
    }

    fn remove_files(&self) {
        let Ok(thread) = Arc::clone(&self.threads).try_acquire_owned() else {
            return;
        };
        let files = self.index.lock().take_unused_files();
        if !files.is_empty() {
            tokio::task::spawn_blocking(move || {
                let _until_done = thread;
                for file in files {
                    let _ignored = std::fs::remove_file(file);
                }
            });
        }
    }

    pub(super) fn renew(&self, renewal: &Renewal) {
        self.index.lock().renew(renewal, Instant::now());
        self.changed.notify_waiters();
    }

    pub(super) async fn look_up(
        &self,
        blob: BlobId,
        lookup: Lookup,
    ) -> Result<Response<ResponseBody>, Failure> {
        let (states, pieces) = self.find(blob, lookup).await?;
        Ok(Response::new(
            std::iter::once(states).chain(pieces).collect(),
        ))
    }

    /// Returns one state byte for each block, and each cached block preceded by its checksum.
    async fn find(&self, blob: BlobId, lookup: Lookup) -> Result<(Bytes, Vec<Bytes>), Failure> {
        validate_extents(&lookup.blocks)?;
        let deadline = Instant::now()
            + if lookup.wait == Wait::ForFirst {
                MAX_LOOKUP_WAIT
            } else {
                Duration::ZERO
            };
        loop {
            let changed = self.changed.notified();
            let claim_expiry = self.index.lock().claimed_until(blob, lookup.blocks[0]);
            match claim_expiry
                .map(|it| it.min(deadline))
                .filter(|it| *it > Instant::now())
            {
                Some(claim_expiry) => drop(timeout_at(claim_expiry, changed).await),
                None => break,
            }
        }
        let looked_up = self.index.lock().look_up(blob, &lookup, Instant::now());
        let (file, block_states) =
            looked_up.ok_or_else(|| unavailable("no drive has space for the spool"))?;
        let stored =
            lookup
                .blocks
                .iter()
                .zip(&block_states)
                .filter_map(|(extent, block_states)| match block_states {
                    BlockState::Stored(checksum) => Some((*extent, *checksum)),
                    BlockState::Claimed | BlockState::Pending => None,
                });
        let (stored, mut pieces, mut is_read) = (Vec::from_iter(stored), Vec::new(), true);
        if !stored.is_empty() {
            let path = file.clone();
            match self.on_thread(move || read(&path, &stored)).await? {
                Ok(read) => pieces = read,
                // The chunk was evicted meanwhile, or is damaged. The reader retries.
                Err(_) => {
                    self.index.lock().forget(blob, lookup.blocks[0], &file);
                    is_read = false;
                }
            }
        }
        let states = block_states.iter().map(|block_states| match block_states {
            BlockState::Stored(_) if is_read => CACHED,
            BlockState::Claimed => CLAIMED,
            BlockState::Stored(_) | BlockState::Pending => PENDING,
        });
        let states = Bytes::from_iter(states);
        self.count(&lookup.blocks, &states);
        Ok((states, pieces))
    }

    /// Stores uploaded blocks. The body has the length of a [`Lookup`], the lookup as JSON, and
    /// then each block preceded by its checksum.
    pub(super) async fn store(
        &self,
        blob: BlobId,
        body: RequestBody,
    ) -> Result<Response<ResponseBody>, Failure> {
        let mut frames = Frames::new(body);
        let list_len = frames.take(4).await.map_err(Failure::invalid)?.get_u32_le() as usize;
        let list = frames
            .take(list_len.min(MAX_LIST_BYTES))
            .await
            .map_err(Failure::invalid)?;
        let upload: Lookup = serde_json::from_slice(&list).map_err(Failure::invalid)?;
        validate_extents(&upload.blocks)?;
        let (mut stored, mut blocks) = (Vec::new(), Vec::new());
        for extent in upload.blocks {
            let mut checksum = Checksum::default();
            frames
                .take(CHECKSUM_LEN)
                .await
                .map_err(Failure::invalid)?
                .copy_to_slice(&mut checksum);
            stored.push((extent, checksum));
            blocks.push((
                extent,
                frames
                    .take(extent.len as usize)
                    .await
                    .map_err(Failure::invalid)?,
            ));
        }
        let written = self.put(blob, upload.claim, stored, blocks).await;
        written.map(|()| ResponseBody::done())
    }

    /// Writes `blocks`, of which `stored` has the checksums, and ends their claim.
    async fn put(
        &self,
        blob: BlobId,
        claim: u64,
        stored: Vec<(Extent, Checksum)>,
        blocks: Vec<(Extent, Bytes)>,
    ) -> Result<(), Failure> {
        let file = self.index.lock().file_of(blob, stored[0].0, Instant::now());
        let file = file.ok_or_else(|| unavailable("no drive has space for the spool"))?;
        let path = file.clone();
        let written = self.on_thread(move || write(&path, &blocks)).await;
        let written = written.and_then(|it| it.map_err(unavailable));
        match written {
            Ok(()) => self.index.lock().record(blob, claim, &stored, &file),
            Err(_) => self.index.lock().forget(blob, stored[0].0, &file),
        }
        self.changed.notify_waiters();
        self.remove_files();
        written
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let run = async {
            let thread = Arc::clone(&self.threads).acquire_owned().await.ok()?;
            let work = move || (work(), thread).0;
            tokio::task::spawn_blocking(work).await.ok()
        };
        let done = timeout(FILE_DEADLINE, run).await.ok().flatten();
        done.ok_or_else(|| unavailable("a drive of the spool does not respond"))
    }
}

/// Checks that a request names non-overlapping blocks of one chunk, in order.
fn validate_extents(blocks: &[Extent]) -> Result<(), Failure> {
    let is_block = |it: &Extent| {
        (1..=Layout::MAX_BLOCK_LEN).contains(&it.len) && it.chunk() == blocks[0].chunk()
    };
    let is_ordered =
        |pair: &[Extent]| pair[0].offset.saturating_add(pair[0].len.into()) <= pair[1].offset;
    match !blocks.is_empty() && blocks.iter().all(is_block) && blocks.windows(2).all(is_ordered) {
        true => Ok(()),
        false => Err(Failure::invalid(
            "the blocks must be of one chunk, and in order",
        )),
    }
}

fn unavailable(reason: impl ToString) -> Failure {
    Failure::Unavailable {
        state: DriveState::ReadOnly,
        reason: reason.to_string(),
    }
}

/// Reads the blocks, and returns each preceded by its checksum.
fn read(path: &Path, blocks: &[(Extent, Checksum)]) -> io::Result<Vec<Bytes>> {
    let (file, mut pieces) = (File::open(path)?, Vec::new());
    for (extent, checksum) in blocks {
        let mut block = Buffer::new(extent.len as usize);
        file.read_exact_at(&mut block, extent.offset % CHUNK_BYTES)?;
        pieces.extend([Bytes::copy_from_slice(checksum), block.freeze()]);
    }
    Ok(pieces)
}

fn write(path: &Path, blocks: &[(Extent, Bytes)]) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    let write =
        |(extent, block): &(Extent, Bytes)| file.write_all_at(block, extent.offset % CHUNK_BYTES);
    blocks.iter().try_for_each(write)
}
