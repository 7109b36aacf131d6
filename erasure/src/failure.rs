//! Descriptions of fragment failures for operators, and reports of damaged fragments.

use std::fmt;

use holdfast_types::{DriveId, FragmentId, FragmentIndex};

/// Why one fragment could not be written or read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FragmentFailure {
    /// The fragment's index.
    pub index: FragmentIndex,
    /// The drive that received the request, if any.
    pub drive: Option<DriveId>,
    /// A description of the failure.
    pub reason: String,
}

impl fmt::Display for FragmentFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fragment {}: {}", self.index.0, self.reason)
    }
}

/// Formats several failures on one line.
pub(crate) struct Reasons<'a>(pub(crate) &'a [FragmentFailure]);

impl fmt::Display for Reasons<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|failure| write!(f, "; {failure}"))
    }
}

/// What is wrong with a fragment that a read found damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Damage {
    /// The drive does not have the fragment.
    Missing,
    /// The fragment, or one of its blocks, has the wrong checksum, identity or length.
    Corrupt,
}

/// A damaged fragment that a read found and that needs repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FragmentReport {
    /// The fragment's id.
    pub fragment: FragmentId,
    /// The drive that should hold the fragment.
    pub drive: DriveId,
    /// The kind of damage.
    pub damage: Damage,
}

/// Receives reports of damaged fragments, which the gateway records as debts (pending repairs).
///
/// It is called from the data path and must return immediately. It may drop reports under load,
/// because scrubbing finds the same damage. A fragment may have moved during the read, so compare
/// the report's generation and drive with the metadata before acting on it.
pub trait DebtObserver: Send + Sync + 'static {
    /// Reports a damaged fragment. Called at most once per fragment and read.
    fn report(&self, report: FragmentReport);
}

/// An observer that discards all reports.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoObserver;

impl DebtObserver for NoObserver {
    fn report(&self, _report: FragmentReport) {}
}
