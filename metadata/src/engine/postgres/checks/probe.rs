//! Queries every PostgreSQL server for its role and log position, for `holdfast admin status`.
//!
//! Each server is queried over a dedicated connection, so the probe works without a leader. The
//! queries need no privilege. `pg_stat_replication` hides positions from ordinary roles, so each
//! standby reports its own.

use std::time::Duration;

use futures::future::join_all;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection, Row as _};
use tokio::time::timeout;

use super::warnings::backup_programs;
use super::{refused, standby_rule, vitals};
use crate::config::postgres_url;
use crate::engine::servers::{
    ConnectFailure, DatabaseProbe, DatabaseServer, ServerProbe, ServerState, address_of,
};

/// Reads a server's role and its connected standbys. Logical replication (recognised by having a
/// database) and backups cannot be promoted, so neither counts as a standby.
///
/// The last column is the report of a *monitor*, a process beside the server that publishes the
/// state of its machine in its `application_name`. A server with `holdfast.monitored` must have a
/// monitor. A missing monitor counts as down only 30 s after the server started, because it needs
/// time to connect.
const ROLE: &str = concat!(
    "SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names'), \
     ARRAY(SELECT CAST(r.application_name AS TEXT) FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) \
     WHERE a.datid IS NULL AND r.application_name NOT IN ",
    backup_programs!(),
    " ORDER BY 1), \
     NULLIF(current_setting('holdfast.single_site', true), ''), \
     NULLIF(concat_ws(' ', (SELECT string_agg(application_name, ' ') FROM pg_stat_activity \
     WHERE usename = 'postgres' AND application_name LIKE 'holdfast-disk=%'), \
     COALESCE((SELECT MAX(application_name) FROM pg_stat_activity \
     WHERE usename = 'postgres' AND application_name LIKE 'holdfast-monitor %'), \
     CASE WHEN current_setting('holdfast.monitored', true) = 'on' \
     AND pg_postmaster_start_time() < now() - INTERVAL '30 s' THEN 'monitor=down' END)), '')"
);

/// The columns of [`ROLE`].
type Role = (bool, String, Vec<String>, Option<String>, Option<String>);

const IS_STREAMING: &str = "SELECT EXISTS (SELECT 1 FROM pg_stat_wal_receiver)";

const POSITION: &str = "SELECT CAST(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
     ELSE pg_current_wal_flush_lsn() END - '0/0'::pg_lsn AS BIGINT)";

/// Probes the URL's `hosts`, and the configured `servers` that the URL leaves out. Ends within
/// `limit`.
pub(crate) async fn probe(
    hosts: &[PgConnectOptions],
    servers: &[DatabaseServer],
    needs_standby: bool,
    limit: Duration,
) -> DatabaseProbe {
    let in_url = hosts.iter().map(|host| {
        let server = servers.iter().find(|server| server.is_at(host));
        (server, host.clone(), true)
    });
    let not_in_url = servers
        .iter()
        .filter(|server| !hosts.iter().any(|host| server.is_at(host)))
        .filter_map(|server| Some((Some(server), server.options(hosts)?, false)));
    let probes = in_url
        .chain(not_in_url)
        .map(|(server, options, is_in_url)| async move {
            let address = address_of(&options);
            let mut probe = ServerProbe {
                name: server.map_or_else(|| address.clone(), |server| server.name.clone()),
                region: server.map(|server| server.region.clone()),
                address,
                is_in_url,
                state: ServerState::Unreachable(format!("no response in {} s", limit.as_secs())),
                single_site: None,
                monitor_report: None,
                failure: None,
                vitals: None,
            };
            let result = timeout(limit, query(&options, &mut probe)).await;
            if let Ok(Err(error)) = result {
                probe.failure = ConnectFailure::of(&error);
                probe.state = ServerState::Unreachable(error.to_string());
            }
            probe
        });
    let servers = join_all(probes.collect::<Vec<_>>()).await;
    let has_taken_over = |it: &ServerProbe| {
        matches!(it.state, ServerState::Leader { .. }) && it.single_site.is_some()
    };
    DatabaseProbe {
        needs_standby: needs_standby && !servers.iter().any(has_taken_over),
        servers,
    }
}

/// Fills in what the server reports.
async fn query(options: &PgConnectOptions, probe: &mut ServerProbe) -> Result<(), sqlx::Error> {
    let mut connection = postgres_url::connect(options).await?;
    let (is_standby, setting, standbys, single_site, monitor_report): Role =
        sqlx::query_as(ROLE).fetch_one(&mut connection).await?;
    let position = sqlx::raw_sql(POSITION).fetch_one(&mut connection).await;
    let position = position.and_then(|it| it.try_get::<i64, _>(0));
    let position = position.inspect_err(|error| {
        refused::skip("log positions, which reveal a standby's lag", error);
    });
    let position = position.ok().map(i64::cast_unsigned);
    (probe.single_site, probe.monitor_report) = (single_site, monitor_report);
    probe.state = match is_standby {
        true => ServerState::Standby {
            position,
            is_streaming: is_streaming(&mut connection).await?,
        },
        false => ServerState::Leader {
            position,
            standbys,
            standbys_needed: standby_rule::parse(&setting).0,
        },
    };
    // Read the vitals last, so that the state is known even if the probe times out here.
    if !is_standby {
        match vitals::read(&mut connection).await {
            Ok(vitals) => probe.vitals = Some(vitals),
            Err(error) if refused::skip("vacuum, slots and locks", &error) => {}
            Err(error) => tracing::debug!(%error, "can't read PostgreSQL's vitals"),
        }
    }
    let _close_result = connection.close().await;
    Ok(())
}

/// Whether a standby is receiving its leader's log. A standby that refuses the query counts as
/// streaming: it shares the leader's storage, and has no stream that could break.
async fn is_streaming(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    match sqlx::query_scalar(IS_STREAMING).fetch_one(connection).await {
        Err(error) if refused::skip("a standby's connection to its leader", &error) => Ok(true),
        result => result,
    }
}
