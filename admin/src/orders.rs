//! An operator's orders to workers and drives, and why one may fail.

use crate::error::AdminError;

/// The name of the worker that repairs.
pub(crate) const REPAIR: &str = "repair";
/// The worker that runs where the drives are, which in a cluster is on the storage nodes.
pub(crate) const SCRUB: &str = "scrub";

/// What all workers of a name shall do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerOrder {
    /// Work this share of the time, 1 to 100 percent, or else at the default pace.
    Pace(Option<u8>),
    /// Rest until told otherwise.
    Pause,
    /// Go on.
    Resume,
    /// Look for work now.
    Run,
}

/// How a drive leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// It was drained.
    Drained,
    /// It is dead: only say what its loss means.
    TellLoss,
    /// It is dead, and its loss is accepted.
    Lost,
}

/// An order that was not followed, by what the operator does now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotDone {
    /// There is no such thing.
    #[error("{0}")]
    NotFound(String),
    /// What was asked for can't be.
    #[error("{0}")]
    Invalid(String),
    /// Not as things are; the words say what has to be different.
    #[error("{0}")]
    Conflict(String),
    /// It failed; it may be tried again.
    #[error("{0}")]
    Failed(String),
}

impl From<NotDone> for AdminError {
    fn from(error: NotDone) -> Self {
        match error {
            NotDone::NotFound(why) => Self::not_found(why),
            NotDone::Invalid(why) => Self::invalid(why),
            NotDone::Conflict(why) => Self::exists(why),
            NotDone::Failed(why) => Self::unavailable(why),
        }
    }
}
