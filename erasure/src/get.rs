//! Reads a range of a blob as a stream of blocks. Each block is verified before any of it is sent.
//!
//! Consecutive stripes are read together as a *run*, and a few runs are read ahead of the consumer.
//! Each run has its own task, so reading continues while data is sent to the client. The first of
//! several runs is a single stripe, and its first block is sent without waiting for the others.
//! `get/run.rs` handles blocks that can't be read.
//!
//! Internal reads reserve the memory for their read-ahead once. For a client's download, the memory
//! adapts to the client's speed: see `get/download.rs`. Both kinds read further ahead from far
//! (high-latency) drives, using spare memory: see `get/congestion.rs`. Blocks from another region
//! are shared between this region's readers: see `get/spooled.rs`. Hard disks prefetch longer
//! windows into their page cache: see `get/prefetch.rs`.

mod client;
pub(crate) mod congestion;
mod download;
mod nearest;
mod open;
mod prefetch;
mod read_ahead;
pub(crate) mod readers;
pub(crate) mod reading;
pub(crate) mod run;
mod run_task;
mod small;
mod speed;
mod spooled;

use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_types::BlobLocation;

use self::open::OpenGet;
use crate::blobs::Blobs;
use crate::budget::{Budget, Busy, Share, Sharer};
use crate::failure::{FragmentFailure, Reasons};
use crate::get::reading::Unavailable;
use crate::get::run::ResponseBegun;
use crate::location::MalformedPlacement;

pub(crate) use self::client::Client;
pub(crate) use self::download::DownloadLimits;
pub(crate) use self::prefetch::Prefetcher;
pub(crate) use self::read_ahead::{memory_needed, memory_of_run, run_stripes, stripes_of};
pub(crate) use self::spooled::{SpoolAccess, SpoolReader};

/// The reason why a read ended early. The bytes returned before the error are valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GetError {
    /// Too few fragments are currently readable. Respond with 503; an operator must investigate.
    #[error(
        "at most {have} blocks of a stripe can be read, {need} are needed{}",
        Reasons(reasons)
    )]
    Unavailable {
        /// Number of the stripe's blocks that are not known to be lost.
        have: usize,
        /// Number of blocks needed.
        need: usize,
        /// The failures of the other fragments.
        reasons: Vec<FragmentFailure>,
    },
    /// The memory budget is exhausted. Respond with 503 (slow down).
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The caller requested a range that is not within the blob.
    #[error("bytes {}..{} are not in a blob of {len} bytes", range.start, range.end)]
    Range {
        /// The requested range.
        range: Range<u64>,
        /// The blob's length.
        len: u64,
    },
    /// The caller passed a malformed location.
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
    /// Reads a range of a blob. No work starts until the stream is polled. If nothing can be read,
    /// the first item is an error, so check it before sending response headers.
    ///
    /// Memory: three runs (each 512 KiB of data, or one stripe) from the budget, until the stream
    /// ends or is dropped. While most of the budget is free, it uses two runs of 2 MiB. It uses
    /// more for far drives, and less for a slow client: see [`Blobs::for_download`].
    pub fn get(&self, location: BlobLocation, range: Range<u64>) -> BlobStream {
        self.read(location, range, ResponseBegun::No)
    }

    /// Like `get`, for a response that has already begun. If too few drives respond, it waits a few
    /// seconds for one to return before it fails, even for its first byte.
    pub fn get_continued(&self, location: BlobLocation, range: Range<u64>) -> BlobStream {
        self.read(location, range, ResponseBegun::Yes)
    }

    fn read(&self, location: BlobLocation, range: Range<u64>, begun: ResponseBegun) -> BlobStream {
        let start = Reader::Start {
            blobs: self.clone(),
            location,
            range,
            begun,
        };
        let state = (start, self.client.clone());
        Box::pin(stream::unfold(state, |(reader, client)| async move {
            if let Some(client) = &client {
                client.speed.record_block_requested();
            }
            let (item, reader) = reader.step(client.as_deref()).await?;
            if let (Some(client), Ok(block)) = (&client, &item) {
                client.speed.record_block_sent(block.len());
            }
            Some((item, (reader, client)))
        }))
    }
}

/// Waits for a read's share of `budget`.
async fn acquire(
    budget: &Budget,
    bytes: u64,
    sharer: Sharer,
    begun: ResponseBegun,
) -> Result<Share, Busy> {
    match begun {
        ResponseBegun::No => budget.acquire(bytes, sharer).await,
        ResponseBegun::Yes => budget.acquire_to_continue(bytes, sharer).await,
    }
}

enum Reader {
    Start {
        blobs: Blobs,
        location: BlobLocation,
        range: Range<u64>,
        begun: ResponseBegun,
    },
    OpenGet(Box<OpenGet>),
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
            } => match OpenGet::start(&blobs, location, range, begun).await {
                Ok(open) if open.rest.is_empty() => return None,
                Ok(open) => Box::new(open),
                Err(error) => return Some((Err(error), Self::End)),
            },
            Self::OpenGet(open) => open,
            Self::End => return None,
        };
        let item = open.next(client).await;
        // Release the memory when the last block is returned, without waiting for the client to
        // consume it.
        match item.is_ok() && !open.rest.is_empty() {
            true => Some((item, Self::OpenGet(open))),
            false => Some((item, Self::End)),
        }
    }
}
