//! SQLite's single writer, which commits many commands with one fsync. It runs on its own thread,
//! because statements block.
//!
//! The writer takes the waiting commands (at most [`MAX_GROUP_LEN`]), runs each in its own savepoint,
//! and commits them as one group. A failed command is rolled back to its savepoint and does not
//! affect the others. All callers get their result after COMMIT, including failures, because a
//! failure may depend on another command of the group.
//!
//! **A failed COMMIT** may still have taken effect. The writer then reopens the file (`resume.rs`)
//! and checks for the group's mark, a row that each group writes last. If the mark is there, the
//! group committed. Otherwise it never will. If the file cannot be reopened, the result is
//! `OutcomeUnknown`.
//!
//! **On a full disk**, writes are refused until there is free space. Commands that delete continue
//! on disk space that was reserved for them (`reserve.rs`).
//!
//! **With a journal**, each group is written to the journal's drives before COMMIT, so no reader
//! sees data that the drives lack. From then on the group counts as committed, and a failed COMMIT
//! is redone from the journal record. A group that did not reach enough drives is rolled back. Its
//! outcome is unknown, because some drive may have it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::CommitDelay;
use holdfast_types::mutant::{self, Mutant};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::fair_queue::FairQueue;
use super::journaling::JournalRequest;
use super::reserve::Reserve;
use super::resume::Stop;
use super::settings_cache::SettingsCache;
use super::{Files, free_space};
use crate::cluster::clock_guard::ClockGuard;
use crate::engine::EngineContext;
use crate::engine::job::Job;
use crate::error::{MetadataError, Result};
use crate::recovery::journal::{Capture, JournalManager, Position, Record, Savepoint};
use crate::sql::embedded::Embedded;
use crate::sql::{Connection, Tx, values};

/// Maximum number of commands in a group. At this size, the fsync is less than a tenth of the
/// group's work.
const MAX_GROUP_LEN: usize = 128;

/// How long a group accepts further commands before it is committed. This keeps a heavy command
/// from delaying a full group of light ones.
const MAX_GROUP_TIME: Duration = Duration::from_millis(100);

/// Number of attempts to resolve a group's unknown outcome before its callers get `OutcomeUnknown`.
const RESOLVE_TRIES: u32 = 5;

/// The interval of the journal's maintenance.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// For fault injection (`Mutant::AckBeforeCommit`): how long COMMIT is delayed after the commands
/// were acknowledged.
const MUTANT_DELAY: Duration = Duration::from_millis(100);

/// The state of the writer thread.
pub(crate) struct Writer {
    pub(crate) connection: Option<Embedded>,
    /// Set while the connection must not be used for writes.
    pub(crate) stopped: Option<Stop>,
    /// The position of the last group that is known to have committed.
    pub(crate) position: Position,
    pub(crate) journal: Option<Journal>,
    pub(super) files: Arc<Files>,
    pub(crate) engine_context: EngineContext,
    pub(crate) free_space: FreeSpace,
}

/// The state of the free disk space.
pub(crate) struct FreeSpace {
    pub(crate) reserve: Reserve,
    /// Set while only deletes are accepted: a message for the operator that names the full disk.
    pub(crate) low_space_message: Option<String>,
}

/// The running journal.
pub(crate) struct Journal {
    pub(super) capture: Capture,
    pub(super) manager: JournalManager,
    /// A group that is on the drives and not yet known to be in the database.
    pub(super) unapplied_record: Option<Record>,
}

/// The outcome of a group.
enum GroupOutcome {
    /// The group is durable.
    Committed,
    /// The group changed nothing, so nothing has to be made durable.
    Unchanged,
    /// The group was rolled back.
    RolledBack(MetadataError),
    /// The group did not commit, and the connection is unusable.
    Broken(MetadataError),
    /// The group reached too few drives. It is not committed in the database, but a restore may
    /// still find it.
    Unjournaled {
        reason: String,
        /// The error that made the connection unusable, if any.
        broken: Option<sqlx::Error>,
    },
    /// The group is in the journal, but the database has no free space for it yet.
    JournaledOnly,
    /// COMMIT failed with an unknown outcome.
    Unknown(sqlx::Error),
}

