//! The placement index: which blobs have a fragment on a drive, and how many, without reading all placements.
//!
//! Live placements with the same layout, the same drives in any order, and debts on the same of these drives form a
//! *placement set*. The index has a row with counters for each set, and the members of each. Writes choose among a
//! bounded number of drive tuples, so the number of sets follows the number of drives (ADR 17).
//!
//! - **It is derived.** Triggers queue each blob whose placement, debts or state changes. `update.rs` takes blobs
//!   off the queue and makes their rows match the tables, which is safe to repeat.
//! - **Readers never depend on the updater.** A [`SetWalk`] reads the queued blobs one by one, and takes them out of
//!   their former sets. While the index is being built, it reads all placements that way.
//! - **Members are a hint.** A [`MemberWalk`] returns each blob as it is now, which may no longer fit its set.

pub(crate) mod current;
pub(crate) mod read;
pub(crate) mod update;

use std::collections::{HashMap, HashSet, VecDeque};

use holdfast_types::{BlobId, BlobLocation, DriveId, Region};

use crate::error::{MetadataError, Result};
use crate::repair::{OwedBlob, OwedFragment};

/// Blobs that lie alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementSet {
    /// Stands for all members: their layout and drives, and their mean length. The order of the drives, the id and
    /// the generation mean nothing.
    pub sample: BlobLocation,
    /// Bit n is set if the fragments on the sample's drive n have a debt.
    pub damaged: u64,
    /// The number of members.
    pub blobs: u64,
    /// The bytes that the members have on each of the drives.
    pub bytes: u64,
    /// No debt of a member is older than this; 0 without debts.
    pub oldest_ms: u64,
    pub(crate) members: Members,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Members {
    /// Those that the index has under this id.
    Indexed(i64),
    /// The sample itself, with these debts.
    Sample(Vec<OwedFragment>),
}

impl PlacementSet {
    /// The set whose only member is `placed`.
    #[must_use]
    pub fn of_one(placed: OwedBlob) -> Self {
        let OwedBlob { blob, owed } = placed;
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

    /// How many more fragments each member can lose if only the drives that `is_readable` accepts can be read.
    /// Negative: the members can't be read.
    pub fn spares(&self, is_readable: impl Fn(DriveId) -> bool) -> i16 {
        let intact = self.intact_drives().filter(|it| is_readable(*it)).count();
        i16::try_from(intact).unwrap_or(i16::MAX) - i16::from(self.sample.placement.layout.k())
    }

    /// Whether the members have a fragment on `drive`.
    #[must_use]
    pub fn is_on(&self, drive: DriveId) -> bool {
        self.sample.placement.drives.contains(&Some(drive))
    }
}

/// The bit of a position in a placement. No layout is 63 fragments wide, so a debt beyond that gets none.
pub(crate) const fn bit(position: usize) -> u64 {
    if position < 63 { 1 << position } else { 0 }
}

/// Which sets a walk returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetFilter {
    /// All of the region.
    All,
    /// Those with a fragment on one of these drives.
    OnDrives(Vec<DriveId>),
    /// Those with debts, the ones with the fewest fragments left first.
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
    /// `None`: the region of the handle.
    pub(crate) region: Option<Region>,
    pub(crate) stage: Stage,
    /// Sets that were read and not returned yet.
    pub(crate) ready: Vec<PlacementSet>,
    /// The index's count of updates when the walk began.
    pub(crate) updates: u64,
    /// The queued blobs that were read, and their number and bytes in each set that they may have left.
    pub(crate) queued: HashSet<BlobId>,
    pub(crate) stale: HashMap<i64, (u64, u64)>,
    pub(crate) set_pages: u64,
    pub(crate) is_exact: bool,
    pub(crate) unreadable: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Start,
    /// The queue, by change number.
    Queue {
        after: i64,
        last: i64,
    },
    /// The index, by urgency and id.
    Sets {
        after: (i64, i64),
    },
    /// Whether the index was updated meanwhile.
    Check,
    /// The placements themselves, because the index is incomplete.
    Scan {
        after: Option<BlobId>,
    },
    End,
}

impl SetWalk {
    /// A walk that has not begun.
    #[must_use]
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

    /// The same walk over the sets of `region`, which may be another than this process's.
    #[must_use]
    pub fn in_region(mut self, region: Region) -> Self {
        self.region = Some(region);
        self
    }

    /// Whether all sets were returned.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.stage == Stage::End && self.ready.is_empty()
    }

    /// Whether the finished walk counted each blob once. Otherwise the index was updated meanwhile, and the blobs that
    /// changed in those moments may be counted twice or, unless it [is complete](Self::is_complete), not at all.
    #[must_use]
    pub const fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Whether the finished walk missed no blob, so that an empty result proves an absence.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.is_exact || self.set_pages <= 1
    }

    /// The placements that were passed because they can't be read. Each may name any drive.
    #[must_use]
    pub const fn unreadable(&self) -> u64 {
        self.unreadable
    }

    /// Fails if the walk has passed a placement that can't be read.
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

/// A walk over the members of chosen sets of one region; see [`crate::Metadata::next_members`]. Sets of equal rank take turns, so
/// that a page has blobs on many drives.
#[derive(Debug, Default)]
pub struct MemberWalk {
    pub(crate) sets: VecDeque<Chosen>,
}

#[derive(Debug, Clone)]
pub(crate) struct Chosen {
    pub(crate) set: PlacementSet,
    pub(crate) rank: i16,
    /// The last member that was returned.
    pub(crate) after: Option<BlobId>,
}

impl MemberWalk {
    /// Adds a set behind the others. Its members come after all those of earlier sets with another `rank`.
    pub fn push(&mut self, set: PlacementSet, rank: i16) {
        let after = None;
        self.sets.push_back(Chosen { set, rank, after });
    }

    /// Whether all members were returned.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }
}
