//! Collects blocks into batches for writing, within a memory limit that all drives of the process
//! share.
//!
//! A direct write and its handoff to another thread cost about the same for 128 KiB as for 1 MiB.
//! Writers never wait for this memory. When it is scarce, batches get shorter, down to one block.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use holdfast_types::memory::scaled;

use crate::disk::Cache;

const MAX_BATCH_BYTES: usize = 1 << 20;
/// A batch shorter than this goes through the page cache, which merges it with the following
/// batches.
const MIN_DIRECT_BYTES: usize = 256 << 10;

/// The memory budget for all batches of this process.
pub(super) static WRITE_BEHIND: WriteBehind = WriteBehind::new(64 << 20);

/// Accounts for the memory of batches that are being collected or written.
pub(super) struct WriteBehind {
    limit_bytes: usize,
    held_bytes: AtomicUsize,
    batches: AtomicUsize,
}

impl WriteBehind {
    const fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            held_bytes: AtomicUsize::new(0),
            batches: AtomicUsize::new(0),
        }
    }

    pub(super) fn batch(&'static self) -> Batch {
        self.batches.fetch_add(1, Ordering::Relaxed);
        Batch {
            budget: self,
            blocks: Vec::new(),
            len: 0,
        }
    }
}

/// Consecutive blocks of a fragment.
pub(super) struct Batch {
    budget: &'static WriteBehind,
    blocks: Vec<Bytes>,
    len: usize,
}

impl Batch {
    pub(super) fn push(&mut self, block: Bytes) {
        self.budget
            .held_bytes
            .fetch_add(block.len(), Ordering::Relaxed);
        self.len += block.len();
        self.blocks.push(block);
    }

    pub(super) fn blocks(&self) -> &[Bytes] {
        &self.blocks
    }

    /// Returns whether the batch has reached its share of the budget, or the budget is exhausted.
    pub(super) fn is_full(&self) -> bool {
        let limit_bytes = scaled(self.budget.limit_bytes);
        let share = limit_bytes / self.budget.batches.load(Ordering::Relaxed).max(1);
        self.len >= share.min(MAX_BATCH_BYTES)
            || self.budget.held_bytes.load(Ordering::Relaxed) >= limit_bytes
    }

    /// Returns the preferred cache mode for a batch that is not the fragment's last.
    pub(super) const fn cache(&self) -> Cache {
        if self.len < MIN_DIRECT_BYTES {
            Cache::Use
        } else {
            Cache::Bypass
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.budget
            .held_bytes
            .fetch_sub(self.len, Ordering::Relaxed);
        self.budget.batches.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, Bytes, WriteBehind};

    #[test]
    fn batches_get_shorter_while_others_hold_the_memory() {
        static SMALL: WriteBehind = WriteBehind::new(2 << 20);
        let filled = |mut batch: Batch| loop {
            batch.push(Bytes::from_static(&[0; 128 << 10]));
            if batch.is_full() {
                return batch;
            }
        };
        let stalled = [(); 3].map(|()| filled(SMALL.batch()));
        assert_eq!(stalled.map(|it| it.blocks.len()), [8, 8, 1]);
        let together = [(); 4].map(|()| SMALL.batch()).map(filled);
        assert_eq!(together.map(|it| it.blocks.len()), [4; 4]);
    }
}
