//! The PostgreSQL engine. Each command, or each [set](sets) of commands, is one transaction on the
//! current leader.
//!
//! The *leader* is the PostgreSQL server that accepts writes. A set is concurrent commands that
//! share one transaction and its statements. The *watch* is the task that checks the leader every
//! second.
//!
//! Transactions use READ COMMITTED with explicit locks. A command locks everything that it relies
//! on, in the order bucket, upload, key, blobs. Serialization failures and deadlocks are retried.
//! So are transactions that a broken connection or a failover interrupted before their COMMIT.
//!
//! If the reply to a COMMIT is lost, or no standby has confirmed it, the engine must find out
//! whether the command took effect. Most commands that change objects insert a row with their
//! operation id. The engine inserts a row with the same id, marked as aborted. If the command's row
//! is there already, it has committed, and otherwise it never can. The outcome of a command without
//! such a row stays [unknown](super::commits).

pub(crate) mod checks;
mod imported;
mod key_queues;
mod leader;
mod local;
mod notices;
mod pool;
mod queues;
mod read_sets;
mod replica;
mod sessions;
mod sets;
mod transaction;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use holdfast_model::session::LogPosition;
use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::checks::settings::ServerSettings;
use self::key_queues::KeyQueues;
use self::leader::LeaderState;
use self::leader::acknowledged::Acknowledged;
use self::leader::no_leader::NoLeader;
use self::leader::watch::{LockRequest, Watch};
use self::read_sets::ReadSets;
use self::sets::Sets;
use self::transaction::Work;
use super::job::Job;
use super::requester::Requester;
use super::sole_server::{self, Sharing, SoleServer};
use super::{DEADLINE, EngineContext, Extent, QueryLimits, Reader, Snapshot};
use crate::buckets::quota::Ledger;
use crate::cluster::SlowDatabase;
use crate::command::Resolved;
use crate::config::MetadataConfig;
use crate::engine::servers::DatabaseProbe;
use crate::error::{MetadataError, NotReady, OpenError, Result};
use crate::model::OpId;
use crate::objects::outcomes;
use crate::schema::{self, vacuum};

pub(crate) use self::leader::Access;
pub(super) use self::leader::Leader;
pub(crate) use self::leader::hosts::Hosts;
pub(crate) use self::local::LocalReads;
pub(crate) use self::pool::PooledConnection;
pub(super) use self::pool::loans::SilenceSignal;
pub(crate) use self::replica::Replica;

/// Maximum number of attempts for a command that loses a deadlock, a race or its server.
const MAX_ATTEMPTS: u32 = 10;

/// How long to keep trying to resolve the outcome of a lost COMMIT.
const RESOLVE_DEADLINE: Duration = Duration::from_secs(30);

/// Begins a query of several statements that see the same snapshot.
const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// After a conditional write has failed, the conditions of later writes are checked before their
/// upload for this long. It exceeds the interval at which clients poll a lock file with conditional
/// PUTs.
const EARLY_CONDITION_CHECK_PERIOD: Duration = Duration::from_secs(30);

const VACUUM_THRESHOLDS_RETRY: Duration = Duration::from_secs(600);

const CLOSED: &str = "the metadata is closed";

const NO_LEADER_YET: &str = "this process has not reached PostgreSQL's leader since it started";

/// The engine that runs commands and queries on PostgreSQL.
pub(crate) struct PostgresEngine {
    shared: Arc<Shared>,
    hosts: Arc<Hosts>,
    local: Option<Arc<LocalReads>>,
    tasks: TaskTracker,
    lock_requests: mpsc::Sender<LockRequest>,
    closed: CancellationToken,
    _dropped: DropGuard,
}

struct Shared {
    leader_state: Arc<LeaderState>,
    acknowledged: Arc<Acknowledged>,
    keys: KeyQueues,
    sets: Sets,
    read_sets: ReadSets,
    /// When the condition of a write last failed.
    last_refusal: parking_lot::Mutex<Option<Instant>>,
    ledger: Arc<Ledger>,
    engine_context: EngineContext,
}

