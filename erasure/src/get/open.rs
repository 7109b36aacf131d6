//! A get in progress. It holds the runs (groups of stripes read together) and decides when to start
//! the next one.
//!
//! An internal read reserves the memory for its runs at the start. A client's download takes spare
//! memory for each run, and *parks* its runs between two blocks so that they can be dropped
//! (`download.rs`). *Far* drives are those behind a high-latency link.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use holdfast_types::{BlobLocation, Block};
use tokio::time::Instant;

use super::client::Client;
use super::download::{Download, Spare};
use super::prefetch::PrefetchWindows;
use super::read_ahead::{
    INITIAL_INTERNAL_FAR_BYTES, PendingRuns, ReadAhead, far_blocks, memory_of_range, stripes_with,
};
use super::run_task::{RunMemory, RunTask, read_in_place};
use super::{GetError, acquire};
use crate::blobs::Blobs;
use crate::budget::{Busy, Share, Sharer};
use crate::get::reading::ReadState;
use crate::get::run::ResponseBegun;
use crate::location::BlobLocationExt as _;

pub(super) struct OpenGet {
    reading: Arc<ReadState>,
    /// Number of blocks per stripe that come from far drives.
    far_blocks: u64,
    /// The offset at which the read began.
    start: u64,
    /// The range that has not been returned yet.
    pub(super) rest: Range<u64>,
    /// Whether the response had begun before the first run. For later runs it always has.
    begun: ResponseBegun,
    /// Consecutive runs, beginning at the start of `rest`.
    runs: VecDeque<RunTask>,
    windows: Option<PrefetchWindows>,
    memory: Memory,
}

enum Memory {
    Reserved {
        read_ahead: ReadAhead,
        sharer: Sharer,
        _share: Share,
    },
    Download(Download),
}

impl OpenGet {
    pub(super) async fn start(
        blobs: &Blobs,
        location: BlobLocation,
        range: Range<u64>,
        begun: ResponseBegun,
    ) -> Result<Self, GetError> {
        let client = blobs.client.as_deref();
        if let Some(open) = client.and_then(|it| it.take_announced(&location, &range)) {
            return Ok(open);
        }
        let reading = checked_read_state(blobs, location, &range)?;
        let memory = match client {
            Some(client) if single_block(&reading.location, &range).is_none() => {
                download(blobs, client)
            }
            _ => reserve(blobs, &reading, &range, begun).await?,
        };
        Ok(Self::new(reading, client, range, begun, memory))
    }

    /// Creates a get that will follow other gets of a download. It holds no memory yet.
    pub(super) fn announced(
        blobs: &Blobs,
        client: &Client,
        location: BlobLocation,
        range: Range<u64>,
    ) -> Result<Self, GetError> {
        let reading = checked_read_state(blobs, location, &range)?;
        Ok(Self::new(
            reading,
            Some(client),
            range,
            ResponseBegun::Yes,
            download(blobs, client),
        ))
    }

    fn new(
        reading: Arc<ReadState>,
        client: Option<&Client>,
        range: Range<u64>,
        begun: ResponseBegun,
        memory: Memory,
    ) -> Self {
        Self {
            windows: PrefetchWindows::of(&reading, &range, client.map(|it| &it.prefetched_bytes)),
            far_blocks: far_blocks(&reading),
            reading,
            start: range.start,
            rest: range,
            begun,
            runs: VecDeque::new(),
            memory,
        }
    }

    pub(super) fn location(&self) -> &BlobLocation {
        &self.reading.location
    }

    /// Returns the next block of `rest`, which must not be empty.
    pub(super) async fn next(&mut self, client: Option<&Client>) -> Result<Bytes, GetError> {
        let requested_at = Instant::now();
        let may_be_in_place =
            self.rest.start == self.start && matches!(self.memory, Memory::Reserved { .. });
        let only_block = may_be_in_place.then(|| single_block(self.location(), &self.rest));
        let block = match only_block.flatten() {
            Some(part) => {
                read_in_place(Arc::clone(&self.reading), &part, &self.rest, self.begun).await?
            }
            None => self.next_of_runs(client).await?,
        };
        self.rest.start += block.len() as u64;
        self.reading.shared.counters.bytes_got.add(block.len());
        if let Some(far) = &self.reading.far {
            far.flow.consume(block.len(), requested_at.elapsed());
        }
        Ok(block)
    }

