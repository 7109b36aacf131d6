//! Two databases that run the same commands and queries.
//!
//! A command is handed over whole and runs in a task of the engine's own, so that a caller that
//! goes away never interrupts a commit. A query borrows a [`Reader`].
//!
//! Futures that hold a database's connection are boxed where they are made. A future is compiled by
//! each crate that awaits it, and half of a release build went into compiling sqlx again and again.

pub(crate) mod commits;
pub(crate) mod database_clock;
mod fair_queue;
mod job;
pub(crate) mod journaling;
pub(crate) mod postgres;
mod readers;
pub(crate) mod requester;
pub(crate) mod reserve;
mod resume;
pub(crate) mod room;
pub(crate) mod settings_cache;
pub(crate) mod sole_server;
mod sqlite;
mod writer;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, pending, select};
use holdfast_types::caller::Caller;
use holdfast_types::{Clock, DriveId, Region};
use sqlx::{Sqlite, Transaction};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::database_clock::DatabaseClock;
use self::job::{Job, Pending};
use self::postgres::{Leader, Pooled, PostgresEngine, Replica, Silence, Tries};
use self::requester::Requester;
use self::reserve::Reserve;
use self::settings_cache::SettingsCache;
use self::sole_server::{Sharing, SoleServer};
use self::sqlite::SqliteEngine;
use crate::clock_guard::{ClockGuard, Moment};
use crate::commands::Apply;
use crate::commands::leases::LeaseTerm;
use crate::config::MetadataConfig;
use crate::context_cache::Assumption;
use crate::drive_numbers::DriveNumbers;
use crate::error::{MetadataError, OpenError, Result};
use crate::hook::StatementHook;
use crate::journal::{JournalConfig, JournalStatus};
use crate::pin::Pin;
use crate::rule_cache::RuleCache;
use crate::samples::SampleRule;
use crate::sql::embedded::Embedded;
use crate::sql::{Connection, Dialect, Purpose, Tx};

/// How long a command or query may take before it is answered 503. Below the time that clients
/// wait, above any lock that is held in good order.
const DEADLINE: Duration = Duration::from_secs(30);

/// What both engines need to make a [`Tx`].
#[derive(Clone)]
pub(crate) struct Surroundings {
    pub(crate) clock: Arc<dyn Clock>,
    /// The same clock, if it is the database's.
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

impl Surroundings {
    /// A transaction over `connection`, at the time that it is now.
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
        .sampling(self.samples)
        .in_regions(self.in_regions)
        .by_clock(self.clock.is_set())
        .trusting(trusted_ms)
    }
}

/// How much a query reads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Extent {
    /// A `Lookup` whose statements each find a few rows by a key. On PostgreSQL, concurrent clients share them.
    Key,
    /// A few rows or one page, found by an index. SQLite runs it on the caller's thread.
    Lookup,
    /// Perhaps whole tables.
    Any,
}

/// One of the two.
pub(crate) enum Engine {
    /// Embedded.
    Sqlite(SqliteEngine),
    /// A server or a cluster.
    Postgres(PostgresEngine),
}

