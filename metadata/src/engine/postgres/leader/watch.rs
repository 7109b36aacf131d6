//! The leader watch: one connection per process that checks that the leader still leads and that
//! its commits cannot be lost, and samples its clock. This connection also holds the lock of
//! [`crate::engine::sole_server`].
//!
//! **Data that no standby has is not trusted.** After a crash, PostgreSQL shows transactions that
//! were never acknowledged and that a failover would lose. A tiny commit (the barrier) is therefore
//! replicated first. Everything that is visible precedes it in the log.
//!
//! One barrier is enough for all connections, because they share an advisory lock with a random
//! number, the *marker*. If a new connection finds the marker held, it has reached the same server.
//! That server has not crashed since, because a crash would have ended all connections that hold
//! the marker.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_types::mutant::{self, Mutant};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::acknowledged::Acknowledged;
use super::asynchronous::{self, TimelineRecorder};
use super::hosts::{FoundLeader, Hosts, LeaderIdentity, RESPONSE_TIMEOUT};
use super::no_leader::NoLeader;
use super::progress::RECORD_TIMELINE;
use super::{LeaderState, OFFLINE, SHARE_MARKER, barrier, pin, read_lease};
use crate::config::postgres_url;
use crate::engine::EngineContext;
use crate::engine::postgres::checks::settings::ServerSettings;
use crate::engine::postgres::checks::warnings;
use crate::engine::postgres::imported;
use crate::engine::sole_server::{Claim, Sharing, SoleServer};
use crate::error::OpenError;

/// The interval between checks of the leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the warnings are brought up to date.
const WARN_EVERY: Duration = Duration::from_secs(5);

/// The interval between checks of the pool, which measures time by counting them.
const CHECK_POOL_EVERY: Duration = Duration::from_secs(1);

const LOCK_LOST: &str = "other processes now hold the metadata database";
const EMPTY_DATABASE: &str = "the database in PostgreSQL was replaced by an empty one, or Holdfast's role can't see its tables";

/// PostgreSQL's code for `undefined_table`.
const NO_TABLE: &str = "42P01";

/// A request for the lock that a serving process needs, with the channel for the response.
pub(crate) struct LockRequest {
    pub(crate) sharing: Sharing,
    pub(crate) response: oneshot::Sender<Result<SoleServer, OpenError>>,
}

/// The task that watches the leader.
pub(crate) struct Watch {
    pub(crate) hosts: Arc<Hosts>,
    pub(crate) leader_state: Arc<LeaderState>,
    pub(crate) engine_context: EngineContext,
    pub(crate) acknowledged: Arc<Acknowledged>,
    pub(crate) lock_requests: mpsc::Receiver<LockRequest>,
    pub(crate) closed: CancellationToken,
    /// This process's hold on the lock of [`crate::engine::sole_server`], once it has taken it.
    pub(crate) claim: Option<Claim>,
}

/// Why the watch of a server ended.
enum WatchEnd {
    /// The leader must be searched for again.
    LeaderLost,
    /// The watch is no longer needed.
    Closed,
}

impl Watch {
    /// Runs until the engine is closed and the lock has been released.
    pub(crate) async fn run(mut self, first: FoundLeader) {
        let (mut found, lease_slot) = (Some(first), random_lock());
        loop {
            if let Some(leader) = found.take() {
                if matches!(self.follow(leader, lease_slot).await, WatchEnd::Closed) {
                    return;
                }
                if let Some(claim) = &mut self.claim {
                    claim.connection_broke();
                }
            }
            if self.may_end() {
                return;
            }
            let report =
                |it: &NoLeader| self.leader_state.mark_offline(&it.to_string(), it.reason());
            match self.hosts.find(report).await {
                Ok(leader) => found = Some(leader),
                Err(error) => {
                    self.report(&error);
                    let check_requested = self.leader_state.check_requested();
                    // A request can shorten the pause, but not below a fifth of the interval.
                    let _ = timeout(CHECK_INTERVAL, async {
                        tokio::join!(check_requested, sleep(CHECK_INTERVAL / 5))
                    })
                    .await;
                }
            }
        }
    }

    fn report(&self, error: &NoLeader) {
        let reason = error.to_string();
        match error {
            NoLeader::OlderTimeline { .. } | NoLeader::Replaced => {
                self.leader_state.mark_unusable(&reason, &reason)
            }
            _ if self.hosts.is_refusal(error) => {
                self.leader_state.mark_unusable(&reason, error.reason())
            }
            _ => self.leader_state.mark_offline(&reason, error.reason()),
        }
    }

