//! Finds borrowed connections that have gone silent, as they do when a firewall drops their state.
//!
//! A timeout cannot distinguish a silent connection from a statement that waits for a lock or a
//! standby. The server can: the backend of a silent connection is gone, or it waits for its client
//! while the client waits for it. Time is counted in checks, one per second, so a pause of this
//! process or of the whole server marks no connection as silent.
//!
//! A backend waits to read the next statement, or to write a response that has filled the buffers.
//! On a slow link it does both while the response is still arriving. The arriving bytes wake the
//! borrower, which counts as evidence that the connection is alive.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::{PgConnection, Row as _};
use tokio_util::sync::CancellationToken;

/// The server process of a connection. Process ids are reused, so the start time is part of its
/// identity.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backend {
    pid: i32,
    started_us: i64,
}

/// The backend of an abandoned connection. The server may not have noticed, so the backend may
/// still hold locks.
pub(crate) struct Orphan {
    pub(crate) backend: Backend,
    pub(super) has_sent_commit: bool,
}

/// The time since which each backend has waited for its client, by process id. `None` if the
/// backend is busy, or the server does not report it.
type Activity = HashMap<i32, Option<i64>>;

/// The borrowed connections of one pool.
#[derive(Default)]
pub(crate) struct Loans {
    open: HashMap<u64, Loan>,
    last_id: u64,
}

struct Loan {
    pid: i32,
    silent: Arc<SilenceSignal>,
    checks: u32,
    /// When the backend began to wait for its client, as of the last check. `unchanged_checks`
    /// counts the consecutive checks that found the same time.
    waiting_since_us: Option<i64>,
    unchanged_checks: u32,
}

/// Signals that a borrowed connection is silent.
#[derive(Default)]
pub(crate) struct SilenceSignal {
    token: CancellationToken,
    /// Has an additional reference while [`Self::found`] is awaited.
    waiters: Arc<()>,
    /// Whether [`Self::found`] was polled since the last check, as it is whenever its statement
    /// receives bytes.
    was_woken: AtomicBool,
}

impl SilenceSignal {
    /// Completes when the connection is found to be silent. Await it concurrently with a statement.
    /// A borrower that does other work between statements is not suspected meanwhile.
    pub(crate) async fn found(&self) {
        let _waiting = Arc::clone(&self.waiters);
        let mut cancelled = pin!(self.token.cancelled());
        poll_fn(|context| {
            self.was_woken.store(true, Ordering::Relaxed);
            cancelled.as_mut().poll(context)
        })
        .await;
    }

    pub(super) fn is_found(&self) -> bool {
        self.token.is_cancelled()
    }
}

impl Loans {
    /// Records a loan, which is one use of a connection. Returns the loan's id and its silence
    /// signal.
    pub(super) fn begin(&mut self, backend: Backend) -> (u64, Arc<SilenceSignal>) {
        let silent = Arc::<SilenceSignal>::default();
        let loan = Loan {
            pid: backend.pid,
            silent: silent.clone(),
            checks: 0,
            waiting_since_us: None,
            unchanged_checks: 0,
        };
        self.last_id += 1;
        self.open.insert(self.last_id, loan);
        (self.last_id, silent)
    }

    pub(crate) fn end(&mut self, id: u64) {
        self.open.remove(&id);
    }

    /// Begins a check. Returns the process ids of the loans that were already waiting at the
    /// previous check.
    pub(super) fn overdue(&mut self) -> Vec<i32> {
        for loan in self.open.values_mut() {
            match Arc::strong_count(&loan.silent.waiters) {
                1 => (loan.checks, loan.unchanged_checks) = (0, 0),
                _ => loan.checks += 1,
            }
        }
        self.open
            .values()
            .filter(|loan| loan.checks > 1)
            .map(|loan| loan.pid)
            .collect()
    }