impl Engine {
    /// Opens the database of `config`, makes its schema new and checks its settings.
    pub(crate) async fn open(
        config: &MetadataConfig,
        region: &Region,
        surroundings: Surroundings,
    ) -> Result<Self, OpenError> {
        if let Some(path) = config.url.strip_prefix("sqlite:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            if !path.is_empty() && !path.starts_with(':') && !path.contains('?') {
                let reserve = Reserve::beside(path.as_ref(), config.reserve_bytes);
                let engine = SqliteEngine::open(path.as_ref(), reserve, surroundings).await?;
                return Ok(Self::Sqlite(engine));
            }
        } else if is_postgres(&config.url) {
            return Ok(Self::Postgres(
                PostgresEngine::open(config, region, surroundings).await?,
            ));
        }
        Err(OpenError::Address(config.url.clone()))
    }

    /// Runs a command to its durable end; with a `term`, only while that lasts.
    pub(crate) async fn run<C: Apply>(
        &self,
        command: C,
        requester: &Requester,
        pin: Pin,
        assumption: Option<Arc<Assumption>>,
        term: Option<LeaseTerm>,
    ) -> Result<C::Outcome> {
        let op = command.op();
        let (job, answer) = Pending::new(command, term);
        let left = matches!(requester, Requester::Clients).then(CancellationToken::new);
        let _waiting = left.clone().map(CancellationToken::drop_guard);
        let job = job.requested_by(left.map_or_else(
            || requester.clone(),
            |left| requester.for_request(left, Caller::UNNAMED),
        ));
        self.submit(Box::new(job.pinned(pin).assuming(assumption)))?;
        commits::outcome(answer, op).await
    }

    fn submit(&self, job: Box<dyn Job>) -> Result<()> {
        match self {
            Self::Sqlite(engine) => engine.submit(job),
            Self::Postgres(engine) => engine.submit(job),
        }
    }

    /// A reader for a single statement, which is a snapshot of its own.
    pub(crate) fn reader<'a>(
        &'a self,
        extent: Extent,
        requester: &'a Requester,
    ) -> BoxFuture<'a, Result<Reader>> {
        Box::pin(async move {
            match self {
                Self::Sqlite(engine) => engine.reader(extent).await,
                Self::Postgres(engine) => Box::pin(engine.reader(extent, requester)).await,
            }
        })
    }

    /// A reader whose statements all see one state.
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

    /// Whether a query that failed is to be sent again: another PostgreSQL server may lead by now. Waits
    /// until that is known.
    pub(crate) fn asks_again<'a>(
        &'a self,
        error: &'a MetadataError,
        tries: &'a mut Tries,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match self {
                Self::Sqlite(_) => false,
                Self::Postgres(engine) => engine.asks_again(error, tries).await,
            }
        })
    }

    /// PostgreSQL, if the configuration says where its servers are.
    pub(crate) fn with_servers(&self) -> Option<&PostgresEngine> {
        match self {
            Self::Postgres(engine) if engine.has_servers() => Some(engine),
            _ => None,
        }
    }

    /// Only the embedded database has one.
    pub(crate) fn settings_cache(&self) -> Option<&SettingsCache> {
        match self {
            Self::Sqlite(engine) => Some(engine.settings_cache()),
            Self::Postgres(_) => None,
        }
    }

    /// Which database it is.
    pub(crate) const fn dialect(&self) -> Dialect {
        match self {
            Self::Sqlite(_) => Dialect::Sqlite,
            Self::Postgres(_) => Dialect::Postgres,
        }
    }

    /// Whether the database is this process's alone.
    pub(crate) const fn is_embedded(&self) -> bool {
        matches!(self, Self::Sqlite(_))
    }

    /// Keeps those from the database whom this process can't share it with. The embedded one has no
    /// others: its folder is locked.
    pub(crate) async fn serve(&self, sharing: Sharing) -> Result<Option<SoleServer>, OpenError> {
        match self {
            Self::Sqlite(_) => Ok(None),
            Self::Postgres(engine) => engine.serve(sharing).await.map(Some),
        }
    }

    /// What time it is.
    pub(crate) fn now_ms(&self) -> u64 {
        match self {
            Self::Sqlite(engine) => engine.now_ms(),
            Self::Postgres(engine) => engine.now_ms(),
        }
    }

    /// A state of the whole database, to make an image of.
    pub(crate) async fn image_snapshot(&self) -> Result<Snapshot> {
        match self {
            Self::Sqlite(engine) => engine.image_snapshot().await,
            Self::Postgres(engine) => engine.image_snapshot().await,
        }
    }

    /// Keeps a journal from now on; only the embedded database has one.
    pub(crate) async fn keep_journal(&self, config: JournalConfig) -> Result<(), String> {
        match self {
            Self::Sqlite(engine) => engine.keep_journal(config).await,
            Self::Postgres(_) => Err("PostgreSQL has its own standbys".to_owned()),
        }
    }

    /// How the journal is, if there is one.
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

    /// `Err` with the reason while it can't be asked anything.
    pub(crate) fn healthy(&self) -> Result<(), String> {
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

    /// `Err` with the reason while it refuses writes, whatever becomes of reads.
    pub(crate) fn writable(&self) -> Result<(), String> {
        match self {
            Self::Sqlite(engine) => engine.writable(),
            Self::Postgres(engine) => engine.writable(),
        }
    }

    /// Waits for commands under way and closes the database.
    pub(crate) async fn close(&self) {
        match self {
            Self::Sqlite(engine) => engine.close().await,
            Self::Postgres(engine) => engine.close().await,
        }
    }
}

