//! The PostgreSQL servers that a URL names, and the search for their leader.
//!
//! The *leader* is the server that accepts writes. PostgreSQL's *timeline* rises each time a
//! standby is promoted. The *system identifier* is shared by a server and its standbys.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::{BoxFuture, select_all};
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, PgConnection};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::isolation;
use super::no_leader::NoLeader;
use crate::config::{Failover, postgres_url};
use crate::engine::DEADLINE;
use crate::engine::postgres::checks::settings::ServerSettings;
use crate::engine::postgres::checks::standby_rule::StandbyRule;
use crate::engine::postgres::checks::{probe, refused};
use crate::engine::servers::{self, DatabaseProbe, DatabaseServer};
use crate::error::OpenError;

/// Size of each connection's prepared statement cache. It exceeds the number of statements in this
/// crate.
const STATEMENT_CACHE_SIZE: usize = 256;

/// How long a server may take to respond before it counts as offline.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which the other servers are checked for having become the leader.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for the other hosts after one has responded as leader. The wait is needed
/// because a former leader may still claim to lead. It is short because a dead machine never
/// responds.
const OTHER_HOSTS_WAIT: Duration = Duration::from_secs(1);

/// The hosts of a PostgreSQL URL.
pub(crate) struct Hosts {
    options_by_host: Vec<PgConnectOptions>,
    /// The regions of the hosts and their standbys, if configured.
    servers: Vec<DatabaseServer>,
    /// The system identifier of the first leader, which its standbys share. Set only if several
    /// hosts are named.
    system: OnceLock<i64>,
    /// `None` if one host is named and the configuration does not say how it fails over.
    failover: Option<Failover>,
    /// The highest timeline that this process has used, by system.
    timelines: Mutex<HashMap<i64, i64>>,
}

/// The identity that a leader reports. Both fields are 0 if the only host does not report them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderIdentity {
    /// Rises whenever a standby becomes the leader.
    pub(crate) timeline: i64,
    /// The system identifier, which only a server and its standbys share.
    pub(crate) system: i64,
}

/// The leader, and a connection to it.
pub(crate) struct FoundLeader {
    pub(crate) connection: PgConnection,
    pub(crate) options: PgConnectOptions,
    /// The leader's index among the hosts.
    host: usize,
    pub(crate) identity: LeaderIdentity,
}

/// Reads whether a server is a standby. If `$1` is true, also reads its timeline and system
/// identifier.
const READ_IDENTITY: &str = "SELECT pg_is_in_recovery(), \
     CASE WHEN pg_is_in_recovery() OR NOT $1 THEN 0 ELSE CAST(CAST('x' || \
     substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8) AS BIT(32)) AS BIGINT) END, \
     CASE WHEN $1 THEN (SELECT system_identifier FROM pg_control_system()) ELSE 0 END";

/// Queries a server's identity. Returns `None` for a standby.
async fn query_identity(
    connection: &mut PgConnection,
    with_timeline: bool,
) -> Result<Option<LeaderIdentity>, NoLeader> {
    let querying = sqlx::query_as(READ_IDENTITY)
        .bind(with_timeline)
        .fetch_one(connection);
    let response = timeout(RESPONSE_TIMEOUT, querying).await;
    let (is_standby, timeline, system): (bool, i64, i64) =
        response.map_err(|_| NoLeader::Silent)??;
    Ok((!is_standby).then_some(LeaderIdentity { timeline, system }))
}

impl Hosts {
    /// Parses the hosts of a URL.
    pub(crate) fn parse(url: &str) -> Result<Self, OpenError> {
        let options = postgres_url::options(url);
        let options_by_host =
            options.ok_or_else(|| OpenError::Address(postgres_url::shown(url)))?;
        let options_by_host = postgres_url::with_tls(url, options_by_host)
            .map_err(|error| OpenError::Unsafe(error.to_string()))?;
        let options_by_host = options_by_host
            .into_iter()
            .map(|one| one.disable_statement_logging());
        Ok(Self {
            failover: (options_by_host.len() > 1).then_some(Failover::Standbys),
            timelines: Mutex::default(),
            options_by_host: options_by_host.collect(),
            servers: Vec::new(),
            system: OnceLock::new(),
        })
    }

    /// Adds the session settings for connections that run commands and queries.
    pub(crate) fn with_settings(mut self) -> Self {
        let deadline_ms = DEADLINE.as_millis().to_string();
        let options_by_host = self.options_by_host.into_iter();
        self.options_by_host = options_by_host
            .map(|one| with_settings(one, &deadline_ms))
            .collect();
        self
    }

