//! Writes a large fragment to a *staged* (temporary) file, which the commit syncs and renames into
//! place. While one batch of blocks goes to the disk, the caller collects the next.
//!
//! Batches bypass the page cache, which saves CPU time. But on a hard disk with several writers,
//! each direct write would cost a seek. There the page cache collects the batches, and writes
//! several at once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{FragmentHeader, FragmentWriter, StoreError};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::batch::{Batch, WRITE_BEHIND};
use super::{ensure_folder, folder};
use crate::checksum::BlockChecksum;
use crate::disk::Cache;
use crate::drive::Core;
use crate::drive::blocks::check_block;
use crate::drive::index::{FileChange, Reservation};
use crate::drive::lanes::{self, Held, Lanes, on_thread};
use crate::drive::log::Job;
use crate::drive::small::begin_file_change;
use crate::format::fragment_file::{self, Geometry};
use crate::staged::{PublishError, StagedFile};

/// The file of a fragment with at most this many blocks is created only at the commit, which saves
/// a thread handoff. If that fails, a put can still retry on another drive. For a longer fragment,
/// the put must learn of a drive failure early.
const SHORT_BLOCKS: u64 = 2;

/// Space is preallocated in steps of this size. Direct writes get no delayed allocation, so files
/// that are written concurrently would otherwise interleave on the disk batch by batch.
const PREALLOCATED_BYTES: u64 = 8 << 20;

/// On a hard disk, write-back starts whenever this many bytes are cached. Otherwise the disk would
/// idle until the commit.
const WRITE_BACK_BYTES: u64 = 4 << 20;

/// The `FragmentWriter` for a fragment that gets its own file.
pub(in crate::drive) struct LargeWriter {
    core: Arc<Core>,
    lanes: Lanes,
    log: mpsc::Sender<Job>,
    header: FragmentHeader,
    checksum: BlockChecksum,
    /// The checksums of all blocks received so far.
    table: Vec<u64>,
    batch: Batch,
    stage: Stage,
    _held: Held,
}

enum Stage {
    Ready(Box<StagedFragment>),
    Writing(JoinHandle<Result<Box<StagedFragment>, StoreError>>),
    Failed,
}

/// The staged file and its write state. It moves to the writing thread and back for each batch.
struct StagedFragment {
    staged: Option<StagedFile>,
    header: FragmentHeader,
    written_blocks: u64,
    allocated_to: u64,
    /// On a hard disk, the offset of the cached bytes that await write-back. Once it is set, all
    /// writes are cached.
    cached_from: Option<u64>,
    _reservation: Reservation,
}

impl StagedFragment {
    /// Creates the staged file. The caller must hold the guard from `Core::enter`.
    fn create_file(&self, core: &Core) -> Result<StagedFile, StoreError> {
        core.check_space(self.header.len())?;
        StagedFile::create(&core.tree, &self.header.id.to_string())
            .map_err(|failure| core.fail(failure))
    }

    fn file(&mut self, core: &Core) -> Result<&StagedFile, StoreError> {
        let staged = match self.staged.take() {
            Some(staged) => staged,
            None => core.enter().and_then(|_gate| self.create_file(core))?,
        };
        Ok(self.staged.insert(staged))
    }

    /// Chooses the cache mode for a write at `start`. `wanted` is the mode to use on flash.
    fn choose_cache(&mut self, core: &Core, start: u64, wanted: Cache) -> Cache {
        let has_other_writers = core.large_writers.load(Ordering::Relaxed) > 1;
        if self.cached_from.is_none() && has_other_writers && core.is_hard_disk() {
            self.cached_from = Some(start);
        }
        match self.cached_from {
            Some(_) => Cache::Use,
            None => core.effective_cache(wanted),
        }
    }

