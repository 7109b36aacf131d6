//! A get: the blocks that a range needs, in order, each verified before a byte of it is sent.
//!
//! Stripes are read in runs, and a few runs ahead of what the reader has taken; each run is a task
//! of its own, so reading goes on while the client is being sent to. The first of several runs is
//! one stripe, and its first block is sent without waiting for the others. See `run.rs` for what happens to
//! blocks that can't be had.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_types::{BlobLocation, Block, Layout};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::blobs::Blobs;
use crate::budget::{Busy, MAX_WAIT, Share};
use crate::failure::{FragmentFailure, Reasons};
use crate::location::{Located as _, MalformedPlacement};
use crate::reading::{Reading, Unavailable, Wanted};
use crate::run::{Begun, Run};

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
    /// budget is free.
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
        Box::pin(stream::unfold(start, Reader::step))
    }
}

/// How long a client that has a part of its object waits for memory for the rest: it can't be told to
/// come again, only be cut off.
const CONTINUED_WAIT: Duration = Duration::from_secs(600);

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
                Ok(open) => Box::new(open),
                Err(error) => return Some((Err(error), Self::End)),
            },
            Self::Open(open) => open,
            Self::End => return None,
        };
        match open.next().await? {
            Ok(bytes) => Some((Ok(bytes), Self::Open(open))),
            Err(error) => Some((Err(error), Self::End)),
        }
    }
}

/// A read under way.
struct Open {
    reading: Arc<Reading>,
    range: Range<u64>,
    /// What holds for the first run; whatever comes later follows other bytes.
    begun: Begun,
    /// The first stripe that no run has.
    next_stripe: u64,
    end_stripe: u64,
    read_ahead: ReadAhead,
    runs: VecDeque<RunTask>,
    _share: Share,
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
        let layout = location.placement.layout;
        let stripes = range.start / layout.stripe_data_len()..if range.is_empty() {
            0
        } else {
            range.end.div_ceil(layout.stripe_data_len())
        };
        let shared = Arc::clone(&blobs.shared);
        let patience = match begun {
            Begun::No => MAX_WAIT,
            Begun::Yes => CONTINUED_WAIT,
        };
        let generous = ReadAhead::generous(layout);
        let wished = generous.memory_needed(layout, len, &stripes);
        let read_ahead = match shared.reads.has_plenty_for(wished) {
            true => generous,
            false => ReadAhead::usual(layout),
        };
        let needed = read_ahead.memory_needed(layout, len, &stripes);
        let share = shared
            .reads
            .acquire_within(patience, needed, blobs.sharer)
            .await?;
        let mut reading = Reading::new(shared, location, &[]);
        reading.is_region_copy = blobs.copies_regions;
        Ok(Self {
            reading: Arc::new(reading),
            range,
            begun,
            next_stripe: stripes.start,
            end_stripe: stripes.end,
            read_ahead,
            runs: VecDeque::with_capacity(read_ahead.runs),
            _share: share,
        })
    }

    async fn next(&mut self) -> Option<Result<Bytes, GetError>> {
        let block = match self.only_block() {
            Some(part) => self.read_in_place(&part).await,
            None => self.next_of_runs().await?,
        };
        let len = block.as_ref().map_or(0, Bytes::len);
        self.reading.shared.counting.bytes_got.add(len);
        Some(block)
    }

    /// The block that has the whole range, if there is one and it was not read yet.
    fn only_block(&self) -> Option<Block> {
        let location = &self.reading.location;
        let mut parts = location
            .placement
            .layout
            .blocks(self.range.clone(), location.len);
        parts
            .next()
            .filter(|part| part.stripe == self.next_stripe && parts.next().is_none())
    }

    /// With nothing to read ahead, a task would only cost a hand-over.
    async fn read_in_place(&mut self, part: &Block) -> Result<Bytes, GetError> {
        let stripes = self.next_stripe..self.end_stripe;
        self.next_stripe = self.end_stripe;
        let mut run = Run::start(
            Arc::clone(&self.reading),
            stripes,
            [wanted(part)],
            self.begun,
        );
        next_part(&mut run, part, &self.range).await
    }

    async fn next_of_runs(&mut self) -> Option<Result<Bytes, GetError>> {
        loop {
            while self.runs.len() < self.read_ahead.runs && self.next_stripe < self.end_stripe {
                let run = self.start_run();
                self.runs.push_back(run);
            }
            match self.runs.front_mut()?.blocks.recv().await {
                Some(block) => return Some(block),
                None => {
                    let run = self.runs.pop_front().expect("it was just there");
                    run.ended_well().await;
                }
            }
        }
    }

    fn start_run(&mut self) -> RunTask {
        let location = &self.reading.location;
        let layout = location.placement.layout;
        let first = self.next_stripe == self.range.start / layout.stripe_data_len();
        // A short first run sends the first byte sooner. For a short local read it would only double the calls.
        let is_short = !self.reading.shared.store.is_remote()
            && self.end_stripe - self.next_stripe <= self.read_ahead.run_stripes;
        let count = if first && !is_short {
            1
        } else {
            self.read_ahead.run_stripes
        };
        let stripes = self.next_stripe..(self.next_stripe + count).min(self.end_stripe);
        self.next_stripe = stripes.end;
        let data_len = layout.stripe_data_len();
        let range = self.range.start.max(stripes.start * data_len)
            ..self.range.end.min(stripes.end.saturating_mul(data_len));
        let begun = if first { self.begun } else { Begun::Yes };
        RunTask::start(Arc::clone(&self.reading), stripes, range, begun)
    }
}

