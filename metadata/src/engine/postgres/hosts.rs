//! The servers that an address names, and which of them leads.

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

use super::no_leader::NoLeader;
use super::settings::Look;
use super::standby_rule::StandbyRule;
use super::{isolation, probe};
use crate::config::Failover;
use crate::engine::DEADLINE;
use crate::error::OpenError;
use crate::postgres_url;
use crate::servers::{self, DatabaseProbe, DatabaseServer};

/// Prepared statements kept a connection: more than all that exist here.
const STATEMENTS: usize = 256;

/// How long a server may take to answer before it counts as away.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// How often those that don't lead are asked whether they do.
const EVERY: Duration = Duration::from_secs(1);

/// How long others may take to answer when a leader has: an old leader may still say that it leads, and a
/// machine that has died says nothing.
const GRACE: Duration = Duration::from_secs(1);

/// See the module.
pub(crate) struct Hosts {
    each: Vec<PgConnectOptions>,
    /// Where they and their standbys are, if the configuration says so.
    servers: Vec<DatabaseServer>,
    /// What the first leader and its standbys have in common, where several hosts are named.
    system: OnceLock<i64>,
    /// `None`: one host is named, and the configuration does not say what is behind it.
    failover: Option<Failover>,
    /// The highest timeline that this process has used, by system.
    timelines: Mutex<HashMap<i64, i64>>,
}

/// What a leader says of itself. Both are 0 where the only host does not report them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Leads {
    /// Rises whenever a standby becomes the leader.
    pub(super) timeline: i64,
    /// The same for a server and its standbys, and no others.
    pub(super) system: i64,
}

/// The leader, and a connection to it.
pub(super) struct Found {
    pub(super) connection: PgConnection,
    pub(super) options: PgConnectOptions,
    /// Which of the hosts it is.
    host: usize,
    pub(super) leads: Leads,
}

/// Whether a server is a standby, and its timeline and system if they are asked for ($1).
const WHO: &str = "SELECT pg_is_in_recovery(), \
     CASE WHEN pg_is_in_recovery() OR NOT $1 THEN 0 ELSE CAST(CAST('x' || \
     substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8) AS BIT(32)) AS BIGINT) END, \
     CASE WHEN $1 THEN (SELECT system_identifier FROM pg_control_system()) ELSE 0 END";

/// Asks a server who it is; `None` for a standby.
async fn who(connection: &mut PgConnection, in_full: bool) -> Result<Option<Leads>, NoLeader> {
    let asked = sqlx::query_as(WHO).bind(in_full).fetch_one(connection);
    let answer = timeout(PATIENCE, asked).await;
    let (is_standby, timeline, system): (bool, i64, i64) =
        answer.map_err(|_| NoLeader::Silent)??;
    Ok((!is_standby).then_some(Leads { timeline, system }))
}

impl Hosts {
    /// The servers of an address.
    pub(crate) fn parse(url: &str) -> Result<Self, OpenError> {
        let options = postgres_url::options(url);
        let each = options.ok_or_else(|| OpenError::Address(postgres_url::shown(url)))?;
        let each = postgres_url::with_tls(url, each).map_err(OpenError::Unsafe)?;
        let each = each.into_iter().map(|one| one.disable_statement_logging());
        Ok(Self {
            failover: (each.len() > 1).then_some(Failover::Standbys),
            timelines: Mutex::default(),
            each: each.collect(),
            servers: Vec::new(),
            system: OnceLock::new(),
        })
    }

    /// The same, for the connections of commands and queries.
    pub(super) fn with_settings(mut self) -> Self {
        let deadline_ms = DEADLINE.as_millis().to_string();
        let each = self.each.into_iter();
        self.each = each.map(|one| with_settings(one, &deadline_ms)).collect();
        self
    }

    /// The same, with the operator's setting if there is one.
    pub(super) fn with_failover(mut self, failover: Option<Failover>) -> Result<Self, OpenError> {
        if failover == Some(Failover::None) && self.are_several() {
            return Err(OpenError::Unsafe(
                "[metadata] failover is \"none\", but the URL names several hosts: name one host, or \
                 remove the setting"
                    .to_owned(),
            ));
        }
        self.failover = failover.or(self.failover);
        Ok(self)
    }

