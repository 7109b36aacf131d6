//! The leader's state as requests see it, and how they get a connection to it.
//!
//! The *leader* is the PostgreSQL server that accepts writes. The *watch* (`watch.rs`) checks it
//! every second and records the result here. Requests read that state, and proceed, wait or are
//! refused.
//!
//! - The *marker* is an advisory lock that all connections to one leader share. It proves that a
//!   new connection has reached the same server, and that the server has not restarted.
//! - A *barrier* is an empty commit. Once a standby has confirmed it, the standby has all earlier
//!   commits. A leader is *confirmed* after its first barrier.
//! - A *doubtful* commit is one that may not have reached any standby. A new barrier must follow
//!   it.

pub(crate) mod acknowledged;
pub(crate) mod asynchronous;
mod barrier;
pub(crate) mod hosts;
pub(crate) mod isolation;
pub(crate) mod no_leader;
pub(crate) mod progress;
mod read_lease;
pub(crate) mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_types::Region;
use holdfast_types::mutant::{self, Mutant};
use parking_lot::{Mutex, MutexGuard};
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;
use tokio::sync::watch::Sender;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::checks::commit_times::{CommitTimes, SLOW_COMMIT, SLOW_COMMIT_IN_REGIONS};
use super::checks::standby_rule::StandbyRule;
use super::checks::warnings::SettingsReport;
use super::deadline_error;
use super::pool::loans::SilenceSignal;
use super::pool::{Pool, PooledConnection};
use super::queues::ClientQueue;
use crate::cluster::SlowDatabase;
use crate::config::Failover;
use crate::engine::requester::Requester;
use crate::engine::servers::address_of;
use crate::error::{MetadataError, NotReady, Result};
use crate::sql::{Tx, prepared};
use hosts::RESPONSE_TIMEOUT;
use isolation::CUT_OFF;

/// Connections that were idle for longer are pinged before use.
const TRUSTED_IDLE: Duration = Duration::from_secs(1);
/// Replaces `TRUSTED_IDLE` in a store with several regions, where a ping may cost a round trip to
/// another region.
const TRUSTED_IDLE_IN_REGIONS: Duration = Duration::from_secs(60);

/// How long a failover may take. It takes 20 to 25 s when the old leader's machine dies. Requests
/// wait during this time, and are refused at once after it.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(40);

/// Maximum number of requests that may wait for a leader at once.
const MAX_WAITING: usize = 4096;

pub(super) const OFFLINE: &str = "PostgreSQL can't be reached";
const UNCONFIRMED: &str =
    "waiting for a synchronous standby to catch up with the newly started PostgreSQL leader";
const LEASE_EXPIRED: &str =
    "no standby in another region confirms that the PostgreSQL leader is still the leader";
const SILENT: &str = "a connection to PostgreSQL went silent";
const STALLED: &str = "no synchronous standby of PostgreSQL confirms commits";
/// The message after a commit has timed out. It says "perhaps", because this process may also have
/// been suspended.
const TIMED_OUT: &str =
    "a commit has timed out, perhaps because no synchronous standby of PostgreSQL confirms commits";

/// One server's period as leader, which ends with a failover or a crash.
pub(crate) struct Leader {
    /// The advisory lock that all connections to this leader share.
    marker: i64,
    address: String,
    commit_times: Mutex<CommitTimes>,
    pool: Arc<Pool>,
    reads: Arc<ClientQueue>,
    writes: Arc<ClientQueue>,
    standby_rule: Option<StandbyRule>,
    /// Cancelled when another server leads. All work running on this server is then abandoned.
    replaced: CancellationToken,
    /// Notified when this process's region is cut off. That also abandons the running work, but
    /// this server may be used again later.
    cut_off: Notify,
}

/// What a request needs the leader for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Reads,
    Writes,
}

/// Why work on a leader was abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AbortCause {
    /// The deadline passed.
    DeadlinePassed,
    /// Another server leads, or none does.
    Replaced,
    /// The connection stopped responding.
    Silent,
}

