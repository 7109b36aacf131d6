//! The handle through which all code uses the metadata. It is cheap to clone, and has one async
//! method for each command or query. Most are declared at their SQL, with `#[query]` or
//! `#[command]`.
//!
//! A command runs to completion even if its caller is cancelled, unless it is a client's command.
//! Dropping the future never cancels a commit. `Ok` means committed and durable. A query sees
//! everything that was committed before it began.
//!
//! Every method can fail with `Unavailable`, `Database` or `Corrupt`. Its documentation names only
//! its other errors.

mod cached_contexts;
mod clients;
mod pinning;
pub(crate) mod query;
mod read_modes;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_model::session::LogPosition;
use holdfast_types::{BlobLocation, Clock, Region};
use tokio::sync::oneshot;

use crate::buckets::lifecycle::rule_cache::RuleCache;
use crate::cluster::SlowDatabase;
use crate::cluster::clock_guard::ClockGuard;
use crate::cluster::lease::Fence;
use crate::cluster::lease::commands::LeaseTerm;
use crate::cluster::queues::floors::FloorTracker;
use crate::config::MetadataConfig;
use crate::engine::apply::Apply;
use crate::engine::commits::may_have_committed;
use crate::engine::database_clock::DatabaseClock;
use crate::engine::hook::StatementHook;
use crate::engine::job::Job;
use crate::engine::postgres::{PostgresEngine, Replica};
use crate::engine::requester::Requester;
use crate::engine::servers::DatabaseProbe;
use crate::engine::sqlite::settings_cache::Cached;
use crate::engine::{self, Engine, EngineContext};
use crate::error::{NotReady, OpenError, Result};
use crate::identity::context::cache::{Assumption, ContextCache};
use crate::identity::context::parsed::ParsedPolicies;
use crate::identity::keys::RecentUses;
use crate::identity::secrets::Secrets;
use crate::model::Upload;
use crate::objects::authorized_target::AuthorizedTarget;
use crate::objects::lookup::ReplicationHint;
use crate::objects::write_order::RequestTimer;
use crate::placement::drive_numbers::{DriveNumbers, UnknownNumber};
use crate::placement::placements::PackedBlob;
use crate::recovery::restore_points::Hold;
use crate::sql::Tx;

pub(crate) use self::query::run_query;
pub use self::read_modes::LocalView;
pub use crate::recovery::journal::methods::ImageStream;

/// One entry in a page of uploads.
// Nearly all entries are of the larger kind.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadEntry {
    /// An open upload.
    Upload(Upload),
    /// A prefix that ends with the delimiter, standing for all keys with open uploads that begin
    /// with it.
    CommonPrefix(Vec<u8>),
}

/// A page of open uploads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadPage {
    /// The entries, ordered by key and then by upload id, which follows creation time.
    pub entries: Vec<UploadEntry>,
    /// Whether more entries follow.
    pub truncated: bool,
    /// Number of rows that the database returned.
    pub rows_visited: u64,
}

/// Maximum number of rows that one query returns, whatever limit its caller requests.
pub(crate) const MAX_ROWS: usize = 10_000;

/// The metadata of one store, as one region sees it.
#[derive(Clone)]
pub struct Metadata {
    pub(crate) inner: Arc<Inner>,
    /// The lease under which every command of this handle runs.
    pub(crate) fence: Option<Fence>,
    /// The ids to which the bucket and version names in this handle's commands must resolve.
    pub(crate) pin: AuthorizedTarget,
    /// The cached rights and bucket settings with which this handle's request was authorized. Its
    /// statements check that they are still current.
    pub(crate) assumption: Option<Arc<Assumption>>,
    /// The replica that serves this handle's queries instead of the leader.
    pub(crate) replica: Option<Arc<Replica>>,
    pub(crate) requester: Requester,
    /// The timer of the client request whose writes this handle commits.
    pub(crate) timer: Option<RequestTimer>,
}

pub(crate) struct Inner {
    pub(crate) engine: Engine,
    pub(crate) region: Region,
    pub(crate) drives: Arc<DriveNumbers>,
    pub(crate) rules: Arc<RuleCache>,
    pub(crate) guard: Arc<ClockGuard>,
    pub(crate) parsed_policies: ParsedPolicies,
    pub(crate) key_uses: RecentUses,
    pub(crate) secrets: Arc<Secrets>,
    pub(crate) contexts: Arc<ContextCache>,
    pub(crate) replication_hint: ReplicationHint,
    pub(crate) hold: parking_lot::RwLock<Option<Hold>>,
    pub(crate) floors: parking_lot::Mutex<FloorTracker>,
    /// Held by the background task that reads the rest of a snapshot listing's page, so that only
    /// one such task runs at a time.
    pub(crate) range_store_lock: Arc<tokio::sync::Mutex<()>>,
}

impl std::fmt::Debug for Metadata {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metadata")
            .field("region", &self.inner.region)
            .finish_non_exhaustive()
    }
}