    pub(super) const fn failover(&self) -> Option<Failover> {
        self.failover
    }

    /// Whether a standby may take the leader's place, and so must have every commit.
    pub(super) fn needs_standby(&self) -> bool {
        self.failover == Some(Failover::Standbys)
    }

    /// Records that requests may use this leader: from now on no earlier timeline is followed.
    pub(super) fn record_use(&self, leads: Leads) {
        let mut timelines = self.timelines.lock();
        let used = timelines.entry(leads.system).or_default();
        *used = leads.timeline.max(*used);
    }

    /// Whether this leader may be a standby of one that this process has used. A server that hides its timeline may be.
    pub(super) fn may_be_promoted(&self, leads: Leads) -> bool {
        let used = self.timelines.lock().get(&leads.system).copied();
        used.is_some_and(|used| used < leads.timeline || leads.timeline == 0)
    }

    /// The same, knowing in which region each server is.
    pub(super) fn with_servers(mut self, servers: &[DatabaseServer]) -> Result<Self, OpenError> {
        servers::check(servers, &self.each).map_err(OpenError::Servers)?;
        self.servers = servers.to_vec();
        Ok(self)
    }

    pub(super) const fn has_servers(&self) -> bool {
        !self.servers.is_empty()
    }

    /// The servers of which a new leader needs a majority. None if that is unknown, as with two and an outside witness.
    pub(super) fn voters(&self) -> &[PgConnectOptions] {
        match self.has_servers() && self.each.len() > 2 {
            true => &self.each,
            false => &[],
        }
    }

    /// The servers of a region by name, and how to connect to them for local reads.
    pub(super) fn in_region(&self, region: &Region) -> Vec<(String, PgConnectOptions)> {
        // A query on a standby can hold up replay, and with it the leader's commits.
        let limits = ["statement_timeout", "idle_in_transaction_session_timeout"]
            .map(|name| (name, PATIENCE.as_millis()));
        let nearby = self
            .servers
            .iter()
            .filter(|server| server.region == *region);
        nearby
            .filter_map(|server| {
                Some((
                    server.name.clone(),
                    server.options(&self.each)?.options(limits),
                ))
            })
            .collect()
    }

    /// See [`crate::Metadata::probe_database`].
    pub(super) async fn probe(&self, limit: Duration) -> DatabaseProbe {
        probe::probe(&self.each, &self.servers, self.needs_standby(), limit).await
    }

    pub(super) fn standby_rule(&self, leader: &PgConnectOptions) -> Option<StandbyRule> {
        StandbyRule::new(&self.servers, leader)
    }

    /// Why commits of `leader` may be lost under its settings, if they may.
    pub(super) fn trouble(&self, look: &Look, leader: &PgConnectOptions) -> Option<String> {
        match self.standby_rule(leader) {
            Some(rule) if rule.is_waived(look.single_site()) => look.trouble(false),
            // The other region has left the configuration, and no new standby has joined yet.
            None if look.has_taken_over() => look.trouble(false),
            rule => look
                .trouble(self.needs_standby())
                .or_else(|| rule?.violation(look.standbys())),
        }
    }

    const fn are_several(&self) -> bool {
        self.each.len() > 1
    }

    /// Connects to the leader. Waits for a server that is just starting, or for a new leader.
    pub(super) async fn wait_for_leader(&self) -> Result<Found, NoLeader> {
        tokio::select! {
            biased;
            found = self.find_repeatedly() => found,
            () = isolation::detect(self) => Err(NoLeader::CutOff),
        }
    }

