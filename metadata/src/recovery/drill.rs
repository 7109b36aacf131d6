//! A recovery *drill* checks that the metadata can be recovered. It replays the journal on the
//! drives and compares the result with the database, while the store is running.
//!
//! A long database snapshot would burden the database, so a drill takes a new one for each page of
//! rows. The pages then show different moments, which the comparison allows for:
//!
//! 1. Note the journal's position, and read a range of the database page by page into checksums.
//! 2. Wait until the journal has every change up to the last page, and replay it for that range.
//! 3. Compare. A row that has not changed since the noted position was the same in every page's
//!    snapshot, so the database and the journal must agree on it. Rows that have changed are only
//!    counted.
//!
//! One drill covers only a *range* of rows, as many as its temporary space holds. The module
//! `record` stores the results, and the row at which the next drill continues.

mod comparison;
mod methods;
mod record;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_types::{DriveId, FileStore, JournalStore};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::comparison::Comparison;
pub use self::record::{DrillFailure, DrillPass, DrillRecord};
use crate::recovery::image::{Cell, Schema};
use crate::recovery::journal;
use crate::recovery::row_journal::staging::{Change, blocking};
use crate::recovery::row_journal::{self, JournalError};
use crate::{Metadata, MetadataError};

const PAGE_ROWS: usize = 2000;
/// The temporary file size for about 25 million rows.
const MAX_RANGE_BYTES: u64 = 2 << 30;
/// A range of this size is kept in memory.
const MEMORY_RANGE_BYTES: u64 = 16 << 20;
/// A range takes at most the free space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 16;

/// The journal that a drill replays.
pub enum DrillJournal {
    /// The journal of an SQLite database, on these drives.
    Sqlite(Vec<Arc<dyn FileStore>>),
    /// The journal of a PostgreSQL database, on all drives of this process's region.
    Postgres(Arc<dyn JournalStore>, Vec<DriveId>),
}

/// The temporary space of a drill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrillSpace {
    /// The temporary file, or `None` to use memory.
    pub file: Option<PathBuf>,
    /// The range ends when its rows take this many bytes.
    pub range_bytes: u64,
    /// The limit for the whole temporary database, which also holds the rows that only the journal
    /// has.
    pub limit_bytes: u64,
}

impl DrillSpace {
    /// Checks the free space of `folder`, and chooses memory if it is nearly full or not writable.
    /// Blocks on disk I/O.
    pub fn in_folder(folder: &Path) -> Self {
        let space = rustix::fs::access(folder, rustix::fs::Access::WRITE_OK)
            .and_then(|()| rustix::fs::statvfs(folder));
        Self::within(
            folder,
            space.map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize)),
        )
    }

    fn within(folder: &Path, free_bytes: u64) -> Self {
        let range_bytes =
            (free_bytes / FREE_SPACE_DIVISOR).clamp(MEMORY_RANGE_BYTES, MAX_RANGE_BYTES);
        let name = format!("drill-{}.tmp", uuid::Uuid::new_v4().simple());
        Self {
            file: (range_bytes > MEMORY_RANGE_BYTES).then(|| folder.join(name)),
            range_bytes,
            limit_bytes: 4 * range_bytes,
        }
    }
}