    fn may_end(&self) -> bool {
        self.closed.is_cancelled() && self.claim.as_ref().is_none_or(Claim::is_released)
    }

    /// Watches a leader for as long as it leads and responds.
    async fn follow(&mut self, found: FoundLeader, lease_slot: i64) -> WatchEnd {
        let mut other_leader = self.hosts.await_other_leader(&found);
        let FoundLeader {
            mut connection,
            options,
            identity,
            ..
        } = found;
        let marked = timeout(RESPONSE_TIMEOUT, self.mark(&mut connection)).await;
        let Ok(Ok((marker, is_new))) = marked else {
            return WatchEnd::LeaderLost;
        };
        if is_new {
            if !self.hosts.may_be_promoted(identity) {
                self.acknowledged.forget();
            }
            self.leader_state
                .set_leader(&options, marker, self.hosts.standby_rule(&options));
            if let Some(claim) = &mut self.claim {
                claim.server_changed();
            }
        } else {
            self.leader_state.mark_still_leading();
        }
        // Retake the lock before using the server, because other processes may have taken it
        // meanwhile.
        if let Some(claim) = &mut self.claim
            && timeout(RESPONSE_TIMEOUT, claim.keep(&mut connection))
                .await
                .is_err()
        {
            return WatchEnd::LeaderLost;
        }
        let mut barrier = self.barrier(&options, marker, identity);
        // The lease needs its own task, because it must be renewed while this task waits for the
        // leader.
        let rule = self.hosts.standby_rule(&options);
        let lease = read_lease::keep(
            Arc::clone(&self.leader_state),
            options.clone(),
            rule,
            marker,
            lease_slot,
        );
        let _lease = AbortOnDropHandle::new(tokio::spawn(lease));
        let (mut ticks, mut warning_ticks) = (interval(CHECK_INTERVAL), interval(WARN_EVERY));
        warning_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut pool_ticks = interval(CHECK_POOL_EVERY);
        let mut recorder = TimelineRecorder::new(identity);
        loop {
            if self.claim.as_ref().is_some_and(Claim::is_lost) {
                self.leader_state.mark_unusable(LOCK_LOST, LOCK_LOST);
                return WatchEnd::Closed;
            }
            tokio::select! {
                biased;
                () = released(self.claim.as_ref()) => {
                    let Some(claim) = self.claim.take() else {
                        continue;
                    };
                    let unlocked = timeout(RESPONSE_TIMEOUT, claim.unlock_database(&mut connection)).await;
                    if !matches!(unlocked, Ok(Ok(()))) {
                        return WatchEnd::LeaderLost;
                    }
                }
                () = self.closed.cancelled(), if self.claim.is_none() => {
                    // Close explicitly, so that the server need not detect the disconnect itself.
                    let _ = timeout(RESPONSE_TIMEOUT, connection.close()).await;
                    return WatchEnd::Closed;
                }
                () = &mut other_leader => {
                    self.leader_state.mark_offline("another server is now the leader", OFFLINE);
                    return WatchEnd::LeaderLost;
                }
                confirmed = &mut barrier.task => {
                    barrier.end(confirmed, &self.leader_state);
                }
                Some(request) = self.lock_requests.recv() => {
                    if timeout(RESPONSE_TIMEOUT, self.claim(request, &mut connection)).await.is_err() {
                        return WatchEnd::LeaderLost;
                    }
                }
                _ = pool_ticks.tick() => {
                    if timeout(RESPONSE_TIMEOUT, self.leader_state.check_pool(&mut connection)).await.is_err() {
                        return WatchEnd::LeaderLost;
                    }
                    pool_ticks.reset();
                }
                _ = warning_ticks.tick() => {
                    match timeout(RESPONSE_TIMEOUT, self.check_settings(&mut connection, &mut recorder)).await {
                        Ok(Ok(())) => {}
                        // The next check detects whether the connection broke.
                        Ok(Err(error)) => tracing::debug!(%error, "can't check PostgreSQL's settings"),
                        Err(_) => return WatchEnd::LeaderLost,
                    }
                }
                () = async { tokio::select! { _ = ticks.tick() => {} () = self.leader_state.check_requested() => {} } } => {
                    if !self.check_leader(&mut connection, &options).await {
                        return WatchEnd::LeaderLost;
                    }
                    if barrier.is_due(&self.leader_state) {
                        barrier = self.barrier(&options, marker, identity);
                    }
                }
            }
        }
    }

