//! Inputs and outputs of the requests that list and restore a bucket's history. A bucket keeps
//! deleted and overwritten files (objects) for a period, its history window. The responses are
//! JSON.

pub use holdfast_model::history::log::HistoryPage;
use holdfast_model::history::point::Point;
pub use holdfast_model::history::restore::{Restore, RestorePreview};

use crate::name::BucketName;

/// ListHistory, PreviewRestore, StartRestore, GetRestore and CancelRestore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryInput {
    /// The bucket.
    pub bucket: BucketName,
    /// A folder if it is empty or ends with a slash, and otherwise one key.
    pub path: String,
    /// Whether ListHistory shows each subfolder as one entry.
    pub by_folder: bool,
    /// Where the previous page ended.
    pub continuation: Option<String>,
    /// The past state to restore: a snapshot or a time. With `None`, each deleted file is restored
    /// to its last content.
    pub point: Option<Point>,
    /// Whether a restore keeps the objects that did not exist at `point`.
    pub keep_new: bool,
}

/// SetHistoryWindow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryWindowInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The length of the history window. `None` disables the window.
    pub seconds: Option<u64>,
}

/// The response to GetRestore: the bucket's newest restore, if it is within the requested path.
pub type GetRestoreOutput = Option<Restore>;
