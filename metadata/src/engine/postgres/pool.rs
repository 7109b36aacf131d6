//! The connections to a leader: sqlx's pool, and a stack of those that were just used.
//!
//! sqlx pings every connection that it gets back, which doubles the messages of a request with one statement. A connection
//! whose work ended well needs no ping, so it waits here for the next request. The newest is reused first, because its
//! backend is still in the processor's cache. The stack is empty while anyone waits for the pool.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres, SqlSafeStr, Transaction};
use tokio::time::timeout;

use super::BEGIN_SNAPSHOT;

/// How long a connection stays on the stack at most. Then the pool checks it, and ends it if it is old.
pub(super) const MAX_KEPT: Duration = Duration::from_millis(500);

/// See the module.
pub(super) struct Pool {
    pool: PgPool,
    stack: Arc<Mutex<Stack>>,
}

#[derive(Default)]
struct Stack {
    connections: Vec<PoolConnection<Postgres>>,
    waiters: usize,
    has_timer: bool,
}

/// Counts a caller that waits for sqlx's pool.
struct Waiter<'p>(&'p Mutex<Stack>);

/// Empties the stack when dropped, also if the runtime stops: sqlx needs one to take a connection back.
struct Timer(Arc<Mutex<Stack>>);

impl Pool {
    pub(super) fn new(pool: PgPool) -> Self {
        let stack = Arc::default();
        Self { pool, stack }
    }

    /// The connection that was used last, or one of the pool.
    pub(super) async fn acquire(&self) -> Result<PoolConnection<Postgres>, sqlx::Error> {
        let kept = lock(&self.stack).connections.pop();
        match kept {
            Some(connection) => Ok(connection),
            None => self.acquire_checked().await,
        }
    }

    /// A connection that the pool has checked.
    pub(super) async fn acquire_checked(&self) -> Result<PoolConnection<Postgres>, sqlx::Error> {
        let _waiter = Waiter::new(&self.stack);
        // This future holds a TLS handshake. Unboxed, its callers would keep 57 kB of copies for each query.
        Box::pin(self.pool.acquire()).await
    }

    /// See [`begin_snapshot`].
    pub(super) async fn snapshot(&self) -> Result<Transaction<'static, Postgres>, sqlx::Error> {
        begin_snapshot(self.acquire_checked().await?).await
    }

    /// Takes back a connection that has received all its responses and is in no transaction.
    pub(super) fn keep(&self, connection: PoolConnection<Postgres>) {
        let mut stack = lock(&self.stack);
        if stack.waiters > 0 || self.pool.is_closed() {
            return;
        }
        stack.connections.push(connection);
        let has_timer = std::mem::replace(&mut stack.has_timer, true);
        drop(stack);
        if !has_timer {
            let (timer, closed) = (Timer(Arc::clone(&self.stack)), self.pool.close_event());
            tokio::spawn(async move {
                let _ = timeout(MAX_KEPT, closed).await;
                drop(timer);
            });
        }
    }

    /// Waits until all connections have been returned and closed.
    pub(super) async fn close(&self) {
        self.pool.close().await;
    }
}

impl<'p> Waiter<'p> {
    fn new(stack: &'p Mutex<Stack>) -> Self {
        let mut locked = lock(stack);
        locked.waiters += 1;
        locked.connections.clear();
        Self(stack)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        lock(self.0).waiters -= 1;
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let mut stack = lock(&self.0);
        stack.has_timer = false;
        stack.connections.clear();
    }
}

/// Begins a transaction that reads one snapshot. Can be cancelled.
///
/// sqlx does not roll back a BEGIN that is cancelled before its response. The connection would return to the pool inside
/// the transaction, and answer later queries from that snapshot. So BEGIN runs in a task of its own.
pub(super) async fn begin_snapshot(
    connection: PoolConnection<Postgres>,
) -> Result<Transaction<'static, Postgres>, sqlx::Error> {
    let begin = Transaction::begin(connection, Some(BEGIN_SNAPSHOT.into_sql_str()));
    tokio::spawn(begin).await.map_err(std::io::Error::from)?
}

fn lock(stack: &Mutex<Stack>) -> MutexGuard<'_, Stack> {
    stack.lock().unwrap_or_else(PoisonError::into_inner)
}
