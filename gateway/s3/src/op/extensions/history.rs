//! Inputs and outputs of the requests for a bucket's *history window*, which keeps deleted and
//! overwritten files. Their responses are JSON.

pub use holdfast_model::history::log::HistoryPage;
use holdfast_model::history::point::Point;
pub use holdfast_model::history::restore::{Restore, RestorePreview};

use crate::name::BucketName;

/// ListHistory, and the requests for restores.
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
    /// The state to restore. With `None`, each deleted file gets its last object back.
    pub point: Option<Point>,
    /// Whether a restore keeps the objects that did not exist at the point.
    pub keep_new: bool,
}

/// SetHistoryWindow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryWindowInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The window's length. `None` switches it off.
    pub seconds: Option<u64>,
}

/// The bucket's newest restore, if it is within the path.
pub type GetRestoreOutput = Option<Restore>;
