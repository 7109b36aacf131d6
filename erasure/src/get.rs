//! A get: the blocks that a range needs, in order, each verified before a byte of it is sent.
//!
//! Stripes are read in runs, and a few runs ahead of what the reader has taken; each run is a task
//! of its own, so reading goes on while the client is being sent to. The first of several runs is
//! one stripe, and its first block is sent without waiting for the others. See `run.rs` for what happens to
//! blocks that can't be had.
//!
//! The store's own reads reserve the memory of their read-ahead once. That of a client's download follows the client's
//! speed: see `get/download.rs`. From far drives both read further ahead, with spare memory: see `route.rs`. Blocks
//! of another region are shared between this region's readers: see `get/spooled.rs`. Drives that seek read longer
//! windows into their page cache: see `get/prefetch.rs`.

mod client;
mod download;
mod open;
mod prefetch;
mod read_ahead;
mod run_task;
mod speed;
mod spooled;

use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_types::BlobLocation;

use self::open::Open;
use crate::blobs::Blobs;
use crate::budget::{Budget, Busy, Share, Sharer};
use crate::failure::{FragmentFailure, Reasons};
use crate::location::MalformedPlacement;
use crate::reading::Unavailable;
use crate::run::Begun;

pub(crate) use self::client::Client;
pub(crate) use self::download::DownloadLimits;
pub(crate) use self::prefetch::Prefetcher;
pub(crate) use self::read_ahead::{memory_needed, memory_of_run, run_stripes, stripes_of};
pub(crate) use self::spooled::{SpoolReader, Spooling};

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
    /// budget is free. More from far drives. Less for a slow client: see [`Blobs::for_download`].
    pub fn get(&self, location: BlobLocation, range: Range<u64>) -> BlobStream {
        self.read(location, range, Begun::No)
    }

    /// The same for bytes that follow others which a client was sent already: where too few drives
    /// answer, it waits some seconds for one to return before it fails, from its first byte on.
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
        let state = (start, self.client.clone());
        Box::pin(stream::unfold(state, |(reader, client)| async move {
            if let Some(client) = &client {
                client.speed.asked();
            }
            let (item, reader) = reader.step(client.as_deref()).await?;
            if let (Some(client), Ok(block)) = (&client, &item) {
                client.speed.handed(block.len());
            }
            Some((item, (reader, client)))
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
    async fn step(self, client: Option<&Client>) -> Option<(Result<Bytes, GetError>, Self)> {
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
        let item = open.next(client).await;
        // The memory is returned with the last block, not when the client has taken it.
        match item.is_ok() && !open.rest.is_empty() {
            true => Some((item, Self::Open(open))),
            false => Some((item, Self::End)),
        }
    }
}