impl From<AbortCause> for MetadataError {
    fn from(abort_cause: AbortCause) -> Self {
        match abort_cause {
            AbortCause::DeadlinePassed => deadline_error(),
            AbortCause::Silent => Self::Unavailable(SILENT.to_owned()),
            AbortCause::Replaced => Self::Unavailable(OFFLINE.to_owned()),
        }
    }
}

/// The latest observations of the leader watch.
struct LeaderView {
    leader: Option<Arc<Leader>>,
    /// Whether a standby has all the data that the leader had when it was found.
    is_confirmed: bool,
    /// Why no leader is available, and since when.
    absence: Option<(Absence, Instant)>,
    /// Why commits could be lost.
    durability_problem: Option<String>,
    /// Warnings for the operator.
    warnings: Vec<String>,
    /// See [`SettingsReport::lacks_standby`]. Only reported: requests still wait for the standby.
    lacks_standby: bool,
    /// Number of commits so far that may not have reached any standby.
    doubtful_commits: u64,
    /// Whether a doubtful commit is visible to other transactions. Requests then wait for a
    /// barrier.
    has_visible_doubtful_commit: bool,
    /// Whether a doubtful commit is still waiting for a standby. Writes are then refused.
    is_stalled: bool,
    /// The end of the *read lease*: the time until which no other server can have been promoted.
    /// `None` if no lease is needed. See `read_lease.rs`.
    lease_until: Option<Instant>,
    /// Whether most PostgreSQL servers do not respond. See `isolation.rs`.
    is_majority_silent: bool,
    check_count: u64,
}

impl LeaderView {
    fn lacks_leader(&self) -> bool {
        let is_overdue = |end| end < Instant::now() + read_lease::OVERDUE;
        self.absence.is_some() || self.lease_until.is_some_and(is_overdue)
    }

    /// Whether there is no leader and most servers do not respond, so that waiting is pointless.
    fn is_cut_off(&self) -> bool {
        self.is_majority_silent && self.lacks_leader()
    }

    /// How long a connection may have been idle, and be used without a ping.
    fn trusted_idle(&self) -> Duration {
        match self.lease_until {
            None => TRUSTED_IDLE,
            Some(_) => TRUSTED_IDLE_IN_REGIONS,
        }
    }
}

/// Why no leader is available.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Absence {
    /// A problem that waiting does not fix, with its reason.
    Unusable(String),
    /// No reachable server leads. Holds the reason that clients are given.
    Offline(&'static str),
    /// No standby has confirmed the leader's data.
    Unconfirmed,
}

/// The leader's state, which the watch writes and requests read.
pub(super) struct LeaderState {
    view: Sender<LeaderView>,
    wake: Notify,
    /// Set when a new connection had an unsafe `synchronous_commit`.
    saw_unsafe_setting: AtomicBool,
    /// See [`super::PostgresEngine::found_promoted`].
    pub(super) found_promoted: AtomicBool,
    failover: Option<Failover>,
    max_connections: u32,
    waiting: Semaphore,
}

/// Whether a request proceeds, waits or is refused.
enum Admission {
    Proceed(Arc<Leader>),
    Wait(&'static str),
    Refuse(String),
}

impl Leader {
    /// Awaits `work` until `deadline`, and only while this server leads.
    pub(crate) async fn during<F: Future>(
        &self,
        deadline: Instant,
        work: F,
    ) -> Result<F::Output, AbortCause> {
        tokio::select! {
            biased;
            output = work => Ok(output),
            () = self.replaced.cancelled() => Err(AbortCause::Replaced),
            () = self.cut_off.notified() => Err(AbortCause::Replaced),
            () = sleep_until(deadline) => Err(AbortCause::DeadlinePassed),
        }
    }

    /// Like `during`, for work on a borrowed connection that may stop responding.
    pub(crate) async fn run_unless_silent<F: Future>(
        &self,
        silent: &SilenceSignal,
        deadline: Instant,
        work: F,
    ) -> Result<F::Output, AbortCause> {
        tokio::select! {
            biased;
            output = work => Ok(output),
            abort_cause = self.during(deadline, silent.found()) => abort_cause.and(Err(AbortCause::Silent)),
        }
    }

