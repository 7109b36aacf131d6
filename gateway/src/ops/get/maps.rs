//! Shares the slice maps of large versions between their readers. A *slice* is a range of a stored
//! blob, and a version's *map* lists its slices with the drives that hold them.
//!
//! A map may be stale, like the slices of any long read. If a reader finds that a blob has moved,
//! it looks the blob up again. A map that a reader holds stays usable even if its version is
//! deleted or the database is down.

use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_erasure::{Budget, GetError, Share, Sharer};
use holdfast_metadata::model::{LocatedSlice, Seal, Version};
use holdfast_s3::op::MIN_PART_LEN;
use holdfast_types::memory::scaled;
use holdfast_types::{BlobId, BlobLocation, DriveId, Generation, Layout, Placement, Region};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use uuid::Uuid;

use super::Failure;
use crate::ops::Handler;

/// Age after which a new reader reloads a map. While memory is plentiful, a map is also kept this
/// long after it was loaded, because a media player sends a new request for each seek.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Range of the first query: about 800 parts of the minimum size. The range grows if the parts are
/// larger.
const FIRST_PAGE_BYTES: u64 = 4 << 30;
/// If a query returns fewer slices than this, the next one covers twice the range.
const SHORT_PAGE: usize = 400;
/// Estimated memory per slice: for a row that is being loaded, and for a slice in a finished map.
const ROW_MEMORY_BYTES: u64 = 1 << 10;
const SLICE_MEMORY_BYTES: u64 = 128;
/// Memory for all maps, enough for 100 objects of 10,000 parts. Maps are held for hours, so this is
/// separate from the budgets that requests wait for.
const ALL_MAPS_BYTES: usize = 128 << 20;
/// A reader may have to wait while another one loads the same map. After a wait this long, it does
/// not also wait for memory, and fails if none is free.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// The maps of a gateway.
pub(crate) struct SliceMapCache {
    by_version: Mutex<HashMap<Uuid, Weak<SharedMap>>>,
    budget: Budget,
}

impl Default for SliceMapCache {
    fn default() -> Self {
        let bytes = scaled(ALL_MAPS_BYTES) as u64;
        Self {
            by_version: Mutex::default(),
            budget: Budget::with_limit_per_sharer(bytes, bytes),
        }
    }
}

#[derive(Default)]
pub(super) struct SharedMap {
    slices: RwLock<CompactSlices>,
    /// The load time and the memory reservation. Locked during a load, so that other new readers
    /// wait for it.
    loaded: tokio::sync::Mutex<Option<(Instant, Share)>>,
}

impl SliceMapCache {
    /// Returns the version's map, or `None` if the version no longer exists. `fresh` is a slice
    /// that the reader has just looked up. If the map disagrees with it, the data has moved or its
    /// keys were rewrapped, and the map is reloaded.
    pub(super) async fn get(
        &self,
        gateway: &Handler,
        version: &Version,
        fresh: &LocatedSlice,
    ) -> Result<Option<Arc<SharedMap>>, Failure> {
        let (map, arrived) = (self.entry(version.uid), Instant::now());
        let mut loaded = map.loaded.lock().await;
        let matches_fresh_slice =
            || map.slices(&(fresh.start..fresh.start + 1), 1).first() == Some(fresh);
        let is_current =
            |began: Instant| began > arrived || began.elapsed() <= MAX_AGE && matches_fresh_slice();
        if !loaded.as_ref().is_some_and(|it| is_current(it.0)) {
            let mut share = self.reserve(version, arrived).await?;
            let began = Instant::now();
            let Some(slices) = load(gateway, version).await? else {
                return Ok(None);
            };
            share.resize(slices.memory_bytes());
            *map.slices.write() = slices;
            *loaded = Some((began, share));
            if self.budget.has_plenty_for(0) {
                let cached = Arc::clone(&map);
                tokio::spawn(async move {
                    tokio::time::sleep(MAX_AGE).await;
                    drop(cached);
                });
            }
        }
        drop(loaded);
        Ok(Some(map))
    }

    async fn reserve(&self, version: &Version, arrived: Instant) -> Result<Share, GetError> {
        let slices = version.parts.map_or(version.size / MIN_PART_LEN, u64::from);
        let in_page = slices.min(FIRST_PAGE_BYTES / MIN_PART_LEN);
        let bytes = in_page * ROW_MEMORY_BYTES + slices * SLICE_MEMORY_BYTES;
        let share = match arrived.elapsed() < LONG_WAIT {
            true => self.budget.acquire(bytes, Sharer::default()).await,
            false => self.budget.try_acquire(bytes, Sharer::default()),
        };
        share.map_err(GetError::Busy)
    }

    fn entry(&self, version: Uuid) -> Arc<SharedMap> {
        let mut maps = self.by_version.lock();
        maps.get(&version)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                maps.retain(|_, it| it.strong_count() > 0);
                let map = Arc::default();
                maps.insert(version, Arc::downgrade(&map));
                map
            })
    }
}

