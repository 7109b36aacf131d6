//! Decides whether the region's own PostgreSQL server, usually a standby, is fresh enough to serve
//! a read instead of the distant leader.
//!
//! One task samples the leader's log position, and notes the time before each query. Another task
//! follows the local server. Once that server has replayed a sample, it has every write that was
//! acknowledged before the sample's time. Only this process's monotonic clock is involved, and no
//! request waits for the leader.
//!
//! A process that started without a leader has no samples. It uses a position that its previous run
//! saved, and cannot determine how stale the server is.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_model::read_mode::{self, ReadMode};
use holdfast_model::session::{LogPosition, SessionToken};
use parking_lot::Mutex;
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Shared;
use super::leader::hosts::RESPONSE_TIMEOUT;
use super::leader::progress::Progress;
use super::replica::{Replica, ReplicaState};
use crate::config::postgres_url;
use crate::engine::requester::Requester;
use crate::schema;

/// Tracks how far the region's own server has replayed the leader's log.
pub(crate) struct LocalReads {
    shared: Arc<Shared>,
    /// The position saved by the previous run. Set only in a process that started without a leader.
    saved: Option<LogPosition>,
    observations: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    /// Positions of the leader, oldest first.
    samples: VecDeque<(Instant, LogPosition)>,
    replica: Option<Arc<Replica>>,
    /// Each bucket's default read mode, by bucket name.
    defaults: HashMap<String, ReadMode>,
}

/// The methods that requests use.
impl LocalReads {
    /// Returns the local server, if it responds and belongs to the leader's cluster.
    pub(crate) fn replica(&self) -> Option<Arc<Replica>> {
        let observations = self.observations.lock();
        let replica = observations.replica.clone()?;
        let position = replica.state().progress.position;
        let is_usable = match self.saved {
            Some(saved) => position.includes(saved),
            None => position.system == observations.samples.back()?.1.system,
        };
        is_usable.then_some(replica)
    }

    /// See [`crate::Metadata::position_to_save`].
    pub(crate) fn position_to_save(&self) -> Option<LogPosition> {
        let observations = self.observations.lock();
        let (last_seen, newest) = *observations.samples.back()?;
        let recent = observations
            .samples
            .iter()
            .rev()
            .take_while(|(at, sample)| {
                (sample.system, sample.timeline) == (newest.system, newest.timeline)
                    && last_seen.duration_since(*at) <= SAVED_POSITION_AGE
            });
        recent.last().map(|(_, sample)| *sample)
    }

    /// A bucket's default mode, as the local server had it about a second ago.
    pub(crate) fn default_mode(&self, bucket: &str) -> ReadMode {
        self.observations
            .lock()
            .defaults
            .get(bucket)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the local server if it is fresh enough for the read `mode` and the session `token`,
    /// with an upper bound on its staleness.
    pub(crate) async fn choose(
        &self,
        mode: ReadMode,
        token: Option<SessionToken>,
    ) -> Option<(Arc<Replica>, Option<Duration>)> {
        let (max_staleness, min_position) = match (mode, token) {
            (ReadMode::Strong, _) | (ReadMode::Session, None) => return None,
            (ReadMode::Bounded(max_staleness), token) => (Some(max_staleness), token),
            (ReadMode::Session | ReadMode::Local, token) => (None, token),
        };
        let min_position = match min_position {
            Some(token) => Some(token.position?),
            None => None,
        };
        let replica = self.replica()?;
        let mut state = *replica.state();
        let leader_seen_at = self.observations.lock().samples.back().map(|(at, _)| *at);
        let mut pauses = CATCH_UP_PAUSES_MS.into_iter();
        loop {
            let staleness = state.complete_until.map(|moment| moment.elapsed());
            let is_within =
                |max_staleness| staleness.is_some_and(|staleness| staleness <= max_staleness);
            let Progress {
                position,
                is_standby,
                ..
            } = state.progress;
            let prefers_leader = !is_standby || !is_within(MAX_STALENESS_WITH_LEADER);
            // The log position of a server that is not a standby includes commits that are not
            // visible yet.
            if (prefers_leader && self.shared.leader_state.is_ready())
                || (!is_standby && min_position.is_some())
            {
                return None;
            }
            // The leader is unavailable, so the check above has passed. Still refuse a standby that
            // was already too stale when the leader was last seen.
            if let Some(leader_seen_at) = leader_seen_at
                && leader_seen_at.duration_since(state.complete_until?) > MAX_STALENESS_WITH_LEADER
            {
                return None;
            }
            if max_staleness.is_none_or(is_within)
                && min_position.is_none_or(|min_position| position.includes(min_position))
            {
                return Some((replica, staleness));
            }
            match pauses.next()? {
                0 => {}
                ms => sleep(Duration::from_millis(ms)).await,
            }
            state = self.record(&replica, replica.progress().await.ok()?);
        }
    }

    fn record(&self, replica: &Replica, progress: Progress) -> ReplicaState {
        let observations = self.observations.lock();
        let position = progress.position;
        // Only samples of the server's own timeline count. One from an earlier timeline may come
        // from a leader that had been replaced already, and so lack writes acknowledged before its
        // time.
        let mut samples = observations.samples.iter().rev();
        let replayed = samples
            .find(|(_, sample)| sample.timeline == position.timeline && position.includes(*sample));
        let mut state = replica.state();
        state.progress = progress;
        state.complete_until = state
            .complete_until
            .max(replayed.map(|(sent_at, _)| *sent_at));
        *state
    }
}

/// The background tasks.
impl LocalReads {
    /// Follows the first of the region's `servers` that responds, until `closed` is cancelled.
    pub(super) fn start(
        shared: Arc<Shared>,
        servers: Vec<(String, PgConnectOptions)>,
        saved: Option<LogPosition>,
        closed: CancellationToken,
    ) -> Arc<Self> {
        let local = Arc::new(Self {
            shared,
            saved,
            observations: Mutex::default(),
        });
        let this = Arc::clone(&local);
        tokio::spawn(async move {
            let both = async { tokio::join!(this.sample_leader(), this.follow_any(&servers)) };
            closed.run_until_cancelled(both).await;
            this.retire_replica();
        });
        local
    }

