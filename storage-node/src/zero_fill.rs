//! Writes zeros ahead of a log on a hard disk, so that appends overwrite them.
//!
//! A sync of a file that has grown also commits the file system's journal, which takes three seeks. A sync of an
//! overwrite takes one. `fallocate` would not help, because the first write to each of its blocks is journalled too.
//!
//! The readers of segments and of the metadata's journal skip pages of zeros in every format version.

use std::io;
use std::ops::Range;

use holdfast_types::Buffer;

use crate::disk::{Cache, DiskFile, PAGE};
use crate::drive::Core;

/// The most zeros that are written at once. A hard disk writes this much in the time of two seeks.
const MAX_AHEAD_BYTES: u64 = 2 << 20;
/// A shorter log gets no zeros, and a longer one gets at most its own length, so an idle store
/// takes little space.
const MIN_LOG_BYTES: u64 = 256 << 10;
/// A longer append triggers no zeros. Its space would be written twice, first as zeros and then as
/// data, which would cost about as much as the seeks saved.
const MAX_APPEND_BYTES: u64 = 1 << 20;

/// How far one log file has been filled.
#[derive(Debug, Default)]
pub(crate) struct ZeroFill {
    end: u64,
}

impl ZeroFill {
    /// Extends the zeros after the range `appended`, up to `limit` at most. Call it after that
    /// range is written and before its sync.
    ///
    /// Errors: as for any write to the file, except that a full disk just gets no zeros.
    pub(crate) fn extend(
        &mut self,
        core: &Core,
        file: &dyn DiskFile,
        appended: Range<u64>,
        limit: u64,
    ) -> io::Result<()> {
        let tail = appended.end;
        let len = MAX_AHEAD_BYTES.min(tail).min(limit.saturating_sub(tail));
        let len = len / PAGE as u64 * PAGE as u64;
        if tail <= self.end
            || tail < MIN_LOG_BYTES
            || tail - appended.start > MAX_APPEND_BYTES
            || len == 0
            || !core.is_hard_disk()
            || !core.has_spare_space(len)
        {
            return Ok(());
        }
        let mut zeros = Buffer::aligned(len as usize);
        zeros.fill(0);
        self.end = tail + len;
        match file.write_pieces(&[zeros.freeze()], tail, core.effective_cache(Cache::Bypass)) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            written => written,
        }
    }
}