    /// Commits. If a configuration reload since the watch's last check allows commits that exist
    /// only in the leader's region, returns a description of the problem.
    pub(super) async fn commit(&self, tx: &mut Tx<'_>) -> Result<Option<String>, sqlx::Error> {
        let Some(rule) = &self.standby_rule else {
            return tx.control("COMMIT").await.map(|()| None);
        };
        let settings = tx.commit_and_read_standbys().await?;
        let settings = settings.filter(|(_, single_site)| !rule.is_waived(single_site.as_deref()));
        Ok(settings.and_then(|(standbys, _)| rule.violation(&standbys)))
    }

    pub(super) fn commit_times(&self) -> MutexGuard<'_, CommitTimes> {
        self.commit_times.lock()
    }

    pub(super) const fn queue(&self, access: Access) -> &Arc<ClientQueue> {
        match access {
            Access::Reads => &self.reads,
            Access::Writes => &self.writes,
        }
    }

    pub(super) const fn has_standby_rule(&self) -> bool {
        self.standby_rule.is_some()
    }
}

/// The methods that requests use.
impl LeaderState {
    pub(super) fn new(failover: Option<Failover>, max_connections: u32) -> Self {
        let view = LeaderView {
            leader: None,
            is_confirmed: false,
            absence: None,
            durability_problem: None,
            warnings: Vec::new(),
            lacks_standby: false,
            doubtful_commits: 0,
            has_visible_doubtful_commit: false,
            is_stalled: false,
            lease_until: None,
            is_majority_silent: false,
            check_count: 0,
        };
        Self {
            view: Sender::new(view),
            wake: Notify::new(),
            saw_unsafe_setting: AtomicBool::new(false),
            found_promoted: AtomicBool::new(false),
            failover,
            max_connections,
            waiting: Semaphore::new(MAX_WAITING),
        }
    }

    /// Whether a standby may take the leader's place, and so must have every commit.
    pub(super) fn needs_standby(&self) -> bool {
        self.failover == Some(Failover::Standbys)
    }

    /// Returns whether requests wait for a new leader. One host name may stand for several servers,
    /// so only the operator can rule a failover out.
    pub(super) fn waits_for_leader(&self) -> bool {
        self.failover != Some(Failover::None)
    }

    pub(super) const fn pool_size(&self) -> u32 {
        self.max_connections
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.view.borrow().warnings.clone()
    }

    /// Decides from the watch's latest observations whether a request proceeds, waits or is
    /// refused.
    fn admission(&self, access: Access) -> Admission {
        let view = self.view.borrow();
        if view.is_cut_off() {
            return Admission::Refuse(CUT_OFF.to_owned());
        }
        if let Some((absence, since)) = &view.absence {
            let (reason, is_temporary) = match absence {
                Absence::Unusable(reason) => return Admission::Refuse(reason.clone()),
                Absence::Offline(reason) => (*reason, self.waits_for_leader()),
                Absence::Unconfirmed => (UNCONFIRMED, true),
            };
            return if is_temporary && since.elapsed() < FAILOVER_TIMEOUT {
                Admission::Wait(reason)
            } else {
                Admission::Refuse(reason.to_owned())
            };
        }
        if access == Access::Writes {
            if let Some(durability_problem) = &view.durability_problem {
                return Admission::Refuse(durability_problem.clone());
            }
            if view.is_stalled {
                return Admission::Refuse(TIMED_OUT.to_owned());
            }
        }
        match view
            .lease_until
            .and_then(|end| Instant::now().checked_duration_since(end))
        {
            Some(since) if since < FAILOVER_TIMEOUT => return Admission::Wait(LEASE_EXPIRED),
            Some(_) => {
                return Admission::Refuse(match &view.durability_problem {
                    Some(durability_problem) => format!("{LEASE_EXPIRED}: {durability_problem}"),
                    None => LEASE_EXPIRED.to_owned(),
                });
            }
            None => {}
        }
        match &view.leader {
            Some(leader) if !view.has_visible_doubtful_commit => {
                Admission::Proceed(Arc::clone(leader))
            }
            _ => Admission::Wait(STALLED),
        }
    }

