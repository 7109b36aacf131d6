//! The connection pool for one server.
//!
//! sqlx's pool pings every connection that is returned. That doubles the messages of a request with
//! one statement, and on a silent connection the ping never returns. This pool reuses a connection
//! without a ping if its work succeeded. It takes the most recently used connection first, because
//! that backend is still in the processor's cache. Silent connections are found by [`Pool::check`].
//!
//! If the server has too few connections for all pools, each shrinks to its
//! [share](Pool::set_share).
//!
//! A *loan* is one use of a connection. A connection is *silent* if the network drops its packets
//! without an error. Its backend on the server is then an *orphan*, which must be terminated.

pub(crate) mod loans;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use holdfast_runtime::Backoff;
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection};
use tokio::runtime::Handle;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::BEGIN_SNAPSHOT;
use super::leader::hosts::RESPONSE_TIMEOUT;
use super::queues::QueuePlace;
use crate::config::postgres_url;
use crate::engine::DEADLINE;
use crate::sql::buffer::PreparedWrites;
use loans::{Backend, Loans, Orphan, SilenceSignal};

/// Checks and prepares a new connection. After an error another one is opened.
type Setup =
    dyn for<'c> Fn(&'c mut PgConnection) -> BoxFuture<'c, Result<(), sqlx::Error>> + Send + Sync;

/// A pool of connections to one server.
pub(super) struct Pool {
    options: PgConnectOptions,
    setup: Box<Setup>,
    size: u32,
    slots: Arc<Semaphore>,
    state: Mutex<State>,
    closed: CancellationToken,
}

#[derive(Default)]
struct State {
    idle: Vec<OpenConnection>,
    loans: Loans,
    orphans: Vec<Orphan>,
    /// For how many checks (one a second) connections have been requested without any of them
    /// completing its work. `None` if none was requested since the last completion.
    unanswered_checks: Option<u32>,
    /// By how many connections the pool's size exceeds its share.
    excess: u32,
    /// Each of these tasks takes a slot out of use until its handle is dropped.
    withheld: Vec<AbortOnDropHandle<Result<OwnedSemaphorePermit, AcquireError>>>,
}

struct OpenConnection {
    connection: PgConnection,
    prepared_writes: PreparedWrites,
    backend: Backend,
    opened: Instant,
    used: Instant,
}

/// A borrowed connection. If it is dropped, its pending responses are awaited in the background
/// before it is reused.
pub(crate) struct PooledConnection {
    /// `None` only while it is being returned.
    borrowed: Option<(OpenConnection, LoanGuard)>,
    cleanup: Cleanup,
}

/// The action for a connection that is dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    Ping,
    RollBack,
    Close,
}

/// A connection's slot in the pool and its entry among the loans.
struct LoanGuard {
    pool: Arc<Pool>,
    loan: u64,
    silent: Arc<SilenceSignal>,
    /// The backend to terminate if the connection is silent. `None` once it was returned.
    orphan: Option<Orphan>,
    _slot: OwnedSemaphorePermit,
    _place: Option<QueuePlace>,
}

impl Pool {
    pub(super) fn new(options: &PgConnectOptions, size: u32, setup: Box<Setup>) -> Arc<Self> {
        Arc::new(Self {
            options: options.clone(),
            setup,
            size,
            slots: Arc::new(Semaphore::new(size as usize)),
            state: Mutex::default(),
            closed: CancellationToken::new(),
        })
    }

