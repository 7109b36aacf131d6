//! The phases of an import, and the differences that a link finds.
//!
//! An *import* copies a bucket from another S3 service, its *source*. A *link* is a registered S3
//! service to which buckets replicate.

use serde::{Deserialize, Serialize};

/// The access key of a link that has none, so that its requests are not signed.
pub const NO_KEY: &str = "-";

/// The phase of an import, which determines the worker's next task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportPhase {
    /// The worker lists the source to compute the totals.
    Counting,
    /// The worker copies missing and changed versions.
    Copying,
    /// Idle. A copy pass has ended, possibly with problems.
    Copied,
    /// The worker compares both sides.
    Verifying,
    /// Idle. A comparison found no problem.
    Verified,
    /// Idle. A comparison found problems.
    Differs,
    /// The worker runs a final comparison of everything except the object data.
    Finishing,
    /// The worker applies COMPLIANCE locks, and removes the records of local changes that overrode
    /// the source.
    Locking,
    /// Idle. The bucket is now an ordinary bucket.
    Finished,
    /// The worker removes the import's rows.
    Stopping,
}

impl ImportPhase {
    /// Whether the worker has something to do.
    pub const fn is_running(self) -> bool {
        !matches!(
            self,
            Self::Copied | Self::Verified | Self::Differs | Self::Finished
        )
    }

    /// Whether requests no longer consult the source.
    pub const fn is_detached(self) -> bool {
        matches!(self, Self::Locking | Self::Finished | Self::Stopping)
    }
}

/// Why a key or setting differs between this store and the other one, ordered from most to least
/// urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// Either side may have the newer state.
    Conflict,
    /// A comparison found the sides unequal.
    Mismatch,
    /// The object exists only at the destination. It is never deleted there, whichever [`Choice`]
    /// the operator makes.
    OnlyThere,
    /// The item can't be transferred.
    LeftOut,
}

/// The operator's decision about a key or setting that differs between the two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Choice {
    /// Keep this store's state.
    Here,
    /// Keep the other store's state.
    There,
    /// Accept the difference, so that each store keeps its own state.
    Both,
}