    async fn find_repeatedly(&self) -> Result<Found, NoLeader> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            match self.find(|_| {}).await {
                Err(error) if Instant::now() < deadline && self.may_come(&error) => {
                    sleep(Duration::from_millis(100)).await;
                }
                found => return found,
            }
        }
    }

    /// A connection to the leader, for work of its own.
    pub(crate) async fn connect(&self) -> Result<PgConnection, OpenError> {
        Ok(self.wait_for_leader().await?.connection)
    }

    /// The same, with the options that reach the leader.
    pub(crate) async fn connect_with_options(
        &self,
    ) -> Result<(PgConnection, PgConnectOptions), OpenError> {
        let leader = self.wait_for_leader().await?;
        Ok((leader.connection, leader.options))
    }

    fn may_come(&self, error: &NoLeader) -> bool {
        match error {
            // Starting up, or out of connections. A wrong password stays wrong.
            NoLeader::Failed(sqlx::Error::Database(error)) => error
                .code()
                .is_some_and(|code| ["57P03", "53300"].contains(&&*code)),
            NoLeader::Failed(sqlx::Error::Io(error)) => {
                // A proxy without a leader accepts connections and closes them.
                use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, UnexpectedEof};
                self.are_several()
                    || matches!(
                        error.kind(),
                        ConnectionRefused | ConnectionReset | UnexpectedEof
                    )
            }
            NoLeader::Silent | NoLeader::Standbys => self.failover != Some(Failover::None),
            _ => false,
        }
    }

    /// Whether the only server runs and refuses this process, which no failover changes.
    pub(super) fn is_refusal(&self, error: &NoLeader) -> bool {
        let is_refusal = match error {
            // The password, or the database is missing or closed.
            NoLeader::Failed(sqlx::Error::Database(error)) => error.code().is_some_and(|code| {
                ["28", "3D", "55"]
                    .iter()
                    .any(|class| code.starts_with(class))
            }),
            NoLeader::Certificate(_) | NoLeader::Pooler => true,
            _ => false,
        };
        is_refusal && !self.are_several()
    }

    /// Connects to the leader: of two, to the one that was promoted last.
    ///
    /// A distant or busy leader responds seconds after a nearby standby, so every host gets its full timeout.
    /// Meanwhile the others are queried again, and `report` is called each time that none of them leads.
    pub(super) async fn find(&self, report: impl Fn(&NoLeader)) -> Result<Found, NoLeader> {
        let ask = |host: usize, pause: Option<Duration>| async move {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            (host, self.ask(host).await)
        };
        let hosts = 0..self.each.len();
        let mut silent: HashSet<_> = hosts.clone().collect();
        let mut asked: FuturesUnordered<_> = hosts.map(|host| ask(host, None)).collect();
        let (mut leaders, mut failed) = (Vec::new(), NoLeader::Silent);
        let mut until = Instant::now() + 2 * PATIENCE;
        while !silent.is_empty()
            && let Ok(Some((host, answer))) = timeout_at(until, asked.next()).await
        {
            let is_repeated = !silent.remove(&host);
            match answer {
                Ok(found) => {
                    until = until.min(Instant::now() + GRACE);
                    leaders.push(found);
                }
                // That there are standbys says more than that one host is away.
                Err(_) if matches!(failed, NoLeader::Standbys) => {}
                Err(error) => failed = error,
            }
            if leaders.is_empty() {
                asked.push(ask(host, Some(EVERY)));
                if is_repeated {
                    report(&failed);
                }
            }
        }
        leaders.sort_by_key(|found| found.leads.timeline);
        let leader = leaders.pop().ok_or(failed)?;
        // Behind one name the system changes with a major upgrade.
        if self.are_several() {
            let system = leader.leads.system;
            if leaders.iter().any(|found| found.leads.system != system) {
                return Err(NoLeader::Strangers);
            }
            if *self.system.get_or_init(|| system) != system {
                return Err(NoLeader::Replaced);
            }
        }
        let used = self.timelines.lock().get(&leader.leads.system).copied();
        let found = leader.leads.timeline;
        if let Some(used) = used.filter(|used| *used > found) {
            return Err(NoLeader::OlderTimeline { found, used });
        }
        match leaders.pop() {
            Some(other) if other.leads.timeline == leader.leads.timeline => Err(NoLeader::Two),
            // Another process may read from the former leader until it has looked.
            Some(_) => {
                sleep(2 * EVERY).await;
                Ok(leader)
            }
            None => Ok(leader),
        }
    }

    async fn ask(&self, host: usize) -> Result<Found, NoLeader> {
        let options = &self.each[host];
        let connecting = timeout(PATIENCE, postgres_url::connect(options)).await;
        let mut connection = connecting.map_err(|_| NoLeader::Silent)??;
        let leads = match who(&mut connection, true).await {
            // A server with storage of its own kind may have no log positions, and a managed one may hide them.
            Err(NoLeader::Failed(sqlx::Error::Database(error)))
                if !self.needs_standby()
                    && matches!(error.code().as_deref(), Some("0A000" | "42501" | "42883")) =>
            {
                who(&mut connection, false).await?
            }
            leads => leads?,
        };
        Ok(Found {
            leads: leads.ok_or(NoLeader::Standbys)?,
            connection,
            options: options.clone(),
            host,
        })
    }

    /// Ends when another than `leader` leads, which may be cut off without knowing it.
    pub(super) fn rival(&self, leader: &Found) -> BoxFuture<'static, ()> {
        let ours = leader.leads.timeline;
        let others = self.each.iter().enumerate();
        let others = others.filter(|(host, _)| *host != leader.host);
        let mut rivals: Vec<BoxFuture<'static, ()>> = others
            .map(|(_, options)| Box::pin(until_it_leads(options.clone(), ours)) as _)
            .collect();
        if self.needs_standby() && !self.are_several() {
            let moved = until_the_name_moves(leader.options.clone(), ours);
            rivals.push(Box::pin(moved));
        }
        if rivals.is_empty() || mutant::active(Mutant::StaleLease) {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move {
            select_all(rivals).await;
        })
    }
}

