//! Which transactions are still running, in PostgreSQL's transaction ids.
//!
//! The bounds of a snapshot are not enough. The ids are shared by all databases of a server, so an
//! open transaction of any other application holds a snapshot's `xmin` back. A snapshot's `xmax` is
//! one more than the newest id that has *ended*, so running transactions may be above it. Only a
//! newly assigned id (`transaction_id!`) is above all of them.

/// An SQL expression for the transaction id below which every transaction of this database has
/// ended.
///
/// A running transaction is ignored only if it is known to belong to another database. Every role
/// may read that information. The statistics show only 32 bits of an id.
macro_rules! oldest_running {
    () => {
        "(SELECT CAST(CAST(COALESCE((SELECT running FROM pg_snapshot_xip(pg_current_snapshot()) AS running \
         WHERE CAST(CAST(running AS TEXT) AS BIGINT) % 4294967296 <> ALL (ARRAY(\
         SELECT CAST(CAST(id AS TEXT) AS BIGINT) FROM \
         (SELECT backend_xid AS id, datid FROM pg_stat_get_activity(NULL) \
         UNION ALL SELECT transaction, dbid FROM pg_prepared_xact()) AS known \
         WHERE id IS NOT NULL \
         AND datid <> (SELECT oid FROM pg_database WHERE datname = current_database()))) \
         ORDER BY running LIMIT 1), pg_snapshot_xmax(pg_current_snapshot())) AS TEXT) AS BIGINT))"
    };
}
pub(crate) use oldest_running;
