//! An operator's commands to background workers and drives, and their errors.

use crate::http::error::AdminError;

/// The name of the repair worker.
pub(crate) const REPAIR: &str = "repair";
/// The name of the scrub worker. It runs where the drives are, which in a cluster is on the storage
/// nodes.
pub(crate) const SCRUB: &str = "scrub";

/// A command to all workers with one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerCommand {
    /// Work for this share of the time, 1 to 100 percent. `None` restores the default pace.
    Pace(Option<u8>),
    /// Pause until resumed.
    Pause,
    /// Resume after a pause.
    Resume,
    /// Check for work now.
    Run,
}

/// The way in which a drive is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovalMode {
    /// The drive was drained.
    Drained,
    /// The drive is dead. Only report the effect of its loss.
    PreviewLoss,
    /// The drive is dead, and the operator accepts its loss.
    Lost,
}

/// The error of an operator's command, classified by what the operator does next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The named resource does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request conflicts with the current state. The message says what must change first.
    #[error("{0}")]
    Conflict(String),
    /// The command failed and can be retried.
    #[error("{0}")]
    Failed(String),
}

impl From<CommandError> for AdminError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::NotFound(message) => Self::not_found(message),
            CommandError::Invalid(message) => Self::invalid(message),
            CommandError::Conflict(message) => Self::conflict(message),
            CommandError::Failed(message) => Self::unavailable(message),
        }
    }
}
