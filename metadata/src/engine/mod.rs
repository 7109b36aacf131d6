//! The two database engines, SQLite and PostgreSQL, which run the same commands and queries.
//!
//! A command is submitted as a whole and runs in a task that the engine owns, so a cancelled caller
//! never interrupts a commit. A query borrows a [`Reader`].
//!
//! Futures that hold a database connection are boxed where they are created. A future is compiled
//! by each crate that awaits it, so without boxing, half of a release build is spent recompiling
//! sqlx.

pub(crate) mod apply;
pub(crate) mod commits;
pub(crate) mod database_clock;
pub(crate) mod hook;
pub(crate) mod job;
pub(crate) mod postgres;
pub(crate) mod requester;
pub(crate) mod servers;
pub(crate) mod sole_server;
pub(crate) mod sqlite;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, pending, select};
use holdfast_types::caller::Caller;
use holdfast_types::{Clock, DriveId, Region};
use sqlx::{Sqlite, Transaction};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::database_clock::DatabaseClock;
use self::job::Job;
use self::postgres::{
    Leader, PooledConnection, PostgresEngine, Replica, RetryBudget, SilenceSignal,
};
use self::requester::Requester;
use self::sole_server::{Sharing, SoleServer};
use self::sqlite::SqliteEngine;
use self::sqlite::reserve::Reserve;
use self::sqlite::settings_cache::SettingsCache;
use crate::buckets::lifecycle::rule_cache::RuleCache;
use crate::cluster::clock_guard::{ClockGuard, Moment};
use crate::config::MetadataConfig;
use crate::engine::hook::StatementHook;
use crate::error::{MetadataError, NotReady, OpenError, Result};
use crate::identity::context::cache::Assumption;
use crate::placement::drive_numbers::DriveNumbers;
use crate::recovery::journal::{JournalConfig, JournalStatus};
use crate::repair::samples::SampleRule;
use crate::sql::embedded::Embedded;
use crate::sql::{Connection, Dialect, Purpose, Tx};

/// How long a command or query may take before it fails with 503. This is shorter than clients'
/// timeouts, and longer than any lock is normally held.
const DEADLINE: Duration = Duration::from_secs(30);

/// The context that both engines need to create a [`Tx`].
#[derive(Clone)]
pub(crate) struct EngineContext {
    pub(crate) clock: Arc<dyn Clock>,
    /// The same clock as `clock`, if the time comes from the database server.
    pub(crate) database_clock: Option<Arc<DatabaseClock>>,
    pub(crate) guard: Arc<ClockGuard>,
    pub(crate) drives: Arc<DriveNumbers>,
    pub(crate) hook: Option<Arc<dyn StatementHook>>,
    pub(crate) garbage_grace_ms: u64,
    pub(crate) rules: Arc<RuleCache>,
    pub(crate) samples: SampleRule,
    pub(crate) in_regions: bool,
    pub(crate) region: Region,
}

impl EngineContext {
    /// Creates a transaction on `connection`, with the current time.
    fn tx<'c>(&self, connection: Connection<'c>) -> Tx<'c> {
        let Moment { now_ms, trusted_ms } = self.guard.moment();
        Tx::new(
            connection,
            self.hook.clone(),
            Arc::clone(&self.drives),
            now_ms,
            self.garbage_grace_ms,
            Arc::clone(&self.rules),
            self.region.clone(),
        )
        .with_sample_rule(self.samples)
        .in_regions(self.in_regions)
        .with_manual_clock(self.clock.is_set())
        .with_trusted_ms(trusted_ms)
    }
}

/// How much data a query reads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Extent {
    /// A `Lookup` whose statements each find a few rows by a key. On PostgreSQL, such statements of
    /// concurrent clients are merged into one.
    Key,
    /// A few rows or one page, found by an index. SQLite runs it on the caller's thread.
    Lookup,
    /// Any amount, up to whole tables.
    Any,
}

/// The database engine in use.
pub(crate) enum Engine {
    /// The embedded database.
    Sqlite(SqliteEngine),
    /// A PostgreSQL server or cluster.
    Postgres(PostgresEngine),
}