/// Opening, closing, health.
impl Metadata {
    /// Opens the metadata, creating the database or migrating its schema if needed. Placement
    /// queries return the placements of `region`.
    ///
    /// # Errors
    /// See [`OpenError`].
    #[boxed]
    pub async fn open(
        config: &MetadataConfig,
        region: Region,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, OpenError> {
        Self::open_hooked(config, region, clock, None).await
    }

    /// Like [`Metadata::open`], with a hook that sees every statement.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_hooked(
        config: &MetadataConfig,
        region: Region,
        clock: Arc<dyn Clock>,
        hook: Option<Arc<dyn StatementHook>>,
    ) -> BoxFuture<'_, Result<Self, OpenError>> {
        Box::pin(Self::open_unboxed(config, region, clock, hook))
    }

    async fn open_unboxed(
        config: &MetadataConfig,
        region: Region,
        clock: Arc<dyn Clock>,
        hook: Option<Arc<dyn StatementHook>>,
    ) -> Result<Self, OpenError> {
        let engine_context = engine_context(config, region, clock, hook);
        let engine = Engine::open(config, &engine_context.region, engine_context.clone()).await?;
        let metadata = Self::from_engine(engine, engine_context, config);
        metadata.resume_clock().await?;
        // This saves the first requests a query. If it fails, they load the numbers themselves.
        if let Err(error) = metadata.reload_drive_numbers().await {
            tracing::warn!(%error, "can't read the drive numbers yet");
        }
        Ok(metadata)
    }

    /// Opens a handle for a process that starts while PostgreSQL's leader is unreachable. It
    /// refuses every command and query, and never looks for a leader. It only offers reads from the
    /// region's own standby ([`Self::local_view`]), provided that the standby has reached the
    /// `saved` [position](Self::position_to_save).
    ///
    /// # Errors
    /// `Address`, `Servers`, `Unsafe`.
    pub fn open_without_leader(
        config: &MetadataConfig,
        region: Region,
        clock: Arc<dyn Clock>,
        saved: LogPosition,
    ) -> Result<Self, OpenError> {
        let engine_context = engine_context(config, region, clock, None);
        let engine = PostgresEngine::open_without_leader(config, engine_context.clone(), saved)?;
        Ok(Self::from_engine(
            Engine::Postgres(engine),
            engine_context,
            config,
        ))
    }

    fn from_engine(engine: Engine, engine_context: EngineContext, config: &MetadataConfig) -> Self {
        // Opening may have switched the clock to the database's time, so trust its current value.
        engine_context.guard.reset_anchor();
        Self {
            inner: Arc::new(Inner {
                engine,
                region: engine_context.region,
                drives: engine_context.drives,
                rules: engine_context.rules,
                guard: engine_context.guard,
                parsed_policies: ParsedPolicies::default(),
                key_uses: RecentUses::default(),
                secrets: Arc::default(),
                contexts: Arc::new(ContextCache::new(config.postgres_connections)),
                replication_hint: ReplicationHint::default(),
                floors: parking_lot::Mutex::default(),
                hold: parking_lot::RwLock::default(),
                range_store_lock: Arc::default(),
            }),
            fence: None,
            pin: AuthorizedTarget::default(),
            assumption: None,
            replica: None,
            requester: Requester::Process,
            timer: None,
        }
    }

    /// Waits for running commands, checkpoints the log and closes the database, for all clones of
    /// this handle. Later commands fail with `Unavailable`.
    pub fn close(self) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.inner.engine.close().await })
    }

    /// Checks that the metadata can be read now.
    pub fn healthy(&self) -> Result<(), NotReady> {
        self.inner.engine.healthy()
    }

    /// False while queries wait for a PostgreSQL leader, or are refused without one.
    pub fn has_leader(&self) -> bool {
        self.inner.engine.has_leader()
    }

    /// Checks that the metadata accepts writes now. On a full disk it does not, but can still be
    /// read.
    pub fn writable(&self) -> Result<(), NotReady> {
        self.inner.engine.writable()
    }

    /// Like [`Self::writable`], but also fails while a write would wait for a leader or a standby.
    pub fn can_commit(&self) -> Result<(), NotReady> {
        match &self.inner.engine {
            Engine::Sqlite(_) => self.writable(),
            Engine::Postgres(engine) => engine.can_commit(),
        }
    }

    /// Returns PostgreSQL's leader and its median commit time, if most recent commits of this
    /// process were slow.
    pub fn slow_database(&self) -> Option<SlowDatabase> {
        match &self.inner.engine {
            Engine::Sqlite(_) => None,
            Engine::Postgres(engine) => engine.slow_database(),
        }
    }

    /// Settings of PostgreSQL that an operator should correct, although writes continue.
    pub fn database_warnings(&self) -> Vec<String> {
        match &self.inner.engine {
            Engine::Sqlite(_) => Vec::new(),
            Engine::Postgres(engine) => engine.warnings(),
        }
    }

    /// Queries every PostgreSQL server for its role and position. Returns `None` with SQLite. Needs
    /// no leader, opens one connection to each server, and ends within `limit`.
    pub fn probe_database(&self, limit: Duration) -> BoxFuture<'_, Option<DatabaseProbe>> {
        Box::pin(async move {
            match &self.inner.engine {
                Engine::Sqlite(_) => None,
                Engine::Postgres(engine) => Some(engine.probe(limit).await),
            }
        })
    }

    /// Runs a command until it is durable or has failed.
    pub(crate) fn run<C: Apply>(&self, command: C) -> impl Future<Output = Result<C::Outcome>> {
        self.run_job(Job::new(command), C::SHAPES_NEW_BYTES)
    }

    /// Runs a submitted command. This is generic only over the result's type, so that commands with
    /// the same type of result share the compiled code.
    async fn run_job<T>(
        &self,
        (mut job, receiver): (Box<Job>, oneshot::Receiver<Result<T>>),
        shapes_new_bytes: bool,
    ) -> Result<T> {
        job.term = self.fence.as_ref().map(LeaseTerm::of).transpose()?;
        job.assumption.clone_from(&self.assumption);
        let write_order = self.timer.as_ref().map(|it| it.write_order(self.now_ms()));
        job.pin = AuthorizedTarget {
            write_order,
            ..self.pin
        };
        let engine = &self.inner.engine;
        let outcome = engine.run((job, receiver), &self.requester).await;
        if shapes_new_bytes && may_have_committed(&outcome) {
            self.wait_for_cached_contexts().await;
        }
        outcome
    }

    /// Runs a function as a command. The two constants are those of [`Apply`].
    pub(crate) fn run_fn<const MAY_CHANGE_SETTINGS: bool, const SHAPES_NEW_BYTES: bool, T, F>(
        &self,
        command: F,
    ) -> BoxFuture<'_, Result<T>>
    where
        T: Send + 'static,
        F: for<'a> FnOnce(&'a mut Tx<'_>) -> BoxFuture<'a, Result<T>>,
        F: Clone + Send + Sync + 'static,
    {
        let command = FnCommand::<MAY_CHANGE_SETTINGS, SHAPES_NEW_BYTES, T>(Box::new(move |tx| {
            command.clone()(tx)
        }));
        Box::pin(self.run(command))
    }

    /// Returns the row called `name` from the engine's cache, or runs `query` on a miss.
    pub(crate) async fn cached<T: Cached>(
        &self,
        name: &str,
        query: impl Future<Output = Result<Option<T>>>,
    ) -> Result<Option<T>> {
        let Some(cache) = self.inner.engine.settings_cache() else {
            return query.await;
        };
        let miss = match cache.get(name) {
            Ok(row) => return Ok(Some(row)),
            Err(miss) => miss,
        };
        Ok(query.await?.inspect(|row| cache.insert(&miss, name, row)))
    }
}

