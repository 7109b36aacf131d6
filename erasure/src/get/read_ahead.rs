//! How many stripes are read together, how far ahead, and the memory that this takes.

use std::ops::Range;

use holdfast_types::{BlobLocation, Layout};

/// Runs that are read at once: the one that is being sent and those that will be next.
const RUNS_AHEAD: usize = 3;

/// Data bytes of a run, where blocks are small: a call to a drive costs as much as 100 KiB of it.
const RUN_DATA_BYTES: u64 = 512 << 10;

/// The same while memory is plentiful. A call takes 0.03 ms of CPU time on a local drive, and 0.15 ms on a storage
/// node, both sides together.
const LONG_RUN_DATA_BYTES: u64 = 2 << 20;
/// Runs of that length that are read at once.
const LONG_RUNS_AHEAD: usize = 2;
/// Stripes of a run at most, for the smallest blocks.
const RUN_STRIPES_MAX: u64 = 128;

/// How much is read together, and how far ahead.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadAhead {
    pub(super) run_stripes: u64,
    pub(super) runs: usize,
}

impl ReadAhead {
    pub(super) fn usual(layout: Layout) -> Self {
        Self {
            run_stripes: run_stripes(layout),
            runs: RUNS_AHEAD,
        }
    }

    pub(super) fn generous(layout: Layout) -> Self {
        Self {
            run_stripes: stripes_of(LONG_RUN_DATA_BYTES, layout),
            runs: LONG_RUNS_AHEAD,
        }
    }

    /// Bytes that a read of `stripes` holds at most: all blocks of the runs that are read at once.
    pub(super) fn memory_needed(self, layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
        let count = stripes.end.saturating_sub(stripes.start);
        let at_once = count.min(self.runs as u64 * self.run_stripes);
        let block_len = u64::from(layout.block_len_at(stripes.start, blob_len));
        at_once * block_len * u64::from(layout.width())
    }
}

/// The stripes that hold a range of bytes.
pub(super) fn stripes_with(range: &Range<u64>, layout: Layout) -> Range<u64> {
    let first = range.start / layout.stripe_data_len();
    match range.is_empty() {
        true => first..first,
        false => first..range.end.div_ceil(layout.stripe_data_len()),
    }
}

/// Bytes that one run over `range` holds at most: any block of its stripes may be needed for a rebuild.
pub(super) fn memory_of_range(location: &BlobLocation, range: &Range<u64>) -> u64 {
    let layout = location.placement.layout;
    let stripes = stripes_with(range, layout);
    ReadAhead {
        run_stripes: stripes.end - stripes.start,
        runs: 1,
    }
    .memory_needed(layout, location.len, &stripes)
}

/// How many stripes are read together.
pub(crate) fn run_stripes(layout: Layout) -> u64 {
    stripes_of(RUN_DATA_BYTES, layout)
}

/// Bytes that one run of so many stripes holds at most.
pub(crate) fn memory_of_run(location: &BlobLocation, run_stripes: u64) -> u64 {
    let (layout, len) = (location.placement.layout, location.len);
    ReadAhead {
        run_stripes,
        runs: 1,
    }
    .memory_needed(layout, len, &(0..layout.stripes(len)))
}

pub(crate) fn stripes_of(data_bytes: u64, layout: Layout) -> u64 {
    (data_bytes / layout.stripe_data_len()).clamp(1, RUN_STRIPES_MAX)
}

/// Bytes that a read of `stripes` holds at most with the usual read-ahead.
pub(crate) fn memory_needed(layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
    ReadAhead::usual(layout).memory_needed(layout, blob_len, stripes)
}
