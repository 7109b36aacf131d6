//! The asynchronous journal on the drives, from which the PostgreSQL database can be rebuilt.
//!
//! Triggers copy each changed row into a queue table. A *segment* is a journal file with the rows
//! committed between two database snapshots. It may also contain the next pages of a *walk*, an
//! incremental copy of all tables. Each segment names the previous one as its parent, so the
//! segments form a *chain*. Replaying the chain from the start of a finished walk to any later
//! segment gives the tables as of that segment's snapshot.
//!
//! Each region has its own chain. A segment is stored first, and then confirmed in the database if
//! its parent is still the last segment. A segment that is never confirmed stays outside the chain,
//! and its rows are written again in the next segment. See
//! `docs/internals/adr/0028-a-journal-of-postgresql.md` for the reasons.

pub(crate) mod catalog;
mod conflicts;
pub(crate) mod drill;
pub(crate) mod file;
mod merge;
mod methods;
pub(crate) mod rebuild;
mod replay;
pub(crate) mod segment;
pub(crate) mod staging;
pub(crate) mod state;
mod survey;
mod truncation;

use std::io;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub use self::file::{FileName, SegmentId};
pub use self::merge::{MergedFile, Run};
pub use self::rebuild::{RebuildProgress, rebuild};
pub use self::segment::{FileSink, SegmentWriter};
pub use self::state::{Confirmation, RecoveryPoint, RegionJournal};
pub use self::survey::{Plan, Survey};
use crate::MetadataError;

/// The table that is not journalled, because running processes register again.
pub(crate) const UNJOURNALLED_TABLE: &str = "processes";

/// The queue length beyond which the triggers drop the oldest rows. That is about 3 GB, or a
/// million PUTs.
pub(crate) const QUEUE_LIMIT_ROWS: u64 = 10_000_000;

/// The advisory lock of the transaction that deletes from the queue. No transaction waits for it.
pub(crate) const TRIM_LOCK: i64 = 7_524_248_894_083_756_001;

/// Why the journal can't be written or read.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The database failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// A drive or a local file failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The temporary database of a recovery failed.
    #[error("can't write the temporary file beside the backup: {0}")]
    Staging(#[from] rusqlite::Error),
    /// The chain can't be continued, and a new one must begin.
    #[error("the journal begins again: {0}")]
    Interrupted(&'static str),
    /// One copy of a file can't be used.
    #[error("a journal file is damaged: {0}")]
    Damaged(&'static str),
    /// A newer release wrote the file.
    #[error("the journal has format version {0}: use a newer release")]
    Newer(u16),
    /// No chain reaches back to the start of a finished walk.
    #[error(
        "the reachable drives have no complete journal for that time: name all storage nodes, and start those that are offline"
    )]
    Incomplete,
    /// Files between the last complete state and the newest segment are missing or damaged.
    #[error(
        "the journal continues until {newest}, but files after {complete} are missing or damaged. Name all storage nodes, \
         and start those that are offline. If their drives are lost, `--until {complete}` recovers the last complete state, \
         without the later changes",
        newest = rfc3339(*.newest_ms),
        complete = rfc3339(*.complete_ms)
    )]
    Gap {
        /// The time of the last state that can be recovered.
        complete_ms: u64,
        /// The time of the newest segment.
        newest_ms: u64,
    },
}

impl From<crate::recovery::image::Malformed> for JournalError {
    fn from(malformed: crate::recovery::image::Malformed) -> Self {
        Self::Damaged(malformed.0)
    }
}

/// Formats a time with milliseconds, so that `--until` finds the same segment again.
pub fn rfc3339(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok();
    time.and_then(|it| it.format(&Rfc3339).ok())
        .unwrap_or_else(|| format!("{ms} ms after 1970"))
}