    /// The leader's region, if there is a leader and the servers are known to be in several
    /// regions.
    pub(super) fn leader_region(&self) -> Option<Region> {
        let Admission::Proceed(leader) = self.admission(Access::Reads) else {
            return None;
        };
        Some(leader.standby_rule.as_ref()?.leader_region().clone())
    }

    /// Whether a query would be sent to a leader without waiting for one.
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.admission(Access::Reads), Admission::Proceed(_))
    }

    /// Whether there is no leader, or no standby has confirmed it for some seconds.
    pub(super) fn lacks_leader(&self) -> bool {
        self.view.borrow().lacks_leader()
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.view.borrow().is_cut_off()
    }

    /// Returns the reason why a request would be refused now. A request that would wait is not
    /// refused.
    pub(super) fn refusal(&self, access: Access) -> Result<(), String> {
        match self.admission(access) {
            Admission::Proceed(_) | Admission::Wait(_) => Ok(()),
            Admission::Refuse(reason) => Err(reason),
        }
    }

    /// Returns `Err` with the reason if a write would wait or be refused now.
    pub(super) fn can_commit(&self) -> Result<(), NotReady> {
        match self.admission(Access::Writes) {
            Admission::Proceed(_) if self.view.borrow().lacks_standby => {
                Err(NotReady::Waiting(STALLED))
            }
            Admission::Proceed(_) => Ok(()),
            Admission::Wait(reason) => Err(NotReady::Waiting(reason)),
            Admission::Refuse(reason) => Err(NotReady::Refused(reason)),
        }
    }

    /// See [`ClientQueue::admits`]. Without a leader, requests wait for one instead.
    pub(super) fn admits(&self, access: Access, in_sets: u32) -> bool {
        match self.admission(access) {
            Admission::Proceed(leader) => leader.queue(access).admits(in_sets),
            Admission::Wait(_) | Admission::Refuse(_) => true,
        }
    }

    pub(super) fn slow_database(&self) -> Option<SlowDatabase> {
        let Admission::Proceed(leader) = self.admission(Access::Writes) else {
            return None;
        };
        let median = leader.commit_times().slow_median()?;
        Some(SlowDatabase {
            server: leader.address.clone(),
            commit_ms: median.as_millis() as u64,
        })
    }

    /// Fails if the watch reaches the leader, but the pool's connections do not respond.
    pub(super) fn pool_health(&self) -> Result<(), NotReady> {
        match self.admission(Access::Reads) {
            Admission::Proceed(leader) if leader.pool.is_unresponsive() => {
                Err(NotReady::Unresponsive)
            }
            _ => Ok(()),
        }
    }

    /// Returns the leader, waiting until there is one whose data can be trusted.
    pub(super) async fn leader(&self, access: Access, deadline: Instant) -> Result<Arc<Leader>> {
        let refused = |reason: String| Err(MetadataError::Unavailable(reason));
        match self.admission(access) {
            Admission::Proceed(leader) => return Ok(leader),
            Admission::Refuse(reason) => return refused(reason),
            Admission::Wait(_) => {}
        }
        let Ok(_place) = self.waiting.try_acquire() else {
            return refused("too many requests are waiting for a PostgreSQL leader".to_owned());
        };
        let mut view = self.view.subscribe();
        loop {
            view.mark_unchanged();
            match self.admission(access) {
                Admission::Proceed(leader) => return Ok(leader),
                Admission::Refuse(reason) => return refused(reason),
                Admission::Wait(reason) => {
                    if !matches!(timeout_at(deadline, view.changed()).await, Ok(Ok(()))) {
                        return refused(reason.to_owned());
                    }
                }
            }
        }
    }

    /// Acquires a connection to `leader`. Fails as soon as no server leads.
    pub(super) async fn connection(
        &self,
        leader: &Leader,
        access: Access,
        requester: &Requester,
        deadline: Instant,
    ) -> Result<PooledConnection> {
        let mut view = self.view.subscribe();
        let trusted_idle = view.borrow().trusted_idle();
        let connection = async {
            let place = leader.queue(access).enter(requester).await;
            let connection = leader.pool.acquire(trusted_idle).await;
            connection.map(|it| it.with_queue_place(place))
        };
        let acquired = leader.during(deadline, async {
            tokio::select! {
                biased;
                connection = connection => Ok(connection?),
                _ = view.wait_for(|view| view.absence.is_some()) => Err(AbortCause::Replaced.into()),
            }
        });
        acquired.await?
    }

    /// Makes the watch check the leader after a failure, and waits for that check.
    pub(super) async fn recheck(&self, deadline: Instant) {
        let mut view = self.view.subscribe();
        let check_count = view.borrow().check_count;
        self.wake.notify_one();
        let checked = view.wait_for(|view| view.check_count != check_count || view.is_cut_off());
        // The caller checks the deadline itself.
        let _ = timeout_at(deadline, checked).await;
    }

    /// Records a commit that is visible to other transactions and may not have reached any standby.
    pub(super) fn record_visible_commit(&self) {
        self.record_doubtful_commit(|view| view.has_visible_doubtful_commit = true);
    }

    /// Records a commit that timed out while it waited for a standby.
    pub(super) fn record_stalled_commit(&self) {
        self.record_doubtful_commit(|view| view.is_stalled = true);
    }

    fn record_doubtful_commit(&self, change: impl FnOnce(&mut LeaderView)) {
        self.view.send_modify(|view| {
            view.doubtful_commits += 1;
            change(view);
        });
        self.wake.notify_one();
    }
}