fn engine_context(
    config: &MetadataConfig,
    region: Region,
    clock: Arc<dyn Clock>,
    hook: Option<Arc<dyn StatementHook>>,
) -> EngineContext {
    let database_clock = (engine::is_postgres(&config.url) && !clock.is_set())
        .then(|| Arc::new(DatabaseClock::new(Arc::clone(&clock))));
    let clock = match &database_clock {
        Some(shared) => Arc::clone(shared) as Arc<dyn Clock>,
        None => clock,
    };
    EngineContext {
        guard: Arc::new(ClockGuard::new(Arc::clone(&clock))),
        clock,
        database_clock,
        drives: Arc::default(),
        hook,
        garbage_grace_ms: config.garbage_grace_seconds.saturating_mul(1000),
        rules: Arc::new(RuleCache::new(config.lifecycle_day())),
        samples: config.samples,
        in_regions: config.in_regions,
        region,
    }
}

/// A function with its arguments, which are cloned for each attempt. It is boxed so that the
/// functions with one type of result share the code that runs them.
struct FnCommand<const SETTINGS: bool, const NEW_BYTES: bool, T>(Box<Transaction<T>>);

type Transaction<T> = dyn for<'a> Fn(&'a mut Tx<'_>) -> BoxFuture<'a, Result<T>> + Send + Sync;

#[boxed]
impl<const SETTINGS: bool, const NEW_BYTES: bool, T: Send + 'static> Apply
    for FnCommand<SETTINGS, NEW_BYTES, T>
{
    type Outcome = T;

    const MAY_CHANGE_SETTINGS: bool = SETTINGS;
    const SHAPES_NEW_BYTES: bool = NEW_BYTES;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<T> {
        self.0(tx).await
    }
}

/// Runs an `async fn(&mut Tx, ..)` as one transaction, with the defaults of [`Apply`]. A command
/// that needs other values implements the trait itself. The function gets owned copies of the
/// arguments, because it may outlive its caller.
macro_rules! run_command {
    ($self:ident, $command:ident ( $($argument:ident),* )) => {{
        $(let $argument = $argument.to_owned();)*
        $self.run_fn::<true, false, _, _>(move |tx| Box::pin($command(tx, $($argument),*))).await
    }};
}

pub(crate) use run_command;

pub(crate) fn unpack_blob(
    numbers: &DriveNumbers,
    blob: &PackedBlob,
) -> std::result::Result<BlobLocation, UnknownNumber> {
    Ok(BlobLocation {
        blob: blob.0,
        len: blob.1,
        placement: numbers.unpack(&blob.2)?,
    })
}
