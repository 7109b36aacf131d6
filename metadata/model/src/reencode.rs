//! The state of a re-encode job, which converts existing blobs to the layout of their current
//! storage policy.

use holdfast_types::BlobId;
use serde::{Deserialize, Serialize};

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// The job is running or queued.
    Running,
    /// The job is waiting to be resumed.
    Paused,
    /// The job was cancelled before it finished.
    Cancelled,
    /// The job has visited every blob.
    Done,
}

impl JobState {
    /// Returns the name used in the database, in tables and in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Cancelled => "cancelled",
            Self::Done => "done",
        }
    }

    /// Whether the job is unfinished.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

/// The current stage of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The job is counting the data to move.
    #[default]
    Counting,
    /// The job is moving the data.
    Moving,
}

/// A blob that could not be moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    /// The object key through which the job found the blob, as text.
    pub key: String,
    /// The blob.
    pub blob: BlobId,
    /// The cause of the failure.
    pub reason: String,
}
