//! The state of one read: the blob's location, and what the read has learned about its fragments.
//!
//! The read's *runs* (groups of consecutive stripes) share this state, so that a fragment that one
//! finds missing is not requested by the others. A *call* is one request to a drive. It is *hedged*
//! when it is late: other fragments are requested as well.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_types::{BlobLocation, DriveId};

use crate::blobs::Shared;
use crate::failure::{Damage, FragmentFailure, FragmentReport};
use crate::get::SpoolAccess;
use crate::get::congestion::{Flow, is_far};
use crate::health::{Access, HEDGE_MAX, HEDGE_MIN, HEDGE_REGION_COPY};
use crate::location::fragment_index;
use crate::put::quorum::FragmentSet;

/// The state shared by all runs of one read.
pub(crate) struct ReadState {
    pub(crate) shared: Arc<Shared>,
    pub(crate) location: BlobLocation,
    /// The fragments in the zone of this process.
    pub(crate) near: FragmentSet,
    pub(crate) far: Option<FarFragments>,
    /// Whether the read is part of a copy between regions. See [`crate::Blobs::for_region_copies`].
    pub(crate) is_region_copy: bool,
    /// Set if the read uses the spool (this region's block cache). See
    /// [`crate::Blobs::through_spool`].
    pub(crate) spooling: Option<SpoolAccess>,
    /// Whether the same blocks are unlikely to be read again soon.
    pub(crate) is_read_once: bool,
    /// Set by a run that waited for a disk, and cleared when its prefetch window is requested
    /// again. See `get/prefetch.rs`.
    pub(crate) has_missed_cache: AtomicBool,
    findings: Mutex<FragmentFindings>,
}

/// The fragments of a blob that are on far (high-latency) drives.
pub(crate) struct FarFragments {
    pub(crate) fragments: FragmentSet,
    pub(crate) flow: Arc<Flow>,
    /// The round-trip time to the farthest of these drives that is worth waiting for.
    round_trip: Duration,
}

impl FarFragments {
    /// Finds the far fragments of a blob. Fragments on offline nodes count as far if any others do.
    ///
    /// A node that is much farther away than `k` other usable nodes is ignored here. Its calls must
    /// soon count as late, so that the nearer nodes are read instead.
    fn of(shared: &Shared, location: &BlobLocation, excluded: &[usize]) -> Option<Self> {
        let (mut fragments, mut distances) = (FragmentSet::default(), Vec::new());
        for (index, drive) in location.placement.drives.iter().enumerate() {
            let measured = drive.and_then(|it| shared.store.round_trip_to(it));
            let distance = measured.map(|it| it.shortest);
            if distance.is_none_or(|it| is_far(&*shared.store, it)) {
                fragments.insert(index);
                distances.extend(distance);
            }
        }
        if !distances.is_empty()
            && let Some(needed) = needed_distance(shared, location, excluded)
        {
            distances.retain(|it| *it <= 2 * needed + HEDGE_MIN);
        }
        let round_trip = distances.into_iter().max()?;
        let route = shared.routes.to(&location.placement.region, round_trip);
        Some(Self {
            fragments,
            flow: Arc::new(Flow::new(route)),
            round_trip,
        })
    }
}

/// Returns the round-trip time within which `k` fragments on healthy drives can be reached,
/// excluding the fragments in `excluded`.
fn needed_distance(
    shared: &Shared,
    location: &BlobLocation,
    excluded: &[usize],
) -> Option<Duration> {
    let drives = location.placement.drives.iter().enumerate();
    let mut distances: Vec<Duration> = drives
        .filter_map(|(index, drive)| drive.filter(|_| !excluded.contains(&index)))
        .filter(|drive| !shared.health.is_suspect(*drive, Access::Read))
        .filter_map(|drive| Some(shared.store.round_trip_to(drive)?.shortest))
        .collect();
    distances.sort_unstable();
    let k = usize::from(location.placement.layout.k());
    distances.get(k - 1).copied()
}

#[derive(Default)]
struct FragmentFindings {
    /// Fragments that are not read, because they were never written or are being rebuilt.
    excluded: BTreeSet<usize>,
    /// Fragments that their drives do not have.
    missing: BTreeSet<usize>,
    reported: BTreeSet<usize>,
    /// The last failure of each fragment.
    failures: BTreeMap<usize, String>,
}

/// Fewer than `k` blocks of a stripe are available. All but `have` of its blocks are known to be
/// lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unavailable {
    pub(crate) have: usize,
    pub(crate) need: usize,
    pub(crate) reasons: Vec<FragmentFailure>,
}

/// A requested block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WantedBlock {
    pub(crate) fragment: usize,
    pub(crate) stripe: u64,
}

