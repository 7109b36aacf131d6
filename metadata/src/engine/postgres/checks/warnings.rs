//! Checks for PostgreSQL settings that an operator should correct, although they do not stop
//! writes. Also determines whether a standby confirms commits, and this process's share of the
//! connections.

use sqlx::PgConnection;

use crate::config::Failover;

/// The first key of the advisory lock with which a process announces its connection limit. The
/// second key is the limit. The lock ends with the process, and is visible from every database of
/// the server.
const LIMIT_LOCK: i32 = 0x6866_636e;

/// Number of connections that a process has outside its pool: one that watches the leader, and one
/// that tests whether standbys confirm commits.
const CONNECTIONS_OUTSIDE_POOL: u32 = 2;

/// Connections left free for status probes and for a starting process.
const SPARE_CONNECTIONS: i64 = 2;

/// The smallest pool, in which a snapshot, a command and a query can run together.
const MIN_SHARE: u32 = 3;

/// The default names of programs that stream the log or a backup. Without the names, only a
/// privileged role could distinguish them from standbys.
macro_rules! backup_programs {
    () => {
        "('pg_basebackup', 'pg_receivewal', 'barman_receive_wal', 'barman_streaming_backup')"
    };
}
pub(crate) use backup_programs;

/// Reads the replication state and the connection limits, using only views that every role may
/// read. Logical replication (recognised by having a database) and backups cannot be promoted, so
/// they do not count as standbys. Asynchronous standbys are accepted if an operator has let the
/// leader commit alone (`holdfast.single_site`).
///
/// There is one row for each connection limit: the server's, and those of the role and the database
/// if they have one.
const READ_REPLICATION_AND_LIMITS: &str = concat!(
    "SELECT (SELECT COUNT(*) FROM pg_stat_replication JOIN pg_stat_activity USING (pid) \
     WHERE datid IS NULL AND pg_stat_replication.application_name NOT IN ",
    backup_programs!(),
    ") \
     AS standbys, btrim(current_setting('synchronous_standby_names')) <> '' \
     OR COALESCE(current_setting('holdfast.single_site', true), '') <> '' AS are_synchronous, \
     EXISTS (SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' \
     AND query_start < clock_timestamp() - INTERVAL '5 seconds') AS is_commit_waiting, \
     btrim(current_setting('synchronous_standby_names')) <> '' AS commits_wait, \
     name, allowed, COUNT(*) FILTER (WHERE announced IS NOT NULL) AS processes, \
     CAST(COALESCE(SUM(announced), 0) AS BIGINT) AS wanted, COUNT(*) FILTER (WHERE usename <> session_user) AS of_other_roles \
     FROM (SELECT 'server' AS name, CAST(current_setting('max_connections') AS BIGINT) \
     - CAST(current_setting('superuser_reserved_connections') AS BIGINT) \
     - COALESCE(CAST(current_setting('reserved_connections', true) AS BIGINT), 0) AS allowed \
     UNION ALL SELECT 'role', rolconnlimit FROM pg_roles WHERE rolname = session_user AND rolconnlimit >= 0 AND NOT rolsuper \
     UNION ALL SELECT 'database', datconnlimit FROM pg_database WHERE datname = current_database() AND datconnlimit >= 0 \
     AND current_setting('is_superuser') = 'off') AS limits \
     JOIN (SELECT usename, datname, announced FROM pg_stat_activity LEFT JOIN \
     (SELECT pid, CAST(objid AS BIGINT) AS announced FROM pg_locks \
     WHERE locktype = 'advisory' AND objsubid = 2 AND CAST(classid AS BIGINT) = $1) AS locks USING (pid) \
     WHERE datid IS NOT NULL) AS sessions \
     ON name = 'server' OR (name = 'role' AND usename = session_user) OR (name = 'database' AND datname = current_database()) \
     GROUP BY name, allowed ORDER BY name"
);

/// The columns of [`READ_REPLICATION_AND_LIMITS`].
type ReplicationAndLimitsRow = (i64, bool, bool, bool, String, i64, i64, i64, i64);

