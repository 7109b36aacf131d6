//! The slices that a read has not begun. The next ones are announced to `erasure`, which reads ahead into them.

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

/// How long a read waits to learn of a nearer region: a failover of the database must not stall a download.
const NEAREST_WAIT: Duration = Duration::from_secs(1);
/// Slices that are announced together. With three regions or more, each may take a query.
const MAX_BATCH: usize = 16;

/// See the module.
pub(super) struct Upcoming {
    announced: VecDeque<Candidates>,
    /// Has a batch of slices, or all that are left.
    later: VecDeque<LocatedSlice>,
    /// The map of the bytes that follow, and their range.
    shared: Option<(Arc<SharedMap>, Range<u64>)>,
}

/// The slices of a read after its first ones.
pub(super) enum Rest {
    Own(Vec<LocatedSlice>),
    Shared(Arc<SharedMap>, Range<u64>),
}

/// A slice, and the places of its blob if there may be a choice.
struct Candidates {
    slice: LocatedSlice,
    places: Vec<BlobLocation>,
}

impl Upcoming {
    pub(super) fn new(slices: Vec<LocatedSlice>) -> Self {
        Self {
            announced: VecDeque::new(),
            later: slices.into(),
            shared: None,
        }
    }

    pub(super) fn append(&mut self, rest: Rest) {
        match rest {
            Rest::Own(slices) => self.later.extend(slices),
            Rest::Shared(map, range) => self.shared = Some((map, range)),
        }
        self.refill();
    }

    fn refill(&mut self) {
        if self.later.len() < MAX_BATCH
            && let Some((map, range)) = &mut self.shared
        {
            let slices = map.slices(range, MAX_BATCH);
            range.start = slices.last().map_or(range.end, |it| it.start + it.len);
            self.later.extend(slices);
            self.shared.take_if(|it| it.1.is_empty());
        }
    }

    /// The next slice, as the nearest region has it.
    pub(super) async fn next(&mut self, gateway: &Handler) -> Option<LocatedSlice> {
        let mut next = match self.announced.pop_front() {
            Some(next) => next,
            None => Candidates::of(gateway, self.later.pop_front()?).await,
        };
        self.refill();
        // The region that was announced may have failed since.
        next.choose(gateway);
        Some(next.slice)
    }

    /// Makes a slice that was begun the next one again.
    pub(super) fn resume(&mut self, slice: LocatedSlice) {
        self.announced.push_front(Candidates::only(slice));
    }

    /// Uses this placement for the slice, if that is still to come and was in another region.
    pub(super) fn replace(&mut self, gateway: &Handler, slice: LocatedSlice) {
        if let Ok(index) = self.later.binary_search_by_key(&slice.start, |it| it.start) {
            self.later[index] = slice;
        } else if let Some(known) = self
            .announced
            .iter_mut()
            .find(|it| it.slice.start == slice.start)
            && known.slice.blob.placement.region != slice.blob.placement.region
        {
            gateway.blobs.withdraw(&known.slice.blob);
            *known = Candidates::only(slice);
        } else if let Some((map, _)) = &self.shared {
            map.replace(slice);
        }
    }

    /// The start of the first slice that is not read from `region`.
    pub(super) fn first_outside(&self, region: &Region) -> Option<u64> {
        let mut all = self.announced.iter().map(|it| &it.slice).chain(&self.later);
        let own = all.find(|it| it.blob.placement.region != *region);
        own.map(|it| it.start).or_else(|| {
            let (map, range) = self.shared.as_ref()?;
            map.first_outside(range, region)
        })
    }

    /// Whether the read-ahead from byte `at` of the object reaches a slice that was not announced.
    pub(super) fn is_reached(&self, gateway: &Handler, at: u64) -> bool {
        let next = self.later.front();
        next.is_some_and(|it| it.start < at + gateway.blobs.read_ahead_bytes())
    }

    /// Announces the slices within twice the read-ahead from `at`, for a read that ends at `end`.
    pub(super) async fn announce(&mut self, gateway: &Handler, at: u64, end: u64) {
        let reach = at + 2 * gateway.blobs.read_ahead_bytes();
        let count = self.later.partition_point(|it| it.start < reach);
        let batch = self.later.drain(..count.min(MAX_BATCH));
        let batch = join_all(batch.map(|slice| Candidates::of(gateway, slice)));
        for mut next in batch.await {
            next.choose(gateway);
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
    const fn only(slice: LocatedSlice) -> Self {
        Self {
            slice,
            places: Vec::new(),
        }
    }

    /// The metadata has named this region if it has the blob, else any other.
    async fn of(gateway: &Handler, slice: LocatedSlice) -> Self {
        let is_here = slice.blob.placement.region == *gateway.metadata.region();
        let mut places = Vec::new();
        if !is_here && gateway.blobs.region_count() >= 3 {
            // Without an answer, the place that is known will do.
            let found = gateway.metadata.everywhere(slice.blob.blob);
            let found = timeout(NEAREST_WAIT, found).boxed().await;
            places = found.ok().and_then(Result::ok).unwrap_or_default();
        }
        Self { slice, places }
    }

    fn choose(&mut self, gateway: &Handler) {
        gateway.blobs.sort_nearest_first(&mut self.places);
        if let Some(nearest) = self.places.first() {
            self.slice.blob = nearest.clone();
        }
    }
}
