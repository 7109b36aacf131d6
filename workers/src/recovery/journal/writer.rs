//! The worker that stores the metadata journal on the drives.
//!
//! Every two seconds it writes the database's changes as a *segment*, and then *confirms* the
//! segment in the database. Consecutive segments form the *chain*, and their *stamps* number them.
//! A *walk* copies all tables into the chain, a part with each segment, so that older segments
//! become unnecessary.
//!
//! The worker takes no lease, because a dead holder's lease would last longer than the journal may
//! lag. The process that wrote the last segment continues, and another takes over when the chain
//! stalls. If both write at once, they only waste work. Gateways wait longer before each segment,
//! so they write only while no worker does.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::recovery::row_journal::{
    Confirmation, JournalError, RegionJournal, SegmentWriter,
};
use holdfast_types::ClusterId;
use tokio::time::{Instant, sleep_until, timeout};

use super::JournalDrives;
use super::holders::Holders;
use crate::worker::{Progress, WorkError, Worker};

const PERIOD: Duration = Duration::from_secs(2);
/// How long a chain with pending changes may stall before another process continues it.
const TAKEOVER_AFTER: Duration = Duration::from_secs(3);
/// How often a gateway checks the chain.
const STANDBY_PERIOD: Duration = Duration::from_secs(3);
/// [`TAKEOVER_AFTER`] for a gateway. It spans two checks, which gives a worker time to take over first.
const STANDBY_TAKEOVER_AFTER: Duration = Duration::from_secs(5);
/// How often the policies are read for the number of copies.
const POLICY_PERIOD: Duration = Duration::from_secs(30);
/// Bounds on the rows of a walk in one segment. After a slow step the number shrinks. Otherwise the
/// chain would seem stalled during every step, and another process would take over.
const MIN_WALK_ROWS: usize = 500;
const MAX_WALK_ROWS: usize = 64_000;

/// Stores the changes of the database on one region's drives.
pub struct JournalWriter {
    region: JournalDrives,
    segments: SegmentWriter,
    holders: Holders,
    step_began: Instant,
    policies_read: Option<Instant>,
    /// The stamp of the chain's last segment, and when this process first saw changes waiting after
    /// it. This measures how long the chain has stalled.
    stalled: Option<(u64, Instant)>,
    /// Whether this process has not tried to write a segment yet.
    is_first_write: bool,
    /// Whether this writer runs in a gateway.
    is_standby: bool,
    /// The stamp of the last segment that this process confirmed. It is set only while the chain is
    /// current and ends with that segment.
    own_stamp: Option<u64>,
    walk_rows: usize,
    /// Number of attempts since the last confirmed segment.
    unconfirmed_attempts: u32,
    is_failing: bool,
    doing: String,
}

impl JournalWriter {
    /// Journals the metadata of `cluster`.
    pub fn new(region: JournalDrives, cluster: ClusterId) -> Self {
        let metadata = &region.metadata;
        Self {
            segments: SegmentWriter::new(metadata.clone(), cluster, metadata.region().clone()),
            holders: Holders::new(region.clone()),
            region,
            step_began: Instant::now(),
            policies_read: None,
            stalled: None,
            is_first_write: true,
            is_standby: false,
            own_stamp: None,
            walk_rows: MAX_WALK_ROWS,
            unconfirmed_attempts: 0,
            is_failing: false,
            doing: "waiting for drives".to_owned(),
        }
    }

    /// Runs in a process without a worker, and writes a segment whenever the chain stalls. Never
    /// returns.
    #[boxed]
    pub async fn stand_by(mut self) {
        self.is_standby = true;
        loop {
            sleep_until(self.step_began + STANDBY_PERIOD).await;
            let _never_fails = self.work().await;
        }
    }

