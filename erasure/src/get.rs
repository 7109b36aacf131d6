//! A get: the blocks that a range needs, in order, each verified before a byte of it is sent.
//!
//! Stripes are read in runs, and a few runs ahead of what the reader has taken; each run is a task
//! of its own, so reading goes on while the client is being sent to. The first of several runs is
//! one stripe, and its first block is sent without waiting for the others. See `run.rs` for what happens to
//! blocks that can't be had.
//!
//! The store's own reads reserve the memory of their read-ahead once. That of a client's download follows the client's
//! speed: see `get/download.rs`.

mod download;
mod read_ahead;
mod run_task;
mod speed;

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_types::{BlobLocation, Block};

use self::download::Download;
use self::read_ahead::{ReadAhead, memory_of_range, stripes_with};
use self::run_task::{RunMemory, RunTask, read_in_place};
use crate::blobs::Blobs;
use crate::budget::{Budget, Busy, Share, Sharer};
use crate::failure::{FragmentFailure, Reasons};
use crate::location::{Located as _, MalformedPlacement};
use crate::reading::{Reading, Unavailable};
use crate::run::Begun;

pub(crate) use self::download::DownloadLimits;
pub(crate) use self::read_ahead::{memory_needed, memory_of_run, run_stripes, stripes_of};
pub(crate) use self::speed::Speed;

/// Why a read ended early, by what the caller does now. What came before is right.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GetError {
    /// Fewer fragments than needed can be read now. 503; an operator must look.
    #[error(
        "at most {have} blocks of a stripe can be read, {need} are needed{}",
        Reasons(reasons)
    )]
    Unavailable {
        /// How many blocks of the stripe are not known to be lost.
        have: usize,
        /// How many it takes.
        need: usize,
        /// What is wrong with the others.
        reasons: Vec<FragmentFailure>,
    },
    /// The memory budget is used up. 503, slow down.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The range is not within the blob. The caller's fault.
    #[error("bytes {}..{} are not in a blob of {len} bytes", range.start, range.end)]
    Range {
        /// What was asked for.
        range: Range<u64>,
        /// The blob's length.
        len: u64,
    },
    /// The location can't be right. The caller's fault.
    #[error(transparent)]
    Placement(#[from] MalformedPlacement),
}

impl From<Unavailable> for GetError {
    fn from(
        Unavailable {
            have,
            need,
            reasons,
        }: Unavailable,
    ) -> Self {
        Self::Unavailable {
            have,
            need,
            reasons,
        }
    }
}

/// A blob's bytes, in order. Ends after the first error.
pub type BlobStream = Pin<Box<dyn Stream<Item = Result<Bytes, GetError>> + Send>>;

impl Blobs {
    /// Reads a range of a blob. Nothing is done before the stream is polled; the first item is
    /// an error if nothing can be read, so look at it before you answer.
    ///
    /// Memory: three runs of stripes (512 KiB of data each, or one stripe), out of the budget,
    /// until the stream ends or is dropped. Or two runs of 2 MiB while most of the
    /// budget is free. Less for a slow client: see [`Blobs::for_download`].
    #[must_use]
    pub fn get(&self, location: BlobLocation, range: Range<u64>) -> BlobStream {
        self.read(location, range, Begun::No)
    }

    /// The same for bytes that follow others which a client was sent already: where too few drives
    /// answer, it waits some seconds for one to return before it fails, from its first byte on.
    #[must_use]
    pub fn get_on(&self, location: BlobLocation, range: Range<u64>) -> BlobStream {
        self.read(location, range, Begun::Yes)
    }

    fn read(&self, location: BlobLocation, range: Range<u64>, begun: Begun) -> BlobStream {
        let start = Reader::Start {
            blobs: self.clone(),
            location,
            range,
            begun,
        };
        let state = (start, self.speed.clone());
        Box::pin(stream::unfold(state, |(reader, speed)| async move {
            if let Some(speed) = &speed {
                speed.asked();
            }
            let (item, reader) = reader.step().await?;
            if let (Some(speed), Ok(block)) = (&speed, &item) {
                speed.handed(block.len());
            }
            Some((item, (reader, speed)))
        }))
    }
}

/// Waits for a read's share of `budget`.
async fn acquire(budget: &Budget, bytes: u64, sharer: Sharer, begun: Begun) -> Result<Share, Busy> {
    match begun {
        Begun::No => budget.acquire(bytes, sharer).await,
        Begun::Yes => budget.acquire_to_continue(bytes, sharer).await,
    }
}

enum Reader {
    Start {
        blobs: Blobs,
        location: BlobLocation,
        range: Range<u64>,
        begun: Begun,
    },
    Open(Box<Open>),
    End,
}

impl Reader {
    async fn step(self) -> Option<(Result<Bytes, GetError>, Self)> {
        let mut open = match self {
            Self::Start {
                blobs,
                location,
                range,
                begun,
            } => match Open::start(&blobs, location, range, begun).await {
                Ok(open) if open.rest.is_empty() => return None,
                Ok(open) => Box::new(open),
                Err(error) => return Some((Err(error), Self::End)),
            },
            Self::Open(open) => open,
            Self::End => return None,
        };
        let item = open.next().await;
        // The memory is returned with the last block, not when the client has taken it.
        match item.is_ok() && !open.rest.is_empty() {
            true => Some((item, Self::Open(open))),
            false => Some((item, Self::End)),
        }
    }
}

