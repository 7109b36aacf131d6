//! Metadata requests and results for repair.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *debt* is a row that
//! records a missing or damaged (*owed*) fragment.
//!
//! This order of steps makes a repair safe against crashes, deletes and sweeps:
//!
//! 1. *Reserve* the target drive by recording the fragment as a stray (see below). That row commits
//!    before the first byte is written.
//! 2. Write the fragment.
//! 3. *Settle*: one transaction puts the drive into the placement, if the placement is unchanged
//!    since the repair read it.
//!
//! A fragment left by a failed attempt, or on its previous drive, is a *stray*. A stray is *doomed*
//! (marked for deletion) under the same lock before it is deleted. A doomed stray can be neither
//! reserved nor settled.

pub mod audit;
mod commands;
pub mod inventory;
mod methods;
pub mod move_tasks;
pub mod samples;

use holdfast_types::{
    BlobId, BlobLocation, DriveId, FragmentId, FragmentIndex, Generation, Region,
};

use crate::model::DebtKind;

/// A live blob with its debts (pending repairs).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobWithDebts {
    /// The blob and its placement.
    pub blob: BlobLocation,
    /// Its debts, ordered by fragment index.
    pub owed: Vec<FragmentDebt>,
}

/// A fragment that needs repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FragmentDebt {
    /// The fragment's index.
    pub index: FragmentIndex,
    /// The intended drive. If the placement names no drive, the fragment may still be on this one.
    pub intended_drive_id: Option<DriveId>,
    /// Why the fragment needs repair.
    pub kind: DebtKind,
    /// When the debt was recorded.
    pub created_ms: u64,
}

/// A request to reserve target drives for fragments of one placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReserveTargets {
    /// The blob.
    pub blob: BlobId,
    /// The region of the placement.
    pub region: Region,
    /// The generation of the placement.
    pub generation: Generation,
    /// The target drive of each fragment.
    pub targets: Vec<(FragmentIndex, DriveId)>,
}

/// The result of a [`ReserveTargets`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reservation {
    /// Whether each target was reserved. A drive is rejected if it has another fragment of the
    /// placement, or an old fragment that is about to be deleted.
    Applied(Vec<bool>),
    /// The blob or the placement was deleted, together with its debts.
    Gone,
}

/// Records that repaired fragments are durable on their drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettleDebts {
    /// The blob.
    pub blob: BlobId,
    /// The region of the placement.
    pub region: Region,
    /// The generation of the placement.
    pub generation: Generation,
    /// The fragments.
    pub settled: Vec<RepairedFragment>,
}

/// One fragment of a [`SettleDebts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RepairedFragment {
    /// The fragment's index.
    pub index: FragmentIndex,
    /// The drive that the placement named when the repair began.
    pub from: Option<DriveId>,
    /// The drive that has the fragment now. If it differs from `from`, it must have been reserved.
    pub to: DriveId,
}

/// The result of a [`SettleDebts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settlement {
    /// Whether each fragment was settled. A fragment is rejected if the placement has changed or
    /// the reservation is gone.
    Applied(Vec<bool>),
    /// The blob or the placement was deleted, together with its debts.
    Gone,
}

/// A fragment that may be on a drive although no placement refers to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stray {
    /// The drive.
    pub drive: DriveId,
    /// The fragment, of the generation that it was written for.
    pub fragment: FragmentId,
}

/// A page of the strays on one drive that are due, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrayPage {
    /// The strays. Corrupt rows are omitted.
    pub strays: Vec<DueStray>,
    /// Whether this is the last page.
    pub is_last: bool,
}

/// An entry of a [`StrayPage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueStray {
    /// The fragment.
    pub fragment: FragmentId,
    /// Whether the stray was already marked for deletion by a pass that did not finish.
    pub is_doomed: bool,
}

impl StrayPage {
    pub(crate) const EMPTY: Self = Self {
        strays: Vec::new(),
        is_last: true,
    };
}

/// Strays that a placement named until they were moved, re-encoded or dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OldCopies {
    /// Number of fragments.
    pub fragments: u64,
    /// Their bytes on the drives.
    pub bytes: u64,
    /// Whether counting stopped at a limit.
    pub is_partial: bool,
}

/// Whether a stray may be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StrayDecision {
    /// The stray will never join a placement. The caller deletes it and then reports the deletion.
    Doomed,
    /// The placement refers to the fragment on this drive, so it is no longer a stray.
    Placed,
    /// The stray is kept for now, because the fragment still needs repair.
    Kept,
}
