//! Splits a blob into runs (consecutive stripes that are read together) for background work.
//!
//! The memory for one short run is reserved throughout. A longer run is more efficient. It borrows
//! unused memory from the read budget (the process's memory limit for reads), and returns that
//! memory when the run ends.

use std::ops::Range;

use holdfast_types::BlobLocation;

use crate::blobs::Blobs;
use crate::budget::{Busy, Share};
use crate::get::{memory_of_run, run_stripes, stripes_of};

/// Maximum data bytes of a run on local drives. Long runs help because each drive call wakes
/// threads. Doubling this value saved nothing more.
const LOCAL_RUN_DATA_BYTES: u64 = 8 << 20;
/// Maximum data bytes of a run over a network. A longer read could be mistaken for a slow drive,
/// and other fragments would then be read in its place.
const REMOTE_RUN_DATA_BYTES: u64 = 4 << 20;

/// Maximum bytes of a run when a single fragment is copied or verified. Each run costs a hard disk
/// one seek.
const FRAGMENT_RUN_BYTES: u64 = 4 << 20;

/// Which blocks of each stripe are read.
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

/// A cursor over the runs of one blob, which holds their memory.
pub(crate) struct Runs<'a> {
    blobs: &'a Blobs,
    location: &'a BlobLocation,
    reads: Reads,
    remaining_stripes: Range<u64>,
    _short_run_memory: Share,
    /// The spare memory borrowed for the current run.
    spare: Option<Share>,
}

impl<'a> Runs<'a> {
    /// Waits for the memory of a short run from the read budget.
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
            remaining_stripes: 0..layout.stripes(location.len),
            _short_run_memory: blobs.shared.reads.acquire(memory, blobs.sharer).await?,
            spare: None,
        })
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.remaining_stripes.is_empty()
    }

    /// Returns the stripes of the next run. The run is short: as long as the runs that serve a
    /// client's read.
    pub(crate) fn next_short(&mut self) -> Option<Range<u64>> {
        self.spare = None;
        self.take(run_stripes(self.location.placement.layout))
    }

    /// Returns the stripes of the next run, as many as spare memory allows.
    pub(crate) fn next_long(&mut self) -> Option<Range<u64>> {
        self.spare = None;
        let (shared, layout) = (&self.blobs.shared, self.location.placement.layout);
        let data_bytes = match self.reads {
            Reads::OneFragment => FRAGMENT_RUN_BYTES * u64::from(layout.k()),
            Reads::AnyFragments if shared.store.is_remote() => REMOTE_RUN_DATA_BYTES,
            Reads::AnyFragments => LOCAL_RUN_DATA_BYTES,
        };
        let mut stripes = stripes_of(data_bytes, layout)
            .min(self.remaining_stripes.end - self.remaining_stripes.start);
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
        let run = self.remaining_stripes.start
            ..self
                .remaining_stripes
                .end
                .min(self.remaining_stripes.start + stripes);
        self.remaining_stripes.start = run.end;
        (!run.is_empty()).then_some(run)
    }
}
