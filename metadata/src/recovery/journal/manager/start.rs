//! Starts the journal when a server starts, by beginning a new term. With too few drives, the
//! journal's start is postponed. The store is then read-only, and writes nothing to the journal
//! until drives return or the operator declares some lost.
//!
//! The *holders* are the drives that store the journal. A *term* is a period with one set of
//! holders, and a *notice* is the file that announces a term on each drive. The *survey* is the
//! summary of the journal files on all available drives. The quorum's *members* are the drives of
//! which a majority must be present for a start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_runtime::Cooldowns;
use holdfast_types::{Clock, DriveId};
use parking_lot::Mutex;
use sqlx::SqliteConnection;

use super::JournalManager;
use super::hand_over::SlowHolders;
use crate::recovery::image::Schema;
use crate::recovery::journal::base::{ImageSpeed, Snapshots};
use crate::recovery::journal::holder_checks::HolderChecks;
use crate::recovery::journal::lineage::Lineage;
use crate::recovery::journal::quorum::Quorums;
use crate::recovery::journal::recover::redo_all;
use crate::recovery::journal::status::{JournalState, JournalStatus, SharedJournalState};
use crate::recovery::journal::survey::Survey;
use crate::recovery::journal::{JournalConfig, Position, terms};

/// A postponed start.
pub(super) struct PostponedStart {
    pub(super) reason: String,
    /// See [`JournalStatus::is_outdated`].
    pub(super) is_outdated: bool,
    /// The drives that have the database's state.
    pub(super) holders: Vec<DriveId>,
    /// The sets of writable drives and of lost drives at the last attempt. Each attempt reads the
    /// whole journal, so the next attempt waits until these sets change.
    last_attempt_drives: [BTreeSet<DriveId>; 2],
    /// The time of the next attempt, if the last one failed for a cause that may clear without a
    /// change of drives.
    retry_at: Option<Instant>,
}

const RETRY_PAUSE: Duration = Duration::from_secs(10);

impl JournalManager {
    /// Starts journaling the database of `connection`, which is at `position`. Drives that are at
    /// exactly that position continue as holders, and new holders get an image. The journal may be
    /// stopped afterwards, which its status shows.
    pub(crate) async fn begin(
        config: JournalConfig,
        clock: Arc<dyn Clock>,
        snapshots: Snapshots,
        schema: Schema,
        position: Position,
        connection: &mut SqliteConnection,
    ) -> Result<Self, String> {
        let status = JournalStatus {
            state: JournalState::Stopped,
            reason: String::new(),
            is_outdated: false,
            holders: Vec::new(),
            holders_wanted: 0,
            may_lose: 0,
            missing: Vec::new(),
            indispensable: Vec::new(),
            term: 0,
            position,
            record_bytes: 0,
            image_bytes: 0,
            image_ms: None,
            not_whole_since_ms: Some(clock.now_ms()),
        };
        let mut manager = Self {
            file_stores: Vec::new(),
            drives: BTreeSet::new(),
            quorums: Quorums {
                epoch: position.epoch,
                current: config.size.quorum(BTreeSet::new()),
                previous: None,
            },
            lost: BTreeSet::new(),
            postponed: None,
            clock,
            snapshots,
            schema,
            position,
            term: 0,
            segments: BTreeMap::new(),
            notified_drives: BTreeSet::new(),
            failed: Cooldowns::default(),
            slow: SlowHolders::default(),
            image_task: None,
            checks: HolderChecks::new(config.check_every, Vec::new()),
            next_repair: Instant::now(),
            record_bytes: 0,
            image_bytes: 0,
            image_ms: None,
            last_error: String::new(),
            late_append: None,
            shared_state: Arc::new(Mutex::new(SharedJournalState {
                status,
                damaged: BTreeMap::new(),
                leaving: None,
                wants_image: false,
            })),
            config,
        };
        manager.start(connection).await?;
        Ok(manager)
    }

    /// Returns whether a postponed start should be retried, because the drives have changed or its
    /// retry time has come.
    pub(crate) fn may_start(&mut self) -> bool {
        if self.postponed.is_none() {
            return false;
        }
        self.refresh_file_stores();
        let drives = [self.writable(), self.lost.clone()];
        self.postponed.as_ref().is_some_and(|it| {
            it.last_attempt_drives != drives || it.retry_at.is_some_and(|at| at <= Instant::now())
        })
    }

