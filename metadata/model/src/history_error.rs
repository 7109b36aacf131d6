//! Why a request about history was refused.

use crate::point::time_text;

/// Tell the client. Each message names the cause and the next step, and no host.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// There is no such snapshot, or it is still being taken.
    #[error("bucket {bucket} has no snapshot `{name}`")]
    NoSuchSnapshot {
        /// The bucket.
        bucket: String,
        /// The snapshot.
        name: String,
    },
    /// The name is taken.
    #[error("bucket {bucket} already has a snapshot `{name}`: choose another name")]
    SnapshotExists {
        /// The bucket.
        bucket: String,
        /// The snapshot.
        name: String,
    },
    /// A lock forbids it.
    #[error("{what} is locked until {}, and no key can shorten a lock", time_text(*.until_ms))]
    Locked {
        /// The snapshot or the window.
        what: String,
        /// When the lock ends.
        until_ms: u64,
    },
    /// The bucket's window does not cover a moment.
    #[error("{0}")]
    OutsideWindow(String),
    /// A name or a setting is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The changes after a feed's cursor are no longer all known.
    #[error(
        "the cursor is older than the change feed, or from before it was restarted or the metadata was restored: \
         read the feed again without a cursor, and compare with a listing of the bucket"
    )]
    CursorTooOld,
    /// History holds as many bytes as it may.
    #[error(
        "the bucket's history has reached its size limit, so new objects are refused: raise the limit with \
         `holdfast admin history set`, or wait until snapshots expire"
    )]
    Full,
}
