//! Large fragments, each stored in its own file.
//!
//! The file has a header page, a table of block checksums, and the blocks. This module reads and
//! deletes such files, and `writer` creates them.

mod batch;
mod writer;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{Deleted, FragmentHeader, FragmentId, StoreError};

pub(super) use self::writer::LargeWriter;
use super::blocks::Source;
use super::index::{FileChange, Slot};
use super::{Core, FRAGMENTS};
use crate::checksum;
use crate::disk::{Cache, DiskFile};
use crate::failure::{Context, Failure, Op};
use crate::format::fragment_file::{self, ENTRY_LEN, Geometry, HEAD_LEN};
use crate::format::u64_at;

/// Minimum length of a read that uses direct I/O. Shorter reads come from slow clients or range
/// requests, and benefit from the kernel's read-ahead.
const MIN_DIRECT_READ_BYTES: u64 = 256 << 10;

/// Returns the folder of a fragment's file, chosen by the last byte of the blob id, which is
/// random. The first bytes are a timestamp, and would put all new files into one folder.
pub(super) fn folder(id: &FragmentId) -> String {
    format!("{FRAGMENTS}/{:02x}", id.blob.as_bytes()[15])
}

/// Creates the folder of a new file. On a hard disk, creates all 256 folders at once, because a
/// separate sync for each would slow the drive's first uploads.
fn ensure_folder(core: &Core, folder: &str) -> Result<(), Failure> {
    let names = (0..=u8::MAX).map(|byte| format!("{byte:02x}"));
    match core.is_hard_disk() {
        true => core.tree.ensure_folders(folder, FRAGMENTS, names),
        false => core.tree.ensure_folder(folder),
    }
}

pub(super) fn path(id: &FragmentId) -> String {
    format!("{}/{id}", folder(id))
}

/// Opens a fragment's file. If the file is missing, checks whether the whole drive has disappeared.
fn open(core: &Core, id: &FragmentId, path: &str) -> Result<Arc<dyn DiskFile>, StoreError> {
    core.tree
        .volume
        .open(path)
        .during(Op::Open, path)
        .map_err(|failure| {
            if failure.kind() != io::ErrorKind::NotFound {
                return core.fail(failure);
            }
            match core.check_in_place() {
                Ok(()) => {
                    unindex_if_missing(core, id, path);
                    core.not_found(id)
                }
                Err(unavailable) => unavailable,
            }
        })
}

/// Removes a fragment from the index if its file is missing, so that it is no longer listed and can
/// be written again. No write can start while the index has the fragment, and no delete can run
/// while the removal lock is held. A missing file was therefore removed by another program.
pub(super) fn unindex_if_missing(core: &Core, id: &FragmentId, path: &str) {
    let _removal_lock = core.lock_removal(id);
    let is_missing = matches!(core.slot(id), Ok(Some(Slot::File)))
        && core
            .tree
            .volume
            .open(path)
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        && core.check_in_place().is_ok();
    if is_missing {
        tracing::warn!(drive = %core.id, fragment = %id, "the fragment's file disappeared");
        core.index.set_file(id.clone(), false);
        core.health.record_damage(id);
    }
}

/// Returns a fragment's location. Adds a file that the saved index lacks, such as one that an
/// operator restored.
pub(super) fn find(core: &Core, id: &FragmentId) -> Result<Option<Slot>, StoreError> {
    let slot = core.slot(id)?;
    if slot.is_some() || !core.index.has_runs() {
        return Ok(slot);
    }
    adopt(core, id)
}

/// Adds a fragment to the index if its file exists but is not indexed. Returns its index entry
/// (slot).
pub(super) fn adopt(core: &Core, id: &FragmentId) -> Result<Option<Slot>, StoreError> {
    let exists = || core.tree.volume.open(&path(id)).is_ok();
    if !exists() {
        return Ok(None);
    }
    // The lock and the reservation together prevent concurrent removal and creation of the file.
    let _removal_lock = core.lock_removal(id);
    let reservation = core.index.reserve(id);
    if reservation.is_some() && !core.index.is_changing(id) && core.slot(id)?.is_none() && exists()
    {
        tracing::warn!(drive = %core.id, fragment = %id, "found a fragment file that was not in the index");
        core.index.set_file(id.clone(), true);
    }
    core.slot(id)
}

/// Evicts the fragment from the page cache, so that it is next read from the device.
pub(super) fn evict_cache(core: &Core, id: &FragmentId) {
    // If the open fails, the following read reports the error.
    if let Ok(file) = core.tree.volume.open(&path(id)) {
        file.evict_cache();
    }
}

/// Reads the header page and the first page of the checksum table in one call.
fn read_head(
    core: &Core,
    id: &FragmentId,
    file: &dyn DiskFile,
    path: &str,
) -> Result<(FragmentHeader, Geometry, Vec<u8>), StoreError> {
    let mut head = vec![0; 2 * HEAD_LEN];
    let count = file
        .read_at(&mut head, 0)
        .during(Op::Read, path)
        .map_err(|failure| core.fail(failure))?;
    head.truncate(count);
    match fragment_file::decode(&head) {
        Ok((header, geometry)) => Ok((header, geometry, head)),
        Err(bad) => Err(core.corrupt(id, bad)),
    }
}

