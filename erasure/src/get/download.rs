//! Manages the memory of a download, whose client may be slow or may pause.
//!
//! A download reserves no memory. It reads ahead only with spare memory, one *run* (a group of
//! consecutive stripes) at a time, and only while its client is not slow. Otherwise it reads one
//! block (a *piece*) on demand, and holds a share of the budget only during that read.
//!
//! A paused client does not poll the stream, so the stream itself cannot release the read-ahead.
//! Between two blocks the runs are therefore *parked*: put in a shared queue, from which their own
//! tasks drop them if the client turns out to be slow.
//!
//! A slow client therefore holds no share, and every download that waits for memory eventually gets
//! it. With *far* (high-latency) drives, even a slow client may need read-ahead. It gets as much as
//! it consumes in a few round trips.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::thread::available_parallelism;
use std::time::Duration;

use holdfast_types::{BlobLocation, Layout};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::read_ahead::{
    INITIAL_FAR_BYTES, PendingRuns, ReadAhead, large_initial_far_bytes, memory_of_run,
};
use super::run_task::{RunMemory, RunTask};
use super::speed::{MAX_LAG, Speed, SpeedClass};
use crate::blobs::Shared;
use crate::budget::{Budget, Share, Sharer};
use crate::get::reading::ReadState;

/// Size of a piece, which is read at once without read-ahead: one default block, or several smaller
/// blocks.
const PIECE_BYTES: u64 = Layout::DEFAULT_BLOCK_LEN as u64;

/// Total read-ahead of all clients that are on *trial*, meaning that their speed is not known yet.
/// It does not depend on the budget's size. A thousand slow clients that start together would
/// otherwise waste gigabytes of reads.
const TRIAL_BYTES: u64 = 96 << 20;

/// Memory limits for the runs and for the pieces that downloads are reading from drives at one
/// time. A deeper queue only makes reads late, and late reads are repeated on other drives.
const RUNS_IN_FLIGHT_BYTES: u64 = 128 << 20;
const PIECES_IN_FLIGHT_BYTES: u64 = 64 << 20;

/// Limit per core for the pieces of long downloads. On a small machine the CPU is their bottleneck,
/// and other requests queue behind all pieces in flight.
const PIECES_BYTES_PER_CORE: u64 = 12 << 20;
/// Limit per core for the pieces of slow clients. It allows four pieces, which keep a core busy and
/// delay other requests by only milliseconds. If the limit delays a client too much, that client
/// takes each block as soon as it arrives. It then stops counting as slow, and the limit no longer
/// applies to it.
const SLOW_PIECES_BYTES_PER_CORE: u64 = 3 << 20;

/// How long a run from far drives is kept for a slow client. Media players read in bursts, and
/// reading the run again wastes link bandwidth.
const FAR_RUN_MIN_LIFETIME: Duration = Duration::from_secs(5);

/// Limits within the read budget, shared by all downloads of a process.
pub(crate) struct DownloadLimits {
    trial_budget: Budget,
    runs_in_flight: Budget,
    /// Limits the pieces being read. Acquired before the read budget, never after it.
    pub(super) pieces_in_flight: Budget,
    /// A separate limit for downloads that have just begun, so that a short download does not queue
    /// behind a thousand long ones.
    pub(super) new_pieces_in_flight: Budget,
    /// A separate limit for slow clients. Their sockets still hold unsent data, so their reads are
    /// not urgent, and no other client should wait behind them.
    pub(super) slow_pieces_in_flight: Budget,
    /// Limits how many pieces of slow clients use the CPU at once. A read that waits for a seek
    /// gives up its turn.
    pub(super) slow_cpu_slots: Budget,
    /// A separate limit for far drives, so that a slow link delays no local download.
    pub(super) far_pieces_in_flight: Budget,
}

impl DownloadLimits {
    /// Creates the limits. The in-flight limits grow with a memory budget above 2 GiB.
    pub(crate) fn new(reads_bytes: u64) -> Self {
        let cores = available_parallelism().map_or(2, |it| it.get().max(2)) as u64;
        let pieces_bytes = PIECES_IN_FLIGHT_BYTES.max(reads_bytes / 16);
        Self {
            trial_budget: Budget::new(TRIAL_BYTES),
            runs_in_flight: Budget::new(RUNS_IN_FLIGHT_BYTES.max(reads_bytes / 8)),
            pieces_in_flight: Budget::new(pieces_bytes.min(cores * PIECES_BYTES_PER_CORE)),
            new_pieces_in_flight: Budget::new(pieces_bytes),
            slow_pieces_in_flight: Budget::new(pieces_bytes),
            slow_cpu_slots: Budget::new(pieces_bytes.min(cores * SLOW_PIECES_BYTES_PER_CORE)),
            far_pieces_in_flight: Budget::new(reads_bytes / 4),
        }
    }
}

type ParkedRuns = Mutex<VecDeque<RunTask>>;

/// The read of one blob for a client.
pub(super) struct Download {
    speed: Arc<Speed>,
    sharer: Sharer,
    parked: Arc<ParkedRuns>,
}

/// The spare memory of one run that is read ahead. Spare memory is taken without waiting, and only
/// while half of the budget stays free.
pub(super) struct Spare {
    _share: Share,
    /// A share of the trial budget ([`TRIAL_BYTES`]), held while the client's speed is unknown.
    _trial: Option<Share>,
}

/// Lets a run's task cancel the read-ahead of its download.
pub(super) struct SlowClientWatch {
    speed: Arc<Speed>,
    parked: Weak<ParkedRuns>,
    /// Minimum time for which the run is kept.
    min_lifetime: Duration,
}

