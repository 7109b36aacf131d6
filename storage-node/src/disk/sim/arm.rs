//! Counts the seeks that the calls to a simulated disk would cause on a hard disk with a cold
//! cache.

use std::collections::HashSet;
use std::ops::Range;

use crate::disk::PAGE;

/// Counts of the transfers that would each need a seek on a busy hard disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transfers {
    /// Reads and prefetches that missed the cache.
    pub reads: u64,
    /// Bytes that those reads and prefetches loaded.
    pub read_bytes: u64,
    /// Direct writes, write-backs, and syncs of files with cached writes.
    pub writes: u64,
    /// Syncs of files that have grown, which also commit the file system's journal.
    pub growing_syncs: u64,
}

/// The cache state and transfer counts of a simulated hard disk.
#[derive(Clone, Default)]
pub(super) struct Arm {
    pub(super) transfers: Transfers,
    /// Cached pages, as inode and page number.
    cached: HashSet<(u64, u64)>,
    /// Inodes with cached writes whose write-back has not started.
    dirty: HashSet<u64>,
}

impl Arm {
    /// Returns whether the range missed the cache.
    pub(super) fn read(&mut self, inode: u64, range: Range<u64>) -> bool {
        let pages = range.start / PAGE as u64..range.end.div_ceil(PAGE as u64);
        let missed = pages.filter(|page| self.cached.insert((inode, *page)));
        let missed = missed.count() as u64;
        self.transfers.reads += u64::from(missed > 0);
        self.transfers.read_bytes += missed * PAGE as u64;
        missed > 0
    }

    pub(super) fn write_cached(&mut self, inode: u64) {
        self.dirty.insert(inode);
    }

    pub(super) fn write_back(&mut self, inode: u64) {
        self.transfers.writes += u64::from(self.dirty.remove(&inode));
    }
}