    /// Borrows a connection. One that was idle for longer than `trusted_idle` is pinged first. The
    /// caller must apply a timeout.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        trusted_idle: Duration,
    ) -> Result<PooledConnection, sqlx::Error> {
        self.state.lock().unanswered_checks.get_or_insert(0);
        let mut pause = RETRY.first;
        loop {
            let slot = Arc::clone(&self.slots).acquire_owned().await;
            let slot = slot.map_err(|_| sqlx::Error::PoolClosed)?;
            let idle = self.state.lock().idle.pop();
            if let Some(open) = idle {
                let is_trusted = open.used.elapsed() < trusted_idle;
                let mut pooled = self.lend(open, slot);
                if is_trusted || pooled.responds().await {
                    return Ok(pooled);
                }
                pooled.close_on_drop();
            } else if let Some(pooled) = self.lend_new(slot).await? {
                return Ok(pooled);
            } else {
                sleep(pause).await;
                pause = RETRY.after(pause);
            }
        }
    }

    /// Opens a connection, and finishes the handshake even if the caller is cancelled. Otherwise
    /// clients that are about to time out would never fill the pool.
    async fn lend_new(
        self: &Arc<Self>,
        slot: OwnedSemaphorePermit,
    ) -> Result<Option<PooledConnection>, sqlx::Error> {
        let pool = Arc::clone(self);
        let opening = tokio::spawn(async move {
            tokio::select! {
                open = pool.connect() => Ok(open?.map(|it| pool.lend(it, slot))),
                () = pool.closed.cancelled() => Err(sqlx::Error::PoolClosed),
            }
        });
        opening.await.map_err(|_| sqlx::Error::PoolClosed)?
    }

    /// Opens and prepares a connection. Returns `None` after a failure that may be temporary. The
    /// future is boxed, because a TLS handshake would add 57 kB to each query's future.
    fn connect(&self) -> BoxFuture<'_, Result<Option<OpenConnection>, sqlx::Error>> {
        Box::pin(async move {
            let connecting = postgres_url::connect(&self.options);
            let mut connection = match timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(Ok(connection)) => connection,
                Ok(Err(error)) if !is_transient(&error) => return Err(error),
                Ok(Err(_)) | Err(_) => return Ok(None),
            };
            let prepared = timeout(CONNECT_TIMEOUT, async {
                (self.setup)(&mut connection).await?;
                Backend::of(&mut connection).await
            });
            let backend = prepared
                .await
                .unwrap_or_else(|deadline_error| Err(sqlx::Error::Io(deadline_error.into())));
            let backend = backend.inspect_err(
                |error| tracing::warn!(%error, "can't prepare a new connection to PostgreSQL"),
            );
            let now = Instant::now();
            Ok(backend.ok().map(|backend| OpenConnection {
                connection,
                prepared_writes: PreparedWrites::default(),
                backend,
                opened: now,
                used: now,
            }))
        })
    }

    fn lend(
        self: &Arc<Self>,
        open: OpenConnection,
        slot: OwnedSemaphorePermit,
    ) -> PooledConnection {
        let (loan, silent) = self.state.lock().loans.begin(open.backend);
        let loan_guard = LoanGuard {
            pool: Arc::clone(self),
            loan,
            silent,
            orphan: Some(open.orphan()),
            _slot: slot,
            _place: None,
        };
        PooledConnection {
            borrowed: Some((open, loan_guard)),
            cleanup: Cleanup::Ping,
        }
    }

    /// Drops silent and old connections. Call it every second with a working connection to the same
    /// server. It sends nothing while all borrowed connections return promptly.
    pub(super) async fn check(self: &Arc<Self>, monitor: &mut PgConnection) {
        self.expire();
        self.probe_if_unanswered();
        self.withhold_excess();
        // The monitor's own next statement finds out whether its connection broke.
        if let Err(error) = self.replace_silent(monitor).await {
            tracing::debug!(%error, "can't check for silent connections to PostgreSQL");
        }
    }

    async fn replace_silent(&self, monitor: &mut PgConnection) -> Result<(), sqlx::Error> {
        let overdue = self.state.lock().loans.overdue();
        if !overdue.is_empty() {
            let activity = loans::activity(monitor, overdue).await?;
            let mut state = self.state.lock();
            let count = state.loans.cancel_silent(&activity);
            if count > 0 {
                tracing::warn!(
                    count,
                    "replacing silent connections to PostgreSQL: check firewalls and proxies on the way"
                );
                state.discard_idle();
            }
        }
        let orphans = std::mem::take(&mut self.state.lock().orphans);
        if !orphans.is_empty() {
            loans::terminate(monitor, &orphans).await?;
        }
        Ok(())
    }

    /// Limits the pool to `share` connections. Borrowed ones beyond it are closed soon after they
    /// return.
    pub(super) fn set_share(&self, share: u32) {
        self.state.lock().excess = self.size.saturating_sub(share);
        self.withhold_excess();
    }

    /// Takes the slots beyond the pool's share out of use. Long loans, such as a backup's, can
    /// occupy a whole share, so the pool grows by one with each check that finds no progress.
    fn withhold_excess(&self) {
        let mut state = self.state.lock();
        let stalled_checks = state.unanswered_checks.unwrap_or(0).saturating_sub(1);
        let count = state.excess.saturating_sub(stalled_checks);
        state.withheld.resize_with(count as usize, || {
            AbortOnDropHandle::new(tokio::spawn(Arc::clone(&self.slots).acquire_owned()))
        });
    }

    fn expire(&self) {
        let mut state = self.state.lock();
        let max_idle = match state.excess {
            0 => MAX_IDLE,
            _ => MAX_IDLE_WHEN_SCARCE,
        };
        let is_old = |open: &mut OpenConnection| open.used.elapsed() > max_idle;
        for open in state.idle.extract_if(.., is_old) {
            tokio::spawn(open.close());
        }
    }

    /// Pings a connection if none has completed its work recently. One long statement in an
    /// otherwise idle process must not make the pool look unresponsive.
    fn probe_if_unanswered(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.unanswered_checks = state.unanswered_checks.map(|checks| checks + 1);
        if state
            .unanswered_checks
            .is_some_and(|checks| checks % UNRESPONSIVE_CHECKS == 2)
        {
            let pool = Arc::clone(self);
            tokio::spawn(async move {
                if let Ok(Ok(pooled)) = timeout(CONNECT_TIMEOUT, pool.acquire(Duration::ZERO)).await
                {
                    pooled.return_to_pool();
                }
            });
        }
    }

    /// Whether neither a statement nor a probe has got through for several seconds.
    pub(super) fn is_unresponsive(&self) -> bool {
        self.state.lock().unanswered_checks >= Some(UNRESPONSIVE_CHECKS)
    }

    /// Drops the idle connections, because another connection to the server has failed.
    pub(super) fn discard_idle(&self) {
        self.state.lock().discard_idle();
    }

    /// Closes the idle connections now, and the borrowed ones when they return.
    pub(super) async fn close(&self) {
        self.slots.close();
        self.closed.cancel();
        let idle = std::mem::take(&mut self.state.lock().idle);
        join_all(idle.into_iter().map(OpenConnection::close)).await;
    }
}