    async fn next_of_runs(&mut self, client: Option<&Client>) -> Result<Bytes, GetError> {
        self.unpark();
        let ahead = self.start_runs(PendingRuns::default());
        if let (Memory::Download(download), Some(client)) = (&self.memory, client) {
            let read_ahead = download.read_ahead(&self.reading, self.far_blocks);
            let bytes = read_ahead.map_or(0, |it| it.data_bytes);
            client.read_ahead_bytes.store(bytes, Ordering::Relaxed);
            if self.runs.is_empty() {
                let (range, memory) = download.piece(self.location(), &self.rest);
                self.start_run(range, memory);
            } else if let Some(ahead) = ahead {
                client.read_ahead(ahead);
            }
        }
        let run = self.runs.front_mut().expect("the rest has a run");
        let block = run.next().await?;
        if self.rest.start + block.len() as u64 == run.end {
            self.runs.pop_front();
        }
        self.park();
        Ok(block)
    }

    /// Like [`OpenGet::start_runs`], for a get that the download has announced but not begun to
    /// consume.
    pub(super) fn prefetch(&mut self, earlier_gets: PendingRuns) -> Option<PendingRuns> {
        self.unpark();
        let ahead = self.start_runs(earlier_gets);
        self.park();
        ahead
    }

    fn unpark(&mut self) {
        if let Memory::Download(download) = &self.memory {
            self.runs = download.unpark();
        }
    }

    fn park(&mut self) {
        if let Memory::Download(download) = &self.memory {
            download.park(std::mem::take(&mut self.runs));
        }
    }

    /// Starts as many runs as the read-ahead allows, counting the pending runs of earlier gets. If
    /// the runs reach the end of this get, returns the total read-ahead.
    fn start_runs(&mut self, earlier_gets: PendingRuns) -> Option<PendingRuns> {
        loop {
            let from = self.runs.back().map_or(self.rest.start, |run| run.end);
            let ahead = PendingRuns {
                runs: earlier_gets.runs + self.runs.len(),
                bytes: earlier_gets.bytes + (from - self.rest.start),
            };
            if from == self.rest.end {
                return Some(ahead);
            }
            let (range, memory) = self.next_run(from, ahead)?;
            self.start_run(range, memory);
        }
    }

    fn start_run(&mut self, range: Range<u64>, memory: RunMemory) {
        let begun = match range.start == self.start {
            true => self.begun,
            false => ResponseBegun::Yes,
        };
        let windows = self.windows.as_mut();
        let loads = windows.map_or_else(Vec::new, |it| it.before_run(&range, self.rest.start));
        let run = RunTask::start(Arc::clone(&self.reading), range, begun, memory, loads);
        self.runs.push_back(run);
    }

    /// Returns the range and memory of a run at `from`, if one may start. With reserved memory, a
    /// run may always start when none is in progress.
    fn next_run(&self, from: u64, ahead: PendingRuns) -> Option<(Range<u64>, RunMemory)> {
        let (shared, location) = (&self.reading.shared, self.location());
        match &self.memory {
            Memory::Reserved {
                read_ahead, sharer, ..
            } => {
                let far =
                    ReadAhead::far(&self.reading, self.far_blocks, INITIAL_INTERNAL_FAR_BYTES);
                let extra = far.and_then(|far| {
                    let range = self.range_ahead(from, ahead, far)?;
                    let bytes = memory_of_range(location, &range);
                    let spare = Spare::take(shared, bytes, *sharer, ahead)?;
                    Some((range, RunMemory::Extra(spare)))
                });
                let reserved = || self.range_ahead(from, ahead, *read_ahead);
                extra.or_else(|| Some((reserved()?, RunMemory::Reserved)))
            }
            Memory::Download(download) => {
                let read_ahead = download.read_ahead(&self.reading, self.far_blocks)?;
                let range = self.range_ahead(from, ahead, read_ahead)?;
                let bytes = memory_of_range(location, &range);
                Some((
                    range,
                    download.spare(shared, bytes, ahead, self.far_blocks)?,
                ))
            }
        }
    }

