//! One attempt of a command or a set on a borrowed connection, from BEGIN to its outcome.
//!
//! A *set* is several commands that share the transaction. A gateway far from the database
//! *buffers* its writes and sends them with the COMMIT, assuming their row counts. If a count was
//! wrong, the transaction runs again without buffering.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_types::mutant::{self, Mutant};
use tokio::time::{Instant, sleep};

use super::leader::AbortCause;
use super::notices::with_warning;
use super::{
    Access, Attempt, Leader, PooledConnection, Shared, SilenceSignal, deadline_error, sets,
    sql_state,
};
use crate::buckets::quota::Reservations;
use crate::engine::job::Job;
use crate::engine::requester::Requester;
use crate::error::MetadataError;
use crate::sql::{Connection, Tx};

/// A COMMIT that took longer may have waited for a standby that was then removed from the settings.
/// The server releases such commits without a warning.
const RECHECK_COMMIT_AFTER: Duration = Duration::from_secs(1);

/// Begins a command. The isolation level is always explicit, because a server, database or role may
/// have another default. At REPEATABLE READ, a sweep that waited for a blob's lock would not see a
/// reference that was added meanwhile, and would delete bytes that are in use.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// Begins a client's command, with a lock timeout of one second. Another gateway that has frozen
/// may hold many key locks, and commands that wait for them could occupy all of this gateway's
/// connections. A waiting command therefore gives up its connection every second, and starts again.
const BEGIN_FOR_CLIENT: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = 1000";

/// How long a blocked command pauses, so that other waiting writes can use its connection.
const BLOCKED_PAUSE: Duration = Duration::from_secs(1);

/// The time that must remain before the deadline for writes to be buffered. A deadline that passes
/// during a COMMIT counts as a stalled standby. A command that has already waited long for locks
/// therefore sends its writes, which may wait again, separately from the COMMIT.
const MIN_TIME_TO_BUFFER: Duration = Duration::from_secs(20);

/// The content of a transaction.
pub(super) enum Work<'w> {
    One(&'w mut Job),
    Set(&'w mut [sets::Entry]),
}

impl Work<'_> {
    fn buffers_writes(&self) -> bool {
        match self {
            Self::One(job) => job.buffers_writes(),
            Self::Set(members) => members.iter().all(sets::Entry::buffers_writes),
        }
    }
}

impl Shared {
    /// Returns whether writes are sent together with their COMMIT, which is the case outside the
    /// leader's region. Inside it, round trips are short, and separate statements with bound
    /// parameters are cheaper.
    pub(super) fn buffers_writes(&self) -> bool {
        let leader_region = self.leader_state.leader_region();
        leader_region.is_some_and(|it| it != self.engine_context.region)
    }

    /// Runs `work` as one transaction, first with buffered writes if that saves a round trip.
    pub(super) async fn transact(
        &self,
        (leader, mut connection): (Arc<Leader>, PooledConnection),
        mut work: Work<'_>,
        deadline: Instant,
    ) -> Attempt {
        // A connection that is left inside a transaction must not be reused.
        connection.close_on_drop();
        let mut should_buffer = leader.has_standby_rule()
            && deadline > Instant::now() + MIN_TIME_TO_BUFFER
            && work.buffers_writes()
            && self.buffers_writes();
        let ended = loop {
            let running =
                self.run_once(&leader, &mut connection, &mut work, should_buffer, deadline);
            match running.await {
                Some(ended) => break ended,
                None => should_buffer = false,
            }
        };
        let must_pause = matches!(work, Work::One(_))
            && matches!(ended.attempt, Attempt::LockTimedOut(_))
            && leader.queue(Access::Writes).has_waiters();
        if ended.reusable {
            connection.return_to_pool();
            if must_pause {
                sleep(BLOCKED_PAUSE).await;
            }
        } else if matches!(ended.attempt, Attempt::Unknown) {
            connection.close_after_commit();
        }
        ended.attempt
    }

