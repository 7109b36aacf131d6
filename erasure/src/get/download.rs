//! The memory of a read for a client, which may be slow or pause.
//!
//! A download reserves nothing. It reads ahead only with spare memory, run by run, and only while its client is not slow.
//! Otherwise it reads one block when the client asks for it, and has a share of the budget only during that read.
//! Between two blocks the runs are parked where their own tasks can drop them, since a paused client polls nothing.
//!
//! So a slow client holds no share, and every download that waits for memory gets it. From far drives even a slow client
//! may need a read-ahead. It gets as much as it consumes in a few round trips.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::thread::available_parallelism;
use std::time::Duration;

use holdfast_types::{BlobLocation, Layout};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::read_ahead::{Ahead, INITIAL_FAR_BYTES, ReadAhead, generous_far_bytes, memory_of_run};
use super::run_task::{RunMemory, RunTask};
use super::speed::{MAX_LAG, Pace, Speed};
use crate::blobs::Shared;
use crate::budget::{Budget, Share, Sharer};
use crate::reading::Reading;

/// Bytes that are read at once without read-ahead: one block, or several smaller ones.
const PIECE_BYTES: u64 = Layout::DEFAULT_BLOCK_LEN as u64;

/// The read-ahead of all clients whose speed is not known yet, however large the budget is. A thousand slow clients
/// that start together would otherwise have gigabytes read for nothing.
const TRIAL_BYTES: u64 = 96 << 20;

/// The memory of the runs, and of the single pieces, that downloads are reading from drives at one time. A deeper queue
/// only makes reads late, and late reads are repeated on other drives.
const RUNS_IN_FLIGHT_BYTES: u64 = 128 << 20;
const PIECES_IN_FLIGHT_BYTES: u64 = 64 << 20;

/// On a small machine the processor, not the drives, bounds the pieces of long downloads, and other requests queue behind all in flight.
const PIECES_BYTES_PER_CORE: u64 = 12 << 20;
/// Four pieces. They keep a core busy, and delay other requests by only milliseconds. A client that this starves takes
/// its blocks at once, and so stops counting as slow.
const SLOW_PIECES_BYTES_PER_CORE: u64 = 3 << 20;

/// How long a run from far drives waits for a slow client. Players read in bursts, and a second read costs the link.
const FAR_RUNS_KEPT: Duration = Duration::from_secs(5);

/// Limits within the reads' budget, which all downloads of a process share.
pub(crate) struct DownloadLimits {
    trials: Budget,
    runs_in_flight: Budget,
    /// Acquired before the reads' budget, never after it.
    pub(super) pieces_in_flight: Budget,
    /// The same for downloads that have just begun, so that a short one does not queue behind a thousand long ones.
    pub(super) new_pieces_in_flight: Budget,
    /// The same for clients that are known to be slow. Their sockets have data for a while, so no other waits behind them.
    pub(super) slow_pieces_in_flight: Budget,
    /// The few of those that use the processor. A read that waits for a seek gives its turn up.
    pub(super) slow_turns: Budget,
    /// The same as `pieces_in_flight` for far drives, so that a slow link delays no local download.
    pub(super) far_pieces_in_flight: Budget,
}

impl DownloadLimits {
    /// The limits of reads in flight grow with a budget above 2 GiB.
    pub(crate) fn new(reads_bytes: u64) -> Self {
        let cores = available_parallelism().map_or(2, |it| it.get().max(2)) as u64;
        let pieces_bytes = PIECES_IN_FLIGHT_BYTES.max(reads_bytes / 16);
        Self {
            trials: Budget::new(TRIAL_BYTES),
            runs_in_flight: Budget::new(RUNS_IN_FLIGHT_BYTES.max(reads_bytes / 8)),
            pieces_in_flight: Budget::new(pieces_bytes.min(cores * PIECES_BYTES_PER_CORE)),
            new_pieces_in_flight: Budget::new(pieces_bytes),
            slow_pieces_in_flight: Budget::new(pieces_bytes),
            slow_turns: Budget::new(pieces_bytes.min(cores * SLOW_PIECES_BYTES_PER_CORE)),
            far_pieces_in_flight: Budget::new(reads_bytes / 4),
        }
    }
}

type Parked = Mutex<VecDeque<RunTask>>;

/// The read of one blob for a client.
pub(super) struct Download {
    speed: Arc<Speed>,
    sharer: Sharer,
    parked: Arc<Parked>,
}

