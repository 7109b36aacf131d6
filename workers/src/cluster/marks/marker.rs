//! Writes a new *mark* to each drive every few seconds. A mark is a counter that both the drive and
//! the database record, so a mismatch shows that one of them was rolled back.
//!
//! This needs no lease: a process marks the drives whose records are due, and the database grants
//! each counter to one process. So marking continues while any gateway or worker runs.
//!
//! A database's *claim* is its right to use the drives. After a restore or a rollback, the claim
//! waits until no other database is seen marking them. Granting it begins a new *epoch*, a numbered
//! period of ownership that every mark carries.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::marks::{Claim, MarkRecords, MarkRequest};
use holdfast_metadata::recovery::restore_points::NewEpoch;
use holdfast_metadata::recovery::row_journal::Survey;
use holdfast_types::mark::{Mark, MarkChange};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{Drive, DriveId};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Marks, counter, is_ahead};

/// Why a process must not serve.
#[derive(Debug, thiserror::Error)]
pub enum MarkError {
    /// Another database has the drives.
    #[error(
        "the drives belong to another database: this one is an older copy, or was restored or promoted \
         while the other was in use. Start this process with the URL of the current database. If that was lost, \
         rebuild it with `holdfast admin metadata recover-backup` and `metadata restore`. To give the drives \
         to this one instead, which lacks the other's newer objects, stop all gateways and workers and \
         run `holdfast admin metadata claim-drives URL`"
    )]
    Refused,
    /// It is unknown whether another database has the drives.
    #[error(
        "the database was restored or rolled back, and no drive is reachable to check whether \
         another database is in use: start the storage nodes, then this process"
    )]
    NoDrive,
    /// The database can't be read or written.
    #[error("can't compare the database with the drives: {0}")]
    Metadata(#[from] MetadataError),
}

/// Compares and marks the drives in rounds.
pub struct Marker {
    marks: Marks,
    /// How long the marks must stay unchanged before a waiting claim is granted.
    quiet_period: Duration,
    observation: Option<Observation>,
    /// Whether all counters that the last round requested were granted to another process instead.
    has_lost_race: bool,
}

/// The marks that were seen while a claim waits.
struct Observation {
    began: Instant,
    /// Each drive's last counter, and how often it changed.
    counters: BTreeMap<DriveId, (u64, u32)>,
}

/// A running marker. Dropping it stops it.
pub struct RunningMarker {
    marks: Marks,
    refused: CancellationToken,
    task: JoinHandle<()>,
}

/// The marks of the drives that responded. `None` means that the drive was never marked.
type DriveMarks = BTreeMap<DriveId, Option<Mark>>;

/// Which drives a round reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    /// Read all drives and mark none. Marking needs a lock on the epoch's row, and startup must not
    /// wait for a frozen process that holds it.
    Check,
    /// Read and mark the drives that are due.
    Mark,
}

impl Marker {
    /// Creates a marker for the drives of storage nodes, which processes of another database can
    /// reach too.
    pub const fn of_nodes(marks: Marks) -> Self {
        Self::new(marks, QUIET_PERIOD)
    }

    /// Creates a marker for drives that this process has locked.
    pub const fn of_own_drives(marks: Marks) -> Self {
        Self::new(marks, Duration::ZERO)
    }

    pub(super) const fn new(marks: Marks, quiet_period: Duration) -> Self {
        Self {
            marks,
            quiet_period,
            observation: None,
            has_lost_race: false,
        }
    }

    /// Waits until this database's claim to the drives is granted, and then keeps marking them in
    /// the background.
    ///
    /// # Errors
    /// See [`MarkError`].
    #[boxed]
    pub async fn start(mut self) -> Result<RunningMarker, MarkError> {
        let began = Instant::now();
        loop {
            let is_past_deadline = began.elapsed() > START_DEADLINE;
            match self.round(Round::Check).await {
                Ok(Claim::Held) => break,
                Ok(Claim::Refused) => return Err(MarkError::Refused),
                Ok(_) if is_past_deadline && self.observation.is_none() => {
                    return Err(MarkError::NoDrive);
                }
                Err(error) if is_past_deadline => return Err(error.into()),
                Ok(_) | Err(_) => tokio::time::sleep(TICK).await,
            }
        }
        let (marks, refused) = (self.marks.clone(), CancellationToken::new());
        let task = tokio::spawn(self.run(refused.clone()));
        Ok(RunningMarker {
            marks,
            refused,
            task,
        })
    }