/// Takes the marker lock in shared mode, provided that another session already holds it. This
/// succeeds only on the marked server, and only if that has not crashed since. `pg_locks` shows the
/// 64-bit number as two 32-bit halves.
pub(super) const SHARE_MARKER: &str = "SELECT CASE WHEN EXISTS (SELECT 1 FROM pg_locks \
     WHERE locktype = 'advisory' AND granted AND objsubid = 1 \
     AND (classid::bigint << 32) + objid::bigint = $1) \
     THEN pg_try_advisory_lock_shared($1) ELSE false END";

/// Pins a connection's `synchronous_commit`, so that a reload no longer changes it. A single server
/// waits at least for its own disk. If a standby may be promoted (`$1`), commits wait until a
/// standby has applied them. `on` is not enough: Patroni sets `synchronous_standby_names` to `*`
/// while there is no standby, and a backup that streams the WAL would then count as one.
const PIN_SYNCHRONOUS_COMMIT: &str = "SELECT current_setting('synchronous_commit'), set_config('synchronous_commit', \
     CASE WHEN $1 OR current_setting('synchronous_commit') = 'remote_apply' THEN 'remote_apply' \
     ELSE 'on' END, false)";

/// Pins a connection's `synchronous_commit`, and returns its previous value.
pub(super) async fn pin(
    connection: &mut PgConnection,
    needs_standby: bool,
) -> Result<String, sqlx::Error> {
    let pinned = sqlx::query_as(PIN_SYNCHRONOUS_COMMIT)
        .bind(needs_standby)
        .fetch_one(connection);
    let (before, _): (String, String) = pinned.await?;
    Ok(before)
}

/// The methods that the watch uses.
impl LeaderState {
    /// Returns the marker of the most recent leader, or 0 if there has been none.
    pub(super) fn marker(&self) -> i64 {
        let view = self.view.borrow();
        view.leader.as_ref().map_or(0, |leader| leader.marker)
    }

    /// Whether a barrier has succeeded since this server was found to lead.
    pub(super) fn is_confirmed(&self) -> bool {
        self.view.borrow().is_confirmed
    }

    pub(super) fn needs_lease(&self) -> bool {
        self.view.borrow().lease_until.is_some()
    }

    /// Records that the server with this marker may be used until `until`.
    pub(super) fn extend_lease(&self, marker: i64, until: Instant) {
        self.view.send_modify(|view| {
            if view.leader.as_ref().is_some_and(|it| it.marker == marker) {
                view.lease_until = Some(until);
            }
        });
    }