impl Writer {
    /// Creates a writer that uses `connection` until its queue is closed.
    pub(crate) const fn new(
        connection: Embedded,
        position: Position,
        files: Arc<Files>,
        engine_context: EngineContext,
        free_space: FreeSpace,
    ) -> Self {
        Self {
            connection: Some(connection),
            stopped: None,
            position,
            journal: None,
            files,
            engine_context,
            free_space,
        }
    }

    /// Commits groups until all senders of commands are gone. Then checkpoints the log and closes
    /// the file.
    pub(crate) async fn run(
        mut self,
        mut jobs: FairQueue,
        mut journal_requests: mpsc::Receiver<JournalRequest>,
    ) {
        let mut group = Vec::with_capacity(MAX_GROUP_LEN);
        self.files
            .set_write_refusal(self.free_space.low_space_message.clone());
        let mut maintenance = tokio::time::interval(MAINTENANCE_INTERVAL);
        maintenance.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut commit_delay = CommitDelay::default();
        loop {
            // While the writer is stopped, the settings cache stays suspended. Resuming may replay
            // a group from the journal, which can change cached rows.
            match self.stopped {
                None => self.files.settings.resume(),
                Some(_) => self.files.settings.suspend(),
            }
            tokio::select! {
                job = jobs.next() => {
                    let Some(job) = job else {
                        break;
                    };
                    group.push(job);
                    std::thread::sleep(commit_delay.before(jobs.len()));
                    let began = Instant::now();
                    self.commit_group(&mut group, &mut jobs).await;
                    commit_delay.record(group.len(), began.elapsed());
                    group.clear();
                }
                Some(request) = journal_requests.recv() => self.handle_journal_request(request).await,
                _ = maintenance.tick() => {
                    // Clear the cache, so that a manual change to a row is seen within a second.
                    self.files.settings.suspend();
                    if self.stopped.is_some() {
                        // Any remaining error is reported by the health check.
                        let _stopped = self.make_ready().await;
                    }
                    self.check_free_space().await;
                    self.maintain_journal().await;
                }
            }
        }
        self.files.settings.suspend();
        if let Some(mut connection) = self.connection.take() {
            // SQLite checkpoints when the last connection closes, but a reader may close after us.
            if let Err(error) = self.checkpoint_log(&mut connection).await {
                tracing::warn!(%error, "the metadata file did not close cleanly");
            }
        }
    }

    /// Restricts writes to deletes while free space is low, and accepts all writes again once there
    /// is enough.
    async fn check_free_space(&mut self) {
        let Some(connection) = self.connection.as_mut().filter(|_| self.stopped.is_none()) else {
            return;
        };
        let sql = "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size";
        let unused: i64 = connection
            .with(|it| it.query_row(sql, [], |row| row.get(0)))
            .unwrap_or(0);
        let was_low = self.free_space.low_space_message.is_some();
        let reserve = &self.free_space.reserve;
        let is_low = reserve.adjust(was_low, unused.unsigned_abs()).await;
        if is_low == was_low {
            return;
        }
        self.free_space.low_space_message = is_low.then(|| free_space::full(self.files.path()));
        self.files
            .set_write_refusal(self.free_space.low_space_message.clone());
        match &self.free_space.low_space_message {
            None => tracing::info!("the metadata has free space again: accepting all writes"),
            Some(full) => tracing::warn!("{full}: the metadata accepts only deletes"),
        }
    }

    /// On a full disk, checkpoints the write-ahead log before it has used up the reserve: a
    /// checkpoint needs free space too. SQLite's automatic checkpoint does not limit the log while
    /// a long read runs.
    async fn limit_log(&mut self) -> Result<()> {
        if self.free_space.low_space_message.is_none()
            || free_space::log_bytes(self.files.path()) <= self.free_space.reserve.max_log_bytes()
        {
            return Ok(());
        }
        let Some(mut connection) = self.connection.take() else {
            return Ok(());
        };
        let checkpoint = self.checkpoint_log(&mut connection).await;
        self.connection = Some(connection);
        checkpoint.map_err(|error| {
            tracing::warn!(%error, "can't checkpoint the metadata on its full disk");
            MetadataError::NoSpace(free_space::full(self.files.path()))
        })
    }