    /// Returns whether the database has the right to use the drives, for a read-only process.
    /// Writes to neither the database nor the drives.
    ///
    /// # Errors
    /// If the database can't be read.
    #[boxed]
    pub async fn holds_drives(&self) -> Result<bool, MetadataError> {
        let records = self.marks.records().await?;
        if records.claim != Claim::Held {
            return Ok(false);
        }
        self.marks.store.use_epoch(records.epoch);
        let drive_marks = self.read(|_| true).await;
        Ok(find_later_epoch(&records, &drive_marks).is_none())
    }

    async fn run(mut self, refused: CancellationToken) {
        loop {
            match self.round(Round::Mark).await {
                Ok(Claim::Refused) => return refused.cancel(),
                Ok(_) => {}
                Err(error) => tracing::debug!("can't mark the drives: {error}"),
            }
            tokio::time::sleep(self.next_pause()).await;
        }
    }

    /// Returns the pause before the next round.
    ///
    /// Processes that compete for the same counters wait for one lock and finish together. With
    /// equal pauses they would collide again, and each would read all drives in every round. So the
    /// loser takes a random pause. It is shorter than usual, never longer, so that no mark is late.
    pub(super) fn next_pause(&mut self) -> Duration {
        match std::mem::take(&mut self.has_lost_race) {
            true => TICK * (25 + Uuid::new_v4().as_fields().0 % 50) / 100,
            false => TICK,
        }
    }

    /// Runs one round, and returns the resulting state of the claim.
    pub(super) async fn round(&mut self, round: Round) -> Result<Claim, MetadataError> {
        // Read the records before the marks. In the other order, a drive could be marked in
        // between, and its earlier mark would look like a rollback.
        let records = self.marks.records().await?;
        match records.claim {
            Claim::Refused => Ok(Claim::Refused),
            Claim::Held => {
                self.observation = None;
                self.marks.store.use_epoch(records.epoch);
                self.compare(&records, round).await
            }
            Claim::Waiting | Claim::Forced => self.decide_claim(&records).await,
        }
    }

    async fn compare(
        &mut self,
        records: &MarkRecords,
        round: Round,
    ) -> Result<Claim, MetadataError> {
        let metadata = &self.marks.metadata;
        let now_ms = metadata.now_ms();
        let age_ms = |drive: &Drive| now_ms.abs_diff(records.of(drive.id).issued_ms);
        let is_in_own_region = |drive: &Drive| drive.region == *metadata.region();
        // When one drive has just become due, also mark the drives that are halfway to being due,
        // so that all drives end up being marked in the same round.
        let is_just_due = |drive: &Drive| {
            is_in_own_region(drive) && (PERIOD_MS..2 * PERIOD_MS).contains(&age_ms(drive))
        };
        let own_region_due_ms = match self.marks.fragments.known_drives().iter().any(is_just_due) {
            true => PERIOD_MS / 2,
            false => PERIOD_MS,
        };
        let is_due = |drive: &Drive| {
            // Wait twice as long for another region's drives, so that its own processes usually
            // mark them first.
            let due_ms = if is_in_own_region(drive) {
                own_region_due_ms
            } else {
                2 * PERIOD_MS
            };
            round == Round::Check || age_ms(drive) >= due_ms
        };
        let drive_marks = self.read(is_due).await;
        if let Some(reason) = find_later_epoch(records, &drive_marks) {
            return self.refuse(records, &reason).await;
        }
        let ahead = marked_drives(&drive_marks).find(|(drive, mark)| {
            is_ahead(records, *drive, *mark) && !mutant::active(Mutant::IgnoreDatabaseRollback)
        });
        if let Some((drive, mark)) = ahead {
            // The drive's counter is higher than `records` show. Usually another process has just
            // issued it, and otherwise the database was rolled back. Either way, `records` are too
            // old to use for marking.
            if !metadata.note_rollback(drive, mark).await? {
                return Ok(self.marks.records().await?.claim);
            }
            tracing::error!(
                %drive,
                on_drive = mark.counter,
                in_database = records.of(drive).issued,
                "the database was rolled back: it was restored from a base backup, or a standby \
                 that missed commits was promoted. Objects written since then are not in it. \
                 Nothing is deleted: `holdfast admin status` shows the next step"
            );
            return Ok(Claim::Waiting);
        }
        if round == Round::Mark {
            self.mark(records, &drive_marks).await?;
        }
        Ok(Claim::Held)
    }