/// How one attempt to run a command ended.
#[derive(Clone)]
enum Attempt {
    /// Committed.
    Done,
    /// Rolled back, for this reason.
    Failed(MetadataError),
    /// Rolled back by the database. The command is retried.
    Conflicted(MetadataError),
    /// The connection or the server was lost before COMMIT was sent. The command is retried after a
    /// check for a new leader.
    Disconnected(MetadataError),
    /// Rolled back after a lock timeout. The command is retried until the deadline.
    LockTimedOut(MetadataError),
    /// COMMIT was sent, and its outcome is unknown.
    Unknown,
}

impl PostgresEngine {
    /// Finds the leader, checks its settings, migrates the schema, and waits until a standby has
    /// confirmed the leader's data, where that is required.
    pub(super) async fn open(
        config: &MetadataConfig,
        region: &Region,
        engine_context: EngineContext,
    ) -> Result<Self, OpenError> {
        let hosts = hosts_of(config)?;
        let mut found = hosts.wait_for_leader().await?;
        if checks::pooler::shares_backends(&mut found.connection, &found.options).await? {
            return Err(NoLeader::Pooler.into());
        }
        let sent_at = std::time::Instant::now();
        let settings = ServerSettings::at(&mut found.connection).await?;
        // This machine's clock may be wrong, so sample the database's clock before anything uses
        // the time.
        if let Some(clock) = &engine_context.database_clock {
            clock.note(sent_at, settings.now_ms());
        }
        if let Some(durability_problem) = hosts.durability_problem(&settings, &found.options) {
            return Err(OpenError::Unsafe(durability_problem));
        }
        leader::asynchronous::refuse_new_store(&mut found.connection, hosts.failover()).await?;
        schema::migrate_postgres(&mut found.connection).await?;
        // The leader watch also does this, but on a large database it takes longer than startup
        // waits for the watch.
        imported::adopt(&mut found.connection).await?;
        let has_thresholds = vacuum::set_thresholds(&mut found.connection).await;
        let (lock_requests, lock_receiver) = mpsc::channel(1);
        let mut engine = Self::new(config, Arc::clone(&hosts), lock_requests, engine_context);
        let (shared, closed) = (&engine.shared, &engine.closed);
        let watch = Watch {
            hosts: Arc::clone(&hosts),
            leader_state: Arc::clone(&shared.leader_state),
            engine_context: shared.engine_context.clone(),
            acknowledged: Arc::clone(&shared.acknowledged),
            lock_requests: lock_receiver,
            closed: closed.clone(),
            claim: None,
        };
        tokio::spawn(watch.run(found));
        if !matches!(has_thresholds, Ok(true)) {
            let set_thresholds_task = set_thresholds_later(Arc::clone(&hosts));
            tokio::spawn(
                closed
                    .clone()
                    .run_until_cancelled_owned(set_thresholds_task),
            );
        }
        if !hosts.voters().is_empty() {
            let watching = leader::isolation::watch(hosts, Arc::clone(&shared.leader_state));
            tokio::spawn(closed.clone().run_until_cancelled_owned(watching));
        }
        engine.first_connection().await?;
        if config.local_reads {
            engine.start_local_reads(region, None);
        }
        Ok(engine)
    }

    /// See [`crate::Metadata::open_without_leader`].
    pub(crate) fn open_without_leader(
        config: &MetadataConfig,
        engine_context: EngineContext,
        saved: LogPosition,
    ) -> Result<Self, OpenError> {
        let region = engine_context.region.clone();
        let mut engine = Self::new(
            config,
            hosts_of(config)?,
            mpsc::channel(1).0,
            engine_context,
        );
        engine.shared.leader_state.refuse_all(NO_LEADER_YET);
        engine.start_local_reads(&region, Some(saved));
        Ok(engine)
    }

    fn new(
        config: &MetadataConfig,
        hosts: Arc<Hosts>,
        lock_requests: mpsc::Sender<LockRequest>,
        engine_context: EngineContext,
    ) -> Self {
        let leader_state = LeaderState::new(hosts.failover(), config.postgres_connections.max(1));
        let closed = CancellationToken::new();
        Self {
            hosts,
            local: None,
            shared: Arc::new(Shared {
                leader_state: Arc::new(leader_state),
                acknowledged: Arc::default(),
                keys: KeyQueues::default(),
                sets: Sets::default(),
                read_sets: ReadSets::default(),
                last_refusal: parking_lot::Mutex::default(),
                ledger: Arc::default(),
                engine_context,
            }),
            tasks: TaskTracker::new(),
            lock_requests,
            _dropped: closed.clone().drop_guard(),
            closed,
        }
    }