impl State {
    fn discard_idle(&mut self) {
        self.orphans
            .extend(self.idle.drain(..).map(|open| open.orphan()));
    }
}

impl OpenConnection {
    const fn orphan(&self) -> Orphan {
        Orphan {
            backend: self.backend,
            has_sent_commit: false,
        }
    }

    async fn close(self) {
        let _ = timeout(RESPONSE_TIMEOUT, self.connection.close()).await;
    }
}

impl PooledConnection {
    /// Returns the signal that the connection is silent. Await it concurrently with each statement,
    /// which would otherwise never return.
    pub(super) fn silent(&self) -> Arc<SilenceSignal> {
        self.loan_guard().silent.clone()
    }

    pub(super) fn with_prepared_writes(&mut self) -> (&mut PgConnection, &mut PreparedWrites) {
        let (open, _) = self.borrowed.as_mut().expect(BORROWED);
        (&mut open.connection, &mut open.prepared_writes)
    }

    /// Holds a client's queue slot until the connection is free again, which may be after the
    /// client has disconnected.
    pub(super) fn with_queue_place(mut self, place: Option<QueuePlace>) -> Self {
        if let Some((_, loan_guard)) = &mut self.borrowed {
            loan_guard._place = place;
        }
        self
    }

    /// Exempts the connection from the check for silent connections.
    pub(super) fn allow_pauses(&self) {
        let loan_guard = self.loan_guard();
        loan_guard.pool.state.lock().loans.end(loan_guard.loan);
    }

    /// Begins a transaction that reads one snapshot, and is rolled back when the connection is
    /// dropped. Can be cancelled.
    pub(super) async fn begin_snapshot(&mut self) -> Result<(), sqlx::Error> {
        self.cleanup = Cleanup::RollBack;
        sqlx::raw_sql(BEGIN_SNAPSHOT)
            .execute(&mut **self)
            .await
            .map(drop)
    }