/// The memory of one run that is read ahead.
pub(super) struct Spare {
    _share: Share,
    /// Out of [`TRIAL_BYTES`].
    _trial: Option<Share>,
}

/// Lets the task of a run end the read-ahead of its download.
pub(super) struct Watch {
    speed: Arc<Speed>,
    parked: Weak<Parked>,
    /// How long the run is kept in any case.
    kept: Duration,
}

impl Spare {
    /// Memory for a run that follows `ahead`.
    pub(super) fn take(shared: &Shared, bytes: u64, sharer: Sharer, ahead: Ahead) -> Option<Self> {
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

    /// How far to read ahead now; `None` for a slow client, and for one that has not proved fast in its trial.
    pub(super) fn read_ahead(&self, reading: &Reading, far_blocks: u64) -> Option<ReadAhead> {
        if far_blocks > 0 {
            let least_bytes = match self.speed.pace() {
                Pace::Slow | Pace::Recovering => 0,
                Pace::New if reading.shared.downloads.trials.used_bytes() <= TRIAL_BYTES / 3 => {
                    generous_far_bytes(reading)
                }
                Pace::New | Pace::Unknown | Pace::Fast => INITIAL_FAR_BYTES,
            };
            return ReadAhead::far(reading, far_blocks, least_bytes);
        }
        let (shared, location) = (&reading.shared, &reading.location);
        let layout = location.placement.layout;
        let generous = ReadAhead::generous(layout);
        let wished = memory_of_run(location, generous.run_stripes);
        let is_generous = match self.speed.pace() {
            Pace::Slow | Pace::Unknown => return None,
            Pace::Recovering => false,
            Pace::New => {
                shared.downloads.trials.used_bytes() + wished <= TRIAL_BYTES / 3
                    && shared.reads.has_plenty_for(wished)
            }
            Pace::Fast if shared.store.is_remote() && shared.reads.has_plenty_for(6 * wished) => {
                return Some(ReadAhead::longest(layout));
            }
            Pace::Fast => shared.reads.has_plenty_for(wished),
        };
        Some(match is_generous {
            true => generous,
            false => ReadAhead::usual(layout),
        })
    }

    /// Memory for a run that is read ahead, if there is some to spare.
    pub(super) fn spare(
        &self,
        shared: &Shared,
        bytes: u64,
        ahead: Ahead,
        far_blocks: u64,
    ) -> Option<RunMemory> {
        let limits = &shared.downloads;
        let (in_flight, kept) = match far_blocks {
            0 => (
                Some(limits.runs_in_flight.take_free(bytes, self.sharer)?),
                MAX_LAG / 2,
            ),
            _ => (None, FAR_RUNS_KEPT),
        };
        let trial = match self.speed.pace() {
            Pace::New | Pace::Unknown => Some(limits.trials.take_free(bytes, self.sharer)?),
            Pace::Slow | Pace::Recovering | Pace::Fast => None,
        };
        let spare = Spare {
            _trial: trial,
            ..Spare::take(shared, bytes, self.sharer, ahead)?
        };
        let watch = Watch {
            speed: Arc::clone(&self.speed),
            parked: Arc::downgrade(&self.parked),
            kept,
        };
        Some(RunMemory::Spare {
            spare,
            in_flight,
            watch,
        })
    }

    /// The start of `rest` that is read without read-ahead, and its memory.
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
        (piece, RunMemory::Awaited(self.sharer, self.speed.pace()))
    }

    /// Keeps the runs while the client takes a block.
    pub(super) fn park(&self, runs: VecDeque<RunTask>) {
        *self.parked.lock() = runs;
    }

    /// The runs that were parked; none if they were dropped meanwhile.
    pub(super) fn unpark(&self) -> VecDeque<RunTask> {
        take(&self.parked)
    }
}

impl Watch {
    /// Does not return: dropping the runs stops the task that calls this.
    pub(super) async fn drop_runs_when_slow(self) {
        sleep(self.kept).await;
        loop {
            if self.speed.pace() == Pace::Slow
                && let Some(parked) = self.parked.upgrade()
            {
                drop(take(&parked));
            }
            sleep(MAX_LAG / 2).await;
        }
    }
}

fn take(parked: &Parked) -> VecDeque<RunTask> {
    std::mem::take(&mut *parked.lock())
}
