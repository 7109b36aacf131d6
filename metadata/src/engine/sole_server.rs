//! The lock that restricts a PostgreSQL database to either one standalone server or the processes
//! of one cluster.
//!
//! The drives of `serve` belong to its process, and the database lists those drives. If two such
//! servers used one database, for example after a mistaken start or on a clone of the machine, each
//! would delete the other's data. The processes of a cluster coordinate through leases and fences,
//! but a standalone server uses neither.
//!
//! The lock is a PostgreSQL advisory lock, held by the connection that watches the leader. It is
//! therefore released as soon as its process is gone.
//!
//! The *watch* is the task that checks the PostgreSQL leader every second.

use std::fmt;
use std::time::Duration;

use sqlx::PgConnection;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::OpenError;
use crate::schema;

/// The advisory lock's number: the same in every release.
const LOCK: i64 = 0x686f_6c64_6661_7374;

/// How long startup waits for a killed process, whose last statement may still be running.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often startup checks whether that process is gone.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether a process shares its database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// A standalone server, which takes the lock exclusively.
    Exclusive,
    /// A cluster process, which shares the lock with the other cluster processes.
    Shared,
}

/// A guard which ensures that no incompatible process uses the database. Dropping it releases the
/// lock.
#[derive(Debug)]
pub struct SoleServer {
    lost: CancellationToken,
    _held: DropGuard,
}

impl SoleServer {
    /// Returns a token that is cancelled when an incompatible process has taken the database. That
    /// can happen only while this process cannot reach the database. This process must then stop.
    pub const fn lost(&self) -> &CancellationToken {
        &self.lost
    }
}

/// The watch's side of a [`SoleServer`]. It takes the lock, and retakes it on each new connection.
pub(super) struct Claim {
    sharing: Sharing,
    lost: CancellationToken,
    released: CancellationToken,
    /// The backend process id of the connection that holds the lock, or held it last.
    pid: i32,
    is_held: bool,
}

impl Claim {
    pub(super) fn new(sharing: Sharing) -> Self {
        Self {
            sharing,
            lost: CancellationToken::new(),
            released: CancellationToken::new(),
            pid: 0,
            is_held: false,
        }
    }

    /// Creates the guard for the lock's owner. Call this only once.
    pub(super) fn server(&self) -> SoleServer {
        SoleServer {
            lost: self.lost.clone(),
            _held: self.released.clone().drop_guard(),
        }
    }

    /// Tries to take the lock. The error names the current holders.
    pub(super) async fn take(&mut self, connection: &mut PgConnection) -> Result<(), OpenError> {
        let (is_held, pid): (bool, i32) = sqlx::query_as(match self.sharing {
            Sharing::Exclusive => "SELECT pg_try_advisory_lock($1), pg_backend_pid()",
            Sharing::Shared => "SELECT pg_try_advisory_lock_shared($1), pg_backend_pid()",
        })
        .bind(LOCK)
        .fetch_one(&mut *connection)
        .await?;
        if !is_held {
            return Err(holders(connection, self.pid).await?.refusal());
        }
        (self.is_held, self.pid) = (true, pid);
        // A newer release may have migrated the schema before the lock was taken.
        schema::check_postgres(connection).await
    }

    /// Retakes the lock if the connection that held it is gone. Notifies the owner if other
    /// processes hold it.
    pub(super) async fn keep(&mut self, connection: &mut PgConnection) {
        if self.is_held || self.lost.is_cancelled() {
            return;
        }
        match self.take(connection).await {
            Ok(()) => {}
            // No other process holds the lock. Our own previous connection still does, because
            // PostgreSQL has not yet noticed that it is gone. The next check tries again.
            Err(OpenError::InUse(holders)) if holders.is_empty() => {}
            // This is retried on another connection.
            Err(OpenError::Database(error)) => {
                tracing::debug!(%error, "can't take the metadata lock")
            }
            Err(error) => {
                tracing::error!("this process has lost its lock on the metadata database: {error}");
                self.lost.cancel();
            }
        }
    }

    /// Records that the connection that held the lock is gone.
    pub(super) const fn connection_broke(&mut self) {
        self.is_held = false;
    }

    /// Records that the server has changed or restarted, so our previous backend no longer exists.
    pub(super) const fn server_changed(&mut self) {
        self.pid = 0;
    }