impl Engine {
    /// Opens the database of `config`, migrates its schema and checks its settings.
    pub(crate) async fn open(
        config: &MetadataConfig,
        region: &Region,
        engine_context: EngineContext,
    ) -> Result<Self, OpenError> {
        if let Some(path) = config.url.strip_prefix("sqlite:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            if !path.is_empty() && !path.starts_with(':') && !path.contains('?') {
                let reserve = Reserve::beside(path.as_ref(), config.reserve_bytes);
                let engine = SqliteEngine::open(path.as_ref(), reserve, engine_context).await?;
                return Ok(Self::Sqlite(engine));
            }
        } else if is_postgres(&config.url) {
            return Ok(Self::Postgres(
                PostgresEngine::open(config, region, engine_context).await?,
            ));
        }
        Err(OpenError::Address(config.url.clone()))
    }

    /// Runs a command until it is durable or has failed.
    pub(crate) async fn run<T>(
        &self,
        (mut job, receiver): (Box<Job>, oneshot::Receiver<Result<T>>),
        requester: &Requester,
    ) -> Result<T> {
        let op = job.op();
        let disconnected = matches!(requester, Requester::Clients).then(CancellationToken::new);
        let _waiting = disconnected.clone().map(CancellationToken::drop_guard);
        job.requester = disconnected.map_or_else(
            || requester.clone(),
            |disconnected| requester.for_request(disconnected, Caller::UNNAMED),
        );
        match self {
            Self::Sqlite(engine) => engine.submit(job)?,
            Self::Postgres(engine) => engine.submit(job)?,
        }
        commits::outcome(receiver, op).await
    }

    /// Returns a reader for a single statement, which sees its own snapshot.
    pub(crate) async fn reader(&self, extent: Extent, requester: &Requester) -> Result<Reader> {
        match self {
            Self::Sqlite(engine) => engine.reader(extent).await,
            Self::Postgres(engine) => Box::pin(engine.reader(extent, requester)).await,
        }
    }

    /// Returns a reader whose statements all see the same snapshot.
    pub(crate) fn snapshot<'a>(
        &'a self,
        extent: Extent,
        requester: &'a Requester,
    ) -> BoxFuture<'a, Result<Reader>> {
        Box::pin(async move {
            match self {
                Self::Sqlite(engine) => engine.snapshot(extent).await,
                Self::Postgres(engine) => engine.snapshot(requester).await,
            }
        })
    }

    /// Returns whether a failed query should be retried, because another PostgreSQL server may be
    /// the leader by now. Waits until that is known.
    pub(crate) fn should_retry<'a>(
        &'a self,
        error: &'a MetadataError,
        tries: &'a mut RetryBudget,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match self {
                Self::Sqlite(_) => false,
                Self::Postgres(engine) => engine.should_retry(error, tries).await,
            }
        })
    }

    /// Returns the PostgreSQL engine, if the configuration gives the regions of its servers.
    pub(crate) fn with_servers(&self) -> Option<&PostgresEngine> {
        match self {
            Self::Postgres(engine) if engine.has_servers() => Some(engine),
            _ => None,
        }
    }

    /// Returns the settings cache, which only the embedded database has.
    pub(crate) fn settings_cache(&self) -> Option<&SettingsCache> {
        match self {
            Self::Sqlite(engine) => Some(engine.settings_cache()),
            Self::Postgres(_) => None,
        }
    }

    /// Returns the engine's SQL dialect.
    pub(crate) const fn dialect(&self) -> Dialect {
        match self {
            Self::Sqlite(_) => Dialect::Sqlite,
            Self::Postgres(_) => Dialect::Postgres,
        }
    }

    /// Returns whether the database is embedded in this process.
    pub(crate) const fn is_embedded(&self) -> bool {
        matches!(self, Self::Sqlite(_))
    }

    /// Locks out the processes with which this one cannot share the database. The embedded database
    /// needs no such lock, because its folder is locked.
    pub(crate) async fn serve(&self, sharing: Sharing) -> Result<Option<SoleServer>, OpenError> {
        match self {
            Self::Sqlite(_) => Ok(None),
            Self::Postgres(engine) => engine.serve(sharing).await.map(Some),
        }
    }

    /// Returns the current time.
    pub(crate) fn now_ms(&self) -> u64 {
        match self {
            Self::Sqlite(engine) => engine.now_ms(),
            Self::Postgres(engine) => engine.now_ms(),
        }
    }

    /// Returns a snapshot of the whole database, from which an image (a complete copy of the
    /// metadata) can be written.
    pub(crate) async fn image_snapshot(&self) -> Result<Snapshot> {
        match self {
            Self::Sqlite(engine) => engine.image_snapshot().await,
            Self::Postgres(engine) => engine.image_snapshot().await,
        }
    }

    /// Starts the journal, the continuous backup of the metadata on the drives. This is supported
    /// only for the embedded database.
    pub(crate) async fn start_journal(&self, config: JournalConfig) -> Result<(), String> {
        match self {
            Self::Sqlite(engine) => engine.start_journal(config).await,
            Self::Postgres(_) => Err("PostgreSQL has its own standbys".to_owned()),
        }
    }

    /// Returns the journal's status, if there is a journal.
    pub(crate) fn journal_status(&self) -> Option<JournalStatus> {
        match self {
            Self::Sqlite(engine) => engine.journal_status(),
            Self::Postgres(_) => None,
        }
    }

    /// See [`crate::Metadata::report_journal_damage`].
    pub(crate) fn report_journal_damage(&self, drive: DriveId, damage: String) {
        if let Self::Sqlite(engine) = self {
            engine.report_journal_damage(drive, damage);
        }
    }

    /// Returns `Err` with the reason while the database cannot serve any request.
    pub(crate) fn healthy(&self) -> Result<(), NotReady> {
        match self {
            Self::Sqlite(engine) => engine.healthy(),
            Self::Postgres(engine) => engine.healthy(),
        }
    }

    pub(crate) fn has_leader(&self) -> bool {
        match self {
            Self::Sqlite(_) => true,
            Self::Postgres(engine) => engine.has_leader(),
        }
    }

    /// Returns `Err` with the reason while the database refuses writes, whether or not reads work.
    pub(crate) fn writable(&self) -> Result<(), NotReady> {
        match self {
            Self::Sqlite(engine) => engine.writable(),
            Self::Postgres(engine) => engine.writable(),
        }
    }

    /// Waits for running commands and closes the database.
    pub(crate) async fn close(&self) {
        match self {
            Self::Sqlite(engine) => engine.close().await,
            Self::Postgres(engine) => engine.close().await,
        }
    }
}

