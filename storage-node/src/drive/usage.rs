//! Tracks how much of each *segment* (a log file of small fragments) is still needed, in constant
//! memory per segment.
//!
//! Live records are counted exactly. A *tombstone* (the record of a delete) is needed while an
//! older segment may hold the deleted record. Needed tombstones are estimated from a sample. The
//! estimate only decides when a segment is compacted, and compaction checks each tombstone itself.

use std::collections::BTreeMap;

use crate::format::segment::{TOMBSTONE_RECORD_LEN, Version};

/// How many tombstones of a segment are kept in memory.
const MAX_SAMPLED_TOMBSTONES: u64 = 8;

/// The log thread's accounting for one segment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) len: u64,
    /// `None` if the version could not be determined.
    pub(crate) version: Option<Version>,
    pub(crate) generation: Option<u64>,
    pub(crate) live_bytes: u64,
    pub(crate) live_records: u64,
    pub(crate) tombstones: TombstoneSample,
    /// The segment belongs to another drive and is never modified.
    pub(crate) is_foreign: bool,
    /// Part of the segment was unreadable or corrupt when it was indexed, so the index may lack
    /// some of its records.
    pub(crate) is_damaged: bool,
    /// Excluded from compaction because part of it can't be read.
    pub(crate) pinned: bool,
}

/// The segments that may hold the record that a tombstone deletes. The tombstone is needed while
/// any segment in `oldest..=newest` exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TombstoneRange {
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
}

impl TombstoneRange {
    /// Marks a tombstone that is no longer needed. No segment has the number 0.
    const UNNEEDED: Self = Self {
        oldest: 0,
        newest: 0,
    };
}

/// The tombstones of a segment.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TombstoneSample {
    pub(crate) count: u64,
    /// An evenly spaced sample of the tombstones.
    pub(crate) sample: Vec<TombstoneRange>,
}

impl TombstoneSample {
    pub(crate) fn add(&mut self, tombstone_range: TombstoneRange) {
        let stride = (self.count / MAX_SAMPLED_TOMBSTONES + 1).next_power_of_two();
        if self.count.is_multiple_of(stride) {
            if self.sample.len() as u64 == MAX_SAMPLED_TOMBSTONES {
                self.sample = self.sample.iter().copied().step_by(2).collect();
            }
            self.sample.push(tombstone_range);
        }
        self.count += 1;
    }

    fn estimated_bytes(&self) -> u64 {
        let needed = self
            .sample
            .iter()
            .filter(|it| **it != TombstoneRange::UNNEEDED)
            .count();
        let bytes = self.count * TOMBSTONE_RECORD_LEN as u64 * needed as u64;
        bytes.checked_div(self.sample.len() as u64).unwrap_or(0)
    }
}

impl Segment {
    pub(crate) fn new(len: u64, version: Option<Version>, generation: Option<u64>) -> Self {
        Self {
            len,
            version,
            generation,
            live_bytes: 0,
            live_records: 0,
            tombstones: TombstoneSample::default(),
            is_foreign: false,
            is_damaged: false,
            pinned: false,
        }
    }

    pub(crate) fn foreign(len: u64) -> Self {
        Self {
            is_foreign: true,
            ..Self::new(len, None, None)
        }
    }

    pub(crate) fn add_live(&mut self, len: u32) {
        self.live_bytes += u64::from(len);
        self.live_records += 1;
    }

    pub(super) fn remove_live(&mut self, len: u32) {
        self.live_bytes = self.live_bytes.saturating_sub(len.into());
        self.live_records = self.live_records.saturating_sub(1);
    }

    /// Estimates how many bytes a compaction would have to copy.
    pub(super) fn needed_bytes(&self) -> u64 {
        self.live_bytes + self.tombstones.estimated_bytes()
    }

    pub(super) fn is_mostly_dead(&self) -> bool {
        self.needed_bytes() * 2 < self.len
    }

    /// True only if none of the segment's records is needed.
    pub(super) fn is_dead(&self) -> bool {
        self.needed_bytes() == 0 && self.tombstones.count == self.tombstones.sample.len() as u64
    }
}

/// Marks a sampled tombstone as unneeded if no segment in its range exists any more. If `removed`
/// names a segment that was just removed, checks only the tombstones whose range includes it.
pub(super) fn drop_unneeded_tombstones(
    segments: &mut BTreeMap<u64, Segment>,
    removed: Option<u64>,
) {
    let numbers: Vec<u64> = segments.keys().copied().collect();
    let is_unneeded = |tombstone_range: &TombstoneRange| {
        let range = tombstone_range.oldest..=tombstone_range.newest;
        removed.is_none_or(|removed| range.contains(&removed))
            && (numbers.get(numbers.partition_point(|number| *number < tombstone_range.oldest)))
                .is_none_or(|number| !range.contains(number))
    };
    let sampled = segments
        .values_mut()
        .flat_map(|it| &mut it.tombstones.sample);
    for tombstone_range in sampled.filter(|tombstone_range| is_unneeded(tombstone_range)) {
        *tombstone_range = TombstoneRange::UNNEEDED;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_estimates_tombstones_but_cannot_prove_a_segment_dead() {
        let mut segment = Segment::new(0, None, None);
        for number in 0..1024 {
            let (oldest, newest) = (1 + number / 512, 1 + number / 512);
            segment.tombstones.add(TombstoneRange { oldest, newest });
            assert!(segment.tombstones.sample.len() as u64 <= MAX_SAMPLED_TOMBSTONES);
        }
        let mut segments = BTreeMap::from([(2, Segment::new(0, None, None)), (3, segment)]);
        drop_unneeded_tombstones(&mut segments, None);
        assert_eq!(
            segments[&3].needed_bytes(),
            512 * TOMBSTONE_RECORD_LEN as u64
        );
        segments.remove(&2);
        drop_unneeded_tombstones(&mut segments, Some(2));
        assert_eq!(segments[&3].needed_bytes(), 0);
        assert!(!segments[&3].is_dead());
    }
}