/// How much is read together, and how far ahead.
#[derive(Debug, Clone, Copy)]
struct ReadAhead {
    run_stripes: u64,
    runs: usize,
}

impl ReadAhead {
    fn usual(layout: Layout) -> Self {
        Self {
            run_stripes: run_stripes(layout),
            runs: RUNS_AHEAD,
        }
    }

    fn generous(layout: Layout) -> Self {
        Self {
            run_stripes: stripes_of(LONG_RUN_DATA_BYTES, layout),
            runs: LONG_RUNS_AHEAD,
        }
    }

    /// Bytes that a read of `stripes` holds at most: all blocks of the runs that are read at once.
    fn memory_needed(self, layout: Layout, blob_len: u64, stripes: &Range<u64>) -> u64 {
        let count = stripes.end.saturating_sub(stripes.start);
        let at_once = count.min(self.runs as u64 * self.run_stripes);
        let block_len = u64::from(layout.block_len_at(stripes.start, blob_len));
        at_once * block_len * u64::from(layout.width())
    }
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

fn wanted(part: &Block) -> Wanted {
    Wanted {
        fragment: usize::from(part.fragment),
        stripe: part.stripe,
    }
}

/// What `range` has of the run's next block, which is `part`.
async fn next_part(run: &mut Run, part: &Block, range: &Range<u64>) -> Result<Bytes, GetError> {
    let (_, block) = run
        .next()
        .await
        .expect("one block for each that is wanted")?;
    let from = range.start.saturating_sub(part.blob_start);
    let to = (range.end - part.blob_start).min(u64::from(part.data_len));
    Ok(block.slice(from as usize..to as usize))
}

/// A task that reads one run. Dropped, it stops.
struct RunTask {
    blocks: mpsc::Receiver<Result<Bytes, GetError>>,
    work: JoinHandle<()>,
}

impl RunTask {
    fn start(reading: Arc<Reading>, stripes: Range<u64>, range: Range<u64>, begun: Begun) -> Self {
        let (layout, len) = (reading.location.placement.layout, reading.location.len);
        let parts: Vec<_> = layout.blocks(range.clone(), len).collect();
        // Room for all: a run that has read its blocks ends, whoever waits for them.
        let (sender, blocks) = mpsc::channel(parts.len().max(1));
        let work = tokio::spawn(async move {
            let mut run = Run::start(reading, stripes, parts.iter().map(wanted), begun);
            for part in &parts {
                let item = next_part(&mut run, part, &range).await;
                let last = item.is_err();
                if sender.send(item).await.is_err() || last {
                    return;
                }
            }
        });
        Self { blocks, work }
    }

    /// Whether the task gave all its blocks: if not, the read must not go on as if it had.
    async fn ended_well(mut self) {
        if let Err(error) = (&mut self.work).await {
            match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is going away, and this read with it.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

impl Drop for RunTask {
    fn drop(&mut self) {
        self.work.abort();
    }
}
