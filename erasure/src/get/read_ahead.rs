//! How many stripes are read together, how far ahead, and the memory that this takes.

use std::ops::Range;

use holdfast_types::{BlobLocation, Layout};

use crate::reading::Reading;
use crate::run::sources;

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

/// The read-ahead of a far read until its reader proves to be faster.
pub(super) const INITIAL_FAR_BYTES: u64 = 4 << 20;
/// The same on a fast link while few downloads begin. New connections take six round trips, so they must open early.
const GENEROUS_FAR_BYTES: u64 = 16 << 20;
/// The same for the store's own reads: a part of the usual size takes one round of calls.
pub(super) const INITIAL_OWN_FAR_BYTES: u64 = 8 << 20;
/// The longest read-ahead: 10 Gbit/s at 200 ms.
const MAX_FAR_BYTES: u64 = 256 << 20;
/// While the reader waits for one call that has lost a packet, the later ones must keep the route's window full.
const WINDOWS_AHEAD: u64 = 8;
const MAX_FAR_RUNS: usize = 512;
/// The longest call to a far drive. Shorter ones need more connections, each with its own slow start. Longer ones would
/// outlast the horizon: at a loss of 0.01 % a TCP connection carries about 200 KB in a round trip.
const MAX_FAR_CALL_BYTES: u64 = 1 << 20;
/// Runs that share the bytes in flight on a route. Calls then grow as TCP's windows do: a long call on a new connection
/// would take six round trips, and the reader would wait for it.
const FAR_RUNS_AT_ONCE: u64 = 32;
/// A reader that needs less is served in time by one block after the other.
const MIN_FAR_BYTES: u64 = 3 * Layout::DEFAULT_BLOCK_LEN as u64 / 2;

/// The runs that a reader has not finished, and their remaining bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Ahead {
    pub(super) runs: usize,
    pub(super) bytes: u64,
}

/// How much is read together, and how far ahead.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadAhead {
    pub(super) run_stripes: u64,
    /// No run starts while so many runs, or so many bytes, are ahead.
    pub(super) runs: usize,
    pub(super) data_bytes: u64,
}

impl ReadAhead {
    fn of(runs: usize, run_stripes: u64, layout: Layout) -> Self {
        Self {
            run_stripes,
            runs,
            data_bytes: runs as u64 * run_stripes * layout.stripe_data_len(),
        }
    }

    pub(super) fn usual(layout: Layout) -> Self {
        Self::of(RUNS_AHEAD, run_stripes(layout), layout)
    }

    pub(super) fn generous(layout: Layout) -> Self {
        Self::of(
            LONG_RUNS_AHEAD,
            stripes_of(LONG_RUN_DATA_BYTES, layout),
            layout,
        )
    }

    /// For a fast client of storage nodes.
    pub(super) fn longest(layout: Layout) -> Self {
        Self::of(
            LONG_RUNS_AHEAD,
            stripes_of(2 * LONG_RUN_DATA_BYTES, layout),
            layout,
        )
    }

    /// As far as the reader's speed needs, or `least_bytes`, but at most [`WINDOWS_AHEAD`]. `None` if the blocks
    /// don't come from afar, or the reader needs no read-ahead.
    pub(super) fn far(reading: &Reading, far_blocks: u64, least_bytes: u64) -> Option<Self> {
        let (flow, layout) = (
            &reading.far.as_ref()?.flow,
            reading.location.placement.layout,
        );
        let k = u64::from(layout.k());
        let window_bytes = (flow.route.window_bytes() * k).checked_div(far_blocks)?;
        let wanted_bytes = flow.demand_bytes().clamp(least_bytes, MAX_FAR_BYTES);
        if wanted_bytes < MIN_FAR_BYTES {
            return None;
        }
        let bytes = wanted_bytes.min(WINDOWS_AHEAD * window_bytes);
        // A backlog needs throughput and no early first byte, so its calls are longer. That matters when busy processors
        // have shrunk the window: calls of one block would load them further. Copies begin in bursts, and their calls
        // count as requested only after a lookup in the spool, so the window stands in for them.
        let (load_bytes, runs_per_window) = match reading.is_region_copy {
            true => (
                flow.route.requested_bytes().max(flow.route.window_bytes()),
                4,
            ),
            false => (flow.route.in_flight_bytes(), 16),
        };
        let route_bytes = bytes.max(load_bytes * k / far_blocks);
        let run_bytes = (route_bytes / FAR_RUNS_AT_ONCE)
            .min(bytes / 2)
            .min(window_bytes / runs_per_window);
        let run_stripes = stripes_of(
            run_bytes.clamp(MIN_FAR_BYTES, k * MAX_FAR_CALL_BYTES),
            layout,
        );
        Some(Self {
            run_stripes,
            runs: MAX_FAR_RUNS,
            // A run's blocks arrive together, so the next run must be on its way by then.
            data_bytes: bytes.max(layout.stripe_data_len() + 1),
        })
    }

    /// Bytes that a read of `stripes` holds at most: all blocks of the runs that are read at once.
    pub(super) fn memory_needed(self, layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
        let count = stripes.end.saturating_sub(stripes.start);
        let at_once = count.min(self.runs as u64 * self.run_stripes);
        let block_len = u64::from(layout.block_len_at(stripes.start, blob_len));
        at_once * block_len * u64::from(layout.width())
    }
}

/// The read-ahead of a new download while memory is plentiful.
pub(super) fn generous_far_bytes(reading: &Reading) -> u64 {
    let far = reading.far.as_ref();
    let window_bytes = far.map_or(0, |it| it.flow.route.window_bytes());
    (4 * window_bytes).clamp(INITIAL_FAR_BYTES, GENEROUS_FAR_BYTES)
}

/// How many blocks of each stripe come from far drives.
pub(super) fn far_blocks(reading: &Reading) -> u64 {
    let Some(far) = &reading.far else { return 0 };
    let placement = &reading.location.placement;
    let k = usize::from(placement.layout.k());
    let (data, all) = ((0..k).collect(), (0..placement.drives.len()).collect());
    let read = sources(data, all, reading.near, k);
    read.intersection(far.fragments).len() as u64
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
    ReadAhead::of(1, stripes.end - stripes.start, layout).memory_needed(
        layout,
        location.len,
        &stripes,
    )
}

/// How many stripes are read together.
pub(crate) fn run_stripes(layout: Layout) -> u64 {
    stripes_of(RUN_DATA_BYTES, layout)
}

/// Bytes that one run of so many stripes holds at most.
pub(crate) fn memory_of_run(location: &BlobLocation, run_stripes: u64) -> u64 {
    let (layout, len) = (location.placement.layout, location.len);
    ReadAhead::of(1, run_stripes, layout).memory_needed(layout, len, &(0..layout.stripes(len)))
}

pub(crate) fn stripes_of(data_bytes: u64, layout: Layout) -> u64 {
    (data_bytes / layout.stripe_data_len()).clamp(1, RUN_STRIPES_MAX)
}

/// Bytes that a read of `stripes` holds at most with the usual read-ahead.
pub(crate) fn memory_needed(layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
    ReadAhead::usual(layout).memory_needed(layout, blob_len, stripes)
}