impl ReadState {
    /// Creates the state of a new read. The fragments in `excluded` are being rebuilt and are not read.
    pub(crate) fn new(shared: Arc<Shared>, location: BlobLocation, excluded: &[usize]) -> Self {
        let mut findings = FragmentFindings::default();
        for (index, drive) in location.placement.drives.iter().enumerate() {
            if drive.is_none() {
                findings.excluded.insert(index);
                findings
                    .failures
                    .insert(index, "it was never written".to_owned());
            }
        }
        for &index in excluded {
            findings.excluded.insert(index);
            findings
                .failures
                .insert(index, "it is being rebuilt".to_owned());
        }
        let placed = location.placement.drives.iter().enumerate();
        let near = placed.filter(|(_, drive)| drive.is_some_and(|it| shared.store.is_near(it)));
        Self {
            far: FarFragments::of(&shared, &location, excluded),
            is_region_copy: false,
            has_missed_cache: AtomicBool::new(false),
            spooling: None,
            is_read_once: !excluded.is_empty(),
            near: near.map(|(index, _)| index).collect(),
            shared,
            location,
            findings: Mutex::new(findings),
        }
    }

    /// Returns the far-read state if this fragment is on a far drive.
    pub(crate) fn far_of(&self, fragment: usize) -> Option<&FarFragments> {
        self.far
            .as_ref()
            .filter(|it| it.fragments.contains(fragment))
    }

    /// Returns the time after which a call for a fragment is late and is hedged.
    pub(crate) fn hedge_after(&self, fragment: usize) -> Duration {
        let (health, region) = (&self.shared.health, &self.location.placement.region);
        let usual = match self.far_of(fragment) {
            Some(far) => health.hedge_far_after(region, far.round_trip),
            None => health.hedge_after(),
        };
        match self.is_region_copy {
            true => usual.max(HEDGE_REGION_COPY),
            // A one-time read, such as a rebuild, takes longer: it reads many stripes at once and
            // is not served from the page cache.
            false if self.is_read_once => usual.max(HEDGE_MAX),
            false => usual,
        }
    }

    /// Records the duration of a call for a fragment.
    pub(crate) fn call_took(&self, fragment: usize, elapsed: Duration) {
        let (shared, placement) = (&self.shared, &self.location.placement);
        let Some(far) = self.far_of(fragment) else {
            return shared.health.read_took(elapsed);
        };
        shared.health.far_read_took(&placement.region, elapsed);
        let drives = far.fragments.iter().filter_map(|it| placement.drives[it]);
        let nodes = drives.filter_map(|it| shared.store.round_trip_to(it));
        far.flow.route.observe(nodes);
    }

    fn findings(&self) -> std::sync::MutexGuard<'_, FragmentFindings> {
        self.findings
            .lock()
            .expect("nothing that holds the lock can panic")
    }

    /// Returns the drive to read a fragment from, unless the fragment is excluded or known to be
    /// missing.
    pub(crate) fn drive(&self, fragment: usize) -> Option<DriveId> {
        let is_usable = {
            let findings = self.findings();
            !findings.excluded.contains(&fragment) && !findings.missing.contains(&fragment)
        };
        self.location.placement.drives[fragment].filter(|_| is_usable)
    }

    /// Records why a fragment, or part of it, could not be read.
    pub(crate) fn failed(&self, fragment: usize, reason: String) {
        self.findings().failures.insert(fragment, reason);
    }

    /// Marks a fragment as missing. It is not requested again until `forget_missing` is called.
    pub(crate) fn mark_missing(&self, fragment: usize) {
        self.findings().missing.insert(fragment);
    }

    /// Allows the fragments marked as missing to be requested again.
    pub(crate) fn forget_missing(&self) {
        self.findings().missing.clear();
    }

    /// Reports a damaged fragment, once.
    pub(crate) fn damaged(&self, fragment: usize, drive: DriveId, damage: Damage) {
        if !self.findings().reported.insert(fragment) {
            return;
        }
        self.shared.observer.report(FragmentReport {
            fragment: self.location.fragment_id(fragment_index(fragment)),
            drive,
            damage,
        });
    }

    /// Returns the fragments that were found damaged.
    pub(crate) fn found_damaged(&self) -> Vec<usize> {
        self.findings().reported.iter().copied().collect()
    }

    /// Returns the fragment failures so far.
    pub(crate) fn reasons(&self) -> Vec<FragmentFailure> {
        let findings = self.findings();
        let failures = findings
            .failures
            .iter()
            .map(|(&index, reason)| FragmentFailure {
                index: fragment_index(index),
                drive: self.location.placement.drives[index],
                reason: reason.clone(),
            });
        failures.collect()
    }
}