    /// Records that the same server is still the leader.
    pub(super) fn mark_still_leading(&self) {
        self.view.send_modify(|view| {
            if let Some(leader) = &view.leader {
                leader.pool.discard_idle();
            }
            view.absence = (!view.is_confirmed).then(|| (Absence::Unconfirmed, Instant::now()));
        });
    }

    /// Records a new leader, or the same server after a crash. Abandons the work running on the
    /// former leader.
    pub(super) fn set_leader(
        self: &Arc<Self>,
        options: &PgConnectOptions,
        marker: i64,
        standby_rule: Option<StandbyRule>,
    ) {
        let replaced = CancellationToken::new();
        let leader = Leader {
            marker,
            address: address_of(options),
            commit_times: Mutex::new(CommitTimes::new(match standby_rule {
                Some(_) => SLOW_COMMIT_IN_REGIONS,
                None => SLOW_COMMIT,
            })),
            pool: self.pool(options, marker, &replaced),
            reads: ClientQueue::for_reads(self.max_connections),
            writes: ClientQueue::new(self.max_connections),
            standby_rule,
            replaced,
            cut_off: Notify::new(),
        };
        let mut former = None;
        self.view.send_modify(|view| {
            view.lease_until =
                (self.needs_standby() && leader.has_standby_rule()).then(Instant::now);
            former = view.leader.replace(Arc::new(leader));
            view.is_confirmed = false;
            view.absence = Some((Absence::Unconfirmed, Instant::now()));
        });
        if let Some(former) = former {
            tracing::warn!("PostgreSQL restarted or has a new leader");
            former.replaced.cancel();
            tokio::spawn(async move { former.pool.close().await });
        }
    }

    /// Creates the pool for a new leader. Each new connection must pass [`Self::admit`].
    fn pool(
        self: &Arc<Self>,
        options: &PgConnectOptions,
        marker: i64,
        replaced: &CancellationToken,
    ) -> Arc<Pool> {
        // Weak, because the view owns the pool.
        let (leader_state, replaced) = (Arc::downgrade(self), replaced.clone());
        Pool::new(
            options,
            self.max_connections,
            Box::new(move |connection| {
                let (leader_state, replaced) = (leader_state.upgrade(), replaced.clone());
                Box::pin(async move {
                    let leader_state = leader_state.ok_or(sqlx::Error::PoolClosed)?;
                    leader_state.admit(connection, marker, &replaced).await
                })
            }),
        )
    }

    /// See [`Pool::check`].
    pub(super) async fn check_pool(&self, monitor: &mut PgConnection) {
        let leader = self.view.borrow().leader.clone();
        if let Some(leader) = leader {
            leader.pool.check(monitor).await;
        }
    }

    /// Admits a new connection if it goes to the watched server.
    async fn admit(
        &self,
        connection: &mut PgConnection,
        marker: i64,
        replaced: &CancellationToken,
    ) -> Result<(), sqlx::Error> {
        let share = sqlx::query_scalar(SHARE_MARKER).bind(marker);
        let is_marked: bool = share.fetch_one(&mut *connection).await?;
        if !is_marked && !mutant::active(Mutant::ListFromReplica) {
            self.wake.notify_one();
            // The connection leads to another server. Wait for the watch to find the new leader, at
            // which point the request that needs this connection gives up on the old one.
            let _ = timeout(RESPONSE_TIMEOUT, replaced.cancelled()).await;
            return Err(sqlx::Error::PoolClosed);
        }
        let synchronous = pin(connection, self.needs_standby()).await?;
        if !["on", "remote_apply"].contains(&synchronous.as_str()) {
            self.saw_unsafe_setting.store(true, Ordering::Relaxed);
            self.wake.notify_one();
        }
        prepared::prepare(connection).await
    }

    /// Records that the standbys have all the data that the leader had when its count of doubtful
    /// commits was `doubtful_commits`.
    pub(super) fn mark_confirmed(&self, doubtful_commits: u64) {
        self.view.send_modify(|view| {
            (view.is_confirmed, view.absence) = (true, None);
            view.lacks_standby = false;
            if view.doubtful_commits == doubtful_commits {
                (view.has_visible_doubtful_commit, view.is_stalled) = (false, false);
            }
        });
    }