    /// Applies the operator's `failover` setting, if there is one.
    pub(crate) fn with_failover(mut self, failover: Option<Failover>) -> Result<Self, OpenError> {
        if failover == Some(Failover::None) && self.has_several_hosts() {
            return Err(OpenError::Unsafe(
                "[metadata] failover is \"none\", but the URL names several hosts: name one host, or \
                 remove the setting"
                    .to_owned(),
            ));
        }
        self.failover = failover.or(self.failover);
        Ok(self)
    }

    pub(crate) const fn failover(&self) -> Option<Failover> {
        self.failover
    }

    /// Whether a standby may take the leader's place, and so must have every commit.
    pub(crate) fn needs_standby(&self) -> bool {
        self.failover == Some(Failover::Standbys)
    }

    /// Records that requests may use this leader. From now on, a leader on an earlier timeline is
    /// refused, because it would lack acknowledged writes.
    pub(super) fn record_use(&self, identity: LeaderIdentity) {
        let mut timelines = self.timelines.lock();
        let used = timelines.entry(identity.system).or_default();
        *used = identity.timeline.max(*used);
    }

    /// Returns whether this leader may be a promoted standby of one that this process has used.
    /// This is assumed for a server that hides its timeline.
    pub(super) fn may_be_promoted(&self, identity: LeaderIdentity) -> bool {
        let used = self.timelines.lock().get(&identity.system).copied();
        used.is_some_and(|used| used < identity.timeline || identity.timeline == 0)
    }

    /// Adds the configured region of each server.
    pub(crate) fn with_servers(mut self, servers: &[DatabaseServer]) -> Result<Self, OpenError> {
        servers::check(servers, &self.options_by_host).map_err(OpenError::Servers)?;
        self.servers = servers.to_vec();
        Ok(self)
    }

    pub(crate) const fn has_servers(&self) -> bool {
        !self.servers.is_empty()
    }

    /// Returns the servers of which a new leader needs a majority. Empty if they are unknown, as
    /// with two servers and an external witness.
    pub(crate) fn voters(&self) -> &[PgConnectOptions] {
        match self.has_servers() && self.options_by_host.len() > 2 {
            true => &self.options_by_host,
            false => &[],
        }
    }

    /// Returns the name and the connection options for local reads of each server in a region.
    pub(crate) fn in_region(&self, region: &Region) -> Vec<(String, PgConnectOptions)> {
        // A query on a standby can hold up replay, and with it the leader's commits.
        let limits = ["statement_timeout", "idle_in_transaction_session_timeout"]
            .map(|name| (name, RESPONSE_TIMEOUT.as_millis()));
        let nearby = self
            .servers
            .iter()
            .filter(|server| server.region == *region);
        nearby
            .filter_map(|server| {
                Some((
                    server.name.clone(),
                    server.options(&self.options_by_host)?.options(limits),
                ))
            })
            .collect()
    }

    /// See [`crate::Metadata::probe_database`].
    pub(crate) async fn probe(&self, limit: Duration) -> DatabaseProbe {
        probe::probe(
            &self.options_by_host,
            &self.servers,
            self.needs_standby(),
            limit,
        )
        .await
    }

    pub(crate) fn standby_rule(&self, leader: &PgConnectOptions) -> Option<StandbyRule> {
        StandbyRule::new(&self.servers, leader)
    }

    /// Returns the reason why the settings of `leader` could lose commits, if there is one.
    pub(crate) fn durability_problem(
        &self,
        settings: &ServerSettings,
        leader: &PgConnectOptions,
    ) -> Option<String> {
        match self.standby_rule(leader) {
            Some(rule) if rule.is_waived(settings.single_site()) => {
                settings.durability_problem(false)
            }
            // An operator has let this server commit alone after losing the other region. That
            // region has since left the configuration, and no new standby has joined yet.
            None if settings.has_taken_over() => settings.durability_problem(false),
            rule => settings
                .durability_problem(self.needs_standby())
                .or_else(|| rule?.violation(settings.standbys())),
        }
    }

    const fn has_several_hosts(&self) -> bool {
        self.options_by_host.len() > 1
    }

    /// Connects to the leader. Waits for a server that is starting, or for a new leader.
    pub(crate) async fn wait_for_leader(&self) -> Result<FoundLeader, NoLeader> {
        tokio::select! {
            biased;
            found = self.find_repeatedly() => found,
            () = isolation::detect(self) => Err(NoLeader::CutOff),
        }
    }