    async fn check_settings(
        &self,
        connection: &mut PgConnection,
        recorder: &mut TimelineRecorder,
    ) -> Result<(), sqlx::Error> {
        let (failover, pool_size) = (self.hosts.failover(), self.leader_state.pool_size());
        let report = warnings::check(connection, failover, pool_size).await?;
        let recorded = recorder.update(connection, &report).await;
        self.leader_state.warn(report);
        recorded
    }

    /// Takes the known marker lock in shared mode if this server has it, and otherwise creates a
    /// new marker. Returns the marker and whether it is new.
    async fn mark(&self, connection: &mut PgConnection) -> Result<(i64, bool), sqlx::Error> {
        warnings::announce_limit(connection, self.leader_state.pool_size()).await?;
        let known = self.leader_state.marker();
        let share = sqlx::query_scalar(SHARE_MARKER).bind(known);
        if share.fetch_one(&mut *connection).await? {
            return Ok((known, false));
        }
        Ok((new_marker(connection).await?, true))
    }

    /// Checks the leader's settings and clock. Returns whether it responds.
    async fn check_leader(
        &mut self,
        connection: &mut PgConnection,
        options: &PgConnectOptions,
    ) -> bool {
        let sent_at = std::time::Instant::now();
        let Ok(Ok(settings)) = timeout(RESPONSE_TIMEOUT, ServerSettings::at(connection)).await
        else {
            return false;
        };
        if let Some(clock) = &self.engine_context.database_clock {
            clock.note(sent_at, settings.now_ms());
        }
        let mut durability_problem = self.hosts.durability_problem(&settings, options);
        // Settings of a role or database apply only to new connections, so check with a new one.
        if self.leader_state.take_unsafe_setting_flag() || durability_problem.is_some() {
            match timeout(RESPONSE_TIMEOUT, read_settings_on_new_connection(options)).await {
                Ok(Ok(settings)) => {
                    durability_problem = self.hosts.durability_problem(&settings, options)
                }
                _ => return false,
            }
        }
        if let Some(claim) = &mut self.claim
            && timeout(RESPONSE_TIMEOUT, claim.keep(connection))
                .await
                .is_err()
        {
            return false;
        }
        self.leader_state.record_check(durability_problem);
        true
    }

    /// Starts a barrier on a connection of its own.
    fn barrier(
        &self,
        options: &PgConnectOptions,
        marker: i64,
        identity: LeaderIdentity,
    ) -> Barrier {
        let (options, hosts) = (options.clone(), Arc::clone(&self.hosts));
        let (leader_state, acknowledged) = (
            Arc::clone(&self.leader_state),
            Arc::clone(&self.acknowledged),
        );
        let engine_context = self.engine_context.clone();
        let is_new = !leader_state.is_confirmed();
        Barrier {
            // The barrier waits on a single connection for as long as no standby confirms it,
            // without reconnecting.
            task: Box::pin(async move {
                let known_state = is_new.then_some((&*acknowledged, &engine_context));
                let confirmed = confirm(&options, marker, identity, &hosts, known_state).await;
                match &confirmed {
                    Ok(is_hold_active) => {
                        leader_state
                            .found_promoted
                            .fetch_or(*is_hold_active, Ordering::SeqCst);
                        hosts.record_use(identity);
                    }
                    Err(reason) if reason == EMPTY_DATABASE => {
                        leader_state.mark_unusable(EMPTY_DATABASE, EMPTY_DATABASE)
                    }
                    Err(reason) => tracing::warn!(
                        "can't confirm that the PostgreSQL leader's state is durable: {reason}"
                    ),
                }
                confirmed.is_ok()
            }),
            doubtful_commits: self.leader_state.doubtful_commits(),
            state: BarrierState::Running,
        }
    }

    async fn claim(&mut self, request: LockRequest, connection: &mut PgConnection) {
        let mut claim = Claim::new(request.sharing);
        let taken = match &self.claim {
            Some(_) => Err(OpenError::InUse("this process itself".to_owned())),
            None => claim.take(connection).await,
        };
        let response = taken.map(|()| {
            let server = claim.server();
            self.claim = Some(claim);
            server
        });
        // If the requester is gone, dropping the response releases the lock.
        let _ = request.response.send(response);
    }
}

/// Gives a server a marker, which lasts while any connection shares it.
pub(crate) async fn new_marker(connection: &mut PgConnection) -> Result<i64, sqlx::Error> {
    let marker = random_lock();
    let mark = sqlx::query("SELECT pg_advisory_lock_shared($1)").bind(marker);
    mark.execute(connection).await?;
    Ok(marker)
}