/// Asks one server again and again, over one connection as long as that lasts.
async fn until_it_leads(options: PgConnectOptions, after: i64) {
    loop {
        if let Ok(Ok(mut connection)) = timeout(PATIENCE, postgres_url::connect(&options)).await {
            while let Ok(leads) = who(&mut connection, true).await {
                if leads.is_some_and(|leads| leads.timeline >= after) {
                    return;
                }
                sleep(EVERY).await;
            }
        }
        sleep(EVERY).await;
    }
}

/// Asks over a new connection each time: a proxy leaves existing ones at the former leader.
async fn until_the_name_moves(options: PgConnectOptions, ours: i64) {
    loop {
        sleep(EVERY).await;
        if let Ok(Ok(mut connection)) = timeout(PATIENCE, postgres_url::connect(&options)).await {
            let leads = who(&mut connection, true).await;
            if matches!(leads, Ok(Some(leads)) if leads.timeline > ours) {
                return;
            }
            let _ = timeout(PATIENCE, connection.close()).await;
        }
    }
}

/// What the connections of commands and queries have in common.
fn with_settings(options: PgConnectOptions, deadline_ms: &str) -> PgConnectOptions {
    options
        .statement_cache_capacity(STATEMENTS)
        // The server gives up when we have: locks of a gateway that is gone are freed.
        .options([
            ("statement_timeout", deadline_ms),
            ("idle_in_transaction_session_timeout", deadline_ms),
            // All statements here go by an index and end with the page: a planner that knows
            // too little of a table that grew overnight must not think otherwise.
            ("enable_seqscan", "off"),
            ("enable_hashjoin", "off"),
            ("enable_mergejoin", "off"),
            // With sequential scans off, plans look expensive enough to be compiled: 0.1-0.6 s
            // for a query that reads a page of an index.
            ("jit", "off"),
            // Single statements have no BEGIN that says it.
            ("default_transaction_isolation", "read committed"),
            // Several statements in one message are answered as text, and sqlx reads no other form.
            ("bytea_output", "hex"),
            // The one that comes with a COMMIT that no standby has must not be held back.
            ("client_min_messages", "warning"),
            // PostgreSQL finds out within 25 s that the other end is gone, host and all.
            ("tcp_keepalives_idle", "10"),
            ("tcp_keepalives_interval", "5"),
            ("tcp_keepalives_count", "3"),
        ])
}