    /// From now on only [`Self::return_to_pool`] lets the connection be reused.
    pub(super) const fn close_on_drop(&mut self) {
        self.cleanup = Cleanup::Close;
    }

    /// Closes a connection whose COMMIT has an unknown outcome.
    pub(super) fn close_after_commit(mut self) {
        if let Some((_, mut loan_guard)) = self.borrowed.take()
            && let Some(orphan) = &mut loan_guard.orphan
        {
            orphan.has_sent_commit = true;
        }
    }

    /// Returns a connection that has received all its responses, and is in no transaction other
    /// than a snapshot.
    pub(crate) fn return_to_pool(mut self) {
        if self.cleanup != Cleanup::RollBack
            && let Some((open, loan_guard)) = self.borrowed.take()
        {
            loan_guard.return_to_pool(open);
        }
    }

    async fn responds(&mut self) -> bool {
        let silent = self.silent();
        tokio::select! {
            pinged = Box::pin(self.ping()) => pinged.is_ok(),
            () = silent.found() => false,
        }
    }

    fn loan_guard(&self) -> &LoanGuard {
        &self.borrowed.as_ref().expect(BORROWED).1
    }
}

impl Deref for PooledConnection {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.borrowed.as_ref().expect(BORROWED).0.connection
    }
}

impl DerefMut for PooledConnection {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.borrowed.as_mut().expect(BORROWED).0.connection
    }
}

impl Drop for PooledConnection {
    fn drop(&mut self) {
        if let Some((open, loan_guard)) = self.borrowed.take()
            && self.cleanup != Cleanup::Close
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(loan_guard.clean_up(open, self.cleanup));
        }
    }
}

impl LoanGuard {
    /// Drains or rolls back a dropped connection, and keeps its slot meanwhile. Closing the
    /// connection would not stop its statement, and backends would pile up.
    async fn clean_up(self, mut open: OpenConnection, cleanup: Cleanup) {
        let cleaning = async {
            match cleanup {
                Cleanup::RollBack => sqlx::raw_sql("ROLLBACK")
                    .execute(&mut open.connection)
                    .await
                    .map(drop),
                _ => open.connection.ping().await,
            }
        };
        let is_clean = tokio::select! {
            cleaned = timeout(DEADLINE, cleaning) => matches!(cleaned, Ok(Ok(()))),
            () = self.silent.found() => false,
            () = self.pool.closed.cancelled() => false,
        };
        if is_clean {
            self.return_to_pool(open);
        }
    }

    fn return_to_pool(mut self, mut open: OpenConnection) {
        self.orphan = None;
        open.used = Instant::now();
        let mut state = self.pool.state.lock();
        state.unanswered_checks = None;
        let is_expired = open.used - open.opened > MAX_AGE || open.prepared_writes.is_full();
        if self.pool.closed.is_cancelled() || is_expired {
            tokio::spawn(open.close());
        } else {
            state.idle.push(open);
        }
    }
}

impl Drop for LoanGuard {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        state.loans.end(self.loan);
        state
            .orphans
            .extend(self.orphan.take().filter(|_| self.silent.is_found()));
    }
}

/// Whether the server is starting, or has no free connection.
fn is_transient(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(error) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        error => matches!(super::sql_state(error).as_deref(), Some("53300" | "57P03")),
    }
}

const BORROWED: &str = "only methods that consume a borrowed connection take it";

/// The timeout for the handshake, and again for the preparation. Each takes about six round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::from_millis(10, 1000);

const MAX_IDLE: Duration = Duration::from_secs(10 * 60);
const MAX_IDLE_WHEN_SCARCE: Duration = Duration::from_secs(3);
/// Connections are replaced at this age, because a backend's caches only grow.
const MAX_AGE: Duration = Duration::from_secs(30 * 60);

/// After this many checks without progress, the pool counts as unresponsive. That is one check more
/// than it takes to find and replace a silent connection.
const UNRESPONSIVE_CHECKS: u32 = 6;