/// Returns a random advisory lock number that no other process uses.
fn random_lock() -> i64 {
    let (high, low) = Uuid::new_v4().as_u64_pair();
    (high ^ low.rotate_left(32)).cast_signed()
}

async fn released(claim: Option<&Claim>) {
    match claim {
        Some(claim) => claim.released().await,
        None => std::future::pending().await,
    }
}

async fn read_settings_on_new_connection(
    options: &PgConnectOptions,
) -> Result<ServerSettings, sqlx::Error> {
    let mut connection = postgres_url::connect(options).await?;
    let settings = ServerSettings::at(&mut connection).await?;
    connection.close().await?;
    Ok(settings)
}

/// A running or finished barrier.
struct Barrier {
    task: BoxFuture<'static, bool>,
    /// The number of doubtful commits (those that may not have reached any standby) when the
    /// barrier began. The barrier does not cover later ones.
    doubtful_commits: u64,
    state: BarrierState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BarrierState {
    Running,
    Confirmed,
    Failed,
}

impl Barrier {
    fn end(&mut self, is_confirmed: bool, leader_state: &LeaderState) {
        self.task = Box::pin(std::future::pending());
        self.state = BarrierState::Failed;
        if is_confirmed {
            self.state = BarrierState::Confirmed;
            leader_state.mark_confirmed(self.doubtful_commits);
        }
    }

    /// Returns whether another barrier is needed.
    fn is_due(&self, leader_state: &LeaderState) -> bool {
        match self.state {
            BarrierState::Running => false,
            BarrierState::Confirmed => leader_state.doubtful_commits() != self.doubtful_commits,
            BarrierState::Failed => true,
        }
    }
}

/// Reads the number of each drive.
const READ_DRIVE_NUMBERS: &str = "SELECT drive_number, drive_id FROM drives";

/// Waits until a standby has confirmed everything that is visible on the server, or returns the
/// reason for the failure. A new leader is also compared with the `known_state` of this process:
/// its acknowledged writes and its drive numbers. Returns whether a new leader was an asynchronous
/// standby. S3 requests are then refused until an operator confirms it (the hold).
async fn confirm(
    options: &PgConnectOptions,
    marker: i64,
    identity: LeaderIdentity,
    hosts: &Hosts,
    known_state: Option<(&Acknowledged, &EngineContext)>,
) -> Result<bool, String> {
    let connecting = timeout(RESPONSE_TIMEOUT, postgres_url::connect(options)).await;
    let mut connection = connecting
        .map_err(|_| "no response".to_owned())?
        .map_err(error_message)?;
    let share = sqlx::query_scalar(SHARE_MARKER).bind(marker);
    let is_marked: bool = share
        .fetch_one(&mut connection)
        .await
        .map_err(error_message)?;
    if !is_marked {
        return Err("the address now leads to a different server".to_owned());
    }
    let adopted = imported::adopt(&mut connection).await;
    adopted.map_err(
        |error| match crate::engine::postgres::sql_state(&error).as_deref() {
            Some(NO_TABLE) => EMPTY_DATABASE.to_owned(),
            _ => error_message(error),
        },
    )?;
    let mut is_hold_active = false;
    if let Some((acknowledged, engine_context)) = known_state {
        let checked = acknowledged.check(&mut connection, hosts.failover(), engine_context);
        checked.await.map_err(|error| error.to_string())?;
        let checked = asynchronous::check(&mut connection, identity, engine_context);
        is_hold_active = checked.await.map_err(|error| error.to_string())?;
    }
    if !mutant::active(Mutant::SkipBarrier) {
        pin(&mut connection, hosts.needs_standby())
            .await
            .map_err(error_message)?;
        if hosts.has_servers() && identity.timeline != 0 {
            let recording = sqlx::query(RECORD_TIMELINE).execute(&mut connection);
            recording.await.map_err(error_message)?;
        }
        let warning = barrier::commit(&mut connection)
            .await
            .map_err(error_message)?;
        warning.map_or(Ok(()), Err)?;
    }
    if let Some((_, EngineContext { drives, .. })) = known_state {
        let rows: Vec<(i64, Vec<u8>)> = sqlx::query_as(READ_DRIVE_NUMBERS)
            .fetch_all(&mut connection)
            .await
            .map_err(error_message)?;
        let numbers = rows.into_iter().filter_map(|(number, id)| {
            Some((number.try_into().ok()?, id.as_slice().try_into().ok()?))
        });
        drives.keep_only(&numbers.collect());
    }
    connection.close().await.map_err(error_message)?;
    Ok(is_hold_active)
}

fn error_message(error: sqlx::Error) -> String {
    error.to_string()
}