    fn start_local_reads(&mut self, region: &Region, saved: Option<LogPosition>) {
        let nearby = self.hosts.in_region(region);
        if !nearby.is_empty() {
            let (shared, closed) = (Arc::clone(&self.shared), self.closed.clone());
            self.local = Some(LocalReads::start(shared, nearby, saved, closed));
        }
    }

    /// See [`crate::Metadata::leader_region`].
    pub(crate) fn leader_region(&self) -> Option<Region> {
        self.shared.leader_state.leader_region()
    }

    /// See [`crate::Metadata::should_skip_early_condition_check`].
    pub(crate) fn should_skip_early_condition_check(&self) -> bool {
        let refusal = *self.shared.last_refusal.lock();
        self.shared.buffers_writes()
            && refusal.is_none_or(|at| at.elapsed() > EARLY_CONDITION_CHECK_PERIOD)
            && self.shared.sets.has_slot_for_clients()
    }

    /// See [`crate::Metadata::note_refused_condition`].
    pub(crate) fn note_refused_condition(&self) {
        *self.shared.last_refusal.lock() = Some(Instant::now());
    }

    /// See [`crate::Metadata::database_warnings`].
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.shared.leader_state.warnings()
    }

    /// Whether the leader is a promoted asynchronous standby, which may lack acknowledged writes.
    /// The flag is set before any request uses that leader. See
    /// [`crate::recovery::restore_points::Hold::Promoted`].
    pub(crate) fn found_promoted(&self) -> &AtomicBool {
        &self.shared.leader_state.found_promoted
    }

    /// See [`crate::Metadata::admits_read`].
    pub(crate) fn admits(&self, access: Access) -> bool {
        let in_sets = match access {
            Access::Reads => self.shared.read_sets.waiting_members(),
            Access::Writes => 0,
        };
        self.shared.leader_state.admits(access, in_sets)
    }

    /// See [`crate::Metadata::slow_database`].
    pub(crate) fn slow_database(&self) -> Option<SlowDatabase> {
        self.shared.leader_state.slow_database()
    }

    /// See [`crate::Metadata::probe_database`].
    pub(crate) async fn probe(&self, limit: Duration) -> DatabaseProbe {
        self.hosts.probe(limit).await
    }

    pub(super) fn has_servers(&self) -> bool {
        self.hosts.has_servers()
    }

    /// Returns `None` if this process reads only from the leader.
    pub(crate) fn local_reads(&self) -> Option<&LocalReads> {
        self.local.as_deref()
    }

    /// Waits for the first connection, which is available once a standby has confirmed the leader's
    /// data.
    async fn first_connection(&self) -> Result<(), OpenError> {
        let connected = self.shared.connection(&Requester::Process).await;
        connected.map(drop).map_err(|error| {
            OpenError::LeaderOffline(format!(
                "{error}; after a restart or failover, requests wait until a synchronous standby \
                 has caught up"
            ))
        })
    }

    /// Runs a command in a task of its own.
    pub(super) fn submit(&self, job: Box<Job>) -> Result<()> {
        if self.tasks.is_closed() {
            return Err(MetadataError::Unavailable(CLOSED.to_owned()));
        }
        let refusal = self.shared.leader_state.refusal(Access::Writes);
        refusal.map_err(MetadataError::Unavailable)?;
        self.tasks.spawn(Arc::clone(&self.shared).run(job));
        Ok(())
    }

    /// See [`super::Engine::now_ms`].
    pub(super) fn now_ms(&self) -> u64 {
        self.shared.engine_context.clock.now_ms()
    }

    /// See [`super::Engine::serve`].
    pub(super) async fn serve(&self, sharing: Sharing) -> Result<SoleServer, OpenError> {
        let began = Instant::now();
        let mut has_logged = false;
        loop {
            let (response, response_receiver) = oneshot::channel();
            let request = LockRequest { sharing, response };
            let is_sent = self.lock_requests.send(request).await.is_ok();
            let error = match timeout(DEADLINE, response_receiver).await {
                Ok(Ok(Ok(server))) => return Ok(server),
                Ok(Ok(Err(error @ (OpenError::InUse(_) | OpenError::InUseByCluster(_))))) => error,
                Ok(Ok(Err(error))) => return Err(error),
                Ok(Err(_)) if is_sent => {
                    OpenError::NoLeader("the database connection was lost".to_owned())
                }
                Ok(Err(_)) => return Err(OpenError::NoLeader(CLOSED.to_owned())),
                Err(_) => return Err(OpenError::NoLeader(deadline_error().to_string())),
            };
            if began.elapsed() > sole_server::EXIT_TIMEOUT {
                return Err(error);
            }
            if !std::mem::replace(&mut has_logged, true) {
                tracing::warn!(
                    "waiting for other processes to release the metadata database: {error}"
                );
            }
            sleep(sole_server::POLL_INTERVAL).await;
        }
    }

    /// See [`super::Engine::reader`].
    pub(super) async fn reader(&self, extent: Extent, requester: &Requester) -> Result<Reader> {
        if matches!(extent, Extent::Key) && !matches!(requester, Requester::Process) {
            return self.shared.lookup(requester).await;
        }
        let (leader, connection) = self.shared.connection(requester).await?;
        Ok(self.lend(leader, connection))
    }

    /// See [`super::Engine::snapshot`].
    pub(super) async fn snapshot(&self, requester: &Requester) -> Result<Reader> {
        let (leader, connection) = self.shared.snapshot(requester).await?;
        Ok(self.lend(leader, connection))
    }

    fn lend(&self, leader: Arc<Leader>, connection: PooledConnection) -> Reader {
        Reader {
            engine_context: self.shared.engine_context.clone(),
            bounds: QueryLimits::Leader(leader, connection.silent()),
            borrowed_connection: Box::new(connection),
        }
    }

    /// See [`super::Engine::image_snapshot`].
    pub(super) async fn image_snapshot(&self) -> Result<Snapshot> {
        let (_, connection) = self.shared.snapshot(&Requester::Process).await?;
        Ok(Snapshot::Postgres(connection))
    }

    /// See [`super::Engine::should_retry`].
    pub(super) async fn should_retry(
        &self,
        error: &MetadataError,
        tries: &mut RetryBudget,
    ) -> bool {
        let leader_state = &self.shared.leader_state;
        let is_unavailable = matches!(error, MetadataError::Unavailable(_));
        let leader_may_return =
            leader_state.waits_for_leader() && leader_state.refusal(Access::Reads).is_ok();
        if !is_unavailable || !leader_may_return || tries.is_exhausted_after_attempt() {
            return false;
        }
        leader_state.recheck(tries.deadline).await;
        true
    }

    /// See [`super::Engine::healthy`].
    pub(super) fn healthy(&self) -> Result<(), NotReady> {
        self.refusal(Access::Reads)?;
        self.shared.leader_state.pool_health()
    }

    pub(super) fn has_leader(&self) -> bool {
        self.shared.leader_state.is_ready()
    }

    /// See [`super::Engine::writable`].
    pub(super) fn writable(&self) -> Result<(), NotReady> {
        self.refusal(Access::Writes)
    }

    pub(crate) fn can_commit(&self) -> Result<(), NotReady> {
        self.writable()?;
        self.shared.leader_state.can_commit()
    }

    fn refusal(&self, access: Access) -> Result<(), NotReady> {
        if self.closed.is_cancelled() {
            return Err(NotReady::Closed);
        }
        let refusal = self.shared.leader_state.refusal(access);
        refusal.map_err(NotReady::Refused)
    }

    /// See [`super::Engine::close`].
    pub(super) async fn close(&self) {
        self.tasks.close();
        self.tasks.wait().await;
        self.closed.cancel();
        self.shared.leader_state.close().await;
    }
}

