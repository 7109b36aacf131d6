//! The pool of SQLite's read connections.

use std::borrow::Borrow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_types::memory::scaled;
use parking_lot::Mutex;
use rusqlite::Connection;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::engine::{DEADLINE, Extent};
use crate::sql::embedded::{self, Embedded, RunOn, Stalls};

/// The number of read connections. `CACHE_KIB` is the size of each one's page cache.
const READERS: u32 = 16;
const CACHE_KIB: usize = 2000;

/// A pool of read connections to one SQLite file.
pub(crate) struct Readers {
    path: PathBuf,
    permits: Arc<Semaphore>,
    /// Idle connections. The last is the most recently used, so its cache is the warmest.
    idle: Mutex<Vec<Connection>>,
    is_closed: AtomicBool,
    stalls: Arc<Stalls>,
}

/// A connection that goes back to its pool when dropped.
struct Borrowed {
    connection: Option<Connection>,
    pool: Arc<Readers>,
    _permit: OwnedSemaphorePermit,
}

impl Readers {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            permits: Arc::new(Semaphore::new(READERS as usize)),
            idle: Mutex::default(),
            is_closed: AtomicBool::new(false),
            stalls: Arc::new(Stalls::new(Handle::current().metrics().num_workers())),
        }
    }

    pub(crate) async fn acquire(self: Arc<Self>, extent: Extent) -> Result<Embedded, sqlx::Error> {
        let permit = timeout(DEADLINE, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.map_err(|_| sqlx::Error::PoolTimedOut)?.ok();
        let permit = permit.filter(|_| !self.is_closed.load(Ordering::SeqCst));
        let run_on = match extent {
            Extent::Key | Extent::Lookup => RunOn::CallerUnless(Arc::clone(&self.stalls)),
            Extent::Any => RunOn::BlockingPool,
        };
        let _permit = permit.ok_or(sqlx::Error::PoolClosed)?;
        let connection = self.idle.lock().pop();
        let mut borrowed = Borrowed {
            connection,
            pool: self,
            _permit,
        };
        if borrowed.connection.is_some() {
            return Ok(Embedded::new(borrowed, run_on));
        }
        let opened = tokio::task::spawn_blocking(move || {
            let path = &borrowed.pool.path;
            let cache_kib = scaled(CACHE_KIB);
            let pragmas = format!("PRAGMA query_only = ON; PRAGMA cache_size = -{cache_kib}");
            borrowed.connection = Some(embedded::open(path, &pragmas)?);
            Ok(Embedded::new(borrowed, run_on))
        });
        opened.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
    }

    /// Refuses new readers, waits for the others, and closes all connections.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        let _all = self.permits.acquire_many(READERS).await;
        self.idle.lock().clear();
    }
}

impl Borrow<Connection> for Borrowed {
    fn borrow(&self) -> &Connection {
        self.connection
            .as_ref()
            .expect("it is opened before it is lent")
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        // A snapshot that stayed open would show the next reader an old state.
        if let Some(connection) = self.connection.take()
            && (connection.is_autocommit() || connection.execute_batch("ROLLBACK").is_ok())
        {
            self.pool.idle.lock().push(connection);
        }
    }
}