    fn write(&mut self, core: &Core, batch: &Batch) -> Result<(), StoreError> {
        let geometry = Geometry::of(&self.header);
        let start = geometry.block_at(self.written_blocks);
        self.written_blocks += batch.blocks().len() as u64;
        let end = geometry.block_at(self.written_blocks);
        let cache = self.choose_cache(core, start, batch.cache());
        let write_back_from = (self.cached_from).filter(|from| end - from >= WRITE_BACK_BYTES);
        if (cache == Cache::Bypass || write_back_from.is_some()) && end > self.allocated_to {
            let from = write_back_from.unwrap_or(start);
            let range = self.allocated_to..geometry.file_len().min(from + PREALLOCATED_BYTES);
            self.allocated_to = range.end;
            self.file(core)?.preallocate(range);
        }
        let written = self.file(core)?.write_pieces(batch.blocks(), start, cache);
        written.map_err(|failure| core.fail(failure))?;
        if let Some(from) = write_back_from {
            self.file(core)?.write_back(from..end);
            self.cached_from = Some(end);
        }
        Ok(())
    }

    /// Writes the last blocks and the header, in one call if they are the whole file. The caller
    /// must hold the guard from `Core::enter`.
    fn finish(&mut self, core: &Core, head: Bytes, last: &Batch) -> Result<StagedFile, StoreError> {
        let staged = self
            .staged
            .take()
            .map_or_else(|| self.create_file(core), Ok)?;
        let cache = self.choose_cache(core, 0, Cache::Bypass);
        let write = |pieces: &[Bytes], at| {
            let written = staged.write_pieces(pieces, at, cache);
            written.map_err(|failure| core.fail(failure))
        };
        let mut head_pieces = vec![head];
        match self.written_blocks {
            0 => head_pieces.extend_from_slice(last.blocks()),
            first => write(last.blocks(), Geometry::of(&self.header).block_at(first))?,
        }
        write(&head_pieces, 0)?;
        if self.cached_from.is_some() {
            // Allocating the exact length places the file right after the previous one. Delayed
            // allocation would leave a gap, which costs a seek.
            let len = Geometry::of(&self.header).file_len();
            if self.allocated_to < len {
                staged.preallocate(self.allocated_to..len);
            }
            staged.write_back(0..len);
        }
        Ok(staged)
    }
}

impl LargeWriter {
    pub(in crate::drive) async fn create(
        core: Arc<Core>,
        lanes: Lanes,
        log: mpsc::Sender<Job>,
        header: FragmentHeader,
        reservation: Reservation,
        held: Held,
    ) -> Result<Self, StoreError> {
        let mut fragment = Box::new(StagedFragment {
            staged: None,
            header: header.clone(),
            written_blocks: 0,
            allocated_to: 0,
            cached_from: None,
            _reservation: reservation,
        });
        if header.blocks() > SHORT_BLOCKS {
            let thread_core = Arc::clone(&core);
            let begin = move || {
                fragment.file(&thread_core)?;
                Ok(fragment)
            };
            fragment = on_thread(&core.health, &lanes.writes, begin).await?;
        }
        core.large_writers.fetch_add(1, Ordering::Relaxed);
        Ok(Self {
            core,
            lanes,
            log,
            checksum: BlockChecksum::new(&header.id),
            table: Vec::with_capacity(header.blocks() as usize),
            header,
            batch: WRITE_BEHIND.batch(),
            stage: Stage::Ready(fragment),
            _held: held,
        })
    }

    fn take_batch(&mut self) -> Batch {
        std::mem::replace(&mut self.batch, WRITE_BEHIND.batch())
    }

    /// Waits for the batch that is being written. Cancel-safe: the stage is unchanged if the future
    /// is dropped.
    async fn await_batch(&mut self) -> Result<Box<StagedFragment>, StoreError> {
        if let Stage::Writing(job) = &mut self.stage {
            let done = self.core.health.cancel_if_unresponsive(job).await?;
            let done = done.unwrap_or_else(|_| Err(self.core.health.thread_exited_error()));
            self.stage = match done {
                Ok(fragment) => Stage::Ready(fragment),
                Err(error) => {
                    self.stage = Stage::Failed;
                    return Err(error);
                }
            };
        }
        match std::mem::replace(&mut self.stage, Stage::Failed) {
            Stage::Ready(fragment) => Ok(fragment),
            _ => Err(StoreError::Contract("a writer that failed was used again")),
        }
    }
}

