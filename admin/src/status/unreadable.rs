//! Counts the objects that no region can serve, and the blobs at risk in each region, for the
//! status. A *blob* is the stored bytes of one PUT or part.
//!
//! The placement index groups the blobs that lie on the same drives into *sets*. This module scans
//! the sets to find the blobs that some region can't read, and reads their placements to see
//! whether another region can. A set's *spares* are the further fragments that its blobs can lose,
//! and are negative if they are unreadable.
//!
//! The cost of a count is bounded. If there are too many such blobs, the result is a lower bound
//! until the background task in `search` has checked them all. Meanwhile the blobs that still wait
//! for their copy to another region are checked first. They exist in only one region, so they are
//! the likeliest to be unreadable.

mod refresh;
mod search;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_admin_api::status::UnreadableView;
use holdfast_metadata::placement::index::{MemberWalk, PlacementSet, SetFilter, SetWalk};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, Drive, DriveId, Region};
use holdfast_workers::Risk;
use parking_lot::Mutex;
use uuid::Uuid;

use self::search::{Progress, Search};
use crate::status::sampled::Sampled;

/// Maximum number of unreadable blobs, and of pending copies, that are checked per region.
const MAX_BLOBS: usize = 10_000;
/// Maximum number of pages of the placement index per region. A page has 2,000 rows.
const MAX_SET_PAGES: usize = 50;
const BLOBS_PER_QUERY: usize = 1000;
/// Maximum number of slices per query. It exceeds the number of blobs because copies of an object
/// share its blobs.
const SLICES_PER_QUERY: usize = 10 * BLOBS_PER_QUERY;

/// The result of one count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Availability {
    pub(crate) unreadable: UnreadableView,
    /// Number of blobs with missing or unreachable fragments, by region.
    pub(crate) at_risk: BTreeMap<Region, u64>,
    /// Whether some region has too many unreachable blobs for one count.
    needs_search: bool,
    /// Whether unreadable blobs of caches were left out. Their objects are read from the source.
    omits_cached: bool,
    /// The drives that were readable when the count began.
    readable: BTreeSet<DriveId>,
}

/// Caches the last count.
#[derive(Default)]
pub(crate) struct AvailabilitySource {
    last: Sampled<Option<Availability>>,
    /// The inputs at the last request: the readable drives, and whether the search was complete.
    inputs: Mutex<(BTreeSet<DriveId>, bool)>,
    search: Mutex<Option<Search>>,
}

impl AvailabilitySource {
    fn progress(&self, readable: &BTreeSet<DriveId>) -> Progress {
        self.search
            .lock()
            .as_ref()
            .map(|it| it.progress(readable))
            .unwrap_or_default()
    }

    /// Makes a new count due if its inputs have changed.
    fn expire_if_changed(&self, inputs: (BTreeSet<DriveId>, bool)) {
        let mut known = self.inputs.lock();
        if *known != inputs && self.last.expire() {
            *known = inputs;
        }
    }
}

impl Availability {
    /// Removes the unreadable blobs from a census if all of them belong to caches. The census can't
    /// tell them from others.
    pub(crate) fn amend(counted: Option<&Self>, mut risk: Risk) -> Risk {
        let has_others = |it: &Self| it.unreadable.is_partial || !it.unreadable.regions.is_empty();
        if counted.is_some_and(|it| it.omits_cached && !has_others(it)) {
            risk.at_risk_by_spares.retain(|spares, _| *spares >= 0);
        }
        risk
    }

    /// Counts the blobs at risk, and returns for each region an iterator over the blobs that it
    /// can't read.
    async fn scan_sets(
        metadata: &Metadata,
        drives: &[Drive],
    ) -> Result<(Self, Vec<MemberWalk>), MetadataError> {
        let mut result = Self {
            readable: readable_ids(drives),
            ..Self::default()
        };
        let mut walks = Vec::new();
        for region in regions(drives) {
            let has_offline_drives = drives
                .iter()
                .any(|it| it.region == *region && !it.state.readable());
            let filter = if has_offline_drives {
                SetFilter::All
            } else {
                SetFilter::Damaged
            };
            walks.push(result.unreadable_sets(metadata, region, filter).await?);
        }
        Ok((result, walks))
    }