    /// Records a check of the leader. `durability_problem` is the reason why its commits could be lost, if
    /// there is one.
    pub(super) fn record_check(&self, durability_problem: Option<String>) {
        self.view.send_modify(|view| {
            if view.durability_problem != durability_problem {
                match &durability_problem {
                    Some(durability_problem) => {
                        tracing::error!(
                            "writes are refused until this is fixed: {durability_problem}"
                        )
                    }
                    None => {
                        tracing::info!("PostgreSQL's commits are durable again: accepting writes")
                    }
                }
                view.durability_problem = durability_problem;
            }
            view.check_count += 1;
        });
    }

    /// Records that no server leads. `reason` is for the log, `client_message` for clients.
    pub(super) fn mark_offline(&self, reason: &str, client_message: &'static str) {
        self.view.send_modify(|view| {
            if let Some((Absence::Offline(known), _)) = &mut view.absence {
                *known = client_message;
            } else {
                tracing::warn!("PostgreSQL is unavailable: {reason}");
                view.absence = Some((Absence::Offline(client_message), Instant::now()));
            }
            view.check_count += 1;
        });
    }

    /// Records whether most servers do not respond. If the leader is also unreachable, the running
    /// work is abandoned.
    pub(super) fn set_cut_off(&self, is_majority_silent: bool) {
        self.view.send_if_modified(|view| {
            let is_cut_off = is_majority_silent && view.lacks_leader();
            let was_cut_off = std::mem::replace(&mut view.is_majority_silent, is_cut_off);
            if is_cut_off && !was_cut_off {
                tracing::warn!("refusing writes and strong reads: {CUT_OFF}");
            }
            if let Some(leader) = view.leader.as_ref().filter(|_| is_cut_off) {
                leader.cut_off.notify_waiters();
            }
            is_cut_off != was_cut_off
        });
    }

    /// Refuses requests at once until a leader is found. `reason` is for the log, `client_message`
    /// for clients.
    pub(super) fn mark_unusable(&self, reason: &str, client_message: &str) {
        let absence = Absence::Unusable(client_message.to_owned());
        self.view.send_modify(|view| {
            if view
                .absence
                .as_ref()
                .is_none_or(|(known, _)| *known != absence)
            {
                tracing::error!("PostgreSQL can't be used: {reason}");
                view.absence = Some((absence, Instant::now()));
            }
            view.check_count += 1;
        });
    }

    /// Like `mark_unusable`, for a handle that never searches for a leader. Logs no error.
    pub(super) fn refuse_all(&self, client_message: &str) {
        let absence = (Absence::Unusable(client_message.to_owned()), Instant::now());
        self.view.send_modify(|view| view.absence = Some(absence));
    }

    /// Replaces the warnings, logs those that are new, and sets the pool's share of the server's
    /// connections.
    pub(super) fn warn(&self, report: SettingsReport) {
        let warnings = report.warnings;
        self.view.send_modify(|view| {
            for warning in warnings.iter().filter(|it| !view.warnings.contains(it)) {
                tracing::warn!("{warning}");
            }
            view.warnings = warnings;
            view.lacks_standby = report.lacks_standby;
            if let Some(leader) = &view.leader {
                leader.pool.set_share(report.pool_share);
            }
        });
    }

    /// Returns the number of commits so far that may not have reached any standby.
    pub(super) fn doubtful_commits(&self) -> u64 {
        self.view.borrow().doubtful_commits
    }

    /// Returns and clears the flag that a new connection had an unsafe `synchronous_commit`.
    pub(super) fn take_unsafe_setting_flag(&self) -> bool {
        self.saw_unsafe_setting.swap(false, Ordering::Relaxed)
    }

    /// Waits until a request needs the leader to be checked.
    pub(super) async fn check_requested(&self) {
        self.wake.notified().await;
    }

    /// Closes the connections of the pool.
    pub(super) async fn close(&self) {
        let leader = self.view.borrow().leader.clone();
        if let Some(leader) = leader {
            leader.pool.close().await;
        }
    }
}