    async fn find_repeatedly(&self) -> Result<FoundLeader, NoLeader> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            match self.find(|_| {}).await {
                Err(error) if Instant::now() < deadline && self.is_temporary(&error) => {
                    sleep(Duration::from_millis(100)).await;
                }
                found => return found,
            }
        }
    }

    /// Opens a dedicated connection to the leader.
    pub(crate) async fn connect(&self) -> Result<PgConnection, OpenError> {
        Ok(self.wait_for_leader().await?.connection)
    }

    /// Like `connect`, and also returns the leader's connection options.
    pub(crate) async fn connect_with_options(
        &self,
    ) -> Result<(PgConnection, PgConnectOptions), OpenError> {
        let leader = self.wait_for_leader().await?;
        Ok((leader.connection, leader.options))
    }

    fn is_temporary(&self, error: &NoLeader) -> bool {
        match error {
            // The server is starting or out of connections. Other errors, such as a wrong password,
            // are permanent.
            NoLeader::Failed(sqlx::Error::Database(error)) => error
                .code()
                .is_some_and(|code| ["57P03", "53300"].contains(&&*code)),
            NoLeader::Failed(sqlx::Error::Io(error)) => {
                // A proxy without a leader accepts connections and closes them.
                use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, UnexpectedEof};
                self.has_several_hosts()
                    || matches!(
                        error.kind(),
                        ConnectionRefused | ConnectionReset | UnexpectedEof
                    )
            }
            NoLeader::Silent | NoLeader::Standbys => self.failover != Some(Failover::None),
            _ => false,
        }
    }

    /// Returns whether the only server is running and refuses this process, which no failover would
    /// fix.
    pub(crate) fn is_refusal(&self, error: &NoLeader) -> bool {
        let is_refusal = match error {
            // Authentication failed, or the database is missing or not accepting connections.
            NoLeader::Failed(sqlx::Error::Database(error)) => error.code().is_some_and(|code| {
                ["28", "3D", "55"]
                    .iter()
                    .any(|class| code.starts_with(class))
            }),
            NoLeader::Certificate(_) | NoLeader::Pooler | NoLeader::NoTimeline(_) => true,
            _ => false,
        };
        is_refusal && !self.has_several_hosts()
    }

    /// Connects to the leader. If two servers claim to lead, chooses the one that was promoted
    /// last.
    ///
    /// A distant or busy leader responds seconds after a nearby standby, so every host gets its
    /// full timeout. Meanwhile the others are queried again, and `report` is called each time that
    /// none of them leads.
    pub(crate) async fn find(&self, report: impl Fn(&NoLeader)) -> Result<FoundLeader, NoLeader> {
        let query_after_pause = |host: usize, pause: Option<Duration>| async move {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            (host, self.query_host(host).await)
        };
        let hosts = 0..self.options_by_host.len();
        let mut silent: HashSet<_> = hosts.clone().collect();
        let mut querying: FuturesUnordered<_> =
            hosts.map(|host| query_after_pause(host, None)).collect();
        let (mut leaders, mut last_error) = (Vec::new(), NoLeader::Silent);
        let mut until = Instant::now() + 2 * RESPONSE_TIMEOUT;
        while !silent.is_empty()
            && let Ok(Some((host, response))) = timeout_at(until, querying.next()).await
        {
            let is_repeated = !silent.remove(&host);
            match response {
                Ok(found) => {
                    until = until.min(Instant::now() + OTHER_HOSTS_WAIT);
                    leaders.push(found);
                }
                Err(error @ NoLeader::NoTimeline(_)) => last_error = error,
                // "Only standbys responded" is more informative than the error of one offline host.
                Err(_) if matches!(last_error, NoLeader::Standbys | NoLeader::NoTimeline(_)) => {}
                Err(error) => last_error = error,
            }
            if leaders.is_empty() {
                querying.push(query_after_pause(host, Some(POLL_INTERVAL)));
                if is_repeated {
                    report(&last_error);
                }
            }
        }
        leaders.sort_by_key(|found| found.identity.timeline);
        let leader = leaders.pop().ok_or(last_error)?;
        // With a single host name, a major upgrade may change the system identifier.
        if self.has_several_hosts() {
            let system = leader.identity.system;
            if leaders.iter().any(|found| found.identity.system != system) {
                return Err(NoLeader::DifferentSystems);
            }
            if *self.system.get_or_init(|| system) != system {
                return Err(NoLeader::Replaced);
            }
        }
        let used = self.timelines.lock().get(&leader.identity.system).copied();
        let found = leader.identity.timeline;
        if let Some(used) = used.filter(|used| *used > found) {
            return Err(NoLeader::OlderTimeline { found, used });
        }
        match leaders.pop() {
            Some(other) if other.identity.timeline == leader.identity.timeline => {
                Err(NoLeader::TwoLeaders)
            }
            // A former leader still claims to lead, and another process may read from it until that
            // process's next check. Wait for that check before writing to the new leader.
            Some(_) => {
                sleep(2 * POLL_INTERVAL).await;
                Ok(leader)
            }
            None => Ok(leader),
        }
    }

    async fn query_host(&self, host: usize) -> Result<FoundLeader, NoLeader> {
        let options = &self.options_by_host[host];
        let connecting = timeout(RESPONSE_TIMEOUT, postgres_url::connect(options)).await;
        let mut connection = connecting.map_err(|_| NoLeader::Silent)??;
        let identity = match query_identity(&mut connection, true).await {
            // Following a standby's promotion safely needs the timeline.
            Err(NoLeader::Failed(error)) if self.needs_standby() && refused::is_refusal(&error) => {
                return Err(NoLeader::NoTimeline(error));
            }
            Err(NoLeader::Failed(error))
                if refused::skip("the timeline, which reveals a restored database", &error) =>
            {
                query_identity(&mut connection, false).await?
            }
            identity => identity?,
        };
        Ok(FoundLeader {
            identity: identity.ok_or(NoLeader::Standbys)?,
            connection,
            options: options.clone(),
            host,
        })
    }

    /// Returns a future that completes when another server becomes the leader. `leader` itself may
    /// be cut off without knowing it.
    pub(super) fn await_other_leader(&self, leader: &FoundLeader) -> BoxFuture<'static, ()> {
        let our_timeline = leader.identity.timeline;
        let others = self.options_by_host.iter().enumerate();
        let others = others.filter(|(host, _)| *host != leader.host);
        let mut other_leaders: Vec<BoxFuture<'static, ()>> = others
            .map(|(_, options)| Box::pin(await_promotion(options.clone(), our_timeline)) as _)
            .collect();
        if self.needs_standby() && !self.has_several_hosts() {
            let moved = await_later_timeline(leader.options.clone(), our_timeline);
            other_leaders.push(Box::pin(moved));
        }
        if other_leaders.is_empty() || mutant::active(Mutant::StaleLease) {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move {
            select_all(other_leaders).await;
        })
    }
}