    /// Counts the unreadable object versions. `search_progress` is what the background search has found so
    /// far.
    async fn count(
        metadata: &Metadata,
        drives: &[Drive],
        search_progress: Progress,
    ) -> Result<Self, MetadataError> {
        let (mut result, walks) = Self::scan_sets(metadata, drives).await?;
        let mut suspects = search_progress.blobs;
        for members in walks {
            suspects.extend(result.first_members(metadata, members).await?);
        }
        if result.unreadable.is_partial || result.needs_search {
            result.unreadable.is_partial = !search_progress.is_complete;
            for region in regions(drives) {
                suspects.extend(metadata.blobs_pending_for(region, MAX_BLOBS).await?);
            }
        }
        let (suspects, mut sizes) = (Vec::from_iter(suspects), HashMap::new());
        for blobs in suspects.chunks(BLOBS_PER_QUERY) {
            sizes.extend(result.unreadable_versions(metadata, blobs).await?);
        }
        result.unreadable.objects = sizes.len() as u64;
        result.unreadable.bytes = sizes.values().sum();
        Ok(result)
    }

    fn spares(&self, set: &PlacementSet) -> i16 {
        set.spares(|drive| self.readable.contains(&drive))
    }

    /// Returns an iterator over the blobs that `region` can't read, and counts the region's blobs
    /// at risk.
    async fn unreadable_sets(
        &mut self,
        metadata: &Metadata,
        region: &Region,
        filter: SetFilter,
    ) -> Result<MemberWalk, MetadataError> {
        let mut walk = SetWalk::new(filter).in_region(region.clone());
        let (mut members, mut pages) = (MemberWalk::default(), 0);
        while !walk.is_at_end() && pages < MAX_SET_PAGES {
            pages += 1;
            for set in metadata.next_sets(&mut walk).await? {
                let (spares, layout) = (self.spares(&set), set.sample.placement.layout);
                if spares < i16::from(layout.width() - layout.k()) {
                    *self.at_risk.entry(region.clone()).or_default() += set.blobs;
                }
                if spares < 0 {
                    members.push(set, 0);
                }
            }
        }
        self.unreadable.is_partial |=
            !walk.is_at_end() || !walk.is_complete() || walk.unreadable() > 0;
        Ok(members)
    }

    /// Returns about [`MAX_BLOBS`] blobs of `members` at most, and records whether more are left.
    async fn first_members(
        &mut self,
        metadata: &Metadata,
        mut members: MemberWalk,
    ) -> Result<Vec<BlobId>, MetadataError> {
        let mut blobs = Vec::new();
        // Limit the number of pages too, because a page can be short or hold only deleted blobs.
        for _ in 0..2 * MAX_BLOBS / BLOBS_PER_QUERY {
            if members.is_empty() || blobs.len() > MAX_BLOBS {
                break;
            }
            let page = metadata.next_members(&mut members, BLOBS_PER_QUERY).await?;
            blobs.extend(page.iter().map(|it| it.blob.blob));
        }
        self.needs_search |= !members.is_empty();
        Ok(blobs)
    }

    /// Returns the placements of the `blobs` that no region can read, except those of caches.
    async fn unreadable_copies(
        &mut self,
        metadata: &Metadata,
        blobs: &[BlobId],
    ) -> Result<BTreeMap<BlobId, Vec<PlacementSet>>, MetadataError> {
        let mut copies: BTreeMap<BlobId, Vec<PlacementSet>> = BTreeMap::new();
        for placed in metadata.placed_everywhere(blobs).await? {
            copies
                .entry(placed.blob.blob)
                .or_default()
                .push(PlacementSet::of_one(placed));
        }
        copies.retain(|_, all| all.iter().all(|copy| self.spares(copy) < 0));
        let unreadable = Vec::from_iter(copies.keys().copied());
        let cached = metadata.cached_blobs(&unreadable).await?;
        self.omits_cached |= !cached.is_empty();
        copies.retain(|blob, _| !cached.contains(blob));
        Ok(copies)
    }

    /// Returns the id and size of each version that uses one of the `blobs` that no region can
    /// read.
    async fn unreadable_versions(
        &mut self,
        metadata: &Metadata,
        blobs: &[BlobId],
    ) -> Result<Vec<(Uuid, u64)>, MetadataError> {
        let copies = self.unreadable_copies(metadata, blobs).await?;
        if copies.is_empty() {
            return Ok(Vec::new());
        }
        for copy in copies.values().flatten() {
            self.unreadable
                .regions
                .insert(copy.sample.placement.region.to_string());
        }
        let blobs = Vec::from_iter(copies.into_keys());
        let owners = metadata.owner_sizes(&blobs, SLICES_PER_QUERY).await?;
        self.unreadable.is_partial |= owners.len() == SLICES_PER_QUERY;
        Ok(owners
            .into_iter()
            .filter_map(|(uid, size)| Some((uid, size?)))
            .collect())
    }
}

fn regions(drives: &[Drive]) -> BTreeSet<&Region> {
    drives.iter().map(|it| &it.region).collect()
}

fn readable_ids(drives: &[Drive]) -> BTreeSet<DriveId> {
    let readable = drives.iter().filter(|it| it.state.readable());
    readable.map(|it| it.id).collect()
}