    pub(super) async fn commit_group(&mut self, group: &mut Vec<Box<Job>>, jobs: &mut FairQueue) {
        while !self.try_to_commit(group, jobs).await {}
    }

    /// Returns whether the group's callers have their results. If not, the group must be retried.
    async fn try_to_commit(&mut self, group: &mut Vec<Box<Job>>, jobs: &mut FairQueue) -> bool {
        if let Err(error) = self.make_ready().await {
            fail(group, &error);
            return true;
        }
        if let Err(error) = self.limit_log().await {
            fail(group, &error);
            return true;
        }
        if let Some(journal) = &mut self.journal
            && let Err(reason) = journal.manager.make_ready().await
        {
            fail(group, &MetadataError::Unavailable(reason));
            return true;
        }
        let Some(connection) = self.connection.as_mut() else {
            return true;
        };
        let positions = GroupPositions {
            before: self.position,
            next: Position {
                group: self.position.group + 1,
                mark: Uuid::now_v7(),
                ..self.position
            },
        };
        let mut tx = self.engine_context.tx(Connection::Sqlite(connection));
        let context = GroupContext {
            guard: &self.engine_context.guard,
            settings: &self.files.settings,
            low_space_message: self.free_space.low_space_message.as_deref(),
        };
        let journal = self.journal.as_mut();
        match apply_group(&mut tx, group, jobs, &positions, journal, context).await {
            GroupOutcome::Committed => {
                self.position = positions.next;
                if let Some(journal) = &mut self.journal {
                    journal.unapplied_record = None;
                }
                group.iter_mut().for_each(|job| job.committed());
            }
            GroupOutcome::Unchanged => group.iter_mut().for_each(|job| job.committed()),
            GroupOutcome::RolledBack(error) if !matches!(error, MetadataError::NoSpace(_)) => {
                fail(group, &error);
            }
            GroupOutcome::RolledBack(error) | GroupOutcome::Broken(error) => {
                let was_low = self.free_space.low_space_message.is_some();
                let error = self.stop_after(error).await;
                if matches!(error, MetadataError::NoSpace(_))
                    && !was_low
                    && self.make_ready().await.is_ok()
                    && self.free_space.low_space_message.is_some()
                {
                    // Now that the reserve is released, there may be space for the commands that
                    // delete.
                    return false;
                }
                fail(group, &error);
            }
            GroupOutcome::JournaledOnly => {
                let full = MetadataError::NoSpace("the database is full".to_owned());
                self.stop_after(full).await;
                // Now that the reserve is released, there may be space to replay the group.
                if self.make_ready().await.is_ok() && self.position == positions.next {
                    group.iter_mut().for_each(|job| job.committed());
                } else {
                    fail_unknown(group);
                }
            }
            GroupOutcome::Unjournaled { reason, broken } => {
                tracing::error!(
                    reason,
                    commands = group.len(),
                    "can't journal a commit group: its outcome is unknown"
                );
                if let Some(error) = broken {
                    self.stop(Stop::Connection, error.to_string());
                }
                fail_unknown(group);
            }
            GroupOutcome::Unknown(error) => {
                tracing::error!(%error, commands = group.len(), "a COMMIT failed: its outcome is unknown");
                self.resolve_group(group, &positions.next).await;
            }
        }
        true
    }

    /// Stops writing on a connection whose transaction broke. Returns the error for the callers.
    async fn stop_after(&mut self, error: MetadataError) -> MetadataError {
        let error = match (error, free_space::lack(self.files.path()).await) {
            (MetadataError::NoSpace(_), Some(full)) => MetadataError::NoSpace(full),
            (error, _) => error,
        };
        tracing::error!(%error, "the metadata is read-only until this error clears");
        self.stop(Stop::Connection, error.to_string());
        error
    }