    /// Stores the pending changes when a process stops, because it may be the last process.
    ///
    /// # Errors
    /// If the database or all drives fail.
    #[boxed]
    pub async fn flush(mut self) -> Result<(), JournalError> {
        if self
            .region
            .journal()
            .await?
            .is_some_and(|it| it.is_current && it.has_changes())
        {
            self.write(0).await?;
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<Progress, JournalError> {
        let drives = self.region.drives.known_drives();
        if drives.is_empty() {
            return Ok(Progress::Idle);
        }
        // A walk must not use up the reserves (the space kept free) of full drives.
        let has_space = self.holders.have_free_space(&drives);
        let journal = self.region.journal().await?;
        let current = journal.as_ref().filter(|it| it.is_current);
        self.own_stamp
            .take_if(|own| current.is_none_or(|it| it.stamp != *own));
        // A gateway walks only if the chain has no complete walk yet. Further walks would pile up,
        // because only a worker deletes old ones.
        let is_complete = journal
            .as_ref()
            .is_some_and(|it| it.recovery_point().age_ms.is_some());
        let may_walk = has_space && !(self.is_standby && is_complete);
        if self.is_standby {
            let is_due = may_walk
                || journal
                    .as_ref()
                    .is_some_and(|it| it.is_current && it.has_changes());
            if !is_due
                || !self
                    .should_take_over(journal.map_or(0, |it| it.stamp))
                    .await?
            {
                return Ok(Progress::Idle);
            }
        } else if let Some(journal) = journal {
            self.doing = describe(&journal, has_space);
            let should_walk = has_space && journal.needs_walk(self.region.metadata.now_ms());
            let is_due = should_walk || (journal.is_current && journal.has_changes());
            if !is_due || !self.should_write(&journal) {
                return Ok(Progress::Idle);
            }
        }
        // Stop retrying while the database rejects writes: no segment could be confirmed, and no
        // new changes can arise.
        if self.unconfirmed_attempts > 1 && self.region.metadata.writable().is_err() {
            return Ok(Progress::Idle);
        }
        // After a failure, write the changes without a part of the walk, because the walk may have
        // caused the failure.
        let should_walk = may_walk && self.unconfirmed_attempts == 0;
        let progress = self
            .write(if should_walk { self.walk_rows } else { 0 })
            .await;
        if should_walk {
            let is_fast =
                self.unconfirmed_attempts == 0 && self.step_began.elapsed() < TAKEOVER_AFTER;
            let rows = if is_fast {
                self.walk_rows * 2
            } else {
                self.walk_rows / 4
            };
            self.walk_rows = rows.clamp(MIN_WALK_ROWS, MAX_WALK_ROWS);
        }
        progress
    }

    /// Returns whether this process writes the next segment: it wrote the last one, or the chain
    /// has stalled.
    fn should_write(&mut self, journal: &RegionJournal) -> bool {
        // A new process also counts the time that the chain stalled before the process started.
        // Otherwise a worker that restarts every few seconds would never write.
        let age = journal.recovery_point().age_ms.map(Duration::from_millis);
        if self.is_first_write && age.is_some_and(|it| it >= TAKEOVER_AFTER) {
            return true;
        }
        self.stalled_for(journal.stamp) >= TAKEOVER_AFTER
            || !journal.is_current
            || self.segments.wrote_last(journal)
    }

    /// Whether a gateway writes the segment after `stamp` now.
    async fn should_take_over(&mut self, stamp: u64) -> Result<bool, JournalError> {
        if self.stalled_for(stamp) < STANDBY_TAKEOVER_AFTER {
            return Ok(false);
        }
        self.stalled = None;
        let (metadata, name) = (&self.region.metadata, self.name());
        // Poll the queues, although the result is not needed. The poll advances the position from
        // which this process trims the journal's queue, and no worker polls for a gateway.
        metadata.pending_queues().await?;
        let orders = metadata.worker_orders().await?;
        Ok(!orders.iter().any(|it| it.name == name && it.paused))
    }

    fn stalled_for(&mut self, stamp: u64) -> Duration {
        self.stalled.take_if(|it| it.0 != stamp);
        self.stalled
            .get_or_insert((stamp, Instant::now()))
            .1
            .elapsed()
    }

    async fn write(&mut self, walk_rows: usize) -> Result<Progress, JournalError> {
        if self
            .policies_read
            .is_none_or(|it| it.elapsed() > POLICY_PERIOD)
        {
            self.holders.copies = self.region.wanted_copies().await?;
            self.policies_read = Some(Instant::now());
        }
        if self.own_stamp.take().is_none() {
            self.region.prepare_to_write().await?;
        }
        self.is_first_write = false;
        self.unconfirmed_attempts += 1;
        let Some(segment) = self.store(walk_rows).await? else {
            self.unconfirmed_attempts = 0;
            return Ok(Progress::Busy);
        };
        let is_walking = walk_rows > 0 && segment.journal().walk_position().is_some();
        let stamp = segment.journal().stamp;
        if !self.confirm(segment).await? {
            return Ok(Progress::Idle);
        }
        self.own_stamp = Some(stamp);
        self.unconfirmed_attempts = 0;
        // A backlog is deleted over several steps, so that it does not delay new changes.
        let (metadata, end) = (self.region.metadata.clone(), Instant::now() + PERIOD);
        let trim = async {
            while metadata.trim_journal_queue().await? && Instant::now() < end {}
            Ok(())
        };
        self.await_commit(trim).await?;
        Ok(Progress::busy_if(is_walking))
    }

    async fn store(&mut self, walk_rows: usize) -> Result<Option<Confirmation>, JournalError> {
        let stored = self.segments.write(&mut self.holders, walk_rows).await;
        self.holders.discard_unfinished().await;
        stored
    }

    async fn confirm(&mut self, segment: Confirmation) -> Result<bool, JournalError> {
        let metadata = self.region.metadata.clone();
        self.await_commit(async { Ok(metadata.confirm_segment(segment).await?) })
            .await
    }

    /// Awaits a database commit. Commits hang when PostgreSQL's standbys are lost, and its leader
    /// may fail next. So if the commit hangs, the latest changes are stored on the drives anyway,
    /// as a segment that is never confirmed.
    async fn await_commit<T>(
        &mut self,
        commit: impl Future<Output = Result<T, JournalError>>,
    ) -> Result<T, JournalError> {
        let mut commit = std::pin::pin!(commit);
        if let Ok(outcome) = timeout(TAKEOVER_AFTER, &mut commit).await {
            return outcome;
        }
        if let Err(error) = self.store(0).await {
            tracing::debug!("can't write the journal while a commit hangs: {error}");
        }
        commit.await
    }
}

fn describe(journal: &RegionJournal, has_space: bool) -> String {
    match (journal.walk_position(), journal.recovery_point().age_ms) {
        (Some(_), _) | (_, None) if !has_space => {
            "waiting for space on the drives to copy all tables".to_owned()
        }
        (Some((table, bytes)), _) => {
            format!("copying all tables: at {table}, {} MiB so far", bytes >> 20)
        }
        (None, Some(age_ms)) => format!("the drives are {} s behind the database", age_ms / 1000),
        (None, None) => "copying all tables".to_owned(),
    }
}

#[boxed]
impl Worker for JournalWriter {
    fn name(&self) -> &'static str {
        "journal"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    /// Never returns an error, because the runner would then pause the worker for up to a minute.
    /// Failures are logged, and the status shows that the journal is falling behind.
    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.step_began = Instant::now();
        let step = self.step().await;
        let was_failing = std::mem::replace(&mut self.is_failing, step.is_err());
        Ok(step.unwrap_or_else(|error| {
            self.doing = format!("can't write the metadata journal: {error}");
            if !was_failing {
                tracing::warn!("{}", self.doing);
            }
            Progress::Idle
        }))
    }

    async fn wait(&mut self) {
        sleep_until(self.step_began + PERIOD).await;
    }

    fn doing(&self) -> String {
        self.doing.clone()
    }

    /// Keeps the pauses short. Even if an operator throttles the worker to 1% of the time, new
    /// changes wait only five seconds.
    fn max_rest(&self) -> Duration {
        Duration::from_millis(50)
    }
}
