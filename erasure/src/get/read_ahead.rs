//! Decides how many stripes are read together as a run, how far to read ahead, and how much memory
//! that needs.
//!
//! A *call* is one read request to a drive. Calls to *far* (high-latency) drives share a *route*,
//! whose *window* limits their bytes in flight (`congestion.rs`).

use std::ops::Range;

use holdfast_types::{BlobLocation, Layout};

use crate::get::reading::ReadState;
use crate::get::run::sources;

/// Number of concurrent runs, including the one that is being sent.
const RUNS_AHEAD: usize = 3;

/// Data bytes of a run, unless a single stripe is larger. Shorter runs would be inefficient,
/// because the fixed cost of a drive call equals that of reading 100 KiB.
const RUN_DATA_BYTES: u64 = 512 << 10;

/// Data bytes of a run while memory is plentiful. A call takes 0.03 ms of CPU time on a local
/// drive, and 0.15 ms on a storage node, counting both sides.
const LONG_RUN_DATA_BYTES: u64 = 2 << 20;
/// Number of concurrent long runs.
const LONG_RUNS_AHEAD: usize = 2;
/// Maximum stripes per run, which matters only for the smallest blocks.
const RUN_STRIPES_MAX: u64 = 128;

/// Initial read-ahead from far drives, until the reader's measured speed requires more.
pub(super) const INITIAL_FAR_BYTES: u64 = 4 << 20;
/// Initial read-ahead from far drives on a fast link, while few downloads are starting. A large
/// read-ahead opens its connections early, which matters because a new connection takes six round
/// trips for its first call.
const LARGE_INITIAL_FAR_BYTES: u64 = 16 << 20;
/// Initial read-ahead of internal reads from far drives. It fetches a multipart upload's part of
/// the usual size in one round of calls.
pub(super) const INITIAL_INTERNAL_FAR_BYTES: u64 = 8 << 20;
/// Maximum read-ahead, enough for 10 Gbit/s at a round trip of 200 ms.
const MAX_FAR_BYTES: u64 = 256 << 20;
/// Maximum read-ahead in route windows. While the reader waits for a call that lost a packet, later
/// calls must keep the window full.
const WINDOWS_AHEAD: u64 = 8;
const MAX_FAR_RUNS: usize = 512;
/// Maximum bytes per call to a far drive. Shorter calls need more connections, each with its own
/// slow start. Longer calls would outlast the route's horizon (see `congestion/window.rs`), because at
/// 0.01 % packet loss a TCP connection carries about 200 KB per round trip.
const MAX_FAR_CALL_BYTES: u64 = 1 << 20;
/// A far run is at most this fraction of the bytes in flight on its route. Calls therefore start
/// short, and get longer as the route carries more and TCP's windows grow. A long call on a new
/// connection would take six round trips, and the reader would wait for it.
const FAR_RUNS_AT_ONCE: u64 = 32;
/// A reader that needs less read-ahead than this is served fast enough by reading one block at a
/// time.
const MIN_FAR_BYTES: u64 = 3 * Layout::DEFAULT_BLOCK_LEN as u64 / 2;

/// The number of runs that a reader has not finished, and their remaining bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PendingRuns {
    pub(super) runs: usize,
    pub(super) bytes: u64,
}