/// A fragment's file whose header was checked, with the stored checksums of some of its blocks.
struct OpenBlocks {
    file: Arc<dyn DiskFile>,
    path: String,
    header: FragmentHeader,
    geometry: Geometry,
    table: Vec<u64>,
}

fn open_blocks(
    core: &Core,
    header: &FragmentHeader,
    first: u64,
    count: u64,
    cache: Cache,
) -> Result<OpenBlocks, StoreError> {
    let path = path(&header.id);
    let file = open(core, &header.id, &path)?;
    let expected = Geometry::of(header);
    if first == 0 && cache == Cache::Use && file.is_first_read(0) {
        core.time_header_miss(&*file);
        // If the checksum table fits into one page, the first blocks directly follow the *head*
        // (the header page and that page). One prefetch then loads both with a single seek.
        if expected.block_at(0) == 2 * HEAD_LEN as u64 && core.reads_seek() {
            file.prefetch(0..expected.end_of_blocks(count));
        }
    }
    let (found, geometry, head) = read_head(core, &header.id, &*file, &path)?;
    if !checksum::is_same(&found, header) {
        return Err(core.header_mismatch(&header.id, "file", &found));
    }
    if first + count > found.blocks() {
        return Err(StoreError::Contract(
            "the requested blocks are outside the fragment",
        ));
    }
    let from = geometry.entry_at(first) as usize;
    let len = count as usize * ENTRY_LEN;
    let entries = match head.get(from..from + len) {
        Some(entries) => entries.to_vec(),
        None => {
            let mut entries = vec![0; len];
            file.read_at(&mut entries, from as u64)
                .during(Op::Read, &path)
                .map_err(|failure| core.fail(failure))?;
            entries
        }
    };
    let table: Vec<u64> = (0..count as usize)
        .map(|at| u64_at(&entries, at * ENTRY_LEN))
        .collect();
    Ok(OpenBlocks {
        file,
        path,
        header: found,
        geometry,
        table,
    })
}

/// Chooses the cache mode for a read. On flash, the first long read of these blocks uses direct
/// I/O, which takes a quarter of the CPU time. It leaves one page in the page cache as a marker, so
/// that the next read of these blocks is cached.
fn choose_cache(core: &Core, open: &OpenBlocks, blocks: Range<u64>) -> Cache {
    let range = open.geometry.block_at(blocks.start)..open.geometry.end_of_blocks(blocks.end);
    let is_direct = range.end >= range.start + MIN_DIRECT_READ_BYTES
        && core.effective_cache(Cache::Bypass) == Cache::Bypass
        && !core.reads_seek()
        // Test the last page, because reading the header loads the first pages.
        && open.file.is_first_read(range.end - 1);
    match is_direct {
        true => Cache::Bypass,
        false => Cache::Use,
    }
}

pub(super) fn read(
    core: &Core,
    header: &FragmentHeader,
    first: u64,
    count: u64,
    cache: Cache,
) -> Result<Vec<Option<Bytes>>, StoreError> {
    let open = open_blocks(core, header, first, count, cache)?;
    let source = Source {
        file: &*open.file,
        path: &open.path,
        data_at: open.geometry.block_at(0),
        header: &open.header,
        cache: match cache {
            Cache::Use => choose_cache(core, &open, first..first + count),
            Cache::Bypass => Cache::Bypass,
        },
    };
    // `Source::read` has already recorded its failures in the drive's health.
    source
        .read(core, first, &open.table)
        .map_err(|failure| failure.into_store_error(core.id))
}

/// See [`crate::LocalStore::splice`].
pub(super) fn splice(
    core: &Core,
    header: &FragmentHeader,
    first: u64,
    count: u64,
    pipes: &[(io::PipeWriter, usize)],
) -> Result<Option<Vec<u64>>, StoreError> {
    if find(core, &header.id)? != Some(Slot::File) {
        return Ok(None);
    }
    let open = open_blocks(core, header, first, count, Cache::Use)?;
    let (start, mut done) = (open.geometry.block_at(first), 0);
    for (pipe, len) in pipes {
        if open.file.splice(pipe, start + done, *len).is_err() {
            return Ok(None);
        }
        done += *len as u64;
    }
    core.counters.read_bytes.add(done);
    core.health.record_good_read();
    Ok(Some(open.table))
}

pub(super) fn stat(core: &Core, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
    let path = path(id);
    let file = open(core, id, &path)?;
    let (found, _, _) = read_head(core, id, &*file, &path)?;
    if found.id != *id && !mutant::active(Mutant::SkipIdentity) {
        return Err(core.header_mismatch(id, "file", &found));
    }
    Ok(found)
}

pub(super) fn delete(
    core: &Core,
    id: &FragmentId,
    change: FileChange,
) -> Result<Deleted, StoreError> {
    // Hold the lock until the removal is durable, so that a concurrent delete reports `Absent` only
    // for a durable removal.
    let _removal_lock = core.lock_removal(id);
    let _gate = core.enter()?;
    core.health.check_deletable()?;
    if core.slot(id)? != Some(Slot::File) {
        return Ok(Deleted::Absent);
    }
    if let Err(failure) = core.tree.remove(&folder(id), &id.to_string()) {
        change.abandon();
        return Err(core.fail(failure));
    }
    change.finish(false);
    core.counters.deletes.one();
    Ok(Deleted::Removed)
}
