//! Small fragments, stored as records in the drive's log.
//!
//! The log thread appends the records to shared *segment* files. This module passes writes and
//! deletes to that thread, and reads records directly.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{Deleted, FragmentHeader, FragmentId, FragmentWriter, StoreError};
use tokio::sync::{mpsc, oneshot};

use super::blocks::{Source, check_block};
use super::index::{FileChange, Packed, Reservation};
use super::lanes::Held;
use super::log::{Job, PutJob};
use super::{Core, SEGMENTS};
use crate::checksum::{self, BlockChecksum};
use crate::disk::{Cache, DiskFile, PAGE};
use crate::failure::{Context, Op};
use crate::format::segment::{self, Body, MAX_RECORD_HEAD, Record, put_head_len};

/// Maximum number of index lookups for a record that compaction moves concurrently.
const MAX_LOOKUPS: usize = 8;

/// Collects a small fragment in memory and passes it to the log at the commit.
pub(super) struct SmallWriter {
    core: Arc<Core>,
    log: mpsc::Sender<Job>,
    checksum: BlockChecksum,
    put: PutJob,
}

impl SmallWriter {
    pub(super) fn new(
        core: Arc<Core>,
        log: mpsc::Sender<Job>,
        header: FragmentHeader,
        reservation: Reservation,
        held: Held,
    ) -> Self {
        let blocks = Vec::with_capacity(header.blocks() as usize);
        Self {
            core,
            log,
            checksum: BlockChecksum::new(&header.id),
            put: PutJob {
                table: Vec::with_capacity(header.blocks() as usize),
                header,
                blocks,
                reservation,
                _held: held,
            },
        }
    }
}

#[boxed]
impl FragmentWriter for SmallWriter {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        let number = self.put.blocks.len() as u64;
        check_block(&self.put.header, number, &block)?;
        // Compute the checksum now, while the block is still in the CPU cache.
        self.put.table.push(self.checksum.of(number, &block));
        self.put.blocks.push(block);
        Ok(())
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        let Self { core, log, put, .. } = *self;
        if put.blocks.len() as u64 != put.header.blocks() {
            return Err(StoreError::Contract(
                "commit before all blocks were written",
            ));
        }
        submit(&core, &log, |done| Job::Put(put, done)).await
    }
}

/// Sends a job to the log thread and waits for the result, unless the drive becomes unresponsive.
async fn submit<T>(
    core: &Core,
    log: &mpsc::Sender<Job>,
    job: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> Job,
) -> Result<T, StoreError> {
    let (done, result) = oneshot::channel();
    let sent = core
        .health
        .cancel_if_unresponsive(log.send(job(done)))
        .await?;
    sent.map_err(|_| core.health.thread_exited_error())?;
    let result = core.health.cancel_if_unresponsive(result).await?;
    result.unwrap_or_else(|_| Err(core.health.thread_exited_error()))
}

pub(super) async fn delete(
    core: &Core,
    log: mpsc::Sender<Job>,
    id: &FragmentId,
) -> Result<Deleted, StoreError> {
    submit(core, &log, |done| Job::Delete(id.clone(), done)).await
}

/// Begins the creation or removal of a fragment's file, with an intent record in the log if the
/// index needs one.
pub(super) async fn begin_file_change(
    core: &Core,
    log: &mpsc::Sender<Job>,
    id: &FragmentId,
) -> (FileChange, Result<(), StoreError>) {
    let change = core.index.begin_change(id);
    // Also write the intent record (a note) when the index is due for a checkpoint. Only the log
    // thread writes checkpoints, and on a drive without small fragments no other job would wake it.
    let logged = match change.needs_note || core.index.recent_len() >= core.config.index_changes {
        true => submit(core, log, |done| Job::Note(id.clone(), done)).await,
        false => Ok(()),
    };
    (change, logged)
}

/// A record up to this size is read in one call with its header. Like a prefetch, that takes one
/// seek, but it costs less CPU time.
const SHORT_RECORD_BYTES: usize = 2 * PAGE;

/// An opened segment and the record in it.
struct OpenRecord {
    file: Arc<dyn DiskFile>,
    path: String,
    packed: Packed,
}