/// Why a drill did not pass.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// A recovery would fail, or produce rows that differ from the database's.
    #[error("{0}")]
    Failed(String),
    /// Like `Failed`, but the journal also has rows or values that the database lacks.
    #[error("{0}")]
    LostRows(String),
    /// The journal can't be checked yet: begin again later.
    #[error("{0}")]
    NotReady(&'static str),
    /// The drill took too long or too much space: begin again with a smaller range.
    #[error("{0}")]
    Interrupted(&'static str),
    /// The database failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The temporary file or a drive failed.
    #[error("the drill can't continue: {0}")]
    Io(#[from] std::io::Error),
}

impl From<JournalError> for DrillError {
    fn from(error: JournalError) -> Self {
        match error {
            JournalError::Metadata(error) => error.into(),
            JournalError::Staging(error) => std::io::Error::other(format!(
                "its temporary file in the data folder failed: {error}"
            ))
            .into(),
            JournalError::Damaged(_) => Self::Failed(error.to_string()),
            other => std::io::Error::other(other.to_string()).into(),
        }
    }
}

impl From<sqlx::Error> for DrillError {
    fn from(error: sqlx::Error) -> Self {
        Self::Metadata(error.into())
    }
}

/// The result of one step.
#[derive(Debug)]
pub enum DrillStep {
    /// The next step can follow at once.
    Busy,
    /// The journal lacks recent changes.
    Waiting,
    /// The range is equal on both sides.
    Passed(DrillPass),
}

/// A row's position, ordered by table name and then by primary key. The default is before the first
/// row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) table: String,
    pub(crate) key: Vec<Cell>,
}

/// The two sides of a drill: a database and its journal. Creating a source notes the journal's
/// position, and changes after that position count as recent.
#[boxed]
pub(crate) trait Source: Send {
    fn schema(&self) -> &Schema;

    /// Returns the next rows of the database, each with its table's index in the schema. A short
    /// page is the last.
    async fn page(
        &mut self,
        after: &Cursor,
        limit: usize,
    ) -> Result<Vec<(usize, Vec<Cell>)>, DrillError>;

    /// Prepares the replay. Returns false until the journal has all changes from before the first
    /// call.
    async fn catch_up(&mut self) -> Result<bool, DrillError>;

    /// The journal's next entries, in the order of their stamps (the numbers that order the
    /// changes). `None` at its end.
    async fn replay(&mut self) -> Result<Option<Vec<ReplayedChange>>, DrillError>;
}

/// One row change from the journal.
pub(crate) struct ReplayedChange {
    pub(crate) change: Change,
    /// Whether the change may have been committed after the drill began.
    pub(crate) is_recent: bool,
    /// Whether the row must exist (`true`) or must be absent (`false`) before the change. `None` if
    /// a recovery does not check that.
    pub(crate) must_exist: Option<bool>,
}

#[derive(Clone, Copy)]
enum Phase {
    Reading,
    CatchingUp,
    Replaying,
    Comparing,
}

/// A drill of one range. It changes nothing, and can be dropped at any time.
pub struct Drill {
    source: Box<dyn Source>,
    comparison: Arc<Mutex<Comparison>>,
    phase: Phase,
    /// Number of rows or journal entries processed in this phase so far.
    done: usize,
    page_rows: usize,
}

impl Drill {
    /// Starts a drill of the range that follows the last range that passed.
    ///
    /// # Errors
    /// See [`DrillError`].
    #[boxed]
    pub async fn begin(
        metadata: &Metadata,
        journal: DrillJournal,
        record: &DrillRecord,
        space: DrillSpace,
    ) -> Result<Self, DrillError> {
        let source: Box<dyn Source> = match journal {
            DrillJournal::Sqlite(file_stores) => {
                Box::new(journal::drill::SqliteSource::new(metadata.clone(), file_stores).await?)
            }
            DrillJournal::Postgres(store, drives) => Box::new(
                row_journal::drill::PostgresSource::new(metadata.clone(), store, drives).await?,
            ),
        };
        let (schema, is_embedded) = (source.schema().clone(), metadata.is_embedded());
        let after = record.passed.as_ref().and_then(|it| it.end.clone());
        // A page of long keys must not exceed the range.
        let page_rows = (space.range_bytes as usize >> 10).clamp(1, PAGE_ROWS);
        let comparison = blocking(move || {
            Comparison::create(&space, schema, is_embedded, after.unwrap_or_default())
        })
        .await?;
        Ok(Self {
            source,
            comparison: Arc::new(Mutex::new(comparison)),
            phase: Phase::Reading,
            done: 0,
            page_rows,
        })
    }

    /// Handles one page or file.
    ///
    /// # Errors
    /// See [`DrillError`]. The drill can't continue after any of them.
    #[boxed]
    pub async fn step(&mut self) -> Result<DrillStep, DrillError> {
        let comparison = Arc::clone(&self.comparison);
        match self.phase {
            Phase::Reading => {
                let after = comparison.lock().last_read();
                let rows = self.source.page(&after, self.page_rows).await?;
                let is_last = rows.len() < self.page_rows;
                self.done += rows.len();
                if blocking(move || comparison.lock().add_page(&rows, is_last)).await? {
                    self.phase = Phase::CatchingUp;
                }
            }
            Phase::CatchingUp => match self.source.catch_up().await? {
                true => (self.phase, self.done) = (Phase::Replaying, 0),
                false => return Ok(DrillStep::Waiting),
            },
            Phase::Replaying => match self.source.replay().await? {
                Some(entries) => {
                    self.done += entries.len();
                    if !blocking(move || comparison.lock().replay(&entries)).await? {
                        return Err(DrillError::Interrupted(
                            "the journal's rows need more temporary space than the drill may use",
                        ));
                    }
                }
                None => (self.phase, self.done) = (Phase::Comparing, 0),
            },
            Phase::Comparing => match blocking(move || comparison.lock().compare(PAGE_ROWS)).await?
            {
                0 => return self.comparison.lock().result().map(DrillStep::Passed),
                rows => self.done += rows,
            },
        }
        Ok(DrillStep::Busy)
    }

    /// Describes the drill's progress for an operator.
    pub fn doing(&self) -> String {
        let done = self.done;
        match self.phase {
            Phase::Reading => format!("step 1 of 3: {done} rows read from the database"),
            Phase::CatchingUp => "waiting for the journal to store recent changes".to_owned(),
            Phase::Replaying => format!("step 2 of 3: {done} journal entries replayed"),
            Phase::Comparing => format!("step 3 of 3: {done} rows compared"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_shrinks_with_the_free_space_and_then_moves_to_memory() {
        for (free_mib, range_mib, is_on_disk) in
            [(1 << 20, 2048, true), (1600, 100, true), (200, 16, false)]
        {
            let space = DrillSpace::within(Path::new("data"), free_mib << 20);
            assert_eq!(
                (space.range_bytes >> 20, space.file.is_some()),
                (range_mib, is_on_disk)
            );
        }
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(
            DrillSpace::in_folder(&folder.path().join("missing")).file,
            None
        );
    }
}