    /// Returns the range of a run at `from`, if `read_ahead` allows another run.
    fn range_ahead(
        &self,
        from: u64,
        ahead: PendingRuns,
        read_ahead: ReadAhead,
    ) -> Option<Range<u64>> {
        let layout = self.location().placement.layout;
        // Earlier runs may be longer or shorter than those of `read_ahead`.
        if ahead.runs >= read_ahead.runs || ahead.bytes >= read_ahead.data_bytes {
            return None;
        }
        let stripes = stripes_with(&(from..self.rest.end), layout);
        // Make the first run a single stripe, so that the first byte is sent sooner. Don't do that
        // if the drives are local and the whole range fits into one run: it would only double the
        // number of drive reads.
        let is_short = !self.reading.shared.store.is_remote()
            && stripes.end - stripes.start <= read_ahead.run_stripes;
        let is_first_run = from == self.start && ahead.runs == 0 && !self.reading.is_region_copy;
        let count = match is_first_run && !is_short {
            true => 1,
            false => read_ahead.run_stripes,
        };
        let end = (stripes.start + count).saturating_mul(layout.stripe_data_len());
        Some(from..end.min(self.rest.end))
    }
}

fn checked_read_state(
    blobs: &Blobs,
    location: BlobLocation,
    range: &Range<u64>,
) -> Result<Arc<ReadState>, GetError> {
    location.check()?;
    if range.start > range.end || range.end > location.len {
        let (range, len) = (range.clone(), location.len);
        return Err(GetError::Range { range, len });
    }
    let spooling = blobs.spooling(&location);
    let mut reading = ReadState::new(Arc::clone(&blobs.shared), location, &[]);
    reading.spooling = spooling;
    reading.is_region_copy = blobs.is_for_region_copies;
    if let (Some(client), Some(far)) = (&blobs.client, &mut reading.far) {
        client.continue_flow(&mut far.flow);
    }
    Ok(Arc::new(reading))
}

fn download(blobs: &Blobs, client: &Client) -> Memory {
    Memory::Download(Download::new(Arc::clone(&client.speed), blobs.sharer))
}

/// Waits for the memory of a read. A read from far drives later takes spare memory in addition.
async fn reserve(
    blobs: &Blobs,
    reading: &ReadState,
    range: &Range<u64>,
    begun: ResponseBegun,
) -> Result<Memory, Busy> {
    let (layout, len) = (reading.location.placement.layout, reading.location.len);
    let stripes = stripes_with(range, layout);
    let long_runs = ReadAhead::long_runs(layout);
    let wanted_bytes = long_runs.memory_needed(layout, len, &stripes);
    // Never reserve long runs for far drives, because they could saturate a slow link for seconds.
    let read_ahead = match reading.far.is_none() && blobs.shared.reads.has_plenty_for(wanted_bytes)
    {
        true => long_runs,
        false => ReadAhead::usual(layout),
    };
    let needed = read_ahead.memory_needed(layout, len, &stripes);
    Ok(Memory::Reserved {
        read_ahead,
        sharer: blobs.sharer,
        _share: acquire(&blobs.shared.reads, needed, blobs.sharer, begun).await?,
    })
}

/// Returns the block that contains the whole range, if there is one.
fn single_block(location: &BlobLocation, range: &Range<u64>) -> Option<Block> {
    let layout = location.placement.layout;
    let mut parts = layout.blocks(range.clone(), location.len);
    parts.next().filter(|_| parts.next().is_none())
}