/// The length of a run and the limits on read-ahead.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadAhead {
    pub(super) run_stripes: u64,
    /// No run starts while `runs` runs or `data_bytes` bytes are already ahead of the reader.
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

    pub(super) fn long_runs(layout: Layout) -> Self {
        Self::of(
            LONG_RUNS_AHEAD,
            stripes_of(LONG_RUN_DATA_BYTES, layout),
            layout,
        )
    }

    /// Returns the read-ahead for a fast client when the drives are on storage nodes.
    pub(super) fn longest(layout: Layout) -> Self {
        Self::of(
            LONG_RUNS_AHEAD,
            stripes_of(2 * LONG_RUN_DATA_BYTES, layout),
            layout,
        )
    }

    /// Returns the read-ahead for far drives: as much as the reader's speed needs, at least
    /// `min_bytes`, and at most [`WINDOWS_AHEAD`] windows. Returns `None` if no blocks come from
    /// far drives, or the reader needs no read-ahead.
    pub(super) fn far(reading: &ReadState, far_blocks: u64, min_bytes: u64) -> Option<Self> {
        let (flow, layout) = (
            &reading.far.as_ref()?.flow,
            reading.location.placement.layout,
        );
        let k = u64::from(layout.k());
        let window_bytes = (flow.route.window_bytes() * k).checked_div(far_blocks)?;
        let wanted_bytes = flow.demand_bytes().clamp(min_bytes, MAX_FAR_BYTES);
        if wanted_bytes < MIN_FAR_BYTES {
            return None;
        }
        let bytes = wanted_bytes.min(WINDOWS_AHEAD * window_bytes);
        // Copies between regions need throughput and not an early first byte, so they use longer
        // calls. That matters when busy CPUs have shrunk the window, because single-block calls
        // would add to the CPU load.
        //
        // For a copy, the route's load is taken to be at least one window. Copies begin in bursts,
        // and each first looks up its blocks in the spool (the region's block cache). Until then
        // its calls are not in `requested_bytes`, which would be too low.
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
            // A run's blocks arrive together, so the next run must already be in flight by then.
            data_bytes: bytes.max(layout.stripe_data_len() + 1),
        })
    }

    /// Returns the maximum bytes that a read of `stripes` holds: all blocks of its concurrent runs.
    pub(super) fn memory_needed(self, layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
        let count = stripes.end.saturating_sub(stripes.start);
        let at_once = count.min(self.runs as u64 * self.run_stripes);
        let block_len = u64::from(layout.block_len_at(stripes.start, blob_len));
        at_once * block_len * u64::from(layout.width())
    }
}

/// Returns the far read-ahead of a new download while memory is plentiful.
pub(super) fn large_initial_far_bytes(reading: &ReadState) -> u64 {
    let far = reading.far.as_ref();
    let window_bytes = far.map_or(0, |it| it.flow.route.window_bytes());
    (4 * window_bytes).clamp(INITIAL_FAR_BYTES, LARGE_INITIAL_FAR_BYTES)
}

/// Returns the number of blocks per stripe that come from far drives.
pub(super) fn far_blocks(reading: &ReadState) -> u64 {
    let Some(far) = &reading.far else { return 0 };
    let placement = &reading.location.placement;
    let k = usize::from(placement.layout.k());
    let (data, all) = ((0..k).collect(), (0..placement.drives.len()).collect());
    let read = sources(data, all, reading.near, k);
    read.intersection(far.fragments).len() as u64
}

/// Returns the stripes that contain a range of bytes.
pub(super) fn stripes_with(range: &Range<u64>, layout: Layout) -> Range<u64> {
    let first = range.start / layout.stripe_data_len();
    match range.is_empty() {
        true => first..first,
        false => first..range.end.div_ceil(layout.stripe_data_len()),
    }
}

/// Returns the maximum bytes that one run over `range` holds. A rebuild may need any block of its
/// stripes.
pub(super) fn memory_of_range(location: &BlobLocation, range: &Range<u64>) -> u64 {
    let layout = location.placement.layout;
    let stripes = stripes_with(range, layout);
    ReadAhead::of(1, stripes.end - stripes.start, layout).memory_needed(
        layout,
        location.len,
        &stripes,
    )
}

/// Returns the number of stripes in a run of the usual length.
pub(crate) fn run_stripes(layout: Layout) -> u64 {
    stripes_of(RUN_DATA_BYTES, layout)
}

/// Returns the maximum bytes that a run of `run_stripes` stripes holds.
pub(crate) fn memory_of_run(location: &BlobLocation, run_stripes: u64) -> u64 {
    let (layout, len) = (location.placement.layout, location.len);
    ReadAhead::of(1, run_stripes, layout).memory_needed(layout, len, &(0..layout.stripes(len)))
}

pub(crate) fn stripes_of(data_bytes: u64, layout: Layout) -> u64 {
    (data_bytes / layout.stripe_data_len()).clamp(1, RUN_STRIPES_MAX)
}

/// Returns the maximum bytes that a read of `stripes` holds with the usual read-ahead.
pub(crate) fn memory_needed(layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
    ReadAhead::usual(layout).memory_needed(layout, blob_len, stripes)
}
