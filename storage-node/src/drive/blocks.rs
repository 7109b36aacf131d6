//! Reads blocks and verifies their checksums, for both fragment files and segment records.

use bytes::Bytes;
use holdfast_types::{Buffer, FragmentHeader, Layout, StoreError};

use super::health::is_disk_fault;
use super::{Core, MAX_READ_BYTES};
use crate::checksum::BlockChecksum;
use crate::disk::{Cache, DiskFile};
use crate::failure::{Context, Failure, Op};

/// Consecutive blocks are read in one call, up to this many bytes. On a busy hard disk each call costs a seek.
const READ_AT_ONCE_BYTES: u64 = 4 << 20;

/// Rejects a block range that is outside the fragment or exceeds the maximum read length.
pub(crate) fn check_range(
    header: &FragmentHeader,
    first: u64,
    count: u64,
) -> Result<(), StoreError> {
    if header.layout.checked().is_err() {
        return Err(StoreError::Contract("the layout is invalid"));
    }
    if first
        .checked_add(count)
        .is_none_or(|end| end > header.blocks())
    {
        return Err(StoreError::Contract(
            "the requested blocks are outside the fragment",
        ));
    }
    let max_bytes = count
        .saturating_mul(header.layout.block_len().into())
        .min(header.len());
    if max_bytes > MAX_READ_BYTES {
        return Err(StoreError::Contract("more than 16 MiB in one read"));
    }
    Ok(())
}

/// Rejects a block if `number` is outside the fragment or the block has the wrong length.
pub(crate) fn check_block(
    header: &FragmentHeader,
    number: u64,
    block: &Bytes,
) -> Result<(), StoreError> {
    if number >= header.blocks() {
        return Err(StoreError::Contract("more blocks than the fragment has"));
    }
    if block.len() != header.block_len(number) as usize {
        return Err(StoreError::Contract("a block of the wrong length"));
    }
    Ok(())
}

/// The location of one fragment's blocks in a file.
pub(super) struct Source<'f> {
    pub(super) file: &'f dyn DiskFile,
    pub(super) path: &'f str,
    /// The file offset of block 0.
    pub(super) data_at: u64,
    pub(super) header: &'f FragmentHeader,
    pub(super) cache: Cache,
}

impl Source<'_> {
    fn block_at(&self, number: u64) -> u64 {
        self.data_at + number * u64::from(self.header.layout.block_len())
    }

    fn len_of(&self, first: u64, count: u64) -> u64 {
        let last = first + count - 1;
        self.block_at(last) + u64::from(self.header.block_len(last)) - self.block_at(first)
    }

    /// Reads one block for each checksum in `table`, starting at block `first`. A truncated,
    /// unreadable or corrupt block is `None`.
    ///
    /// Errors: the first failure, if no block could be read or the disk was not at fault.
    pub(super) fn read(
        &self,
        core: &Core,
        first: u64,
        table: &[u64],
    ) -> Result<Vec<Option<Bytes>>, Failure> {
        let mut blocks_read = self.read_unverified(core, first, table.len())?;
        self.verify(core, first, table, &mut blocks_read);
        Ok(blocks_read)
    }

    /// Does the reading step of [`Source::read`]. The blocks must pass [`Source::verify`] before
    /// they are used.
    pub(super) fn read_unverified(
        &self,
        core: &Core,
        first: u64,
        count: usize,
    ) -> Result<Vec<Option<Bytes>>, Failure> {
        let blocks_per_call =
            (READ_AT_ONCE_BYTES / u64::from(self.header.layout.block_len())).max(1);
        let end = first + count as u64;
        let mut blocks_read = Vec::with_capacity(count);
        let mut failed = None;
        let mut number = first;
        while number < end {
            let count = blocks_per_call.min(end - number);
            match self.read_consecutive(number, count) {
                Ok(run) => blocks_read.extend(run),
                Err(_) if count > 1 => {
                    // Retry block by block, so that one bad sector does not fail the neighbouring
                    // blocks.
                    for number_in_run in number..number + count {
                        blocks_read.extend(self.read_one(core, number_in_run, &mut failed));
                    }
                }
                Err(failure) => {
                    core.health.record(&failure, &core.counters);
                    failed = failed.or(Some(failure));
                    blocks_read.push(None);
                }
            }
            number += count;
        }
        let is_fatal = |it: &Failure| !is_disk_fault(it) || blocks_read.iter().all(Option::is_none);
        if let Some(failure) = failed.filter(is_fatal) {
            return Err(failure);
        }
        Ok(blocks_read)
    }

    fn read_one(
        &self,
        core: &Core,
        number: u64,
        failed: &mut Option<Failure>,
    ) -> Vec<Option<Bytes>> {
        self.read_consecutive(number, 1).unwrap_or_else(|failure| {
            core.health.record(&failure, &core.counters);
            failed.get_or_insert(failure);
            vec![None]
        })
    }

    fn read_consecutive(&self, first: u64, count: u64) -> Result<Vec<Option<Bytes>>, Failure> {
        // Use buffers of the default block length, which the pool keeps on huge pages.
        let block_len = self.header.layout.block_len();
        let per_piece = u64::from((Layout::DEFAULT_BLOCK_LEN / block_len).max(1));
        let end = first + count;
        let piece_starts = (first..end).step_by(per_piece as usize);
        let piece_from = |from| Buffer::new(self.len_of(from, per_piece.min(end - from)) as usize);
        let mut pieces: Vec<Buffer> = piece_starts.map(piece_from).collect();
        let read_len = self
            .file
            .read_pieces(&mut pieces, self.block_at(first), self.cache);
        let read_len = read_len.during(Op::Read, self.path)?;
        let mut blocks = Vec::with_capacity(count as usize);
        let mut len = 0;
        for mut piece in pieces.into_iter().map(Buffer::freeze) {
            while !piece.is_empty() {
                let block = piece.split_to(piece.len().min(block_len as usize));
                len += block.len();
                blocks.push((len <= read_len).then_some(block));
            }
        }
        Ok(blocks)
    }

    pub(super) fn verify(
        &self,
        core: &Core,
        first: u64,
        table: &[u64],
        blocks_read: &mut [Option<Bytes>],
    ) {
        let checksum = BlockChecksum::new(&self.header.id);
        for (position, (block, expected)) in blocks_read.iter_mut().zip(table).enumerate() {
            let number = first + position as u64;
            core.counters
                .read_bytes
                .add(block.as_ref().map_or(0, |block| block.len() as u64));
            if block
                .as_ref()
                .is_none_or(|block| !checksum.holds(number, block, *expected))
            {
                *block = None;
                core.counters.bad_blocks.one();
                let id = &self.header.id;
                core.health.record_damage(id);
                tracing::debug!(drive = %core.id, fragment = %id, block = number, "bad block");
            }
        }
    }
}