    /// Determines whether the group that ends at `group_position` committed, and notifies its
    /// callers.
    async fn resolve_group(&mut self, group: &mut [Box<Job>], group_position: &Position) {
        self.stop(
            Stop::UnknownCommit,
            "a COMMIT failed: the file is being reopened".to_owned(),
        );
        for attempt in 1..=RESOLVE_TRIES {
            match self.make_ready().await {
                Ok(()) if self.position == *group_position => {
                    return group.iter_mut().for_each(|job| job.committed());
                }
                Ok(()) => {
                    if mutant::active(Mutant::UnknownIsDone) {
                        return group.iter_mut().for_each(|job| job.committed());
                    }
                    let error = MetadataError::Unavailable("the commit failed".to_owned());
                    return fail(group, &error);
                }
                Err(reason) => {
                    tracing::error!(%reason, attempt, "the metadata file can't be written");
                    tokio::time::sleep(Duration::from_millis(50) * attempt).await;
                }
            }
        }
        fail_unknown(group);
    }
}

impl Journal {
    /// Makes the transaction's changes durable on the journal's drives.
    async fn write(&mut self, positions: &GroupPositions) -> Result<(), JournalFailure> {
        let captured = self.capture.take();
        let captured = captured.map_err(|error| JournalFailure::NotWritten(error.into()))?;
        let record = Record {
            position: positions.next,
            term: self.manager.term(),
            before: positions.before.mark,
            count: captured.count,
            changes: captured.changes,
        };
        let appended = self.manager.append(&record).await;
        appended.map_err(JournalFailure::PartlyWritten)?;
        self.unapplied_record = Some(record);
        Ok(())
    }
}

/// Why a group was not journaled.
enum JournalFailure {
    /// Nothing was written.
    NotWritten(MetadataError),
    /// Some drive may have the group.
    PartlyWritten(String),
}

/// The database's positions (group number and mark) before and after a group.
struct GroupPositions {
    before: Position,
    next: Position,
}

/// The parts of the writer's state that a group needs.
struct GroupContext<'w> {
    guard: &'w ClockGuard,
    settings: &'w SettingsCache,
    /// See [`FreeSpace::low_space_message`].
    low_space_message: Option<&'w str>,
}

/// Runs the commands of a group, including those that arrive meanwhile, and commits them.
async fn apply_group(
    tx: &mut Tx<'_>,
    group: &mut Vec<Box<Job>>,
    jobs: &mut FairQueue,
    positions: &GroupPositions,
    journal: Option<&mut Journal>,
    GroupContext {
        guard,
        settings,
        low_space_message,
    }: GroupContext<'_>,
) -> GroupOutcome {
    if let Err(error) = tx.control("BEGIN IMMEDIATE").await {
        return GroupOutcome::RolledBack(error.into());
    }
    let before = match total_changes(tx) {
        Ok(before) => before,
        Err(error) => return roll_back(tx, error).await,
    };
    let capture = journal.as_ref().map(|journal| &journal.capture);
    if let Some(capture) = capture {
        capture.roll_back_to(Savepoint::default());
    }
    let began = Instant::now();
    let mut next = 0;
    while next < group.len() {
        // A command that arrived later must not get a timestamp from before its submission.
        tx.set_moment(guard.moment());
        let job = group[next].as_mut();
        if job.may_change_settings() {
            settings.suspend();
        }
        if let Some(full) = low_space_message.filter(|_| job.stores()) {
            job.refuse(MetadataError::NoSpace(full.to_owned()));
        } else if let Err(error) = apply_one(tx, job, capture).await {
            return roll_back(tx, error).await;
        }
        next += 1;
        if next == group.len()
            && next < MAX_GROUP_LEN
            && began.elapsed() < MAX_GROUP_TIME
            && let Some(job) = jobs.try_next()
        {
            group.push(job);
        }
    }
    match total_changes(tx) {
        Ok(after) if after == before => {
            return match commit(tx, positions).await {
                GroupOutcome::Committed => GroupOutcome::Unchanged,
                other => other,
            };
        }
        Ok(_) => {}
        Err(error) => return roll_back(tx, error).await,
    }
    let text = positions.next.text();
    let marked = tx
        .execute(
            "INSERT INTO meta (name, value) VALUES ('last_group', $1) \
             ON CONFLICT (name) DO UPDATE SET value = excluded.value",
            values![&text],
        )
        .await;
    if let Err(error) = marked {
        return roll_back(tx, error).await;
    }
    // Fault injection: acknowledge before the commit. It applies only once the journal runs,
    // because the first startup reads back its own commits before then.
    if journal.is_some() && mutant::active(Mutant::AckBeforeCommit) {
        group.iter_mut().for_each(|job| job.committed());
        tokio::time::sleep(MUTANT_DELAY).await;
    }
    match journal {
        None => commit(tx, positions).await,
        Some(journal) => match journal.write(positions).await {
            // From here on the group counts as committed, whatever COMMIT returns.
            Ok(()) => match tx.control("COMMIT").await {
                Ok(()) => GroupOutcome::Committed,
                Err(error) if free_space::is_disk_full(&error) => GroupOutcome::JournaledOnly,
                Err(error) => GroupOutcome::Unknown(error),
            },
            Err(JournalFailure::NotWritten(error)) => roll_back(tx, error).await,
            Err(JournalFailure::PartlyWritten(reason)) => GroupOutcome::Unjournaled {
                reason,
                broken: tx.control("ROLLBACK").await.err(),
            },
        },
    }
}