    /// Runs the transaction once. Returns `None` if it was rolled back while the row counts of
    /// buffered writes were only assumed. It must then run again without buffering.
    async fn run_once(
        &self,
        leader: &Leader,
        connection: &mut PooledConnection,
        work: &mut Work<'_>,
        should_buffer: bool,
        deadline: Instant,
    ) -> Option<TransactionEnd> {
        let silent = connection.silent();
        let (connection, prepared) = connection.with_prepared_writes();
        let mut tx = self.engine_context.tx(Connection::Postgres(connection));
        tx.reservations = Some(Arc::new(Reservations::new(&self.ledger)));
        if should_buffer {
            tx.buffer_writes(prepared);
        }
        let applying: BoxFuture<'_, _> = match work {
            Work::One(job) => {
                tx.begin_with(match job.requester {
                    Requester::Process => BEGIN,
                    _ => BEGIN_FOR_CLIENT,
                });
                Box::pin(job.apply(&mut tx))
            }
            Work::Set(members) => {
                tx.begin_with(sets::BEGIN);
                Box::pin(sets::apply(members, &mut tx))
            }
        };
        let error = match leader.run_unless_silent(&silent, deadline, applying).await {
            Err(abort_cause) => return Some(TransactionEnd::broken(after_abort(abort_cause))),
            Ok(Ok(())) => match self.commit(leader, &silent, &mut tx, deadline).await {
                Ok(ended) => return Some(ended),
                Err(rejected) => rejected,
            },
            // The connection broke while it was idle, so nothing that was sent can have taken
            // effect.
            Ok(Err(error)) if tx.is_unanswered() => {
                return Some(TransactionEnd::broken(Attempt::Disconnected(error)));
            }
            Ok(Err(error)) => error,
        };
        let rolled_back = leader.run_unless_silent(&silent, deadline, tx.control("ROLLBACK"));
        let reusable = matches!(rolled_back.await, Ok(Ok(())));
        match (tx.has_unverified_counts(), reusable) {
            (true, true) => None,
            (true, false) => Some(TransactionEnd::broken(Attempt::Disconnected(error))),
            (false, _) => Some(TransactionEnd {
                attempt: after_rollback(error),
                reusable,
            }),
        }
    }

    /// Commits. An error means that a buffered write was rejected, so the COMMIT has not run.
    async fn commit(
        &self,
        leader: &Leader,
        silent: &SilenceSignal,
        tx: &mut Tx<'_>,
        deadline: Instant,
    ) -> Result<TransactionEnd, MetadataError> {
        let began = Instant::now();
        let committing = with_warning(leader.commit(tx));
        let committed = leader.run_unless_silent(silent, deadline, committing).await;
        if matches!(committed, Ok((Ok(_), _))) {
            leader.commit_times().record(began, Instant::now());
        }
        let (attempt, reusable) = match committed {
            Ok((Ok(_), Some(_))) if mutant::active(Mutant::TrustCommit) => (Attempt::Done, true),
            Ok((Ok(Some(violation)), None)) => {
                tracing::error!("not acknowledging a commit: {violation}");
                self.leader_state.recheck(deadline).await;
                (Attempt::Unknown, true)
            }
            Ok((Ok(None), None)) if began.elapsed() < RECHECK_COMMIT_AFTER => (Attempt::Done, true),
            Ok((Ok(None), None)) => (self.verify_slow_commit(leader, deadline).await, true),
            Ok((Ok(_), Some(warning))) => {
                tracing::error!(
                    "PostgreSQL acknowledged a COMMIT that may not have reached any standby (was \
                     the backend cancelled?): {warning}"
                );
                self.leader_state.record_visible_commit();
                (Attempt::Unknown, false)
            }
            Ok((Err(error), _)) if tx.has_unverified_counts() => return Err(error.into()),
            Ok((Err(error), _)) => match sql_state(&error).as_deref() {
                // Only these codes prove that nothing was committed. 40003 means that the outcome
                // is unknown.
                Some(state) if state.starts_with("40") && state != "40003" => {
                    (Attempt::Conflicted(error.into()), true)
                }
                Some(state) if state.starts_with("23") => (Attempt::Failed(error.into()), true),
                _ => {
                    tracing::warn!(%error, "a COMMIT failed: its outcome is unknown");
                    (Attempt::Unknown, false)
                }
            },
            Err(abort_cause) => {
                if abort_cause == AbortCause::DeadlinePassed {
                    self.leader_state.record_stalled_commit();
                }
                (Attempt::Unknown, false)
            }
        };
        Ok(TransactionEnd { attempt, reusable })
    }

    /// Decides the outcome of a slow COMMIT. See [`RECHECK_COMMIT_AFTER`].
    async fn verify_slow_commit(&self, leader: &Leader, deadline: Instant) -> Attempt {
        if self.leader_state.needs_standby() || leader.has_standby_rule() {
            self.leader_state.recheck(deadline).await;
            if self.leader_state.refusal(Access::Writes).is_err() {
                return Attempt::Unknown;
            }
        }
        Attempt::Done
    }
}

/// How a transaction ended, and whether its connection can be reused.
struct TransactionEnd {
    attempt: Attempt,
    reusable: bool,
}

impl TransactionEnd {
    const fn broken(attempt: Attempt) -> Self {
        Self {
            attempt,
            reusable: false,
        }
    }
}

/// Decides how to continue a command that was abandoned before its COMMIT.
fn after_abort(abort_cause: AbortCause) -> Attempt {
    match abort_cause {
        AbortCause::DeadlinePassed => Attempt::Failed(deadline_error()),
        AbortCause::Replaced | AbortCause::Silent => Attempt::Disconnected(abort_cause.into()),
    }
}

pub(super) fn after_rollback(error: MetadataError) -> Attempt {
    let is_retryable = match &error {
        MetadataError::Database(error) => {
            sql_state(error).is_some_and(|state| state.starts_with("40"))
        }
        _ => false,
    };
    match error {
        error if error.is_lock_timeout() => Attempt::LockTimedOut(error),
        error if is_retryable => Attempt::Conflicted(error),
        // The connection broke, or the server is shutting down or has become a standby.
        error @ MetadataError::Unavailable(_) => Attempt::Disconnected(error),
        error => Attempt::Failed(error),
    }
}