/// Polls one server until it leads, reusing one connection for as long as that works.
async fn await_promotion(options: PgConnectOptions, min_timeline: i64) {
    loop {
        if let Ok(Ok(mut connection)) =
            timeout(RESPONSE_TIMEOUT, postgres_url::connect(&options)).await
        {
            while let Ok(identity) = query_identity(&mut connection, true).await {
                if identity.is_some_and(|identity| identity.timeline >= min_timeline) {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls the host name until it leads to a later timeline. Each poll uses a new connection, because
/// a proxy leaves existing connections at the former leader.
async fn await_later_timeline(options: PgConnectOptions, our_timeline: i64) {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Ok(Ok(mut connection)) =
            timeout(RESPONSE_TIMEOUT, postgres_url::connect(&options)).await
        {
            let identity = query_identity(&mut connection, true).await;
            if matches!(identity, Ok(Some(identity)) if identity.timeline > our_timeline) {
                return;
            }
            let _ = timeout(RESPONSE_TIMEOUT, connection.close()).await;
        }
    }
}

/// Applies the session settings of all connections that run commands and queries.
fn with_settings(options: PgConnectOptions, deadline_ms: &str) -> PgConnectOptions {
    options
        .statement_cache_capacity(STATEMENT_CACHE_SIZE)
        // The server times out when we do, which frees the locks of a gateway that has died.
        .options([
            ("statement_timeout", deadline_ms),
            ("idle_in_transaction_session_timeout", deadline_ms),
            // Every statement here uses an index and stops after one page. The planner must not
            // choose otherwise when its statistics are stale for a table that grew quickly.
            ("enable_seqscan", "off"),
            ("enable_hashjoin", "off"),
            ("enable_mergejoin", "off"),
            // With sequential scans off, plans look expensive enough for JIT compilation. That
            // would add 0.1-0.6 s to a query that reads one page of an index.
            ("jit", "off"),
            // Single statements have no BEGIN that sets the isolation level.
            ("default_transaction_isolation", "read committed"),
            // The results of several statements in one message come as text, and sqlx parses only
            // the hex format.
            ("bytea_output", "hex"),
            // The warning for a COMMIT that no standby has confirmed must not be suppressed.
            ("client_min_messages", "warning"),
            // PostgreSQL detects a dead client host within 25 s.
            ("tcp_keepalives_idle", "10"),
            ("tcp_keepalives_interval", "5"),
            ("tcp_keepalives_count", "3"),
        ])
}
