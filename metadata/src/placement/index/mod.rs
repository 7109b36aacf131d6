//! The placement index finds and counts the blobs on a drive without reading all placements.
//!
//! A *placement* records which drives hold a blob's fragments in one region. Live placements form a
//! *placement set* if they have the same layout, the same drives in any order, and debts (pending
//! repairs) on the same drives. The index stores the counters and the members of each set. Writes
//! choose among a bounded number of drive combinations, so the number of sets depends on the number
//! of drives and not on the number of blobs (ADR 17). A *walk* is a paged iteration over sets, or
//! over their members.
//!
//! - **The index is derived data.** Triggers queue each blob whose placement, debts or state
//!   changes. `update.rs` dequeues blobs and updates their index rows from the tables, which is
//!   idempotent.
//! - **Readers never depend on the updater.** A [`SetWalk`] reads the queued blobs one by one and
//!   subtracts them from their former sets. While the index is being built, the walk reads all
//!   placements one by one.
//! - **Membership is a hint.** A [`MemberWalk`] returns the current state of each blob, which may
//!   no longer match its set.

pub(crate) mod current;
mod methods;
pub(crate) mod read;
pub(crate) mod update;

use std::collections::{HashMap, HashSet, VecDeque};

use holdfast_types::{BlobId, BlobLocation, DriveId, Region};

use crate::error::{MetadataError, Result};
use crate::repair::{BlobWithDebts, FragmentDebt};

/// A group of blobs with the same layout, the same drives and debts on the same drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementSet {
    /// A representative with the layout, drives and mean length of the members. Its drive order, id
    /// and generation are meaningless.
    pub sample: BlobLocation,
    /// Bit n is set if the members' fragments on the nth drive of `sample` have a debt.
    pub damaged: u64,
    /// The number of members.
    pub blobs: u64,
    /// Total bytes that the members occupy on each drive.
    pub bytes: u64,
    /// Lower bound on the creation time of the members' debts, or 0 if there are none.
    pub oldest_ms: u64,
    pub(crate) members: Members,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Members {
    /// The members that the index lists under this set id.
    Indexed(i64),
    /// The sample is the only member, and has these debts.
    Sample(Vec<FragmentDebt>),
}

impl PlacementSet {
    /// Creates a set whose only member is `placed`.
    pub fn of_one(placed: BlobWithDebts) -> Self {
        let BlobWithDebts { blob, owed } = placed;
        Self {
            damaged: owed.iter().map(|it| bit(usize::from(it.index.0))).sum(),
            blobs: 1,
            bytes: blob.placement.layout.fragment_len(blob.len),
            oldest_ms: owed.iter().map(|it| it.created_ms).min().unwrap_or(0),
            sample: blob,
            members: Members::Sample(owed),
        }
    }

    /// The drives whose fragments have no debt.
    pub fn intact_drives(&self) -> impl Iterator<Item = DriveId> + '_ {
        let drives = self.sample.placement.drives.iter().enumerate();
        drives.filter_map(|(at, drive)| drive.filter(|_| self.damaged & bit(at) == 0))
    }

    /// Returns how many more fragments each member can lose, counting only the drives that
    /// `is_readable` accepts. A negative number means that the members are unreadable.
    pub fn spares(&self, is_readable: impl Fn(DriveId) -> bool) -> i16 {
        let intact = self.intact_drives().filter(|it| is_readable(*it)).count();
        i16::try_from(intact).unwrap_or(i16::MAX) - i16::from(self.sample.placement.layout.k())
    }

    /// Whether the members have a fragment on `drive`.
    pub fn is_on(&self, drive: DriveId) -> bool {
        self.sample.placement.drives.contains(&Some(drive))
    }
}

/// Returns the bit for a position in a placement. No layout is 63 fragments wide, so higher
/// positions map to 0.
pub(crate) const fn bit(position: usize) -> u64 {
    if position < 63 { 1 << position } else { 0 }
}

/// Which sets a walk returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetFilter {
    /// All sets of the region.
    All,
    /// Sets with a fragment on one of these drives.
    OnDrives(Vec<DriveId>),
    /// Sets with debts, in ascending order of remaining fragments.
    Damaged,
}

