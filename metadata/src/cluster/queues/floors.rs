//! Tracks where the live rows begin in the queues that every write appends to.
//!
//! While an old snapshot is open, as during `pg_dump`, PostgreSQL keeps deleted rows, and a scan
//! from the start of a queue reads them all. Scans therefore start at a *floor*: no row is below
//! it, and no running transaction can add a row there. Each process raises its own floors when it
//! polls. On SQLite they stay 0.

use std::time::{Duration, Instant};

use super::time_floors::{TimeFloorTracker, TimeObservation};
use crate::error::Result;
use crate::sql::Row;

/// A hash that changes whenever deleted rows may have reappeared: after a failover, a crash, or the
/// replacement of the database.
macro_rules! history {
    () => {
        concat!(
            "hashtextextended(concat_ws(' ', ",
            $crate::recovery::row_journal::state::server_run!(),
            ", pg_relation_filepath('changed_blobs')), 0)"
        )
    };
}
pub(crate) use history;

/// The floors return to 0 this often, in case an operator has changed a queue or its sequence.
const LIFETIME: Duration = Duration::from_secs(600);

/// The columns of an [`Observation`]. The expression with `age` yields the next unused transaction
/// id. It is evaluated after the sequences, as `SequenceValues` requires.
pub(super) const COLUMNS: &str = concat!(
    "\
    (SELECT MIN(transaction_id) FROM changes WHERE transaction_id >= changes_floor), \
    (SELECT MIN(transaction_id) FROM journal_queue WHERE transaction_id >= journal_floor), \
    (SELECT MIN(change_number) FROM changed_blobs WHERE change_number >= blobs_floor), \
    (SELECT MIN(delta_number) FROM usage_deltas WHERE delta_number >= deltas_floor), \
    CAST(CAST(pg_snapshot_xmin(pg_current_snapshot()) AS TEXT) AS BIGINT), \
    COALESCE(pg_sequence_last_value(CAST(pg_get_serial_sequence('changed_blobs', 'change_number') AS regclass)), 0), \
    COALESCE(pg_sequence_last_value(CAST(pg_get_serial_sequence('usage_deltas', 'delta_number') AS regclass)), 0), \
    CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS TEXT) AS BIGINT) \
    + age(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS xid)), ",
    history!()
);

/// The floor of each queue table. The first two are transaction ids, and the next two are numbers
/// from the table's sequence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Floors {
    pub(crate) changes: u64,
    pub(crate) journal_queue: u64,
    pub(crate) changed_blobs: u64,
    pub(crate) usage_deltas: u64,
    /// The floors are valid while `history!` has this value.
    pub(crate) history: i64,
}

/// The last values of the two PostgreSQL sequences at one poll. Every transaction that has taken a
/// value up to these has an id below `next_transaction`.
#[derive(Debug, Clone, Copy, Default)]
struct SequenceValues {
    changed_blobs: u64,
    usage_deltas: u64,
    next_transaction: u64,
}

/// The result of one poll.
pub(crate) struct Observation {
    /// The first row of each queue, or `u64::MAX` for an empty queue.
    first: Floors,
    oldest_running: u64,
    sequences: SequenceValues,
    times: TimeObservation,
}

/// The floors of one process.
#[derive(Debug, Default)]
pub(crate) struct FloorTracker {
    pub(crate) floors: Floors,
    pub(crate) times: TimeFloorTracker,
    /// Sequence values whose transactions have all ended.
    settled: SequenceValues,
    /// Newer sequence values, which become `settled` once their transactions have ended.
    unsettled: SequenceValues,
    /// When the floors were last reset to 0.
    since: Option<Instant>,
}

impl Observation {
    pub(super) fn read(row: Row) -> Result<Self> {
        let first = |column| row.optional_number(column).map(|it| it.unwrap_or(u64::MAX));
        Ok(Self {
            first: Floors {
                changes: first(0)?,
                journal_queue: first(1)?,
                changed_blobs: first(2)?,
                usage_deltas: first(3)?,
                history: row.signed(8)?,
            },
            oldest_running: row.number(4)?,
            sequences: SequenceValues {
                changed_blobs: row.number(5)?,
                usage_deltas: row.number(6)?,
                next_transaction: row.number(7)?,
            },
            times: TimeObservation::read(&row.without(9))?,
        })
    }
}

impl FloorTracker {
    /// Raises the floors after a poll. A floor stays below every position at which a running
    /// transaction could still insert a row.
    pub(crate) fn advance(&mut self, observation: &Observation) {
        let (current, previous) = (observation.sequences, self.unsettled);
        let history = observation.first.history;
        if history != self.floors.history
            || self.since.get_or_insert_with(Instant::now).elapsed() > LIFETIME
        {
            *self = Self::default();
            self.floors.history = history;
            return;
        }
        self.times
            .advance(&observation.times, current.next_transaction);
        if previous.next_transaction <= observation.oldest_running {
            (self.settled, self.unsettled) = (previous, current);
        }
        self.floors = Floors {
            changes: observation.first.changes.min(observation.oldest_running),
            journal_queue: observation
                .first
                .journal_queue
                .min(observation.oldest_running),
            changed_blobs: observation
                .first
                .changed_blobs
                .min(self.settled.changed_blobs),
            usage_deltas: observation
                .first
                .usage_deltas
                .min(self.settled.usage_deltas),
            history,
        };
    }
}