/// The remaining attempts and the deadline for retrying a query that lost its server.
pub(crate) struct RetryBudget {
    deadline: Instant,
    left: u32,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self {
            deadline: Instant::now() + DEADLINE,
            left: MAX_ATTEMPTS,
        }
    }
}

impl RetryBudget {
    fn is_exhausted_after_attempt(&mut self) -> bool {
        self.left = self.left.saturating_sub(1);
        self.left == 0 || Instant::now() >= self.deadline
    }
}

impl Shared {
    /// Returns a connection to the current leader, for queries.
    async fn connection(&self, requester: &Requester) -> Result<(Arc<Leader>, PooledConnection)> {
        let mut tries = RetryBudget::default();
        loop {
            let leader = self
                .leader_state
                .leader(Access::Reads, tries.deadline)
                .await?;
            match self
                .acquire(&leader, Access::Reads, requester, tries.deadline)
                .await
            {
                Ok(connection) => return Ok((leader, connection)),
                Err(error)
                    if !self.leader_state.waits_for_leader()
                        || tries.is_exhausted_after_attempt() =>
                {
                    return Err(error);
                }
                Err(_) => self.leader_state.recheck(tries.deadline).await,
            }
        }
    }

    async fn acquire(
        &self,
        leader: &Leader,
        access: Access,
        requester: &Requester,
        deadline: Instant,
    ) -> Result<PooledConnection> {
        let connection = self
            .leader_state
            .connection(leader, access, requester, deadline)
            .await?;
        // A test hook may pause a transaction between its statements, which must not count as an
        // unresponsive server.
        if self.engine_context.hook.is_some() {
            connection.allow_pauses();
        }
        Ok(connection)
    }

