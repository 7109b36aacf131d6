//! The runs in which background work goes through a blob.
//!
//! It holds the memory of a short run throughout. A longer run, which is cheaper, takes memory that is spare, and gives it
//! back at its end.

use std::ops::Range;

use holdfast_types::BlobLocation;

use crate::blobs::Blobs;
use crate::budget::{Busy, Share};
use crate::get::{memory_of_run, run_stripes, stripes_of};

/// Data bytes of the longest run: each call to a drive wakes threads. Twice as many saved nothing more.
const LOCAL_RUN_DATA_BYTES: u64 = 8 << 20;
/// The same over a network, where a longer one could be taken for late.
const REMOTE_RUN_DATA_BYTES: u64 = 4 << 20;

/// Bytes of the longest run of one fragment, which is copied or read back. Each run costs a hard disk a seek.
const FRAGMENT_RUN_BYTES: u64 = 4 << 20;

/// What is read of each stripe.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reads {
    OneFragment,
    AnyFragments,
}

impl Reads {
    fn memory_bytes(self, location: &BlobLocation, stripes: u64) -> u64 {
        let layout = location.placement.layout;
        match self {
            Self::OneFragment => {
                (stripes * u64::from(layout.block_len())).min(layout.fragment_len(location.len))
            }
            Self::AnyFragments => memory_of_run(location, stripes),
        }
    }
}

/// See the module.
pub(crate) struct Runs<'a> {
    blobs: &'a Blobs,
    location: &'a BlobLocation,
    reads: Reads,
    left: Range<u64>,
    _short: Share,
    /// Of the run that was given last.
    spare: Option<Share>,
}

impl<'a> Runs<'a> {
    /// Waits for the memory of a short run, out of the reads' budget.
    pub(crate) async fn reserve(
        blobs: &'a Blobs,
        location: &'a BlobLocation,
        reads: Reads,
    ) -> Result<Self, Busy> {
        let layout = location.placement.layout;
        let memory = reads.memory_bytes(location, run_stripes(layout));
        Ok(Self {
            blobs,
            location,
            reads,
            left: 0..layout.stripes(location.len),
            _short: blobs.shared.reads.acquire(memory, blobs.sharer).await?,
            spare: None,
        })
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.left.is_empty()
    }

    /// The stripes of the next run, as short as a client's.
    pub(crate) fn next_short(&mut self) -> Option<Range<u64>> {
        self.spare = None;
        self.take(run_stripes(self.location.placement.layout))
    }

    /// The stripes of the next run, as many as there is spare memory for.
    pub(crate) fn next_long(&mut self) -> Option<Range<u64>> {
        self.spare = None;
        let (shared, layout) = (&self.blobs.shared, self.location.placement.layout);
        let data_bytes = match self.reads {
            Reads::OneFragment => FRAGMENT_RUN_BYTES * u64::from(layout.k()),
            Reads::AnyFragments if shared.store.is_remote() => REMOTE_RUN_DATA_BYTES,
            Reads::AnyFragments => LOCAL_RUN_DATA_BYTES,
        };
        let mut stripes = stripes_of(data_bytes, layout).min(self.left.end - self.left.start);
        while stripes > run_stripes(layout) {
            let memory = self.reads.memory_bytes(self.location, stripes);
            self.spare = shared.reads.take_spare(memory, self.blobs.sharer);
            if self.spare.is_some() {
                return self.take(stripes);
            }
            stripes /= 2;
        }
        self.next_short()
    }

    fn take(&mut self, stripes: u64) -> Option<Range<u64>> {
        let run = self.left.start..self.left.end.min(self.left.start + stripes);
        self.left.start = run.end;
        (!run.is_empty()).then_some(run)
    }
}
