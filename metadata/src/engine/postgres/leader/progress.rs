//! Reads a PostgreSQL server's position in the write-ahead log: its system identifier, timeline and
//! LSN.
//!
//! A standby does not show an unprivileged role which timeline it replays. Each process therefore
//! records a new leader's timeline in a row before it writes anything there, and the row reaches
//! the standbys with the log.

use holdfast_model::session::{LogPosition, SessionToken};
use sqlx::PgConnection;

use crate::sql::buffer::COMMIT_MARKER;

/// Records the leader's system identifier and timeline, unless they are already recorded.
pub(super) const RECORD_TIMELINE: &str = "INSERT INTO settings (name, value) \
     SELECT 'postgres_timeline', own.value FROM (SELECT to_hex(system_identifier) || '.' || \
     substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8) AS value FROM pg_control_system()) AS own \
     WHERE NOT EXISTS (SELECT 1 FROM settings WHERE name = 'postgres_timeline' AND value = own.value) \
     ON CONFLICT (name) DO UPDATE SET value = excluded.value";

/// Reads a server's position. A leader has flushed every visible commit, so its flush position is
/// used.
const PROGRESS: &str = "SELECT value, pg_is_in_recovery(), \
     CAST(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
     ELSE pg_current_wal_flush_lsn() END - '0/0'::pg_lsn AS BIGINT), \
     CAST(pg_last_wal_receive_lsn() - '0/0'::pg_lsn AS BIGINT), \
     pg_snapshot_xmax(pg_current_snapshot())::text::bigint \
     FROM settings WHERE name = 'postgres_timeline'";

/// Transactions that are in their COMMIT, or whose statement this role can't see.
const COMMITTING: &str = "SELECT backend_xid::text::bigint FROM pg_stat_activity \
     WHERE backend_xid IS NOT NULL AND usesysid IS NOT NULL AND datname = current_database() \
     AND (query LIKE 'COMMIT%' OR starts_with(query, $1) OR state IS NULL OR state = 'disabled')";

/// The position that a server reported.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Progress {
    pub(crate) position: LogPosition,
    pub(crate) is_standby: bool,
    /// Whether the server has received more of the log than it has replayed.
    is_replaying: bool,
    /// All transactions that are visible on the server have lower ids.
    xmax: u64,
}

impl Progress {
    pub(crate) async fn of(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let (recorded, is_standby, lsn, received, xmax): (String, bool, i64, Option<i64>, i64) =
            sqlx::query_as(PROGRESS).fetch_one(connection).await?;
        let hex =
            |text| u64::from_str_radix(text, 16).map_err(|error| sqlx::Error::Decode(error.into()));
        let (system, timeline) = recorded.split_once('.').unwrap_or_default();
        Ok(Self {
            position: LogPosition {
                system: hex(system)?,
                timeline: hex(timeline)?,
                lsn: lsn.cast_unsigned(),
            },
            is_standby,
            is_replaying: is_standby && received > Some(lsn),
            xmax: xmax.cast_unsigned(),
        })
    }

    /// Returns a token that covers everything that was visible on a standby when it was queried.
    pub(crate) fn standby_token(self) -> SessionToken {
        // A replayed commit becomes visible just before the replay position moves past it. During a
        // replay, add one so that the token also covers that commit.
        let lsn = self.position.lsn + u64::from(self.is_replaying);
        SessionToken {
            position: Some(LogPosition {
                lsn,
                ..self.position
            }),
            xid_horizon: self.xmax,
        }
    }
}

/// Returns the ids of transactions that may be visible on a standby but are not yet visible on this
/// leader.
pub(crate) async fn committing(connection: &mut PgConnection) -> Result<Vec<u32>, sqlx::Error> {
    let xids: Vec<i64> = sqlx::query_scalar(COMMITTING)
        .bind(COMMIT_MARKER)
        .fetch_all(connection)
        .await?;
    Ok(xids.into_iter().map(|xid| xid as u32).collect())
}