    async fn snapshot(&self, requester: &Requester) -> Result<(Arc<Leader>, PooledConnection)> {
        let mut tries = RetryBudget::default();
        loop {
            let (leader, mut connection) = self.connection(requester).await?;
            let silent = connection.silent();
            let begun = leader
                .run_unless_silent(&silent, tries.deadline, connection.begin_snapshot())
                .await;
            let error: MetadataError = match begun {
                Ok(Ok(())) => return Ok((leader, connection)),
                Ok(Err(error)) => error.into(),
                Err(abort_cause) => abort_cause.into(),
            };
            drop(connection);
            if tries.is_exhausted_after_attempt() {
                return Err(error);
            }
            self.leader_state.recheck(tries.deadline).await;
        }
    }

    /// Runs a command from start to end. It waits for its turn behind other commands for the same
    /// keys, makes the first attempt in a set if it can, retries alone, and reports the outcome.
    async fn run(self: Arc<Self>, mut job: Box<Job>) {
        let deadline = Instant::now() + DEADLINE;
        let turns = timeout_at(deadline, self.keys.wait_for(job.queued_keys()));
        let turns = async { turns.await.unwrap_or_else(|_| Err(deadline_error())) };
        let turns = match job.requester.while_connected(turns).await {
            Ok(turns) => turns,
            Err(error) => return job.failed(error),
        };
        job.exclude_queue_time(turns.iter().map(|it| it.unstalled_wait).sum());
        let Some((mut job, first)) = self.attempt_in_set(job, deadline).await else {
            return;
        };
        let result = self.finish(&mut *job, first, deadline).await;
        drop(turns);
        match result {
            Some(Ok(())) => {
                if let Some(op) = job.op() {
                    self.acknowledged.add(op);
                }
                job.committed();
            }
            Some(Err(error)) => job.failed(error),
            None => job.unknown(),
        }
    }