    /// Issues counters, writes them to the drives, and records those that are durable.
    pub(super) async fn mark(
        &mut self,
        records: &MarkRecords,
        drive_marks: &DriveMarks,
    ) -> Result<(), MetadataError> {
        if drive_marks.is_empty() {
            return Ok(());
        }
        let (metadata, epoch) = (&self.marks.metadata, records.epoch);
        let request = |(drive, mark): (&DriveId, &Option<Mark>)| MarkRequest {
            drive: *drive,
            record: records.of(*drive),
            counter: counter(*mark),
        };
        let requests: Vec<MarkRequest> = drive_marks.iter().map(request).collect();
        let granted = metadata.issue_marks(epoch, requests.clone()).await?;
        self.has_lost_race = !granted.contains(&true);
        let (mut changes, mut counters) = (Vec::new(), BTreeMap::new());
        for (request, _) in requests.iter().zip(granted).filter(|it| it.1) {
            let (drive, counter) = (request.drive, request.next_counter());
            if request.is_behind() {
                tracing::error!(
                    %drive,
                    "a drive was rolled back, for example to a snapshot. Its fragments count as \
                     at risk until the inventory has checked them; do not roll back another \
                     drive meanwhile"
                );
            }
            let (from, to) = (drive_marks[&drive], Mark { epoch, counter });
            changes.push(MarkChange { drive, from, to });
            counters.insert(drive, counter);
        }
        let written = self.marks.store.advance_all(changes).await;
        let durable: Vec<_> = written
            .iter()
            .filter_map(|it| counters.remove_entry(it))
            .collect();
        if durable.is_empty() {
            return Ok(());
        }
        metadata.acknowledge_marks(epoch, durable).await
    }

    /// Grants or refuses a claim, or lets it wait.
    async fn decide_claim(&mut self, records: &MarkRecords) -> Result<Claim, MetadataError> {
        let drive_marks = self.read(|_| true).await;
        if drive_marks.is_empty() && !self.marks.fragments.drives().is_empty() {
            self.observation = None;
            return Ok(records.claim);
        }
        let later_epochs =
            marked_drives(&drive_marks).map(|(_, mark)| mark.epoch.number.saturating_add(1));
        let epoch_number = later_epochs.fold(records.epoch.number, u64::max);
        if records.claim == Claim::Waiting {
            // Record the restore point before the observation starts. Running gateways keep serving
            // during it, and must learn now whether to hold back writes.
            if self.observation.is_none() && find_later_epoch(records, &drive_marks).is_none() {
                self.record_restore_point(records, &drive_marks, epoch_number)
                    .await?;
            }
            let observation = self.observation.get_or_insert_with(|| {
                tracing::info!("checking that no other database is using the drives");
                Observation {
                    began: Instant::now(),
                    counters: BTreeMap::new(),
                }
            });
            let in_use = observation.is_in_use(&drive_marks);
            let in_use = in_use.then(|| "another database is marking the drives".to_owned());
            let is_quiet = observation.began.elapsed() >= self.quiet_period;
            if let Some(reason) = find_later_epoch(records, &drive_marks).or(in_use) {
                return self.refuse(records, &reason).await;
            } else if !is_quiet {
                return Ok(Claim::Waiting);
            }
        }
        self.record_restore_point(records, &drive_marks, epoch_number)
            .await?;
        if self
            .marks
            .metadata
            .grant_claim(records, epoch_number)
            .await?
        {
            tracing::warn!("the drives now belong to this database, in epoch {epoch_number}");
        }
        self.observation = None;
        let records = self.marks.records().await?;
        if records.claim != Claim::Held {
            return Ok(records.claim);
        }
        // Mark at once, because the nodes refuse the former database from the first new mark on.
        self.marks.store.use_epoch(records.epoch);
        let mut drive_marks = self.read(|_| true).await;
        drive_marks.retain(|_, mark| mark.is_none_or(|it| it.epoch.number < records.epoch.number));
        self.mark(&records, &drive_marks).await?;
        Ok(Claim::Held)
    }