    /// Ends a check with the activity of the overdue loans. Returns how many of them it has
    /// cancelled.
    pub(super) fn cancel_silent(&mut self, activity: &Activity) -> usize {
        let mut cancelled = 0;
        for loan in self.open.values_mut().filter(|loan| loan.checks > 1) {
            let since_us = activity
                .get(&loan.pid)
                .copied()
                .unwrap_or(Some(BACKEND_GONE));
            let is_unchanged = since_us.is_some() && since_us == loan.waiting_since_us;
            let was_woken = loan.silent.was_woken.swap(false, Ordering::Relaxed);
            loan.unchanged_checks = match (is_unchanged, was_woken) {
                (false, _) => 1,
                // The borrower was woken, so bytes may be arriving. Only lower the count instead of
                // resetting it, because a timer in the borrower's task may have caused the wake-up.
                (true, true) => loan.unchanged_checks.saturating_sub(1).max(1),
                (true, false) => loan.unchanged_checks + 1,
            };
            loan.waiting_since_us = since_us;
            if loan.unchanged_checks == SILENT_AFTER_CHECKS {
                loan.silent.token.cancel();
                cancelled += 1;
            }
        }
        cancelled
    }
}

impl Backend {
    pub(crate) async fn of(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let row = sqlx::raw_sql(OWN_BACKEND)
            .fetch_all(connection)
            .await?
            .pop();
        let row = row.ok_or(sqlx::Error::RowNotFound)?;
        Ok(Self {
            pid: row.try_get(0)?,
            started_us: row.try_get(1)?,
        })
    }
}

pub(super) async fn activity(
    monitor: &mut PgConnection,
    pids: Vec<i32>,
) -> Result<Activity, sqlx::Error> {
    let rows: Vec<(i32, Option<i64>)> = sqlx::query_as(ACTIVITY)
        .bind(pids)
        .fetch_all(monitor)
        .await?;
    Ok(rows.into_iter().collect())
}

/// Terminates the backends, which frees their locks and their slots in `max_connections`.
pub(super) async fn terminate(
    monitor: &mut PgConnection,
    orphans: &[Orphan],
) -> Result<(), sqlx::Error> {
    let query = sqlx::query(TERMINATE)
        .bind(Vec::from_iter(orphans.iter().map(|it| it.backend.pid)))
        .bind(Vec::from_iter(
            orphans.iter().map(|it| it.backend.started_us),
        ))
        .bind(Vec::from_iter(orphans.iter().map(|it| it.has_sent_commit)));
    query.execute(monitor).await.map(drop)
}

/// Number of checks after which a connection counts as silent. They span three seconds, in which
/// TCP retransmits a lost packet several times.
const SILENT_AFTER_CHECKS: u32 = 4;

/// The placeholder wait time of a backend that no longer exists.
const BACKEND_GONE: i64 = -1;

const OWN_BACKEND: &str = "SELECT pid, COALESCE(CAST(EXTRACT(EPOCH FROM backend_start) * 1000000 AS BIGINT), 0) \
     FROM pg_stat_get_activity(pg_backend_pid())";

const ACTIVITY: &str = "SELECT pid, CASE WHEN wait_event IN ('ClientRead', 'ClientWrite') \
     THEN CAST(EXTRACT(EPOCH FROM state_change) * 1000000 AS BIGINT) END \
     FROM pg_stat_activity WHERE pid = ANY($1)";

/// Terminates orphaned backends. If standbys are synchronous, it spares those to which a COMMIT was
/// sent. Terminating one while it waits for a standby would make a commit visible that no standby
/// has.
const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
     JOIN unnest($1, $2, $3) AS orphans (pid, started_us, has_sent_commit) USING (pid) \
     WHERE CAST(EXTRACT(EPOCH FROM backend_start) * 1000000 AS BIGINT) = started_us \
     AND (NOT has_sent_commit OR current_setting('synchronous_standby_names') = '')";

#[cfg(test)]
mod tests {
    use super::{Activity, Backend, Loans};

    #[test]
    fn only_a_backend_that_is_gone_or_keeps_waiting_for_its_client_is_silent() {
        let mut loans = Loans::default();
        let tokens = [1, 2, 3, 4, 5].map(|pid| loans.begin(Backend { pid, started_us: 0 }).1);
        // The fifth borrower waits for no response.
        let _waiting = Vec::from_iter(tokens[..4].iter().map(|it| it.waiters.clone()));
        assert!(loans.overdue().is_empty());
        for (check, cancelled) in (0..).zip([0, 0, 0, 2, 0]) {
            assert_eq!(loans.overdue().len(), 4);
            // The first backend waits for a lock, the second keeps receiving statements, and the
            // third waits for its client. The fourth is gone.
            let activity = Activity::from([(1, None), (2, Some(check)), (3, Some(7))]);
            assert_eq!(loans.cancel_silent(&activity), cancelled);
        }
        assert_eq!(
            tokens.map(|it| it.is_found()),
            [false, false, true, true, false]
        );
    }
}
