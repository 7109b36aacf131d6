//! Reads a run of stripes in its own task, so that reading continues while data is sent to the
//! client.
//!
//! A *run* is a group of consecutive stripes. *Far* drives are behind a high-latency link, and a
//! *piece* is the single block that a slow client reads without read-ahead.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use holdfast_types::Block;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::download::{SlowClientWatch, Spare};
use super::prefetch::WindowLoaded;
use super::read_ahead::{memory_of_range, stripes_with};
use super::speed::SpeedClass;
use super::spooled::SpooledRun;
use super::{GetError, acquire};
use crate::budget::{Share, Sharer};
use crate::get::reading::{ReadState, WantedBlock};
use crate::get::run::{ResponseBegun, Run};

/// A read of one stripe that takes longer has probably missed the page cache of a busy hard disk.
const CACHED_READ_TIME: Duration = Duration::from_millis(20);

/// Where the memory of a run comes from.
pub(super) enum RunMemory {
    /// The get has reserved memory for all its runs.
    Reserved,
    /// Spare memory, held until the run's last block is consumed or the client turns out to be
    /// slow.
    Spare {
        spare: Spare,
        /// Held only while the run is being read. Far runs are limited by their route's window
        /// instead.
        in_flight: Option<Share>,
        watch: SlowClientWatch,
    },
    /// Spare memory, held until the run's last block is consumed.
    Extra(Spare),
    /// The task waits for the memory and releases it once the blocks are read. The blocks then no
    /// longer count against the budget.
    Awaited(Sharer, SpeedClass),
}

/// A task that reads one run. Dropping it aborts the task.
pub(super) struct RunTask {
    /// The blob offset at which the run ends.
    pub(super) end: u64,
    blocks: mpsc::Receiver<Result<Bytes, GetError>>,
    work: JoinHandle<()>,
    _spare: Option<Spare>,
}

impl RunTask {
    /// Starts to read `range` once the drives have loaded `windows`.
    pub(super) fn start(
        reading: Arc<ReadState>,
        range: Range<u64>,
        begun: ResponseBegun,
        memory: RunMemory,
        windows: Vec<WindowLoaded>,
    ) -> Self {
        let (layout, len) = (reading.location.placement.layout, reading.location.len);
        let parts: Vec<_> = layout.blocks(range.clone(), len).collect();
        // The channel holds all blocks, so a slow consumer never delays the drive reads.
        let (sender, blocks) = mpsc::channel(parts.len().max(1));
        let (spare, ahead, waiter) = match memory {
            RunMemory::Reserved => (None, None, None),
            RunMemory::Spare {
                spare,
                in_flight,
                watch,
            } => (Some(spare), Some((in_flight, watch)), None),
            RunMemory::Extra(spare) => (Some(spare), None, None),
            RunMemory::Awaited(sharer, speed_class) => (None, None, Some((sharer, speed_class))),
        };
        let end = range.end;
        // Tasks start in any order, but calls to far drives must be queued in byte order.
        let spooled = SpooledRun::of(&reading);
        let is_queued_now = reading.far.is_some() && waiter.is_none() && spooled.is_none();
        let run = is_queued_now.then(|| start_run(&reading, &range, &parts, begun));
        let work = tokio::spawn(async move {
            let read = async {
                for loaded in windows {
                    let _aborted = loaded.await;
                }
                let (cpu_slot, _shares) = await_memory(&reading, &range, begun, waiter).await?;
                if let Some(spooled) = spooled {
                    let send = |part: &Block, block| {
                        drop(sender.try_send(Ok(slice_to_range(&block, part, &range))))
                    };
                    return Box::pin(spooled.read(&parts, begun, send)).await;
                }
                let run = run.unwrap_or_else(|| start_run(&reading, &range, &parts, begun));
                let mut send = pin!(send_blocks(run, &range, &parts, &sender));
                if reading.far.is_none() && parts.len() <= usize::from(layout.k()) {
                    if let Ok(sent) = timeout(CACHED_READ_TIME, &mut send).await {
                        return sent;
                    }
                    reading.has_missed_cache.store(true, Ordering::Relaxed);
                    drop(cpu_slot);
                }
                send.await
            };
            if let Err(error) = read.await {
                let _reader_left = sender.send(Err(error)).await;
            }
            if let Some((in_flight, watch)) = ahead {
                drop(in_flight);
                watch.drop_runs_when_slow().await;
            }
        });
        Self {
            end,
            blocks,
            work,
            _spare: spare,
        }
    }