/// The result of [`check`].
pub(crate) struct SettingsReport {
    pub(crate) warnings: Vec<String>,
    /// Whether commits wait for a standby that does not confirm them: none is connected, or a
    /// commit has waited for seconds. The second test finds a frozen standby, which stays
    /// connected.
    pub(crate) lacks_standby: bool,
    /// Whether there are standbys, but none is synchronous and `[metadata] failover` is not set. A
    /// failover could then lose commits without the operator having accepted that.
    pub(crate) is_asynchronous: bool,
    /// Whether standbys are synchronous or `failover` is set, which rules out an unaccepted loss of
    /// commits.
    pub(crate) is_failover_configured: bool,
    /// How many connections this process's pool may have.
    pub(crate) pool_share: u32,
}

/// Shows other processes how many connections this one may open, for as long as `connection` lasts.
pub(crate) async fn announce_limit(
    connection: &mut PgConnection,
    pool_size: u32,
) -> Result<(), sqlx::Error> {
    let limit =
        i32::try_from(pool_size.saturating_add(CONNECTIONS_OUTSIDE_POOL)).unwrap_or(i32::MAX);
    let lock = sqlx::query("SELECT pg_try_advisory_lock_shared($1, $2)");
    let locked = lock.bind(LIMIT_LOCK).bind(limit).execute(connection);
    locked.await.map(drop)
}

/// Checks the server's settings. `failover` is `None` if neither the configuration nor the URL
/// determines it.
pub(crate) async fn check(
    connection: &mut PgConnection,
    failover: Option<Failover>,
    pool_size: u32,
) -> Result<SettingsReport, sqlx::Error> {
    let query = sqlx::query_as(READ_REPLICATION_AND_LIMITS).bind(i64::from(LIMIT_LOCK));
    let rows: Vec<ReplicationAndLimitsRow> = query.fetch_all(connection).await?;
    let &(standbys, are_synchronous, is_commit_waiting, commits_wait, ..) =
        rows.first().ok_or(sqlx::Error::RowNotFound)?;
    let mut warnings = Vec::new();
    let is_failover_configured = are_synchronous || failover.is_some();
    let is_asynchronous = standbys > 0 && !is_failover_configured;
    if is_asynchronous {
        warnings.push(Failover::ASYNCHRONOUS.to_owned());
    } else if standbys > 0 && failover.is_none() {
        warnings.push(
            "PostgreSQL has standbys, but the URL names one host, so writes continue if synchronous \
             replication is switched off. Set [metadata] failover = \"standbys\""
                .to_owned(),
        );
    }
    let mut share = pool_size;
    for (.., limit, allowed, processes, wanted, of_other_roles) in rows {
        share = share.min(pool_share(pool_size, wanted, allowed - of_other_roles));
        if wanted <= allowed {
            continue;
        }
        let (scope, setting) = match limit.as_str() {
            "role" => (" from their role", "the role's CONNECTION LIMIT"),
            "database" => (" to their database", "the database's CONNECTION LIMIT"),
            _ => ("", "max_connections"),
        };
        warnings.push(format!(
            "Holdfast's processes ({processes}) may open {wanted} connections, but PostgreSQL accepts \
             {allowed}{scope}: each uses fewer, so requests may be slow or fail under load. Raise {setting}, or lower [metadata] connections"
        ));
    }
    Ok(SettingsReport {
        warnings,
        is_asynchronous,
        is_failover_configured,
        pool_share: share,
        lacks_standby: is_commit_waiting
            || (commits_wait && standbys == 0 && failover == Some(Failover::Standbys)),
    })
}

/// Returns the number of connections that this process's pool may have. If the processes together
/// want more connections than are `available`, each gets the same fraction of its limit.
fn pool_share(pool_size: u32, wanted: i64, available: i64) -> u32 {
    if wanted <= available {
        return pool_size;
    }
    let outside_pool = i64::from(CONNECTIONS_OUTSIDE_POOL);
    let share = (i64::from(pool_size) + outside_pool) * (available - SPARE_CONNECTIONS)
        / wanted.max(1)
        - outside_pool;
    u32::try_from(share).unwrap_or(0).max(MIN_SHARE)
}