/// A read under way.
struct Open {
    reading: Arc<Reading>,
    /// Where the read began.
    start: u64,
    /// The bytes that were not handed out yet.
    rest: Range<u64>,
    /// What holds for the first run; whatever comes later follows other bytes.
    begun: Begun,
    /// Consecutive, from the start of `rest`.
    runs: VecDeque<RunTask>,
    memory: Memory,
}

enum Memory {
    Reserved {
        read_ahead: ReadAhead,
        _share: Share,
    },
    Download(Download),
}

impl Open {
    async fn start(
        blobs: &Blobs,
        location: BlobLocation,
        range: Range<u64>,
        begun: Begun,
    ) -> Result<Self, GetError> {
        location.check()?;
        let len = location.len;
        if range.start > range.end || range.end > len {
            return Err(GetError::Range { range, len });
        }
        let memory = match &blobs.speed {
            Some(speed) if only_block(&location, &range).is_none() => {
                Memory::Download(Download::new(Arc::clone(speed), blobs.sharer))
            }
            _ => reserve(blobs, &location, &range, begun).await?,
        };
        let mut reading = Reading::new(Arc::clone(&blobs.shared), location, &[]);
        reading.is_region_copy = blobs.copies_regions;
        Ok(Self {
            reading: Arc::new(reading),
            start: range.start,
            rest: range,
            begun,
            runs: VecDeque::new(),
            memory,
        })
    }

    /// The next block of `rest`, which is not empty.
    async fn next(&mut self) -> Result<Bytes, GetError> {
        let is_first = self.rest.start == self.start;
        let only = is_first.then(|| only_block(&self.reading.location, &self.rest));
        let block = match only.flatten() {
            Some(part) => {
                read_in_place(Arc::clone(&self.reading), &part, &self.rest, self.begun).await?
            }
            None => self.next_of_runs().await?,
        };
        self.rest.start += block.len() as u64;
        self.reading.shared.counting.bytes_got.add(block.len());
        Ok(block)
    }

    async fn next_of_runs(&mut self) -> Result<Bytes, GetError> {
        if let Memory::Download(download) = &self.memory {
            self.runs = download.unpark();
        }
        while let Some((range, memory)) = self.next_run() {
            let begun = match range.start == self.start {
                true => self.begun,
                false => Begun::Yes,
            };
            let run = RunTask::start(Arc::clone(&self.reading), range, begun, memory);
            self.runs.push_back(run);
        }
        let run = self.runs.front_mut().expect("the rest has a run");
        let block = run.next().await?;
        if self.rest.start + block.len() as u64 == run.end {
            self.runs.pop_front();
        }
        if let Memory::Download(download) = &self.memory {
            download.park(std::mem::take(&mut self.runs));
        }
        Ok(block)
    }

    /// A run to start now. There always is one while `runs` is empty.
    fn next_run(&self) -> Option<(Range<u64>, RunMemory)> {
        let (shared, location) = (&self.reading.shared, &self.reading.location);
        match &self.memory {
            Memory::Reserved { read_ahead, .. } => {
                Some((self.range_ahead(*read_ahead)?, RunMemory::Reserved))
            }
            Memory::Download(download) => {
                let ahead = download.read_ahead(shared, location).and_then(|it| {
                    let range = self.range_ahead(it)?;
                    let memory = download.spare(shared, memory_of_range(location, &range))?;
                    Some((range, memory))
                });
                let piece = || download.piece(location, &self.rest);
                ahead.or_else(|| self.runs.is_empty().then(piece))
            }
        }
    }

    /// The bytes of the run that follows the others, if `read_ahead` allows one more.
    fn range_ahead(&self, read_ahead: ReadAhead) -> Option<Range<u64>> {
        let from = self.runs.back().map_or(self.rest.start, |run| run.end);
        let layout = self.reading.location.placement.layout;
        // The runs of a download may be longer than those that `read_ahead` allows now.
        let window_bytes =
            read_ahead.runs as u64 * read_ahead.run_stripes * layout.stripe_data_len();
        let is_full = self.runs.len() >= read_ahead.runs || from - self.rest.start >= window_bytes;
        if is_full || from == self.rest.end {
            return None;
        }
        let stripes = stripes_with(&(from..self.rest.end), layout);
        // A short first run sends the first byte sooner. For a short local read it would only double the calls.
        let is_short = !self.reading.shared.store.is_remote()
            && stripes.end - stripes.start <= read_ahead.run_stripes;
        let count = match from == self.start && !is_short {
            true => 1,
            false => read_ahead.run_stripes,
        };
        let end = (stripes.start + count).saturating_mul(layout.stripe_data_len());
        Some(from..end.min(self.rest.end))
    }
}

/// Waits for the memory of a whole read.
async fn reserve(
    blobs: &Blobs,
    location: &BlobLocation,
    range: &Range<u64>,
    begun: Begun,
) -> Result<Memory, Busy> {
    let (layout, len) = (location.placement.layout, location.len);
    let stripes = stripes_with(range, layout);
    let generous = ReadAhead::generous(layout);
    let wished = generous.memory_needed(layout, len, &stripes);
    let read_ahead = match blobs.shared.reads.has_plenty_for(wished) {
        true => generous,
        false => ReadAhead::usual(layout),
    };
    let needed = read_ahead.memory_needed(layout, len, &stripes);
    Ok(Memory::Reserved {
        read_ahead,
        _share: acquire(&blobs.shared.reads, needed, blobs.sharer, begun).await?,
    })
}

/// The block that has the whole range, if there is one.
fn only_block(location: &BlobLocation, range: &Range<u64>) -> Option<Block> {
    let layout = location.placement.layout;
    let mut parts = layout.blocks(range.clone(), location.len);
    parts.next().filter(|_| parts.next().is_none())
}