/// Opens the segment that holds `id`. Retries with the new location if compaction moved the record
/// and removed the segment after the lookup.
fn open(core: &Core, id: &FragmentId, mut packed: Packed) -> Result<OpenRecord, StoreError> {
    for _ in 0..MAX_LOOKUPS {
        let path = format!("{SEGMENTS}/{}", segment::file_name(packed.at.segment));
        match core.tree.volume.open(&path) {
            Ok(file) => return Ok(OpenRecord { file, path, packed }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                packed = core.packed(id)?.ok_or_else(|| core.not_found(id))?;
            }
            Err(error) => {
                return Err(core.fail(crate::failure::Failure {
                    op: Op::Open,
                    path,
                    source: error,
                }));
            }
        }
    }
    core.check_in_place()?;
    core.health.record_damage(id);
    Err(core.not_found(id))
}

/// Reads and verifies a record's header, which has at most `head_len` bytes.
fn read_head(
    core: &Core,
    id: &FragmentId,
    opened: &OpenRecord,
    head_len: usize,
) -> Result<Record, StoreError> {
    let len = head_len.min(opened.packed.len as usize);
    let mut head = vec![0; len];
    let count = opened
        .file
        .read_at(&mut head, opened.packed.at.offset)
        .during(Op::Read, &opened.path)
        .map_err(|failure| core.fail(failure))?;
    segment::decode_record(&head[..count], opened.packed.at, None)
        .ok_or_else(|| core.corrupt(id, "its record in the segment is damaged"))
}

/// Prefetches a record's header and its blocks before `end` together, so that they take one seek.
fn prefetch(opened: &OpenRecord, header: &FragmentHeader, end: u64) {
    let start = opened.packed.at.offset;
    let bytes_after_end = (header.len()).saturating_sub(end * u64::from(header.layout.block_len()));
    let end = start + u64::from(opened.packed.len).saturating_sub(bytes_after_end);
    opened.file.prefetch(start..end);
}

pub(super) fn read(
    core: &Core,
    header: &FragmentHeader,
    packed: Packed,
    first: u64,
    count: u64,
    cache: Cache,
) -> Result<Vec<Option<Bytes>>, StoreError> {
    let opened = open(core, &header.id, packed)?;
    let cache = match segment::is_long(header.len()) {
        true => cache,
        false => Cache::Use,
    };
    let mut head_len = put_head_len(header.blocks());
    if opened.packed.len as usize <= SHORT_RECORD_BYTES {
        head_len = SHORT_RECORD_BYTES;
    } else if cache == Cache::Use {
        prefetch(&opened, header, first + count);
    }
    let record = read_head(core, &header.id, &opened, head_len)?;
    let Body::Put {
        header: found,
        table,
    } = &record.body
    else {
        return Err(core.corrupt(&header.id, "its record in the segment is a tombstone"));
    };
    if !checksum::is_same(found, header) {
        return Err(core.header_mismatch(&header.id, "record", found));
    }
    let Some(table) = table.get(first as usize..(first + count) as usize) else {
        return Err(StoreError::Contract(
            "the requested blocks are outside the fragment",
        ));
    };
    let source = Source {
        file: &*opened.file,
        path: &opened.path,
        data_at: record.payload_at(),
        header: found,
        cache,
    };
    let blocks = source.read_unverified(core, first, table.len());
    let mut blocks = blocks.map_err(|failure| failure.into_store_error(core.id))?;
    // Deleting a long record frees its pages, which then read as zeros. Do not report that as
    // corruption.
    if segment::is_long(found.len()) {
        let current = core.packed(&header.id)?;
        let current = current.ok_or_else(|| core.not_found(&header.id))?;
        if current.at != opened.packed.at {
            return read(core, header, current, first, count, cache);
        }
    }
    source.verify(core, first, table, &mut blocks);
    Ok(blocks)
}

pub(super) fn stat(
    core: &Core,
    id: &FragmentId,
    packed: Packed,
) -> Result<FragmentHeader, StoreError> {
    let record = read_head(core, id, &open(core, id, packed)?, MAX_RECORD_HEAD)?;
    match record.body {
        Body::Put { header, .. } if header.id == *id || mutant::active(Mutant::SkipIdentity) => {
            Ok(header)
        }
        Body::Put { header, .. } => Err(core.header_mismatch(id, "record", &header)),
        Body::Tombstone(_) | Body::Note(_) => {
            Err(core.corrupt(id, "its record in the segment is a tombstone"))
        }
    }
}
