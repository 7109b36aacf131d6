//! Lets scans of the time-ordered queues skip their deleted rows. PostgreSQL keeps those rows while
//! an old snapshot is open, as during `pg_dump`. A *time floor* is the time at which a scan of such
//! a queue starts.
//!
//! Unlike with the [`floors`](super::floors), a new row can be inserted below a time floor, where
//! scans would miss it. Time floors are therefore 0 unless an old snapshot is open, and are reset
//! to 0 every minute. Such a row is delayed by at most that minute.

use crate::error::Result;
use crate::sql::Row;

const LIFETIME_MS: u64 = 60_000;
/// A snapshot is old if it lasts from one poll to the next, and this many transactions have begun
/// after it.
const OLD_TRANSACTIONS: u64 = 100;
/// Safety margin, because a write timestamps its pending copy before it commits.
const COMMIT_MS: u64 = 5000;

/// The columns of a [`TimeObservation`].
pub(super) const COLUMNS: &str = "\
    (SELECT MIN(not_before_ms) FROM garbage WHERE not_before_ms >= garbage_floor), \
    (SELECT MIN(due_ms) FROM samples WHERE due_ms >= samples_floor), \
    (SELECT MIN(due_ms) FROM fallbacks WHERE due_ms >= fallbacks_floor), \
    (SELECT CAST(GREATEST(MAX(age(backend_xmin)), 0) AS BIGINT) FROM pg_stat_get_activity(NULL) \
    WHERE COALESCE(datid, 0) IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))), \
    trusted_ms";

/// The floor of each queue table, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TimeFloors {
    pub(crate) garbage: u64,
    pub(crate) samples: u64,
    pub(crate) fallbacks: u64,
    /// The floor of the pending copies to other regions. It does not apply to copies that a request
    /// is waiting for.
    pub(crate) owed_copies: u64,
}

/// The result of one poll.
pub(super) struct TimeObservation {
    /// The due time of each queue's first row, or the current time if that is earlier.
    first: TimeFloors,
    /// Number of transactions that have begun after the oldest snapshot.
    snapshot_age: u64,
    now_ms: u64,
}

/// The time floors of one process.
#[derive(Debug, Default)]
pub(crate) struct TimeFloorTracker {
    pub(crate) floors: TimeFloors,
    oldest_snapshot: u64,
    /// When the floors began to rise. `None` while no old snapshot is open.
    since_ms: Option<u64>,
}

impl TimeObservation {
    pub(super) fn read(row: &Row) -> Result<Self> {
        let now_ms = row.number(4)?;
        let first = |column| {
            let first = row.optional_number(column);
            first.map(|it| it.unwrap_or(now_ms).min(now_ms))
        };
        Ok(Self {
            first: TimeFloors {
                garbage: first(0)?,
                samples: first(1)?,
                fallbacks: first(2)?,
                owed_copies: 0,
            },
            snapshot_age: row.number(3)?,
            now_ms,
        })
    }
}

impl TimeFloorTracker {
    /// Raises the floors to the first rows while an old snapshot is open, and otherwise resets
    /// them.
    pub(super) fn advance(&mut self, observation: &TimeObservation, next_transaction: u64) {
        let oldest = next_transaction.saturating_sub(observation.snapshot_age);
        let is_old = std::mem::replace(&mut self.oldest_snapshot, oldest) == oldest
            && observation.snapshot_age >= OLD_TRANSACTIONS;
        let since_ms = *self.since_ms.get_or_insert(observation.now_ms);
        if is_old && observation.now_ms.abs_diff(since_ms) < LIFETIME_MS {
            self.floors = TimeFloors {
                owed_copies: self.floors.owed_copies,
                ..observation.first
            };
        } else {
            (self.floors, self.since_ms) = (TimeFloors::default(), None);
        }
    }

    /// Raises the floor of `owed_copies` after a scan from `floor` found no copy before `first_ms`.
    pub(crate) const fn advance_copies(&mut self, floor: u64, first_ms: u64) {
        // Do nothing if the floors were reset to 0 during the scan.
        if self.since_ms.is_some() && self.floors.owed_copies == floor {
            self.floors.owed_copies = first_ms.saturating_sub(COMMIT_MS);
        }
    }
}
