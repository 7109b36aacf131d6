//! The request and result types of the inventory, which compares the fragments on a drive with the
//! placements.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *stray* is a row for
//! a fragment that may be on a drive although no placement lists it. Its fragment is deleted after
//! a waiting time, the *quarantine*.

mod methods;

use holdfast_types::{DriveId, FragmentId};

/// A fragment that was found on a drive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundFragment {
    /// The drive.
    pub drive: DriveId,
    /// The fragment.
    pub fragment: FragmentId,
}

/// Classifies a found fragment. A fragment that is not needed is recorded as a stray, which starts
/// its quarantine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassifyFragment {
    /// The fragment. If its blob is unknown, the blob's id is barred from ever being published. The
    /// caller must therefore pass only fragments that are too old to belong to a running write.
    pub found: FoundFragment,
    /// The drive on which the caller has just seen an intact copy of the same fragment.
    pub seen_on: Option<DriveId>,
    /// How long the fragment must be kept before it may be deleted.
    pub quarantine_ms: u64,
}

/// The classification of a found fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FragmentClass {
    /// The fragment belongs on this drive: it was published or moved there in the meantime, or its
    /// blob is being deleted.
    Placed,
    /// The blob is live, and its placement expects this fragment on another drive or names no
    /// drive. Nothing is recorded until the fragment has been seen on that other drive.
    Surplus {
        /// The drive that the placement names.
        elsewhere: Option<DriveId>,
    },
    /// The fragment is not needed, and has now been recorded as a stray.
    NewStray,
    /// The fragment is not needed, and was already recorded as a stray.
    Known,
}