    /// Retries a postponed start.
    pub(crate) async fn retry_start(&mut self, connection: &mut SqliteConnection) {
        let last_attempt_drives = [self.writable(), self.lost.clone()];
        if let Err(reason) = self.start(connection).await
            && let Some(postponed) = &mut self.postponed
        {
            postponed.reason = reason;
            postponed.last_attempt_drives = last_attempt_drives;
            postponed.retry_at = Some(Instant::now() + RETRY_PAUSE);
            self.publish_status();
        }
    }

    /// Reads the journal on the drives and begins the first term, or postpones the start.
    async fn start(&mut self, connection: &mut SqliteConnection) -> Result<(), String> {
        self.refresh_file_stores();
        let (file_stores, writable) = (self.file_stores.clone(), self.writable());
        let survey = tokio::task::spawn_blocking(move || Survey::take(&file_stores));
        let survey = survey.await.map_err(|error| error.to_string())?;
        let starts = terms::starts(connection).await;
        let starts = starts.map_err(|error| error.to_string())?;
        self.roll_forward(&survey, starts, connection).await?;
        let is_current = self.check_database(&survey, starts);
        let is_outdated = is_current.is_err();
        if self.postponed.is_none() {
            is_current.clone()?;
        }
        let epoch = self.position.epoch;
        self.load_quorums(&survey, starts, connection).await?;
        let holders = self.current_holders(&survey);
        self.image_ms = survey
            .newest_image_ms(epoch)
            .filter(|_| !holders.is_empty());
        let may_begin = is_current.and_then(|()| self.check_start_quorum(&writable));
        if let Err(reason) = may_begin.and_then(|()| self.check_holders_confirm(&survey)) {
            if self.postponed.as_ref().is_none_or(|it| it.reason != reason) {
                tracing::error!(reason, "the store is read-only");
            }
            let has_unlisted_drive = writable.iter().any(|it| survey.unlisted.contains(it));
            self.postponed = Some(PostponedStart {
                reason,
                is_outdated,
                holders,
                last_attempt_drives: [writable, self.lost.clone()],
                retry_at: has_unlisted_drive.then(|| Instant::now() + RETRY_PAUSE),
            });
            self.publish_status();
            return Ok(());
        }
        let start = terms::count_start(connection, survey.newest_term(self.position.epoch)).await;
        let start =
            start.map_err(|error| format!("can't record this start in the database: {error}"))?;
        drop(survey);
        self.postponed = None;
        self.term = terms::before(start) + 1;
        self.checks = HolderChecks::new(self.config.check_every, holders.clone());
        self.open_segments(&holders).await;
        for open_segment in self.segments.values_mut() {
            open_segment.has_image = true;
        }
        while self.segments.len() < self.holders_wanted()
            && self.join(ImageSpeed::Full, self.term).await
        {
            self.finish_image(Duration::MAX).await;
        }
        self.new_term().await;
        self.publish_status();
        Ok(())
    }

    /// Replays a commit group whose record was written but whose COMMIT a crash prevented.
    /// `recover` does the same before the database is opened, but the record may be on a drive that
    /// was mounted since.
    async fn roll_forward(
        &mut self,
        survey: &Survey,
        starts: u64,
        connection: &mut SqliteConnection,
    ) -> Result<(), String> {
        let epoch = self.position.epoch;
        if let Lineage::Behind(marks) = survey.lineage(&self.position, starts)
            && marks.len() == 1
            && survey.newest().0 == epoch
            && !survey.may_miss_later_start(epoch, starts)
        {
            let redone = redo_all(survey, connection, &marks).await;
            self.position = redone.map_err(|error| error.to_string())?;
            tracing::info!(
                group = self.position.group,
                "replayed the last metadata transaction from the journal on the drives"
            );
        }
        Ok(())
    }