impl Spare {
    /// Takes spare memory for a run, given that `ahead` is already being read ahead.
    pub(super) fn take(
        shared: &Shared,
        bytes: u64,
        sharer: Sharer,
        ahead: PendingRuns,
    ) -> Option<Self> {
        let share = match ahead.bytes > INITIAL_FAR_BYTES {
            true => shared.reads.take_surplus(bytes, sharer),
            false => shared.reads.take_spare(bytes, sharer),
        };
        Some(Self {
            _share: share?,
            _trial: None,
        })
    }
}

impl Download {
    pub(super) fn new(speed: Arc<Speed>, sharer: Sharer) -> Self {
        Self {
            speed,
            sharer,
            parked: Arc::default(),
        }
    }

    /// Returns how far to read ahead now. `far_blocks` is the number of blocks per stripe that come
    /// from far drives. Without such blocks, returns `None` for a slow client, and for a client
    /// that did not prove fast during its trial period.
    pub(super) fn read_ahead(&self, reading: &ReadState, far_blocks: u64) -> Option<ReadAhead> {
        if far_blocks > 0 {
            let min_bytes = match self.speed.class() {
                SpeedClass::Slow | SpeedClass::Recovering => 0,
                SpeedClass::New
                    if reading.shared.downloads.trial_budget.used_bytes() <= TRIAL_BYTES / 3 =>
                {
                    large_initial_far_bytes(reading)
                }
                SpeedClass::New | SpeedClass::Unknown | SpeedClass::Fast => INITIAL_FAR_BYTES,
            };
            return ReadAhead::far(reading, far_blocks, min_bytes);
        }
        let (shared, location) = (&reading.shared, &reading.location);
        let layout = location.placement.layout;
        let long_runs = ReadAhead::long_runs(layout);
        let wanted_bytes = memory_of_run(location, long_runs.run_stripes);
        let uses_long_runs = match self.speed.class() {
            SpeedClass::Slow | SpeedClass::Unknown => return None,
            SpeedClass::Recovering => false,
            SpeedClass::New => {
                shared.downloads.trial_budget.used_bytes() + wanted_bytes <= TRIAL_BYTES / 3
                    && shared.reads.has_plenty_for(wanted_bytes)
            }
            SpeedClass::Fast
                if shared.store.is_remote() && shared.reads.has_plenty_for(6 * wanted_bytes) =>
            {
                return Some(ReadAhead::longest(layout));
            }
            SpeedClass::Fast => shared.reads.has_plenty_for(wanted_bytes),
        };
        Some(match uses_long_runs {
            true => long_runs,
            false => ReadAhead::usual(layout),
        })
    }

    /// Takes memory for a read-ahead run, if any is spare.
    pub(super) fn spare(
        &self,
        shared: &Shared,
        bytes: u64,
        ahead: PendingRuns,
        far_blocks: u64,
    ) -> Option<RunMemory> {
        let limits = &shared.downloads;
        let (in_flight, min_lifetime) = match far_blocks {
            0 => (
                Some(limits.runs_in_flight.take_free(bytes, self.sharer)?),
                MAX_LAG / 2,
            ),
            _ => (None, FAR_RUN_MIN_LIFETIME),
        };
        let trial = match self.speed.class() {
            SpeedClass::New | SpeedClass::Unknown => {
                Some(limits.trial_budget.take_free(bytes, self.sharer)?)
            }
            SpeedClass::Slow | SpeedClass::Recovering | SpeedClass::Fast => None,
        };
        let spare = Spare {
            _trial: trial,
            ..Spare::take(shared, bytes, self.sharer, ahead)?
        };
        let watch = SlowClientWatch {
            speed: Arc::clone(&self.speed),
            parked: Arc::downgrade(&self.parked),
            min_lifetime,
        };
        Some(RunMemory::Spare {
            spare,
            in_flight,
            watch,
        })
    }

    /// Returns the next piece of `rest` to read without read-ahead, and the source of its memory.
    pub(super) fn piece(
        &self,
        location: &BlobLocation,
        rest: &Range<u64>,
    ) -> (Range<u64>, RunMemory) {
        let blocks = location.placement.layout.blocks(rest.clone(), location.len);
        let mut ends = blocks.map(|block| block.blob_start + u64::from(block.data_len));
        let first = ends.next().unwrap_or(rest.end);
        let last = ends
            .take_while(|end| end - rest.start <= PIECE_BYTES)
            .last();
        let piece = rest.start..last.unwrap_or(first).min(rest.end);
        (piece, RunMemory::Awaited(self.sharer, self.speed.class()))
    }

    /// Stores the runs while the client consumes a block.
    pub(super) fn park(&self, runs: VecDeque<RunTask>) {
        *self.parked.lock() = runs;
    }

    /// Takes back the parked runs. The queue is empty if they were dropped meanwhile.
    pub(super) fn unpark(&self) -> VecDeque<RunTask> {
        take(&self.parked)
    }
}

impl SlowClientWatch {
    /// Drops the download's parked runs when its client becomes slow. Never returns, because
    /// dropping the runs aborts the calling task.
    pub(super) async fn drop_runs_when_slow(self) {
        sleep(self.min_lifetime).await;
        loop {
            if self.speed.class() == SpeedClass::Slow
                && let Some(parked) = self.parked.upgrade()
            {
                drop(take(&parked));
            }
            sleep(MAX_LAG / 2).await;
        }
    }
}

fn take(parked: &ParkedRuns) -> VecDeque<RunTask> {
    std::mem::take(&mut *parked.lock())
}
