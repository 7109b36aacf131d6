//! The *slices* (ranges of stored blobs) that a download has not reached yet. The next few are
//! *announced* to the `erasure` crate, which prefetches them from the nearest region that has them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use holdfast_metadata::model::LocatedSlice;
use holdfast_sealing::Span;
use holdfast_types::{BlobLocation, Region};
use tokio::time::timeout;

use super::maps::SharedMap;
use crate::ops::Handler;

/// Timeout of the query for a nearer region. A database failover must not stall a download.
const NEAREST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of slices that are announced together. With three or more regions, each may need
/// a query.
const MAX_BATCH: usize = 16;

/// The queue of a read's remaining slices.
pub(super) struct SliceQueue {
    announced: VecDeque<Candidates>,
    /// Slices that are not announced yet: at least one batch, or all that remain.
    unannounced: VecDeque<LocatedSlice>,
    /// The shared map for the data after `unannounced`, and the range of that data.
    shared: Option<(Arc<SharedMap>, Range<u64>)>,
}

/// The slices of a read after its first ones.
pub(super) enum RemainingSlices {
    Own(Vec<LocatedSlice>),
    Shared(Arc<SharedMap>, Range<u64>),
}

/// A slice, and the locations of its blob if there may be more than one.
struct Candidates {
    slice: LocatedSlice,
    locations: Vec<BlobLocation>,
}

impl SliceQueue {
    pub(super) fn new(slices: Vec<LocatedSlice>) -> Self {
        Self {
            announced: VecDeque::new(),
            unannounced: slices.into(),
            shared: None,
        }
    }

    pub(super) fn append(&mut self, rest: RemainingSlices) {
        match rest {
            RemainingSlices::Own(slices) => self.unannounced.extend(slices),
            RemainingSlices::Shared(map, range) => self.shared = Some((map, range)),
        }
        self.refill();
    }

    fn refill(&mut self) {
        if self.unannounced.len() < MAX_BATCH
            && let Some((map, range)) = &mut self.shared
        {
            let slices = map.slices(range, MAX_BATCH);
            range.start = slices.last().map_or(range.end, |it| it.start + it.len);
            self.unannounced.extend(slices);
            self.shared.take_if(|it| it.1.is_empty());
        }
    }

    /// Returns the next slice, with its location in the nearest region.
    pub(super) async fn next(&mut self, gateway: &Handler) -> Option<LocatedSlice> {
        let mut next = match self.announced.pop_front() {
            Some(next) => next,
            None => Candidates::of(gateway, self.unannounced.pop_front()?).await,
        };
        self.refill();
        // The region that was announced may have failed since.
        next.choose_nearest(gateway);
        Some(next.slice)
    }

    /// Puts a partly read slice back at the front of the queue.
    pub(super) fn resume(&mut self, slice: LocatedSlice) {
        self.announced
            .push_front(Candidates::without_alternatives(slice));
    }

    /// Replaces the placement of an upcoming slice that was to be read from another region.
    pub(super) fn replace(&mut self, gateway: &Handler, slice: LocatedSlice) {
        if let Ok(index) = self
            .unannounced
            .binary_search_by_key(&slice.start, |it| it.start)
        {
            self.unannounced[index] = slice;
        } else if let Some(known) = self
            .announced
            .iter_mut()
            .find(|it| it.slice.start == slice.start)
            && known.slice.blob.placement.region != slice.blob.placement.region
        {
            gateway.blobs.withdraw(&known.slice.blob);
            *known = Candidates::without_alternatives(slice);
        } else if let Some((map, _)) = &self.shared {
            map.replace(slice);
        }
    }

    /// Returns the offset of the first slice that is read from outside `region`.
    pub(super) fn first_outside(&self, region: &Region) -> Option<u64> {
        let mut all = self
            .announced
            .iter()
            .map(|it| &it.slice)
            .chain(&self.unannounced);
        let listed = all.find(|it| it.blob.placement.region != *region);
        listed.map(|it| it.start).or_else(|| {
            let (map, range) = self.shared.as_ref()?;
            map.first_outside(range, region)
        })
    }

    /// Whether the read-ahead from byte `offset` of the object reaches a slice that is not
    /// announced yet.
    pub(super) fn needs_announcing(&self, gateway: &Handler, offset: u64) -> bool {
        let next = self.unannounced.front();
        next.is_some_and(|it| it.start < offset + gateway.blobs.read_ahead_bytes())
    }

    /// Announces the slices within twice the read-ahead from `offset`, for a read that ends at `end`.
    pub(super) async fn announce(&mut self, gateway: &Handler, offset: u64, end: u64) {
        let announce_until = offset + 2 * gateway.blobs.read_ahead_bytes();
        let count = self
            .unannounced
            .partition_point(|it| it.start < announce_until);
        let batch = self.unannounced.drain(..count.min(MAX_BATCH));
        let batch = join_all(batch.map(|slice| Candidates::of(gateway, slice)));
        for mut next in batch.await {
            next.choose_nearest(gateway);
            let slice = &next.slice;
            let len = slice.len.min(end.saturating_sub(slice.start));
            let content = slice.blob_offset..slice.blob_offset + len;
            let stored = match &slice.seal {
                Some(seal) => Span::of(seal.content_len, &content).map(|it| it.sealed),
                None => Some(content),
            };
            if let Some(stored) = stored {
                gateway.blobs.announce(slice.blob.clone(), stored);
            }
            self.announced.push_back(next);
        }
        self.refill();
    }
}

impl Candidates {
    const fn without_alternatives(slice: LocatedSlice) -> Self {
        Self {
            slice,
            locations: Vec::new(),
        }
    }

    /// Looks up all locations of the slice's blob, if there can be a choice. The slice already
    /// names this region if this region has the blob. Otherwise it names an arbitrary region, which
    /// may not be the nearest.
    async fn of(gateway: &Handler, slice: LocatedSlice) -> Self {
        let is_here = slice.blob.placement.region == *gateway.metadata.region();
        let mut locations = Vec::new();
        if !is_here && gateway.blobs.region_count() >= 3 {
            // If the query fails or times out, use the known location.
            let found = gateway.metadata.placements_in_all_regions(slice.blob.blob);
            let found = timeout(NEAREST_TIMEOUT, found).boxed().await;
            locations = found.ok().and_then(Result::ok).unwrap_or_default();
        }
        Self { slice, locations }
    }

    fn choose_nearest(&mut self, gateway: &Handler) {
        gateway.blobs.sort_nearest_first(&mut self.locations);
        if let Some(nearest) = self.locations.first() {
            self.slice.blob = nearest.clone();
        }
    }
}
