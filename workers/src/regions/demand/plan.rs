//! Decides which of a region's cached copies to evict for which new blobs. Does no I/O. A bucket
//! that caches another store uses the same rule for its objects.
//!
//! A blob is cached after a number of reads from another region. It evicts only copies that have
//! not been read since the first of those reads. Plain LRU would evict every copy just before its
//! next read when clients cycle through more data than the budget.
//!
//! The eviction candidates are one page of the coldest copies. A candidate whose last pin was
//! released has the sentinel read time `RELEASED_MS`, and is evicted regardless of the budget.

use std::collections::BTreeSet;

use holdfast_metadata::regions::demand::REPORT_INTERVAL;
use holdfast_metadata::regions::pins::RELEASED_MS;
use holdfast_types::{BlobId, BlobLocation};

/// Gateways report at different times, so the timestamps of simultaneous reads can differ by this
/// much.
const SKEW_MS: u64 = REPORT_INTERVAL.as_millis() as u64;

/// The size of a cache.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    /// The size of its present and pending copies.
    pub used_bytes: u64,
    /// The limit of that size.
    pub budget_bytes: u64,
}

impl Space {
    /// Returns whether all blobs fit without eviction. Blobs larger than the entire budget are
    /// ignored, because they are never copied.
    pub fn fits_all(self, wanted: &[WantedBlob]) -> bool {
        let lens = wanted.iter().map(|it| it.len);
        self.fits(lens.filter(|len| *len <= self.budget_bytes).sum())
    }

    const fn fits(self, len: u64) -> bool {
        self.used_bytes.saturating_add(len) <= self.budget_bytes
    }

    /// Subtracts the sizes of `victims`, in order, until `len` more bytes fit. Stops at a victim
    /// that was read at or after `before_ms`. Returns the number of victims to evict.
    fn free<C>(&mut self, len: u64, victims: &[Victim<C>], before_ms: u64) -> usize {
        let mut count = 0;
        for victim in victims {
            if self.fits(len) || victim.read_ms >= before_ms {
                break;
            }
            self.used_bytes = self.used_bytes.saturating_sub(victim.len);
            count += 1;
        }
        count
    }
}

/// A blob that was read often enough to be cached, or that is pinned.
#[derive(Debug, Clone, Copy)]
pub struct WantedBlob {
    /// Its id.
    pub blob: BlobId,
    /// Its length.
    pub len: u64,
    /// Time of the first of the reads that qualified the blob. It is `u64::MAX` for a pinned blob,
    /// which may evict any candidate.
    pub first_ms: u64,
}

/// A cached copy that may be evicted.
#[derive(Debug)]
pub struct Victim<C = BlobLocation> {
    /// Its length.
    pub len: u64,
    /// The time of its last read.
    pub read_ms: u64,
    /// Identifies it. For a copy on demand, this is the blob's full copy in another region.
    pub copy: C,
}

/// One page of a cache's coldest copies.
#[derive(Debug)]
pub struct Evictable<C = BlobLocation> {
    /// Eviction candidates, coldest first.
    pub victims: Vec<Victim<C>>,
    /// Whether the cache has more copies than the page from which `victims` were taken.
    pub is_partial: bool,
}

impl<C> Default for Evictable<C> {
    fn default() -> Self {
        Self {
            victims: Vec::new(),
            is_partial: false,
        }
    }
}

/// The changes to a cache.
#[derive(Debug)]
pub struct Plan<C = BlobLocation> {
    /// The copies to evict.
    pub drop: Vec<Victim<C>>,
    /// The blobs to copy.
    pub queue: BTreeSet<BlobId>,
    /// Blobs that need more space than this page of victims frees.
    pub retry: Vec<WantedBlob>,
}

impl<C> Plan<C> {
    /// Admits the `wanted` blobs in order, as far as they fit or may evict.
    pub fn new(mut space: Space, wanted: &[WantedBlob], evictable: Evictable<C>) -> Self {
        let (mut queue, mut retry, mut victims) = (BTreeSet::new(), Vec::new(), evictable.victims);
        let mut dropped = victims.partition_point(|it| it.read_ms == RELEASED_MS);
        let released_bytes = victims[..dropped].iter().map(|it| it.len).sum();
        space.used_bytes = space.used_bytes.saturating_sub(released_bytes);
        // First evict down to the budget, which an operator may have lowered.
        dropped += space.free(0, &victims[dropped..], u64::MAX);
        for wanted in wanted {
            if wanted.len > space.budget_bytes {
                continue;
            }
            let (mut freed, before_ms) = (space, wanted.first_ms.saturating_sub(SKEW_MS));
            let count = freed.free(wanted.len, &victims[dropped..], before_ms);
            if freed.fits(wanted.len) {
                freed.used_bytes += wanted.len;
                queue.insert(wanted.blob);
            } else if evictable.is_partial && dropped + count == victims.len() {
                retry.push(*wanted);
            } else {
                continue;
            }
            (space, dropped) = (freed, dropped + count);
        }
        victims.truncate(dropped);
        Self {
            drop: victims,
            queue,
            retry,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Generation, Placement, Region};

    use super::*;

    /// Returns how many copies are dropped, queued and retried for one blob of `len` bytes, first
    /// read at second 25. Four copies of 10 bytes were last read at seconds 10, 20, 30 and 40. The
    /// first `known` of them are on the page.
    fn outcome(budget_bytes: u64, len: u64, known: u64) -> [usize; 3] {
        let full_copy = BlobLocation {
            blob: BlobId::generate(),
            len: 10,
            placement: Placement {
                region: Region::parse("east").unwrap(),
                generation: Generation::default(),
                layout: "2+1".parse().unwrap(),
                drives: vec![None; 3],
            },
        };
        let victim = |number: u64| Victim {
            len: 10,
            read_ms: number * 10_000,
            copy: full_copy.clone(),
        };
        let evictable = Evictable {
            victims: (1..=known).map(victim).collect(),
            is_partial: known < 4,
        };
        let wanted = WantedBlob {
            blob: BlobId::generate(),
            len,
            first_ms: 25_000,
        };
        let space = Space {
            used_bytes: 40,
            budget_bytes,
        };
        let plan = Plan::new(space, &[wanted], evictable);
        [plan.drop.len(), plan.queue.len(), plan.retry.len()]
    }

    #[test]
    fn colder_copies_are_evicted_only_if_the_blob_then_fits() {
        assert_eq!(outcome(50, 10, 4), [0, 1, 0]);
        assert_eq!(outcome(40, 10, 4), [1, 1, 0]);
        assert_eq!(outcome(40, 20, 4), [2, 1, 0]);
        assert_eq!(outcome(40, 21, 4), [0, 0, 0], "the third was read since");
        assert_eq!(outcome(40, 20, 1), [1, 0, 1], "the next page has the rest");
        assert_eq!(outcome(40, 41, 1), [0, 0, 0], "larger than the budget");
        assert_eq!(outcome(15, 10, 4), [3, 0, 0], "a lowered budget");
    }
}
