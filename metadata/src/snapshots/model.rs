//! Request and result types for snapshots, history, restores and forks.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. A
//! history *window* keeps a cut for each recent second with writes.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_model::history::settings::HistorySettings;
pub use holdfast_model::history::snapshot::{ForkState, RestoreState};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::{HistoryError, Point, Requester, SnapshotName};
use crate::model::{Origin, Version};

/// The versions that only history keeps. Versions that share bytes are each counted in full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeptVersions {
    /// Number of versions.
    pub versions: u64,
    /// Sum of their sizes.
    pub bytes: u64,
}

/// The state of a bucket's history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The bucket.
    pub bucket: String,
    /// Its settings.
    pub settings: HistorySettings,
    /// The earliest readable moment, if the bucket has a window.
    pub window_from_ms: Option<u64>,
    /// When the newest cut was confirmed.
    pub last_cut_ms: Option<u64>,
    /// Whether the bucket has a change that the window does not cover yet. If so, the worker should
    /// take a cut within seconds.
    pub has_uncut_changes: bool,
    /// Number of snapshots.
    pub snapshots: u64,
    /// The versions that only history keeps. Lags by a few seconds.
    pub kept: KeptVersions,
    /// Whether the history has reached its size limit, so that new objects are refused.
    pub is_full: bool,
    /// Whether rows of deleted snapshots, or removed versions, wait for the worker.
    pub is_pruning: bool,
}

/// A snapshot to take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewSnapshot {
    /// Up to [`Self::MAX_BUCKETS`] buckets, which are all captured at one consistent moment.
    pub buckets: Vec<String>,
    /// The snapshot's name in each bucket.
    pub name: SnapshotName,
    /// The time until which the snapshot can't be deleted.
    pub locked_until_ms: Option<u64>,
    /// The regions that get all its bytes. The caller checks that they exist.
    pub regions: Vec<Region>,
}

impl NewSnapshot {
    /// Maximum number of buckets in one snapshot.
    pub const MAX_BUCKETS: usize = 100;
}

/// A key that differs between two states. At least one of the two objects exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffEntry {
    /// The key.
    pub key: Vec<u8>,
    /// Its object in the first state.
    pub from: Option<Version>,
    /// Its object in the second state.
    pub to: Option<Version>,
}

/// A page of a diff, in the order of the keys' first changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffPage {
    /// The entries. May be empty although more pages follow.
    pub entries: Vec<DiffEntry>,
    /// Where the next page begins.
    pub next: Option<DiffCursor>,
}

/// A position in a diff. It follows a row of the undo log, the table of the keys' old states.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffCursor {
    pub(super) cut: u64,
    pub(super) key: Vec<u8>,
}

impl DiffCursor {
    /// Returns the position before the rows of a cut.
    pub(crate) const fn before(cut: u64) -> Self {
        Self {
            cut,
            key: Vec::new(),
        }
    }

    /// Parses the format that `Display` writes.
    ///
    /// # Errors
    /// `Invalid`.
    pub fn parse(text: &str) -> Result<Self, HistoryError> {
        let parse = || {
            let (cut, key) = text.split_once('.')?;
            let cut = cut.parse::<i64>().ok()?.try_into().ok()?;
            Some(Self {
                cut,
                key: URL_SAFE_NO_PAD.decode(key).ok()?,
            })
        };
        parse().ok_or_else(|| HistoryError::Invalid("the cursor is not that of a diff".to_owned()))
    }
}

impl fmt::Display for DiffCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cut, URL_SAFE_NO_PAD.encode(&self.key))
    }
}

/// A restore to start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The bucket.
    pub bucket: String,
    /// The state to restore. `None` requires a `requester`, and restores the last object of each
    /// key that was deleted within the window.
    pub point: Option<Point>,
    /// Only keys with this prefix are restored.
    pub prefix: String,
    /// Whether to keep the objects that did not exist at that point.
    pub keep_new: bool,
    /// Whether objects get the ACL and encryption that they had at `point`, even if they were
    /// restricted since.
    pub old_access: bool,
    /// The requester, for the change log.
    pub origin: Origin,
    /// Set for an S3 request. `prefix` is then one key or a folder, and the requester needs
    /// permission for each key.
    pub requester: Option<Requester>,
}

/// A bucket that started as a past state of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fork {
    /// The fork.
    pub bucket: String,
    /// The bucket that the fork inherits from, or `None` once it no longer inherits.
    pub base: Option<String>,
    /// The state that the fork started from, formatted as by [`Point`].
    pub point: String,
    /// Its state.
    pub state: ForkState,
    /// Number of objects copied while detaching, or removed while deleting.
    pub objects_done: u64,
    /// Whether the base's Deny statements apply. `None` for a fork from an older release, where
    /// they don't.
    pub denies: Option<super::BaseDenies>,
}
