//! The phases of an import, and the differences that a link finds.

use serde::{Deserialize, Serialize};

/// The worker's next task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportPhase {
    /// Lists the source, to know the totals.
    Counting,
    /// Copies missing and changed versions.
    Copying,
    /// Nothing: a copy has ended, maybe with problems.
    Copied,
    /// Compares both sides.
    Verifying,
    /// Nothing: a comparison found no problem.
    Verified,
    /// Nothing: a comparison found problems.
    Differs,
    /// Compares everything but the bytes a last time.
    Finishing,
    /// Applies COMPLIANCE locks and removes the overrides.
    Locking,
    /// Nothing: the bucket is an ordinary one.
    Finished,
    /// Removes the import's rows.
    Stopping,
}

impl ImportPhase {
    /// Whether the worker has something to do.
    #[must_use]
    pub const fn is_running(self) -> bool {
        !matches!(
            self,
            Self::Copied | Self::Verified | Self::Differs | Self::Finished
        )
    }

    /// Whether requests no longer consult the source.
    #[must_use]
    pub const fn is_detached(self) -> bool {
        matches!(self, Self::Locking | Self::Finished | Self::Stopping)
    }
}

/// The cause of a difference, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// Either side may have the newer state.
    Conflict,
    /// A comparison found the sides unequal.
    Mismatch,
    /// An object that only a destination has. No choice deletes it.
    OnlyThere,
    /// It can't be transferred.
    LeftOut,
}

/// The state that an operator wants to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Choice {
    /// This store's.
    Here,
    /// The other store's.
    There,
    /// Each store keeps its own: the difference is accepted.
    Both,
}
