//! The state of PostgreSQL that worsens with age or neglect: transaction ids, replication slots,
//! locks and tables.
//!
//! Every role may read all of it, so a status needs no privilege.

use serde::Deserialize;

use crate::engine::postgres::checks::standby_rule;

/// The tables that every write of an object needs.
pub const REQUEST_TABLES: [&str; 11] = [
    "blobs",
    "buckets",
    "changed_blobs",
    "changes",
    "heads",
    "journal_queue",
    "meta",
    "placements",
    "slices",
    "usage_deltas",
    "versions",
];

/// The result of probing the PostgreSQL leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Vitals {
    /// Whether Holdfast's role finds none of its tables.
    pub is_empty: bool,
    /// The location of the tables if `is_empty` is set although they still exist.
    pub hidden_tables: Option<HiddenTables>,
    /// `synchronous_standby_names`.
    pub standby_names: String,
    /// Where `default_transaction_read_only` is set, if it is on.
    pub read_only_source: Option<String>,
    /// Whether the last attempt to archive a file of the write-ahead log failed.
    pub is_archiving_failing: bool,
    /// The server's database with the oldest unfrozen rows. Wraparound in any database stops all
    /// writes.
    pub oldest: OldestDatabase,
    /// `autovacuum_freeze_max_age`: the age at which PostgreSQL begins a vacuum by itself.
    pub freeze_age: u64,
    /// The oldest session, standby, slot or prepared transaction that keeps a vacuum from removing
    /// and freezing rows.
    pub vacuum_blocker: Option<VacuumBlocker>,
    /// The lock that has the widest effect on Holdfast.
    pub lock: Option<BlockingLock>,
    /// The permanent replication slots.
    pub slots: Vec<ReplicationSlot>,
    /// `max_wal_size`: how much log the server keeps anyway.
    pub usual_log_bytes: u64,
    /// The planner's estimate of the number of object versions.
    pub objects: u64,
    /// The planner's estimate of the number of parts of objects and open uploads.
    pub parts: u64,
}

impl Vitals {
    /// Whether commits may rely on `standby`. False for an asynchronous standby while commits wait
    /// for other standbys.
    pub fn may_confirm_commits(&self, standby: &str) -> bool {
        let (_, names) = standby_rule::parse(&self.standby_names);
        let is_match = |it: &String| it == "*" || it.eq_ignore_ascii_case(standby);
        names.is_empty() || names.iter().any(is_match)
    }
}

/// See [`Vitals::hidden_tables`]. The names are quoted for SQL.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct HiddenTables {
    /// The schema that contains the tables.
    pub schema: String,
    /// Holdfast's role.
    pub role: String,
    /// Whether the role may use the schema. If so, the schema is missing from its `search_path`.
    pub is_usable: bool,
}

/// See [`Vitals::oldest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct OldestDatabase {
    /// Its name.
    pub name: String,
    /// The age of its oldest unfrozen row, in transactions or in multixacts, whichever is greater.
    pub age: u64,
    /// False for `template0`, which only PostgreSQL itself can vacuum.
    pub allows_connections: bool,
}

/// Something in PostgreSQL that holds a lock or old rows, and that an operator can end.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the fields are those of PostgreSQL's views")]
pub enum Holder {
    /// A client's connection.
    Session {
        pid: u64,
        user: String,
        application: String,
    },
    /// A standby with `hot_standby_feedback` and without a slot.
    Standby { pid: u64, application: String },
    /// A replication slot.
    Slot { name: String, is_active: bool },
    /// A transaction after `PREPARE TRANSACTION`. Holdfast makes none.
    Prepared { gid: String, database: String },
}

/// See [`Vitals::vacuum_blocker`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct VacuumBlocker {
    /// The session, standby, slot or prepared transaction.
    pub holder: Holder,
    /// Number of transactions since the oldest one that the holder needs.
    pub age: u64,
}

/// See [`Vitals::lock`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct BlockingLock {
    /// The holder, which has the lock or waits for it ahead of Holdfast.
    pub holder: Holder,
    /// The table that can't be written. `None` for a lock on rows.
    pub table: Option<String>,
}

/// A slot makes the leader keep its log until a standby or a subscriber has received it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ReplicationSlot {
    /// Its name.
    pub name: String,
    /// Whether it is for a standby, and not for logical replication.
    pub is_physical: bool,
    /// Whether its client is connected.
    pub is_active: bool,
    /// Bytes of log that the slot retains. `None` if the server refuses log positions.
    pub retained_bytes: Option<u64>,
}

/// One of Holdfast's tables, by PostgreSQL's statistics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableStatistics {
    /// Its name.
    pub name: String,
    /// Size in bytes, including indexes.
    pub bytes: u64,
    /// Live rows.
    pub rows: u64,
    /// Rows that were deleted or replaced, and that no vacuum has removed yet.
    pub dead_rows: u64,
}