#[boxed]
impl FragmentWriter for LargeWriter {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        let number = self.table.len() as u64;
        check_block(&self.header, number, &block)?;
        // Compute the checksum now, while the block is still in the CPU cache.
        self.table.push(self.checksum.of(number, &block));
        self.batch.push(block);
        if !self.batch.is_full() || number + 1 == self.header.blocks() {
            return Ok(());
        }
        let permit = lanes::enter(&self.core.health, &self.lanes.writes).await?;
        let mut fragment = self.await_batch().await?;
        let core = Arc::clone(&self.core);
        let batch = self.take_batch();
        self.stage = Stage::Writing(tokio::task::spawn_blocking(move || {
            let _permit = permit;
            fragment.write(&core, &batch).map(|()| fragment)
        }));
        Ok(())
    }

    async fn commit(mut self: Box<Self>) -> Result<(), StoreError> {
        if self.table.len() as u64 != self.header.blocks() {
            return Err(StoreError::Contract(
                "commit before all blocks were written",
            ));
        }
        let (change, logged) = begin_file_change(&self.core, &self.log, &self.header.id).await;
        let permit = lanes::enter(&self.core.health, &self.lanes.writes).await?;
        let fragment = self.await_batch().await?;
        let core = Arc::clone(&self.core);
        let head = fragment_file::encode(&self.header, &self.table);
        let batch = self.take_batch();
        let (acknowledge, acknowledged) = oneshot::channel();
        // From here on, the commit completes or cleans up even if the caller is cancelled.
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let mut acknowledge = Some(acknowledge);
            let (head, acknowledge_slot) = (head.into(), &mut acknowledge);
            let done = logged.and_then(move |()| {
                publish(&core, *fragment, change, head, &batch, acknowledge_slot)
            });
            if let Some(acknowledge) = acknowledge {
                // The caller may have been cancelled.
                let _ = acknowledge.send(done);
            }
        });
        let result = self
            .core
            .health
            .cancel_if_unresponsive(acknowledged)
            .await?;
        result.unwrap_or_else(|_| Err(self.core.health.thread_exited_error()))
    }
}

impl Drop for LargeWriter {
    fn drop(&mut self) {
        self.core.large_writers.fetch_sub(1, Ordering::Relaxed);
        // Removing a long file is slow and may hang, so it runs on a blocking thread.
        match std::mem::replace(&mut self.stage, Stage::Failed) {
            Stage::Ready(fragment) => lanes::drop_on_thread(&self.lanes.writes, fragment),
            // If the job has finished, dropping its handle also removes the staged file.
            Stage::Writing(job) => lanes::drop_on_thread(&self.lanes.writes, job),
            Stage::Failed => {}
        }
    }
}

type Acknowledge = Option<oneshot::Sender<Result<(), StoreError>>>;

fn publish(
    core: &Core,
    mut fragment: StagedFragment,
    change: FileChange,
    head: Bytes,
    last: &Batch,
    acknowledge: &mut Acknowledge,
) -> Result<(), StoreError> {
    let _gate = core.enter()?;
    core.health.check_writable()?;
    let folder = folder(&fragment.header.id);
    ensure_folder(core, &folder).map_err(|failure| core.fail(failure))?;
    let staged = fragment.finish(core, head, last)?;
    if mutant::active(Mutant::AckBeforeFsync)
        && let Some(acknowledge) = acknowledge.take()
    {
        let _ = acknowledge.send(Ok(()));
    }
    let header = &fragment.header;
    match staged.publish(&folder, &header.id.to_string()) {
        Ok(_) => {
            change.finish(true);
            core.counters.commits.one();
            Ok(())
        }
        Err(PublishError::Exists) => Err(core.exists(&header.id)),
        Err(PublishError::Failed(failure)) => {
            change.abandon();
            Err(core.fail(failure))
        }
    }
}