    async fn load_quorums(
        &mut self,
        survey: &Survey,
        starts: u64,
        connection: &mut SqliteConnection,
    ) -> Result<(), String> {
        let epoch = self.position.epoch;
        let notice = survey.newest_notice();
        let notice = notice.filter(|it| it.epoch == epoch && !it.is_end());
        // Keep at least the redundancy of the last term. The caller may not know the layouts of the
        // stored data yet, and so may have asked for too little.
        let size = &mut self.config.size;
        size.may_lose = size.may_lose.max(notice.map_or(0, |it| it.may_lose));
        let recorded = Quorums::read(connection, epoch).await?;
        let mut inherited = self.config.size.inherited(self.members(survey), notice);
        if notice.is_none() && starts > 0 {
            // A server has run on this database before, but no available drive has a notice. The
            // last notice may be on any one of the missing drives, and may list only that drive. So
            // require all drives.
            inherited.notices = inherited.drives.len();
        }
        self.quorums = recorded.unwrap_or(Quorums {
            epoch,
            current: inherited,
            previous: None,
        });
        self.refresh_file_stores();
        Ok(())
    }

    /// Returns the drives that a quorum may include. A restored backup also lists drives that have
    /// left the journal since.
    fn members(&self, survey: &Survey) -> BTreeSet<DriveId> {
        let (mut members, writable) = (self.registered(), self.writable());
        if let Some(last) = survey.newest_notice()
            && last.epoch < self.position.epoch
            && !last.is_end()
            && survey.prove_newest().is_ok()
        {
            members.retain(|it| last.drives.contains(it) || writable.contains(it));
        }
        members
    }

    /// The drives that have everything up to the database's position, and nothing newer.
    fn current_holders(&self, survey: &Survey) -> Vec<DriveId> {
        let mark = self.position.mark;
        let is_at_end = survey.end().is_some_and(|end| end.mark == mark);
        let drives = self.file_stores.iter().map(|file_store| file_store.drive());
        drives
            .filter(|it| is_at_end && self.is_eligible(*it) && survey.has_chain_to(*it, mark))
            .take(self.holders_wanted())
            .collect()
    }

    /// Refuses to write over a journal that is newer than the database. `recover` has checked this
    /// before the database was opened. But `recover` did not see the drives that have returned
    /// since, nor the drives that only the database lists.
    fn check_database(&self, survey: &Survey, starts: u64) -> Result<(), String> {
        let (database_epoch, (drives_epoch, _)) = (self.position.epoch, survey.newest());
        if drives_epoch > database_epoch {
            return Err(predates_restore_message(database_epoch, drives_epoch));
        }
        if survey.lineage(&self.position, starts) != Lineage::Current
            || survey.may_miss_later_start(database_epoch, starts)
        {
            return Err("a drive that was missing or not listed has newer metadata than the database: start \
                        Holdfast again, which then includes that drive"
                .to_owned());
        }
        Ok(())
    }

    /// Refuses to start unless one of the last term's holders is present. The database may be an
    /// old copy from the middle of that term, and only the holders have the later records that
    /// would show it.
    fn check_holders_confirm(&self, survey: &Survey) -> Result<(), String> {
        let notice = survey.newest_notice();
        let notice = notice.filter(|it| it.epoch == self.position.epoch);
        let mut holders = notice.map_or_else(Vec::new, |it| it.holders.clone());
        holders.retain(|it| !self.config.size.removed.contains(it) && !self.lost.contains(it));
        let is_confirmed =
            holders.is_empty() || holders.iter().any(|it| survey.present.contains(it));
        if is_confirmed {
            return Ok(());
        }
        let names: Vec<String> = holders.iter().map(ToString::to_string).collect();
        let (registered, names) = (self.registered(), names.join(", "));
        Err(match holders.iter().any(|it| registered.contains(it)) {
            true => {
                format!("only offline drives can confirm that the database is current: {names}")
            }
            false => format!(
                "the journal is on drives that this database does not know ({names}). If the database is an old copy, \
                 move it out of the data folder, and start with all drives listed"
            ),
        })
    }
}

fn predates_restore_message(database_epoch: u64, drives_epoch: u64) -> String {
    format!(
        "this metadata database is at epoch {database_epoch}, but the drives are at epoch {drives_epoch}: it \
         predates a restore. Put the restored database back. Only if that is lost, connect all \
         drives and start with --restore-from-drives"
    )
}
