//! The state of a re-encode job.

use holdfast_types::BlobId;
use serde::{Deserialize, Serialize};

/// How a job stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// It is worked at, or waits its turn.
    Running,
    /// It waits to be told to go on.
    Paused,
    /// It was ended before its end.
    Cancelled,
    /// It has met every blob.
    Done,
}

impl JobState {
    /// Its name in rows, tables and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Cancelled => "cancelled",
            Self::Done => "done",
        }
    }

    /// Whether there is more to come of it.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

/// What a job is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Counts what there is to move.
    #[default]
    Counting,
    /// Moves it.
    Moving,
}

/// A blob that could not be moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    /// The key through which it was met, as text.
    pub key: String,
    /// The blob.
    pub blob: BlobId,
    /// Why.
    pub reason: String,
}
