//! Counts the reads of recently read blobs, in bounded memory, to decide which blobs of other
//! regions are worth caching.
//!
//! There are two tables. A read moves its blob into the newer table. When that table is full or a
//! day old, the older table is discarded, along with the blobs that were not read in the meantime.

use std::collections::HashMap;

use holdfast_metadata::regions::demand::ReadCount;
use holdfast_types::BlobId;

/// Maximum blobs per table, at 40 bytes per entry.
const MAX_BLOBS: usize = 200_000;
const MAX_AGE_MS: u64 = 24 * 3_600_000;

/// The reads of the most recently read blobs.
#[derive(Debug, Default)]
pub struct ReadCounts {
    newer: HashMap<BlobId, Reads>,
    older: HashMap<BlobId, Reads>,
    newer_since_ms: u64,
}

/// The reads of one blob.
#[derive(Debug, Default)]
pub struct Reads {
    /// Number of reads since `first_ms` that had to fetch the blob from another region.
    pub count: ReadCount,
    /// The time of the first of those reads.
    pub first_ms: u64,
    last_ms: u64,
}

impl ReadCounts {
    /// Adds reads. A `count` of zero means that the blob was read from this region's cached copy,
    /// and resets the count.
    pub fn record(&mut self, blob: BlobId, count: ReadCount, read_ms: u64) -> &mut Reads {
        let age_ms = read_ms.saturating_sub(self.newer_since_ms);
        if self.newer.len() >= MAX_BLOBS || age_ms >= MAX_AGE_MS {
            self.older = std::mem::take(&mut self.newer);
            self.newer_since_ms = read_ms;
        }
        let earlier = || self.older.remove(&blob).unwrap_or_default();
        let reads = self.newer.entry(blob).or_insert_with(earlier);
        let zero = ReadCount::default();
        if reads.count == zero || count == zero {
            (reads.count, reads.first_ms) = (zero, read_ms);
        }
        reads.count = reads.count.plus(count);
        reads.last_ms = reads.last_ms.max(read_ms);
        reads
    }

    /// Returns the time of the blob's last read, or 0 if none is recorded.
    pub fn last_read_ms(&self, blob: BlobId) -> u64 {
        let reads = self.newer.get(&blob).or_else(|| self.older.get(&blob));
        reads.map_or(0, |reads| reads.last_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_uses_bounded_memory_and_keeps_a_hot_blobs_count() {
        let blob = |number: usize| BlobId::from_bytes((number as u128).to_be_bytes());
        let (mut counts, one) = (ReadCounts::default(), ReadCount::whole(1));
        for number in 1..=2 * MAX_BLOBS + 10 {
            counts.record(blob(number), one, 5);
            if number % (MAX_BLOBS / 2) == 1 {
                counts.record(blob(0), one, 5);
            }
        }
        assert!(counts.newer.len().max(counts.older.len()) <= MAX_BLOBS);
        assert_eq!(counts.last_read_ms(blob(1)), 0);
        let hot = counts.record(blob(0), one, 9);
        assert_eq!((hot.count, hot.first_ms), (ReadCount::whole(6), 5));
    }
}