    /// Waits until the owner drops its guard.
    pub(super) async fn released(&self) {
        self.released.cancelled().await;
    }

    /// Returns whether the owner has dropped its guard.
    pub(super) fn is_released(&self) -> bool {
        self.released.is_cancelled()
    }

    /// Returns whether other processes have taken the lock.
    pub(super) fn is_lost(&self) -> bool {
        self.lost.is_cancelled()
    }

    /// Releases the lock.
    pub(super) async fn unlock_database(
        self,
        connection: &mut PgConnection,
    ) -> Result<(), sqlx::Error> {
        let unlock = match self.sharing {
            Sharing::Exclusive => "SELECT pg_advisory_unlock($1)",
            Sharing::Shared => "SELECT pg_advisory_unlock_shared($1)",
        };
        if self.is_held {
            sqlx::query(unlock).bind(LOCK).execute(connection).await?;
        }
        Ok(())
    }
}

/// The other connections that hold the lock. Empty if they have just ended.
struct Holders(Vec<Holder>);

/// Another process's connection that holds the lock.
struct Holder {
    /// The process id of its backend.
    pid: i32,
    address: String,
    is_shared: bool,
}

impl Holders {
    fn refusal(&self) -> OpenError {
        if self.0.iter().any(|holder| holder.is_shared) {
            OpenError::InUseByCluster(self.to_string())
        } else {
            OpenError::InUse(self.to_string())
        }
    }
}

impl fmt::Display for Holders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Holder { pid, address, .. }) in self.0.iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            write!(
                f,
                "{comma}PostgreSQL backend {pid}, connected from {address}"
            )?;
        }
        Ok(())
    }
}

/// Lists the holders of the lock, except for the backend `$2`. `pg_locks` shows the 64-bit number
/// as two 32-bit halves.
const HOLDERS: &str = "SELECT a.pid, COALESCE(host(a.client_addr), 'its own machine'), \
     l.mode = 'ShareLock' \
     FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid JOIN pg_database d ON d.oid = l.database \
     WHERE l.locktype = 'advisory' AND l.granted AND d.datname = current_database() \
     AND (l.classid::bigint << 32) + l.objid::bigint = $1 AND a.pid <> $2 ORDER BY a.pid LIMIT 20";

async fn holders(connection: &mut PgConnection, except_pid: i32) -> Result<Holders, sqlx::Error> {
    let rows: Vec<(i32, String, bool)> = sqlx::query_as(HOLDERS)
        .bind(LOCK)
        .bind(except_pid)
        .fetch_all(connection)
        .await?;
    let holders = rows.into_iter().map(|(pid, address, is_shared)| Holder {
        pid,
        address,
        is_shared,
    });
    Ok(Holders(holders.collect()))
}

/// Locks out all other processes until the transaction on `connection` ends. This protects a schema
/// migration, which running processes would not survive. Waits briefly for a process that was just
/// killed.
pub(crate) async fn exclude_all(connection: &mut PgConnection) -> Result<(), OpenError> {
    match lock_exclusively(connection).await? {
        None => Ok(()),
        Some(holders) => Err(OpenError::OlderProcesses(holders.to_string())),
    }
}

/// Like `exclude_all`, for a database that no process should be using at all. The error says that
/// the database is in use.
pub(crate) async fn refuse_users(connection: &mut PgConnection) -> Result<(), OpenError> {
    match lock_exclusively(connection).await? {
        None => Ok(()),
        Some(holders) => Err(holders.refusal()),
    }
}

/// Takes the lock exclusively until the transaction ends. Returns the holders if the lock is still
/// taken after a short wait.
async fn lock_exclusively(connection: &mut PgConnection) -> Result<Option<Holders>, sqlx::Error> {
    let began = Instant::now();
    loop {
        let is_acquired: bool = sqlx::query_scalar("SELECT pg_try_advisory_xact_lock($1)")
            .bind(LOCK)
            .fetch_one(&mut *connection)
            .await?;
        if is_acquired {
            return Ok(None);
        }
        if began.elapsed() > EXIT_TIMEOUT {
            return holders(connection, 0).await.map(Some);
        }
        sleep(POLL_INTERVAL).await;
    }
}
