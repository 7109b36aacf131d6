//! Errors of requests about snapshots, history windows and change feeds.

use crate::history::point::time_text;

/// An error for the client. Each message gives the cause and the next step, and never names a host.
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
    /// A lock on the snapshot or window forbids the change.
    #[error("{what} is locked until {}, and no key can shorten a lock", time_text(*.until_ms))]
    Locked {
        /// A description of the locked snapshot or window.
        what: String,
        /// When the lock ends.
        until_ms: u64,
    },
    /// The requested time is outside the bucket's history window.
    #[error("{0}")]
    OutsideWindow(String),
    /// A name or a setting is not valid.
    #[error("{0}")]
    Invalid(String),
    /// Some changes after the feed's cursor are no longer available.
    #[error(
        "the cursor is older than the change feed, or from before it was restarted or the metadata was restored: \
         read the feed again without a cursor, and compare with a listing of the bucket"
    )]
    CursorTooOld,
    /// The bucket's history has reached its size limit.
    #[error(
        "the bucket's history has reached its size limit, which by default is the byte quota of the bucket or of its \
         account, so new objects are refused: delete snapshots, shorten the history window, or raise the limit with \
         `holdfast admin history set --max-size`"
    )]
    Full,
}