async fn load(gateway: &Handler, version: &Version) -> Result<Option<CompactSlices>, Failure> {
    let (mut slices, mut at, mut page_bytes) = (CompactSlices::default(), 0, FIRST_PAGE_BYTES);
    while at < version.size {
        let range = at..version.size.min(at + page_bytes);
        let page = gateway.metadata.slices(version.uid, range).await?;
        // The slices of a deleted version are removed in steps.
        if page.first().is_none_or(|it| it.start != at) {
            return Ok(None);
        }
        if page.len() < SHORT_PAGE {
            page_bytes = version.size.min(2 * page_bytes);
        }
        for slice in page {
            at = slice.start + slice.len;
            let compact = slices.compact(slice);
            slices.all.push(compact);
        }
    }
    slices.all.shrink_to_fit();
    Ok(Some(slices))
}

impl SharedMap {
    /// Returns the first `count` slices that overlap `range`.
    pub(super) fn slices(&self, range: &Range<u64>, count: usize) -> Vec<LocatedSlice> {
        let slices = self.slices.read();
        let first = slices.overlapping(range).take(count);
        first.map(|it| slices.expand(it)).collect()
    }

    /// Returns the offset of the first slice in `range` that is read from outside `region`.
    pub(super) fn first_outside(&self, range: &Range<u64>, region: &Region) -> Option<u64> {
        let slices = self.slices.read();
        let is_outside = |it: &&CompactSlice| slices.shapes.get(it.shape).0 != *region;
        slices
            .overlapping(range)
            .find(is_outside)
            .map(|it| it.start)
    }

    /// Replaces the slice's placement for all readers.
    pub(super) fn replace(&self, slice: LocatedSlice) {
        let mut slices = self.slices.write();
        if let Ok(index) = slices.all.binary_search_by_key(&slice.start, |it| it.start)
            && slices.all[index].len == slice.len
        {
            slices.all[index] = slices.compact(slice);
        }
    }
}

/// Slices in order. The values that many slices share are stored once and referred to by number,
/// which takes a third of the memory. `shapes` holds the distinct combinations of region, placement
/// generation and layout.
#[derive(Default)]
struct CompactSlices {
    all: Vec<CompactSlice>,
    shapes: Interner<(Region, Generation, Layout)>,
    drives: Interner<Option<DriveId>>,
}

struct CompactSlice {
    start: u64,
    len: u64,
    blob_offset: u64,
    blob: BlobId,
    blob_len: u64,
    shape: u32,
    drives: Box<[u32]>,
    seal: Option<Box<Seal>>,
}

impl CompactSlices {
    fn compact(&mut self, slice: LocatedSlice) -> CompactSlice {
        let Placement {
            region,
            generation,
            layout,
            drives,
        } = slice.blob.placement;
        CompactSlice {
            start: slice.start,
            len: slice.len,
            blob_offset: slice.blob_offset,
            blob: slice.blob.blob,
            blob_len: slice.blob.len,
            shape: self.shapes.number((region, generation, layout)),
            drives: drives.iter().map(|it| self.drives.number(*it)).collect(),
            seal: slice.seal.map(Box::new),
        }
    }

    fn expand(&self, slice: &CompactSlice) -> LocatedSlice {
        let (region, generation, layout) = self.shapes.get(slice.shape).clone();
        let placement = Placement {
            region,
            generation,
            layout,
            drives: slice
                .drives
                .iter()
                .map(|it| *self.drives.get(*it))
                .collect(),
        };
        LocatedSlice {
            start: slice.start,
            len: slice.len,
            blob_offset: slice.blob_offset,
            blob: BlobLocation {
                blob: slice.blob,
                len: slice.blob_len,
                placement,
            },
            seal: slice.seal.as_deref().cloned(),
        }
    }

    fn overlapping(&self, range: &Range<u64>) -> impl Iterator<Item = &CompactSlice> {
        let first = self
            .all
            .partition_point(|it| it.start + it.len <= range.start);
        self.all[first..]
            .iter()
            .take_while(|it| it.start < range.end)
    }

    /// Estimates the memory in use. Encryption data doubles or triples the size of a slice.
    fn memory_bytes(&self) -> u64 {
        let seals = self.all.iter().filter(|it| it.seal.is_some()).count();
        (self.all.len() + 2 * seals) as u64 * SLICE_MEMORY_BYTES
    }
}

/// An interning table that assigns a number to each distinct value.
struct Interner<T> {
    values: Vec<T>,
    numbers: HashMap<T, u32>,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self {
            values: Vec::new(),
            numbers: HashMap::new(),
        }
    }
}

impl<T: Clone + Eq + Hash> Interner<T> {
    fn number(&mut self, value: T) -> u32 {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() as u32 - 1
        })
    }

    fn get(&self, number: u32) -> &T {
        &self.values[number as usize]
    }
}
