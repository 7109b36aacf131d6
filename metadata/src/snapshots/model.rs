//! The values that callers give and get.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_model::history_settings::HistorySettings;
pub use holdfast_model::snapshot::{ForkState, RestoreState};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::{HistoryError, Point, SnapshotName};
use crate::model::{Origin, Version};

/// Versions that only history holds. Copies that share bytes count once each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Kept {
    /// How many.
    pub versions: u64,
    /// Their sizes.
    pub bytes: u64,
}

/// The state of a bucket's history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The bucket.
    pub bucket: String,
    /// Its settings.
    pub settings: HistorySettings,
    /// The first moment that can be read, if it has a window.
    pub window_from_ms: Option<u64>,
    /// When the newest cut was confirmed.
    pub last_cut_ms: Option<u64>,
    /// Whether the window lacks a change of the bucket. If so, the worker should cut within seconds.
    pub has_uncut_changes: bool,
    /// How many snapshots it has.
    pub snapshots: u64,
    /// A few seconds behind.
    pub kept: Kept,
    /// Whether new objects are refused.
    pub is_full: bool,
    /// Whether rows of deleted snapshots, or removed versions, wait for the worker.
    pub is_pruning: bool,
}

/// A snapshot to take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewSnapshot {
    /// Up to [`Self::MAX_BUCKETS`] buckets, which are cut at one consistent point.
    pub buckets: Vec<String>,
    /// Its name in each of them.
    pub name: SnapshotName,
    /// Until then it can't be deleted.
    pub locked_until_ms: Option<u64>,
    /// The regions that get all its bytes. The caller checks that they exist.
    pub regions: Vec<Region>,
}

impl NewSnapshot {
    /// The most buckets of one snapshot.
    pub const MAX_BUCKETS: usize = 100;
}

/// A key that differs between two states. One of the two objects exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffEntry {
    /// The key.
    pub key: Vec<u8>,
    /// Its object in the first state.
    pub from: Option<Version>,
    /// Its object in the second.
    pub to: Option<Version>,
}

/// A page of a diff, in the order of the keys' first changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffPage {
    /// It may be empty although more follow.
    pub entries: Vec<DiffEntry>,
    /// Where the next page begins.
    pub next: Option<DiffCursor>,
}

/// A position in a diff: after a row of the undo log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffCursor {
    pub(super) cut: u64,
    pub(super) key: Vec<u8>,
}

impl DiffCursor {
    /// Before the rows of a cut.
    pub(crate) const fn before(cut: u64) -> Self {
        Self {
            cut,
            key: Vec::new(),
        }
    }

    /// Parses what `Display` writes.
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
    /// The state to go back to.
    pub point: Point,
    /// Only keys that begin with this.
    pub prefix: String,
    /// Objects that did not exist then stay.
    pub keep_new: bool,
    /// Objects get the ACL and the encryption of that time, even if they were restricted since.
    pub old_access: bool,
    /// Who asked, for the change log.
    pub origin: Origin,
}

/// The newest restore of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The state that it goes back to, as [`Point`] writes it.
    pub point: String,
    /// See [`RestoreRequest`].
    pub prefix: String,
    /// See [`RestoreRequest`].
    pub keep_new: bool,
    /// The snapshot of the state before it. Restoring that undoes it.
    pub undo_snapshot: SnapshotName,
    /// Its state.
    pub state: RestoreState,
    /// When it started.
    pub started_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// The recorded changes that it has to examine; `None` until they are counted.
    pub changes_total: Option<u64>,
    /// Those that it has examined.
    pub changes_done: u64,
    /// Objects that it put back.
    pub restored: u64,
    /// Objects that it deleted.
    pub deleted: u64,
    /// Keys that it left as they are: see `skipped_keys`.
    pub skipped: u64,
    /// The first hundred of those.
    pub skipped_keys: Vec<SkippedKey>,
}

/// A key that a restore did not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedKey {
    /// The key. Invalid UTF-8 is replaced.
    pub key: String,
    /// Why.
    pub reason: String,
}

/// A bucket that started as a past state of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fork {
    /// The fork.
    pub bucket: String,
    /// The bucket that it inherits from; `None` once it no longer does.
    pub base: Option<String>,
    /// The state that it started as, as [`Point`] writes it.
    pub point: String,
    /// Its state.
    pub state: ForkState,
    /// The objects that detaching has copied, or deleting has removed.
    pub objects_done: u64,
    /// `None` for a fork of an older release, in which its base's Denies don't hold.
    pub denies: Option<super::BaseDenies>,
}