    /// Returns the next block. Must not be called after the last block or after an error.
    pub(super) async fn next(&mut self) -> Result<Bytes, GetError> {
        if let Some(block) = self.blocks.recv().await {
            return block;
        }
        let error = (&mut self.work).await;
        let error = error.expect_err("a run gives all its blocks, or an error");
        match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down and will drop this read.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for RunTask {
    fn drop(&mut self) {
        self.work.abort();
    }
}

/// Waits for the memory of a piece. Returns two things. The first is a slow client's share of
/// `slow_cpu_slots`, which limits CPU use and is released early if the read waits for a disk. The
/// second is the shares that are held until the read ends.
async fn await_memory(
    reading: &ReadState,
    range: &Range<u64>,
    begun: ResponseBegun,
    waiter: Option<(Sharer, SpeedClass)>,
) -> Result<(Option<Share>, Option<[Share; 2]>), GetError> {
    let Some((sharer, speed_class)) = waiter else {
        return Ok((None, None));
    };
    let (shared, needed) = (&reading.shared, memory_of_range(&reading.location, range));
    let limits = &shared.downloads;
    let (pieces, cpu_slots) = match (&reading.far, speed_class) {
        (Some(_), _) => (&limits.far_pieces_in_flight, None),
        (None, SpeedClass::Slow) => (&limits.slow_pieces_in_flight, Some(&limits.slow_cpu_slots)),
        (None, SpeedClass::New) => (&limits.new_pieces_in_flight, None),
        (None, _) => (&limits.pieces_in_flight, None),
    };
    let in_flight = acquire(pieces, needed, sharer, begun).await?;
    let cpu_slot = match cpu_slots {
        Some(cpu_slots) => Some(acquire(cpu_slots, needed, sharer, begun).await?),
        None => None,
    };
    let memory = acquire(&shared.reads, needed, sharer, begun).await?;
    Ok((cpu_slot, Some([in_flight, memory])))
}

fn start_run(
    reading: &Arc<ReadState>,
    range: &Range<u64>,
    parts: &[Block],
    begun: ResponseBegun,
) -> Run {
    let stripes = stripes_with(range, reading.location.placement.layout);
    Run::start(
        Arc::clone(reading),
        stripes,
        parts.iter().map(wanted),
        begun,
    )
}

async fn send_blocks(
    mut run: Run,
    range: &Range<u64>,
    parts: &[Block],
    sender: &mpsc::Sender<Result<Bytes, GetError>>,
) -> Result<(), GetError> {
    for part in parts {
        let block = next_part(&mut run, part, range).await?;
        if sender.send(Ok(block)).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Reads a range within one block without spawning a task, which would be pure overhead when there
/// is no read-ahead.
pub(super) async fn read_in_place(
    reading: Arc<ReadState>,
    part: &Block,
    range: &Range<u64>,
    begun: ResponseBegun,
) -> Result<Bytes, GetError> {
    if let Some(spooled) = SpooledRun::of(&reading) {
        let mut result = Bytes::new();
        let take = |part: &Block, block| result = slice_to_range(&block, part, range);
        Box::pin(spooled.read(std::slice::from_ref(part), begun, take)).await?;
        return Ok(result);
    }
    let stripes = part.stripe..part.stripe + 1;
    let mut run = Run::start(reading, stripes, [wanted(part)], begun);
    next_part(&mut run, part, range).await
}

pub(super) fn wanted(part: &Block) -> WantedBlock {
    WantedBlock {
        fragment: usize::from(part.fragment),
        stripe: part.stripe,
    }
}

/// Reads the run's next block, which is `part`, and returns the bytes that lie within `range`.
async fn next_part(run: &mut Run, part: &Block, range: &Range<u64>) -> Result<Bytes, GetError> {
    let (_, block) = run
        .next()
        .await
        .expect("one block for each that is wanted")?;
    Ok(slice_to_range(&block, part, range))
}

fn slice_to_range(block: &Bytes, part: &Block, range: &Range<u64>) -> Bytes {
    let from = range.start.saturating_sub(part.blob_start);
    let to = (range.end - part.blob_start).min(u64::from(part.data_len));
    block.slice(from as usize..to as usize)
}