/// How many rows this connection has changed so far, those that were rolled back included.
fn total_changes(tx: &mut Tx<'_>) -> Result<u64> {
    match tx.sqlite() {
        None => Ok(0),
        Some(connection) => Ok(connection.with(|it| Ok(it.total_changes()))?),
    }
}

/// Runs one command in its own savepoint. A returned error fails the whole group. The command's own
/// error stays in its job.
async fn apply_one(tx: &mut Tx<'_>, job: &mut Job, capture: Option<&Capture>) -> Result<()> {
    tx.control("SAVEPOINT command").await?;
    let savepoint = capture.map(Capture::savepoint);
    if let Err(error) = job.apply(tx).await {
        if let Some((capture, savepoint)) = capture.zip(savepoint) {
            capture.roll_back_to(savepoint);
        }
        let rolled_back = tx.control("ROLLBACK TO command").await;
        // A full disk fails the whole group.
        if matches!(error, MetadataError::NoSpace(_)) {
            return Err(error);
        }
        // This fails if the database has rolled back the whole transaction itself, as after an I/O
        // error.
        rolled_back?;
    }
    tx.control("RELEASE command").await?;
    Ok(())
}

async fn roll_back(tx: &mut Tx<'_>, error: MetadataError) -> GroupOutcome {
    match tx.control("ROLLBACK").await {
        Ok(()) => GroupOutcome::RolledBack(error),
        // Either the database has rolled back by itself, or the transaction ends with its
        // connection.
        Err(_) => GroupOutcome::Broken(error),
    }
}

async fn commit(tx: &mut Tx<'_>, positions: &GroupPositions) -> GroupOutcome {
    match tx.control("COMMIT").await {
        Ok(()) => GroupOutcome::Committed,
        // Only BUSY leaves the transaction intact.
        Err(error) if is_busy(&error) => {
            roll_back(tx, MetadataError::Unavailable(error.to_string())).await
        }
        // Without space for its last page, the group cannot have committed. Verify that against the
        // file anyway.
        Err(error) if free_space::is_disk_full(&error) => {
            let _already_ended = tx.control("ROLLBACK").await;
            let found = match tx.sqlite() {
                Some(connection) => Position::of_writer(connection).ok(),
                None => None,
            };
            if found == Some(positions.before) {
                GroupOutcome::Broken(error.into())
            } else {
                GroupOutcome::Unknown(error)
            }
        }
        Err(error) => GroupOutcome::Unknown(error),
    }
}

fn is_busy(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    code.and_then(|code| code.parse::<i64>().ok())
        .is_some_and(|code| code & 0xff == 5)
}

fn fail_unknown(group: &mut [Box<Job>]) {
    group.iter_mut().for_each(|job| job.unknown());
}

fn fail(group: &mut [Box<Job>], error: &MetadataError) {
    group.iter_mut().for_each(|job| job.failed(error.clone()));
}
