//! Detects that a new leader lacks writes that this process has acknowledged.
//!
//! The database regularly writes counters (*marks*) to the drives, which reveal a rollback of
//! several seconds. A promoted standby may lack only the last few commits, which the marks miss.
//! But each object write leaves a row with the id of its attempt (an `OpId`). A process therefore
//! remembers its most recent acknowledged attempts, and checks their rows before it uses a new
//! leader.
//!
//! If a row is missing, the database enters the *reconcile* state, in which nothing is deleted
//! until an operator confirms it.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use sqlx::PgConnection;
use tokio::time::Instant;

use super::asynchronous;
use crate::cluster::marks;
use crate::config::Failover;
use crate::engine::EngineContext;
use crate::error::Result;
use crate::model::OpId;
use crate::sql::Connection;

/// Number of attempts remembered. Concurrent writes are not acknowledged in commit order, so
/// checking only the last is not enough.
const MAX_REMEMBERED_OPS: usize = 1024;

/// Older attempts are not checked. This is far less than [`crate::command::OUTCOME_RETENTION`], after
/// which their rows are deleted anyway.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

/// Counts the attempts in `$1` that the database does not have as committed: their rows are
/// missing, or mark them as aborted. A database without drives is new, and is not checked.
const COUNT_MISSING_OPS: &str = "SELECT COUNT(*) FROM unnest($1) AS op WHERE EXISTS (SELECT 1 FROM drives) \
     AND NOT EXISTS (SELECT 1 FROM blobs WHERE blob_id = op AND state IN ('live', 'dead')) \
     AND NOT EXISTS (SELECT 1 FROM outcomes WHERE op_id = op AND state = 'done')";

/// The last acknowledged attempts, oldest first.
#[derive(Default)]
pub(crate) struct Acknowledged(Mutex<VecDeque<(OpId, Instant)>>);

impl Acknowledged {
    pub(crate) fn add(&self, op: OpId) {
        let mut ops = self.0.lock();
        if ops.len() == MAX_REMEMBERED_OPS {
            ops.pop_front();
        }
        ops.push_back((op, Instant::now()));
    }

    /// Forgets all attempts. Used when the new leader is not a promoted standby of the previous
    /// one. The marks on the drives reveal whether such a database is outdated.
    pub(super) fn forget(&self) {
        self.0.lock().clear();
    }

    /// Puts the database into the reconcile state if it lacks any of the writes. Without a
    /// `failover` setting, it also makes all gateways refuse S3 requests. The promoted standby was
    /// then asynchronous, and may have fallen behind before it received the row by which
    /// `asynchronous.rs` detects that.
    pub(crate) async fn check(
        &self,
        connection: &mut PgConnection,
        failover: Option<Failover>,
        engine_context: &EngineContext,
    ) -> Result<()> {
        let ops = self.recent();
        if ops.is_empty() {
            return Ok(());
        }
        let missing = sqlx::query_scalar(COUNT_MISSING_OPS).bind(ops);
        let missing: i64 = missing.fetch_one(&mut *connection).await?;
        if missing == 0 {
            return Ok(());
        }
        tracing::error!(
            "PostgreSQL's new leader lacks at least {missing} writes that this process has acknowledged: a standby that \
             missed commits was promoted. Nothing is deleted: `holdfast admin status` shows the next step"
        );
        let mut tx = engine_context.tx(Connection::Postgres(connection));
        tx.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED");
        marks::commands::note_lost_commits(&mut tx).await?;
        if failover.is_none() {
            asynchronous::hold(&mut tx).await?;
        }
        tx.control("COMMIT").await?;
        self.forget();
        Ok(())
    }

    fn recent(&self) -> Vec<Vec<u8>> {
        let ops = self.0.lock();
        let recent = ops.iter().filter(|it| it.1.elapsed() < MAX_AGE);
        recent.map(|it| it.0.0.as_bytes().to_vec()).collect()
    }
}