    /// Retries a command until its outcome is final. Returns `None` if the outcome stays unknown.
    /// `first` is the result of an attempt that was already made, if any.
    async fn finish(
        &self,
        job: &mut Job,
        mut first: Option<Attempt>,
        deadline: Instant,
    ) -> Option<Result<()>> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let may_retry = attempts < MAX_ATTEMPTS && Instant::now() < deadline;
            let attempt = match first.take() {
                Some(attempt) => attempt,
                None => self.attempt(job, deadline).await,
            };
            match attempt {
                Attempt::Done => return Some(Ok(())),
                Attempt::Failed(error) => return Some(Err(error)),
                // The jitter keeps the conflicting transactions from colliding again.
                Attempt::Conflicted(_) if may_retry => sleep(jitter(attempts)).await,
                Attempt::Disconnected(_) if may_retry => self.leader_state.recheck(deadline).await,
                Attempt::LockTimedOut(_) if Instant::now() < deadline => attempts -= 1,
                Attempt::LockTimedOut(error)
                | Attempt::Disconnected(error @ MetadataError::Unavailable(_)) => {
                    return Some(Err(error));
                }
                Attempt::Conflicted(error) | Attempt::Disconnected(error) => {
                    return Some(Err(MetadataError::Unavailable(error.to_string())));
                }
                Attempt::Unknown => {
                    return self
                        .resolve_commit(job.op()?, job.requester.detached())
                        .await;
                }
            }
        }
    }

    async fn attempt(&self, job: &mut Job, deadline: Instant) -> Attempt {
        match self.connect(&job.requester, deadline).await {
            Ok(loan) => self.transact(loan, Work::One(job), deadline).await,
            Err(attempt) => attempt,
        }
    }

    /// Returns a connection to the current leader, for commands.
    async fn connect(
        &self,
        requester: &Requester,
        deadline: Instant,
    ) -> Result<(Arc<Leader>, PooledConnection), Attempt> {
        let leader = requester.while_connected(self.leader_state.leader(Access::Writes, deadline));
        let leader = leader.await.map_err(Attempt::Failed)?;
        let acquired = self.acquire(&leader, Access::Writes, requester, deadline);
        match requester.while_connected(acquired).await {
            Ok(connection) => Ok((leader, connection)),
            Err(error @ MetadataError::Abandoned) => Err(Attempt::Failed(error)),
            Err(error) => Err(Attempt::Disconnected(error)),
        }
    }

    /// Resolves the outcome of a commit over another connection.
    async fn resolve_commit(&self, op: OpId, requester: Requester) -> Option<Result<()>> {
        tracing::warn!(?op, "the outcome of a COMMIT is unknown: resolving it");
        let deadline = Instant::now() + RESOLVE_DEADLINE;
        while Instant::now() < deadline && !self.leader_state.is_cut_off() {
            let (mut resolving, mut response) = Job::new(outcomes::Resolve { op });
            resolving.requester = requester.clone();
            if matches!(self.attempt(&mut resolving, deadline).await, Attempt::Done) {
                resolving.committed();
            }
            match response.try_recv() {
                Ok(Ok(Resolved::Committed)) => return Some(Ok(())),
                Ok(Ok(Resolved::Never)) if mutant::active(Mutant::UnknownIsDone) => {
                    return Some(Ok(()));
                }
                Ok(Ok(Resolved::Never)) => {
                    return Some(Err(MetadataError::Unavailable(
                        "the commit failed".to_owned(),
                    )));
                }
                // Retrying is safe. If this attempt did commit, the next one finds its `aborted`
                // row.
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
        None
    }
}

/// Retries setting the vacuum thresholds of tables that were being vacuumed at startup.
async fn set_thresholds_later(hosts: Arc<Hosts>) {
    loop {
        sleep(VACUUM_THRESHOLDS_RETRY).await;
        if let Ok(mut connection) = hosts.connect().await {
            match vacuum::set_thresholds(&mut connection).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%error, "can't set the thresholds of PostgreSQL's vacuum")
                }
            }
        }
    }
}

fn hosts_of(config: &MetadataConfig) -> Result<Arc<Hosts>, OpenError> {
    let hosts = Hosts::parse(&config.url)?.with_settings();
    let hosts = hosts.with_failover(config.failover)?;
    Ok(Arc::new(hosts.with_servers(&config.servers)?))
}

fn sql_state(error: &sqlx::Error) -> Option<String> {
    Some(error.as_database_error()?.code()?.into_owned())
}

fn deadline_error() -> MetadataError {
    MetadataError::Unavailable(format!("no response within {} s", DEADLINE.as_secs()))
}

/// Returns a random delay of up to 5 ms per attempt.
fn jitter(attempts: u32) -> Duration {
    let random_byte = u32::from(Uuid::new_v4().as_bytes()[0]);
    Duration::from_micros(u64::from(random_byte * attempts * 20))
}