/// Whether an address is one of PostgreSQL.
pub(crate) fn is_postgres(url: &str) -> bool {
    url.starts_with("postgres://") || url.starts_with("postgresql://")
}

/// A transaction that sees one state and changes nothing.
pub(crate) enum Snapshot {
    /// Of the embedded database.
    Sqlite(Transaction<'static, Sqlite>),
    /// Of the cluster's.
    Postgres(Pooled),
}

/// A connection that a query borrows; given back when dropped.
pub(crate) struct Reader {
    surroundings: Surroundings,
    lent: Box<dyn Lent>,
    /// The server that it is a connection to.
    bounds: Bounds,
}

/// How long a query may take at most, and while which server leads.
#[derive(Clone)]
pub(crate) enum Bounds {
    None,
    Leader(Arc<Leader>, Arc<Silence>),
    Replica(Arc<Replica>),
}

impl Bounds {
    /// Awaits a query. A server whose machine has died says nothing more, not even that it is gone.
    pub(crate) async fn keep<T>(
        &self,
        query: std::pin::Pin<&mut (dyn Future<Output = Result<T>> + Send)>,
    ) -> Result<T> {
        match select(query, pin!(self.expire())).await {
            Either::Left((result, _)) => result,
            Either::Right((Err(error), _)) => Err(error),
        }
    }

    /// Fails when a query has to be given up. It is not generic, so that its timers are compiled once.
    async fn expire(&self) -> Result<!> {
        match self {
            Self::None => pending().await,
            Self::Replica(replica) => replica.during(pending()).await,
            // The server itself gives up on a statement after one such time.
            Self::Leader(leader, silent) => {
                let deadline = Instant::now() + 2 * DEADLINE;
                let lapse = leader.during_loan(silent, deadline, pending()).await;
                lapse.map_err(Into::into)
            }
        }
    }
}

/// A connection of a pool, or a transaction on one. A trait, so that no other crate compiles how it is
/// given back.
trait Lent: Send {
    fn connection(&mut self) -> Connection<'_>;

    /// Gives it back after a query that succeeded.
    fn finish(self: Box<Self>) {}
}

impl Lent for Embedded {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Sqlite(self)
    }
}

impl Lent for Pooled {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Postgres(self)
    }

    fn finish(self: Box<Self>) {
        self.give_back();
    }
}

impl Reader {
    /// Lets a query send its statements.
    pub(crate) fn tx(&mut self) -> Tx<'_> {
        self.surroundings.tx(self.lent.connection())
    }

    /// The same for a request whose context may be from the cache.
    pub(crate) fn tx_assuming(&mut self, assumption: Option<&Arc<Assumption>>) -> Tx<'_> {
        let mut tx = self.tx();
        tx.assume(assumption, Purpose::Query);
        tx
    }

    /// Gives the connection back. That saves a ping if the query has received all its responses.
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
            self.lent.finish();
        }
    }

    /// What its queries are to keep to.
    pub(crate) fn bounds(&self) -> Bounds {
        self.bounds.clone()
    }
}