impl SetFilter {
    pub(crate) fn admits(&self, set: &PlacementSet) -> bool {
        match self {
            Self::All => true,
            Self::OnDrives(drives) => drives.iter().any(|drive| set.is_on(*drive)),
            Self::Damaged => set.damaged != 0,
        }
    }
}

/// A walk over a region's placement sets; see [`crate::Metadata::next_sets`].
#[derive(Debug)]
pub struct SetWalk {
    pub(crate) filter: SetFilter,
    /// The region to walk. `None` selects the handle's region.
    pub(crate) region: Option<Region>,
    pub(crate) stage: Stage,
    /// Sets that were read and not returned yet.
    pub(crate) ready: Vec<PlacementSet>,
    /// The index's update counter when the walk began.
    pub(crate) updates: u64,
    /// The queued blobs read so far. The index still counts them in their former sets, so `stale`
    /// holds their count and bytes by set id, to be subtracted.
    pub(crate) queued: HashSet<BlobId>,
    pub(crate) stale: HashMap<i64, (u64, u64)>,
    pub(crate) set_pages: u64,
    pub(crate) is_exact: bool,
    pub(crate) unreadable: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Start,
    /// Reading the queue, ordered by change number.
    Queue {
        after: i64,
        last: i64,
    },
    /// Reading the index, ordered by set id. Damaged sets are ordered first by urgency: the number
    /// of further fragments that their members can lose.
    Sets {
        after: (i64, i64),
    },
    /// Checking whether the index was updated during the walk.
    Check,
    /// Scanning the placements, because the index is incomplete.
    Scan {
        after: Option<BlobId>,
    },
    End,
}

impl SetWalk {
    /// Creates a walk over the sets that match `filter`.
    pub fn new(filter: SetFilter) -> Self {
        Self {
            filter,
            region: None,
            stage: Stage::Start,
            ready: Vec::new(),
            updates: 0,
            queued: HashSet::new(),
            stale: HashMap::new(),
            set_pages: 0,
            is_exact: true,
            unreadable: 0,
        }
    }

    /// Directs the walk at `region`, which may differ from the region of this process.
    #[must_use]
    pub fn in_region(mut self, region: Region) -> Self {
        self.region = Some(region);
        self
    }

    /// Whether all sets were returned.
    pub fn is_at_end(&self) -> bool {
        self.stage == Stage::End && self.ready.is_empty()
    }

    /// Whether the finished walk counted each blob exactly once. If not, the index was updated
    /// during the walk, and a blob that changed meanwhile may have been counted twice. Such a blob
    /// may also have been missed, unless the walk [is complete](Self::is_complete).
    pub const fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Whether the finished walk missed no blob, so that an empty result proves that no blob
    /// matches.
    pub const fn is_complete(&self) -> bool {
        self.is_exact || self.set_pages <= 1
    }

    /// Returns the number of unreadable placements that were skipped. Each may refer to any drive.
    pub const fn unreadable(&self) -> u64 {
        self.unreadable
    }

    /// Fails if the walk has skipped an unreadable placement.
    ///
    /// # Errors
    /// `Corrupt`.
    pub fn require_readable(&self) -> Result<()> {
        match self.unreadable {
            0 => Ok(()),
            count => Err(MetadataError::Corrupt(format!(
                "the placement of {count} blob(s) can't be read: `holdfast admin verify` names the objects"
            ))),
        }
    }
}

/// A walk over the members of chosen sets of one region; see [`crate::Metadata::next_members`]. The
/// caller gives each set a *rank* (a priority). Sets of equal rank take turns, so that a page has
/// blobs on many drives.
#[derive(Debug, Default)]
pub struct MemberWalk {
    pub(crate) sets: VecDeque<ChosenSet>,
}

#[derive(Debug, Clone)]
pub(crate) struct ChosenSet {
    pub(crate) set: PlacementSet,
    pub(crate) rank: i16,
    /// The last member that was returned.
    pub(crate) after: Option<BlobId>,
}

impl MemberWalk {
    /// Appends a set. Its members are returned after those of all earlier sets with a different
    /// `rank`.
    pub fn push(&mut self, set: PlacementSet, rank: i16) {
        let after = None;
        self.sets.push_back(ChosenSet { set, rank, after });
    }

    /// Whether all members were returned.
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }
}