    async fn sample_leader(&self) {
        loop {
            let sent_at = Instant::now();
            if let Ok(Ok(position)) =
                timeout(RESPONSE_TIMEOUT, self.shared.position(&Requester::Process)).await
            {
                let samples = &mut self.observations.lock().samples;
                if samples.len() == MAX_SAMPLES {
                    samples.pop_front();
                }
                samples.push_back((sent_at, position));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn follow_any(&self, servers: &[(String, PgConnectOptions)]) {
        for (attempt, (name, options)) in servers.iter().cycle().enumerate() {
            let Err(error) = self.follow(name, options).await;
            if self.retire_replica() || attempt < servers.len() {
                tracing::warn!(
                    "the PostgreSQL server {name} is not serving local reads for now: {error}"
                );
            }
            sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// Opens a pool to one server, and tracks its progress until a query fails.
    async fn follow(&self, name: &str, options: &PgConnectOptions) -> Result<!, sqlx::Error> {
        let mut monitor = with_timeout(postgres_url::connect(options)).await?;
        with_timeout(self.check_schema(&mut monitor)).await?;
        let opening = Replica::open(
            &mut monitor,
            options,
            self.shared.leader_state.pool_size(),
            &self.shared.engine_context,
        );
        let replica = Arc::new(with_timeout(opening).await?);
        self.observations.lock().replica = Some(Arc::clone(&replica));
        tracing::info!("the PostgreSQL server {name} serves local reads");
        loop {
            with_timeout(self.check_schema(&mut monitor)).await?;
            let defaults = with_timeout(default_modes(&mut monitor)).await?;
            self.observations.lock().defaults = defaults;
            let checked = timeout(RESPONSE_TIMEOUT, replica.check_pool(&mut monitor)).await;
            checked.map_err(std::io::Error::from)?;
            for _ in 0..POLLS_PER_DEFAULTS {
                self.record(&replica, with_timeout(Progress::of(&mut monitor)).await?);
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Checks the standby's schema. A process that started without a leader has neither migrated
    /// the schema nor locked out a migration.
    async fn check_schema(&self, monitor: &mut PgConnection) -> Result<(), sqlx::Error> {
        if self.saved.is_some() {
            let checked = schema::check_standby(monitor).await;
            checked.map_err(|error| sqlx::Error::Configuration(error.into()))?;
        }
        Ok(())
    }

    /// Retires the current replica. Returns whether there was one.
    fn retire_replica(&self) -> bool {
        let replica = self.observations.lock().replica.take();
        replica.inspect(|replica| replica.retire()).is_some()
    }
}

async fn with_timeout<T>(
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    timeout(RESPONSE_TIMEOUT, work)
        .await
        .map_err(std::io::Error::from)?
}

async fn default_modes(
    connection: &mut PgConnection,
) -> Result<HashMap<String, ReadMode>, sqlx::Error> {
    let query = sqlx::query_as(
        "SELECT buckets.name, value FROM bucket_settings JOIN buckets USING (bucket_id) \
         WHERE bucket_settings.name = $1",
    );
    let rows: Vec<(String, String)> = query.bind(read_mode::SETTING).fetch_all(connection).await?;
    let modes = rows
        .into_iter()
        .map(|(bucket, mode)| (bucket, mode.parse().unwrap_or_default()));
    Ok(modes.collect())
}

/// How often the leader's and the local server's positions are read. A client's staleness bound
/// below this interval plus the round trip to the leader is often not met.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS_PER_DEFAULTS: u32 = 4;
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Four minutes of samples. A standby that lags by more keeps the last time at which it was known
/// to be complete.
const MAX_SAMPLES: usize = 1000;

/// A standby that is slightly behind is checked again after each of these pauses. That is cheaper
/// than querying a distant leader.
const CATCH_UP_PAUSES_MS: [u64; 3] = [0, 2, 8];

/// A staler standby serves nothing while the leader is available. Otherwise a standby whose
/// replication has broken would accept deleted access keys forever.
const MAX_STALENESS_WITH_LEADER: Duration = Duration::from_secs(60);

/// The age of the leader position that a process saves for its next run. The newest position is
/// unsuitable, because the standby may never receive it if the leader fails. Together with the time
/// between two saves, this stays below [`MAX_STALENESS_WITH_LEADER`].
const SAVED_POSITION_AGE: Duration = Duration::from_secs(45);
