//! Lets a long download switch to this region's copy of its data, if replication delivers one while
//! the download is reading from another region.
//!
//! The download periodically looks up its remaining *slices* (ranges of stored blobs) again. The
//! lookups run in the background, so a slow or failed database never stalls it.

use std::ops::Range;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::LocatedSlice;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::SLICE_QUERY_BYTES;

const PERIOD: Duration = Duration::from_secs(2);
/// Minimum progress of a read between two lookups, so that many slow clients don't overload the
/// database.
const PERIOD_BYTES: u64 = 1 << 20;

/// The state of one read's background lookups.
pub(super) struct Arrivals {
    next_lookup_time: Instant,
    next_lookup_offset: u64,
    lookup: Option<AbortOnDropHandle<Vec<LocatedSlice>>>,
}

impl Arrivals {
    /// Creates the state for a read that is at `offset`, and has just looked up where its data is.
    pub(super) fn after(offset: u64) -> Self {
        Self {
            next_lookup_time: Instant::now() + PERIOD,
            next_lookup_offset: offset.saturating_add(PERIOD_BYTES),
            lookup: None,
        }
    }

    pub(super) fn is_due(&self, offset: u64) -> bool {
        self.lookup.is_none()
            && offset >= self.next_lookup_offset
            && Instant::now() >= self.next_lookup_time
    }

    /// Starts a lookup of the first slices in `rest`, the range that is still to be read from
    /// another region. `None` ends the lookups, because all remaining data is in this region.
    pub(super) fn look_up(&mut self, metadata: &Metadata, version: Uuid, rest: Option<Range<u64>>) {
        let Some(rest) = rest else {
            self.next_lookup_offset = u64::MAX;
            return;
        };
        let queried = rest.start..rest.end.min(rest.start.saturating_add(SLICE_QUERY_BYTES));
        let metadata = metadata.clone();
        let lookup = async move { metadata.slices(version, queried).await.unwrap_or_default() };
        self.lookup = Some(AbortOnDropHandle::new(tokio::spawn(lookup)));
    }

    /// Returns the slices that a finished lookup found in this region.
    pub(super) fn take(&mut self, metadata: &Metadata, offset: u64) -> Vec<LocatedSlice> {
        let Some(lookup) = self.lookup.take_if(|it| it.is_finished()) else {
            return Vec::new();
        };
        let mut slices = lookup
            .now_or_never()
            .and_then(Result::ok)
            .unwrap_or_default();
        let total = slices.len();
        slices.retain(|it| it.blob.placement.region == *metadata.region());
        // If every slice that was looked up is in this region now, the next lookup follows
        // immediately, to stay ahead of the read. Otherwise it waits for the next period.
        if slices.is_empty() || slices.len() < total {
            *self = Self::after(offset);
        }
        slices
    }
}