/// Returns whether `url` is a PostgreSQL URL.
pub(crate) fn is_postgres(url: &str) -> bool {
    url.starts_with("postgres://") || url.starts_with("postgresql://")
}

/// A read-only transaction that sees one consistent state.
pub(crate) enum Snapshot {
    /// A snapshot of the embedded database.
    Sqlite(Transaction<'static, Sqlite>),
    /// A snapshot of the cluster's database.
    Postgres(PooledConnection),
}

/// A connection that a query borrows. It is returned when dropped.
pub(crate) struct Reader {
    engine_context: EngineContext,
    borrowed_connection: Box<dyn BorrowedConnection>,
    /// The timeout of the reader's queries, and the server that must stay usable for them.
    bounds: QueryLimits,
}

/// The limits of a query: its timeout, and the server that must stay usable while it runs.
#[derive(Clone)]
pub(crate) enum QueryLimits {
    None,
    Leader(Arc<Leader>, Arc<SilenceSignal>),
    Replica(Arc<Replica>),
}

impl QueryLimits {
    /// Awaits a query within these limits. A server whose machine has died sends nothing, not even
    /// a connection reset.
    pub(crate) async fn keep<T>(
        &self,
        query: std::pin::Pin<&mut (dyn Future<Output = Result<T>> + Send)>,
    ) -> Result<T> {
        match select(query, pin!(self.expire())).await {
            Either::Left((result, _)) => result,
            Either::Right((Err(error), _)) => Err(error),
        }
    }

    /// Fails when a query must be abandoned. It is not generic, so that its timers are compiled
    /// once.
    async fn expire(&self) -> Result<!> {
        match self {
            Self::None => pending().await,
            Self::Replica(replica) => replica.during(pending()).await,
            // The server itself cancels a statement after one `DEADLINE`.
            Self::Leader(leader, silent) => {
                let deadline = Instant::now() + 2 * DEADLINE;
                let expired = leader.run_unless_silent(silent, deadline, pending()).await;
                expired.map_err(Into::into)
            }
        }
    }
}

/// A pooled connection, or a transaction on one. This is a trait so that no other crate compiles
/// the code that returns the connection.
trait BorrowedConnection: Send {
    fn connection(&mut self) -> Connection<'_>;

    /// Returns the connection to its pool after a successful query.
    fn finish(self: Box<Self>) {}
}

impl BorrowedConnection for Embedded {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Sqlite(self)
    }
}

impl BorrowedConnection for PooledConnection {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Postgres(self)
    }

    fn finish(self: Box<Self>) {
        self.return_to_pool();
    }
}

impl Reader {
    /// Returns the `Tx` through which a query sends its statements.
    pub(crate) fn tx(&mut self) -> Tx<'_> {
        self.engine_context
            .tx(self.borrowed_connection.connection())
    }

    /// Like `tx`, for a request that was authorized with cached rights and settings. The query
    /// fails if they turn out to be outdated.
    pub(crate) fn tx_assuming(&mut self, assumption: Option<&Arc<Assumption>>) -> Tx<'_> {
        let mut tx = self.tx();
        tx.assume(assumption, Purpose::Query);
        tx
    }

    /// Ends the query. If it has received all its responses, the connection returns to its pool
    /// without the ping that would otherwise test it.
    pub(crate) fn finish(self, error: Option<&MetadataError>) {
        let is_complete = matches!(
            error,
            None | Some(
                MetadataError::NoSuchBucket
                    | MetadataError::NoSuchKey
                    | MetadataError::NoSuchVersion
                    | MetadataError::NoSuchUpload
                    | MetadataError::StaleContext
            )
        );
        if is_complete {
            self.borrowed_connection.finish();
        }
    }

    /// Returns the limits that apply to this reader's queries.
    pub(crate) fn bounds(&self) -> QueryLimits {
        self.bounds.clone()
    }
}