    /// Records a restore point if the journal on the drives has commits that this database has
    /// lost. A *restore point* lets an operator recover those commits. Writes to no drive.
    async fn record_restore_point(
        &self,
        records: &MarkRecords,
        drive_marks: &DriveMarks,
        epoch_number: u64,
    ) -> Result<(), MetadataError> {
        let (Some(files), metadata) = (&self.marks.journal, &self.marks.metadata) else {
            return Ok(());
        };
        // Estimate the time to which the database went back. Prefer the records of the drives whose
        // marks are ahead, because other drives may have been marked since the rollback. If the
        // marks still carry this epoch's id, it was a rollback: a restore or take-over changes the
        // id.
        let rollback_ms = marked_drives(drive_marks)
            .filter(|(drive, mark)| is_ahead(records, *drive, *mark))
            .map(|(drive, _)| records.of(drive).issued_ms)
            .max();
        let newest_ms = records.drives.values().map(|it| it.issued_ms).max();
        let new = NewEpoch {
            epoch: records.epoch,
            claim: records.claim,
            number: epoch_number,
            is_rollback: marked_drives(drive_marks)
                .any(|(_, mark)| mark.epoch.id == records.epoch.id),
            marked_ms: rollback_ms.or(newest_ms).unwrap_or(0),
        };
        metadata.note_new_epoch(new).await?;
        // The journal's maintenance worker repeats this for the drives that don't respond now.
        let survey = Survey::take(&**files, drive_marks.keys().copied().collect()).await;
        metadata.update_restore_points(&survey).await.map(drop)
    }

    async fn refuse(&self, records: &MarkRecords, reason: &str) -> Result<Claim, MetadataError> {
        if self.marks.metadata.refuse_claim(records).await? {
            tracing::error!(epoch = %records.epoch, "this database may not use the drives: {reason}");
        }
        Ok(self.marks.records().await?.claim)
    }

    /// Reads the marks of the readable drives that `is_wanted` selects.
    async fn read(&self, is_wanted: impl Fn(&Drive) -> bool) -> DriveMarks {
        let known = self.marks.fragments.known_drives();
        let drives = known
            .iter()
            .filter(|drive| drive.state.readable() && is_wanted(drive))
            .map(|drive| drive.id)
            .collect();
        let marks = self.marks.store.read_all(drives).await.into_iter();
        marks
            .filter_map(|(drive, mark)| Some((drive, mark.ok()?)))
            .collect()
    }
}

impl Observation {
    /// Returns whether another database is marking the drives. One change proves nothing: a counter
    /// that this database issued before its rollback may still arrive.
    fn is_in_use(&mut self, drive_marks: &DriveMarks) -> bool {
        for (drive, mark) in drive_marks {
            let current = counter(*mark);
            let (last, changes) = self.counters.entry(*drive).or_insert((current, 0));
            *changes += u32::from(current > *last);
            *last = current;
        }
        self.counters.values().any(|(_, changes)| *changes >= 2)
            && !mutant::active(Mutant::ClaimDrivesInUse)
    }
}

fn marked_drives(drive_marks: &DriveMarks) -> impl Iterator<Item = (DriveId, Mark)> {
    let marks = drive_marks.iter();
    marks.filter_map(|(drive, mark)| Some((*drive, (*mark)?)))
}

/// Names a drive that a later or foreign epoch has marked, if there is one.
fn find_later_epoch(records: &MarkRecords, drive_marks: &DriveMarks) -> Option<String> {
    let (drive, mark) =
        marked_drives(drive_marks).find(|(_, mark)| !records.epoch.may_use(mark.epoch))?;
    Some(format!("drive {drive} is in epoch {}", mark.epoch))
}

impl RunningMarker {
    /// Returns a handle to the marks, for the workers.
    pub fn marks(&self) -> Marks {
        self.marks.clone()
    }

    /// Cancels `stop` when another database has taken the drives.
    pub fn stop_when_refused(&self, stop: &CancellationToken) {
        let (refused, stop) = (self.refused.clone(), stop.clone());
        tokio::spawn(async move {
            refused.cancelled().await;
            stop.cancel();
        });
    }

    /// Stops marking.
    ///
    /// # Errors
    /// `Refused` if another database has taken the drives.
    #[boxed]
    pub async fn stop(mut self) -> Result<(), MarkError> {
        self.task.abort();
        let _cancelled = (&mut self.task).await;
        match self.refused.is_cancelled() {
            true => Err(MarkError::Refused),
            false => Ok(()),
        }
    }
}

impl Drop for RunningMarker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

const TICK: Duration = Duration::from_secs(1);
/// A drive is marked when its last mark is this old. A mark costs it one sync.
pub(super) const PERIOD_MS: u64 = 2000;
/// How long a waiting claim observes the drives. A database in use marks a drive at least three
/// times in this period.
const QUIET_PERIOD: Duration = Duration::from_secs(10);
/// How long startup waits for the database and for a drive.
const START_DEADLINE: Duration = Duration::from_secs(60);
