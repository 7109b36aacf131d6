//! Keeps a leader that was cut off from serving reads after another server has been promoted.
//!
//! Such a leader cannot commit, but it can still serve reads, and the processes in its region do
//! not see the new leader. So if the servers are in several regions, each process commits a
//! *barrier* (an empty transaction) every second. A standby in another region confirms it, which
//! proves that the standby still followed this leader when the barrier was sent. The leader is used
//! for [`LEASE_DURATION`] from then on, which is the *read lease*. A failover manager must wait longer than
//! that before it promotes a standby. Patroni waits its `ttl` minus its `loop_wait`, which is 15 s
//! in `docker/regions`.
//!
//! A commit succeeds without a warning if `synchronous_standby_names` is empty, or is emptied while
//! it waits. A barrier therefore counts only if the setting required another region both before and
//! after it.

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;
use tokio::time::{Instant, sleep, timeout};

use super::{LeaderState, SHARE_MARKER, barrier, pin};
use crate::config::postgres_url;
use crate::engine::postgres::checks::settings::ServerSettings;
use crate::engine::postgres::checks::standby_rule::StandbyRule;

const LEASE_DURATION: Duration = Duration::from_secs(12);
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// A lease with less time left has missed two renewals.
pub(super) const OVERDUE: Duration = LEASE_DURATION.saturating_sub(Duration::from_secs(3));

/// Takes one of this process's two advisory locks for lease connections. A backend that waits for a
/// standby outlives its connection and keeps its lock. So however often the process reconnects, it
/// leaves at most two such backends behind.
const TAKE_SLOT: &str =
    "SELECT CASE WHEN pg_try_advisory_lock($1) THEN true ELSE pg_try_advisory_lock($1 # 1) END";

/// Renews the lease until the future is dropped. `marker` is the advisory lock that identifies the
/// leader's current run (see `watch.rs`), and `slot` is a lock number unique to this process.
pub(crate) async fn keep(
    leader_state: Arc<LeaderState>,
    options: PgConnectOptions,
    rule: Option<StandbyRule>,
    marker: i64,
    slot: i64,
) {
    let Some(rule) = rule.filter(|_| leader_state.needs_lease()) else {
        return;
    };
    loop {
        if let Ok(Ok(Some(mut connection))) =
            timeout(LEASE_DURATION, connect(&options, marker, slot)).await
        {
            renew(&mut connection, &rule, |until| {
                leader_state.extend_lease(marker, until)
            })
            .await;
            tracing::warn!(
                "no standby has confirmed that the PostgreSQL leader is still the leader"
            );
        }
        sleep(RENEW_EVERY).await;
    }
}

/// Opens the connection that renews the lease. Returns `None` if the server lacks the marker, or
/// the `slot` lock is taken.
async fn connect(
    options: &PgConnectOptions,
    marker: i64,
    slot: i64,
) -> Result<Option<PgConnection>, sqlx::Error> {
    let mut connection = postgres_url::connect(options).await?;
    for (sql, number) in [(SHARE_MARKER, marker), (TAKE_SLOT, slot)] {
        let is_taken: bool = sqlx::query_scalar(sql)
            .bind(number)
            .fetch_one(&mut connection)
            .await?;
        if !is_taken {
            return Ok(None);
        }
    }
    pin(&mut connection, true).await?;
    Ok(Some(connection))
}

/// Reports each new end of the lease, until the connection fails.
async fn renew(
    connection: &mut PgConnection,
    rule: &StandbyRule,
    extend: impl Fn(Instant),
) -> Option<!> {
    let mut was_safe = is_setting_safe(connection, rule).await?;
    loop {
        let until = commit_barrier(connection).await?;
        let is_safe = is_setting_safe(connection, rule).await?;
        if was_safe && is_safe {
            extend(until);
        }
        was_safe = is_safe;
        sleep(RENEW_EVERY).await;
    }
}

/// Returns whether the settings satisfy `rule`. This is a separate statement, because a backend
/// applies a reload only between the client's messages.
async fn is_setting_safe(connection: &mut PgConnection, rule: &StandbyRule) -> Option<bool> {
    let settings = timeout(LEASE_DURATION, ServerSettings::at(connection))
        .await
        .ok()?
        .ok()?;
    Some(rule.is_waived(settings.single_site()) || rule.violation(settings.standbys()).is_none())
}

/// Commits a barrier and returns the new end of the lease. Returns `None` after a warning, because
/// such a commit has not waited for a standby.
async fn commit_barrier(connection: &mut PgConnection) -> Option<Instant> {
    let sent = Instant::now();
    let committed = timeout(LEASE_DURATION, barrier::commit(connection)).await;
    matches!(committed, Ok(Ok(None))).then(|| sent + LEASE_DURATION)
}
