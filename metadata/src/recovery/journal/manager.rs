//! Keeps the journal on enough drives. It appends each group's record before the group is
//! committed, replaces drives that fail, and writes a new image when the records outgrow the old
//! one.
//!
//! A *group* is the commands that SQLite commits together, and an *image* is a complete copy of the
//! database. The *holders* are the drives that store the journal.
//!
//! A drive becomes a holder once it has an image and every record after it. Until its image is
//! complete, it is *joining*. Each change of the holders starts a new *term*. The term is announced
//! by a *notice* file on every drive that accepts writes. No group is committed in a term until
//! enough drives have its notice.
//!
//! Within a term, every group is on all holders, and a failing holder ends the term. A recovery
//! therefore learns from any one holder which groups were acknowledged. It learns from the notices
//! on the other drives whether that holder's term was the last.
//!
//! All of this runs in the writer's task, between groups. Only images are written in a separate
//! task.

mod hand_over;
mod images;
mod resize;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdfast_runtime::{Backoff, Cooldowns};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{Clock, DriveId, FileStore};
use parking_lot::Mutex;

use self::hand_over::SlowHolders;
use self::images::ImageTask;
use self::start::PostponedStart;
use super::base::{ImageSpeed, Snapshots, disk_io};
use super::holder_checks::HolderChecks;
use super::names::Name;
use super::notice::{Notice, write_notice};
use super::quorum::Quorums;
use super::record::Record;
use super::segment::{SegmentHeader, SegmentWriter};
use super::status::{JournalState, JournalStatus, SharedJournalState};
use super::{JournalConfig, Position};
use crate::recovery::image::Schema;

/// The backoff for a failed drive. Each retry of a hung drive delays all writes by a full timeout.
const FAILED_DRIVE_BACKOFF: Backoff = Backoff::from_millis(60_000, 3_600_000);
/// The pause before retrying a failed drive if no group can be committed without that drive. It is
/// shorter than the backoff.
const NEEDED_DRIVE_PAUSE: Duration = Duration::from_secs(3);
/// How long a group waits for new holders to join. This is shorter than its callers' timeout.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long after a failed repair the next one begins.
const REPAIR_RETRY: Duration = Duration::from_secs(60);
/// For fault injection (`Mutant::AckBeforeJournal`): how long a record is delayed after its group
/// was acknowledged.
const MUTANT_DELAY: Duration = Duration::from_millis(300);

/// The segment (the file of records) that is being appended to on one drive.
struct OpenSegment {
    segment: Arc<Mutex<SegmentWriter>>,
    name: String,
    /// Whether the drive also has an image, and so counts as a holder.
    has_image: bool,
    /// Whether a record was appended to the segment.
    has_records: bool,
}

/// The manager of the journal's holders, terms and images.
pub(crate) struct JournalManager {
    config: JournalConfig,
    /// The file store of each drive.
    file_stores: Vec<Arc<dyn FileStore>>,
    /// The drives that existed when the term began.
    drives: BTreeSet<DriveId>,
    /// The drives that a commit needs. See [`super::quorum`].
    quorums: Quorums,
    /// Members of the quorum that were removed, or that the operator has declared lost.
    lost: BTreeSet<DriveId>,
    /// Why the journal has not started yet. `None` once the first term of this process has begun.
    postponed: Option<PostponedStart>,
    clock: Arc<dyn Clock>,
    snapshots: Snapshots,
    schema: Schema,
    position: Position,
    term: u64,
    /// The open segment on each holder, and on each drive that is joining.
    segments: BTreeMap<DriveId, OpenSegment>,
    /// Drives that have this term's notice.
    notified_drives: BTreeSet<DriveId>,
    /// Drives that have failed recently, and are not retried yet.
    failed: Cooldowns<DriveId>,
    slow: SlowHolders,
    image_task: Option<ImageTask>,
    checks: HolderChecks,
    /// The earliest time for the next repair image, so that a failing repair is not retried every
    /// second.
    next_repair: Instant,
    /// Bytes of records since the last image.
    record_bytes: u64,
    image_bytes: u64,
    image_ms: Option<u64>,
    last_error: String,
    shared_state: Arc<Mutex<SharedJournalState>>,
    /// For fault injection (`Mutant::AckBeforeJournal`): the thread of the last delayed append. The
    /// next append waits for it, because records out of order would be a different fault.
    late_append: Option<std::thread::JoinHandle<()>>,
}

impl JournalManager {
    /// Returns the shared state in which [`JournalStatus`] is kept up to date.
    pub(crate) fn status(&self) -> Arc<Mutex<SharedJournalState>> {
        Arc::clone(&self.shared_state)
    }

    /// The term that records belong to now.
    pub(crate) const fn term(&self) -> u64 {
        self.term
    }

    /// The last group that the journal and the database both have.
    pub(crate) const fn position(&self) -> Position {
        self.position
    }

    fn holders(&self) -> Vec<DriveId> {
        let with_image = self
            .segments
            .iter()
            .filter(|(_, open_segment)| open_segment.has_image);
        with_image.map(|(drive, _)| *drive).collect()
    }

    fn file_store(&self, drive: DriveId) -> Option<Arc<dyn FileStore>> {
        let mut file_stores = self.file_stores.iter();
        file_stores
            .find(|file_store| file_store.drive() == drive)
            .cloned()
    }

    /// Checks that a group may be committed, and returns the reason if not.
    pub(crate) fn check_ready(&self) -> Result<(), String> {
        if let Some(postponed) = &self.postponed {
            return Err(postponed.reason.clone());
        }
        self.check_quorum(&self.notified_drives).map_err(|reason| {
            // If all writable drives have the notice, only offline drives are missing. Their errors
            // are reported in their own state, so don't repeat the last one here.
            match self.writable().is_subset(&self.notified_drives) {
                true => reason,
                false => reason + &self.failure_suffix(),
            }
        })?;
        let (holders, needed) = (self.holders().len(), self.holders_needed());
        if holders < needed {
            return Err(format!(
                "the metadata journal is on {holders} drives, but needs at least {needed}{}",
                self.failure_suffix()
            ));
        }
        Ok(())
    }

    fn failure_suffix(&self) -> String {
        match self.last_error.as_str() {
            "" => String::new(),
            last_failure => format!(" ({last_failure})"),
        }
    }

    /// Makes `record` durable on every holder. After an error the group must not be committed,
    /// although some drive may have its record.
    pub(crate) async fn append(&mut self, record: &Record) -> Result<(), String> {
        if mutant::active(Mutant::AckBeforeJournal) {
            self.append_later(record.clone());
            self.position = record.position;
            return Ok(());
        }
        let record = Arc::new(record.clone());
        let (began, mut times) = (Instant::now(), Vec::new());
        let appends = self.segments.iter_mut().map(|(drive, open_segment)| {
            open_segment.has_records = true;
            let (drive, segment, record) = (
                *drive,
                Arc::clone(&open_segment.segment),
                Arc::clone(&record),
            );
            async move {
                let appended = disk_io(move || {
                    let mut segment = segment.lock();
                    segment.append(&record)
                });
                (drive, appended.await, began.elapsed())
            }
        });
        let mut lost_holder = false;
        let mut bytes = 0;
        for (drive, appended, took) in join_all(appends).await {
            times.push((took, drive));
            match appended {
                Ok(appended) => bytes = appended,
                Err(error) => lost_holder |= self.fail(drive, &error),
            }
        }
        self.slow.record(&mut times);
        self.record_bytes += bytes;
        if lost_holder {
            self.new_term().await;
        }
        if self.check_ready().is_err() {
            self.add_holders_for(&record).await;
        }
        let readiness = self.check_ready();
        match &readiness {
            Ok(()) => self.position = record.position,
            // Some drive may have the record. The next group reuses its number, so it needs a newer
            // term to supersede this record.
            Err(_) if self.term == record.term => self.new_term().await,
            Err(_) => {}
        }
        self.publish_status();
        readiness
    }

    /// Adds holders because too few drives have `record`. The new holders get the record too, while
    /// its group waits.
    async fn add_holders_for(&mut self, record: &Arc<Record>) {
        self.failed
            .unblock_older(NEEDED_DRIVE_PAUSE, Instant::now());
        // Drives that are already joining have the record.
        let mut needs_new_term = self.finish_image(JOIN_TIMEOUT).await;
        while self.image_task.is_none() && self.holders().len() < self.holders_needed() {
            // Label the image with the record's term, not with the current term. The image lacks
            // the record. If the image had a higher term, a recovery would treat it as newer than
            // the record.
            if !self.join(ImageSpeed::Full, record.term).await {
                break;
            }
            let joining: Vec<_> = self
                .segments
                .iter_mut()
                .filter(|(_, open_segment)| !open_segment.has_image)
                .map(|(drive, open_segment)| {
                    open_segment.has_records = true;
                    (*drive, Arc::clone(&open_segment.segment))
                })
                .collect();
            for (drive, segment) in joining {
                let record = Arc::clone(record);
                let appended = disk_io(move || {
                    let mut segment = segment.lock();
                    segment.append(&record)
                });
                if let Err(error) = appended.await {
                    self.fail(drive, &error);
                }
            }
            needs_new_term |= self.finish_image(JOIN_TIMEOUT).await;
        }
        if needs_new_term {
            self.new_term().await;
        }
    }

    /// Tries to restore enough holders at once, so that a group may be committed.
    pub(crate) async fn make_ready(&mut self) -> Result<(), String> {
        if self.check_ready().is_ok() {
            return Ok(());
        }
        self.failed
            .unblock_older(NEEDED_DRIVE_PAUSE, Instant::now());
        self.maintain().await;
        if self.check_ready().is_err() && self.finish_image(JOIN_TIMEOUT).await {
            self.new_term().await;
        }
        self.publish_status();
        self.check_ready()
    }

    fn append_later(&mut self, record: Record) {
        let segments: Vec<_> = self
            .segments
            .values()
            .map(|open_segment| Arc::clone(&open_segment.segment))
            .collect();
        let previous = self.late_append.take();
        self.late_append = Some(std::thread::spawn(move || {
            std::thread::sleep(MUTANT_DELAY);
            let _ended = previous.map(std::thread::JoinHandle::join);
            for segment in segments {
                let mut segment = segment.lock();
                let _broken_on_purpose = segment.append(&record);
            }
        }));
    }

    /// Removes a failed drive from the journal. Returns whether it counted as a holder.
    fn fail(&mut self, drive: DriveId, error: &io::Error) -> bool {
        tracing::error!(%drive, %error, "a drive no longer holds the metadata journal");
        let (name, error) = (format!("drive {drive}"), error.to_string());
        self.last_error = match error.starts_with(&name) {
            true => error,
            false => format!("{name}: {error}"),
        };
        self.failed
            .record_failure(drive, FAILED_DRIVE_BACKOFF, Instant::now());
        self.notified_drives.remove(&drive);
        self.segments
            .remove(&drive)
            .is_some_and(|open_segment| open_segment.has_image)
    }

    /// Runs the journal's maintenance. Call this between groups, about once a second.
    pub(crate) async fn maintain(&mut self) {
        self.refresh_file_stores();
        if self.postponed.is_some() {
            return self.publish_status();
        }
        let unwritable_drives: Vec<DriveId> = self
            .segments
            .keys()
            .filter(|drive| {
                self.file_store(**drive)
                    .is_none_or(|file_store| !file_store.is_writable())
            })
            .copied()
            .collect();
        let mut needs_new_term = self.registered() != self.drives;
        for drive in unwritable_drives {
            needs_new_term |= self.fail(drive, &io::Error::other("it does not accept writes"));
        }
        for file_store in self
            .file_stores
            .iter()
            .filter(|file_store| !file_store.is_writable())
        {
            self.failed.forget(file_store.drive());
            self.notified_drives.remove(&file_store.drive());
        }
        self.check_holders().await;
        needs_new_term |= self.repair().await;
        if self
            .image_task
            .as_ref()
            .is_some_and(|image_task| image_task.task.is_finished())
        {
            needs_new_term |= self.finish_image(JOIN_TIMEOUT).await;
        }
        needs_new_term |= self.image_task.is_none() && self.release_surplus();
        if needs_new_term || self.notified_drives.is_empty() || self.notify().await {
            self.new_term().await;
        }
        if self.image_task.is_none() {
            let wants_image = std::mem::take(&mut self.shared_state.lock().wants_image);
            if self.segments.len() < self.holders_wanted() {
                self.join(ImageSpeed::Half, self.term).await;
            } else if wants_image
                || self.record_bytes > self.config.rebase_bytes.max(self.image_bytes)
            {
                self.rebase().await;
            } else {
                self.begin_hand_over().await;
            }
        }
        self.publish_status();
        self.confirm_departure();
    }

    /// Checks the holders' files in the background, one holder at a time.
    async fn check_holders(&mut self) {
        if let Some((drive, damage)) = self.checks.result().await {
            self.shared_state
                .lock()
                .note_damage(drive, damage, self.clock.now_ms());
        }
        // Start no check while an image is being written, because that already loads the drives.
        if self.image_task.is_none()
            && let Some(drive) = self.checks.next(&self.holders())
            && let Some(file_store) = self.file_store(drive)
        {
            self.checks.begin(file_store);
        }
    }

    /// Replaces damaged journal files. A drive with such files stops being a holder if enough
    /// intact holders remain. Otherwise all holders get a new image. Returns whether a new term is
    /// needed.
    async fn repair(&mut self) -> bool {
        let (holders, damaged) = (self.holders(), self.shared_state.lock().damaged.clone());
        let (on_holders, on_others): (Vec<_>, Vec<_>) =
            damaged.into_iter().partition(|it| holders.contains(&it.0));
        // A damaged drive that is not a holder only needs a new term. That replaces its notice, and
        // removes its old images and segments.
        for (drive, _) in &on_others {
            self.shared_state.lock().damaged.remove(drive);
            self.failed.forget(*drive);
        }
        let needs_new_term = !on_others.is_empty();
        if on_holders.is_empty() || self.image_task.is_some() {
            return needs_new_term;
        }
        if holders.len() - on_holders.len() >= self.holders_needed() {
            for (drive, damage) in on_holders {
                self.shared_state.lock().damaged.remove(&drive);
                let damage = format!("the metadata journal is damaged: {damage}");
                self.fail(drive, &io::Error::other(damage));
            }
            return true;
        }
        // Too few holders are intact. Keep the damaged ones, which still accept records. Without
        // them, nothing could be committed until other drives have an image.
        if Instant::now() < self.next_repair {
            return needs_new_term;
        }
        self.next_repair = Instant::now() + REPAIR_RETRY;
        for (drive, damage) in &on_holders {
            tracing::error!(%drive, damage, "a drive's journal is damaged: writing a new image to the journal drives");
        }
        // A new term gives the new files different names.
        self.new_term().await;
        self.segments
            .values_mut()
            .for_each(|open_segment| open_segment.has_records = true);
        self.rebase().await;
        if let Some(image_task) = &mut self.image_task {
            image_task.repairs = on_holders.into_iter().map(|it| it.0).collect();
        }
        false
    }

    /// Begins a new term with the current holders.
    async fn new_term(&mut self) {
        loop {
            self.term += 1;
            self.notified_drives.clear();
            self.drives = self.registered();
            if !self.notify().await {
                break;
            }
        }
        tracing::info!(
            term = self.term,
            holders = self.holders().len(),
            wanted = self.holders_wanted(),
            "the metadata journal started a new term"
        );
    }

    /// Writes the term's notice to every writable drive that lacks it. Returns whether a holder
    /// failed in the process, which makes the notice outdated.
    async fn notify(&mut self) -> bool {
        let notice = Notice {
            cluster: self.config.cluster,
            epoch: self.position.epoch,
            term: self.term,
            may_lose: self.config.size.may_lose,
            needed: self.quorums.current.notices,
            drives: self.quorums.current.drives.iter().copied().collect(),
            holders: self.holders(),
        };
        let has_all_holders = notice.holders.len() >= self.holders_wanted();
        let now = Instant::now();
        let deliveries = self.file_stores.iter().filter_map(|file_store| {
            let drive = file_store.drive();
            let needs_notice = !self.notified_drives.contains(&drive)
                && !self.failed.is_blocked(drive, now)
                && file_store.is_writable();
            // A drive that is not a holder may have images and segments from earlier terms. Remove
            // them only once the journal has all its holders, because until then a recovery may
            // need them.
            let removes_old_files = has_all_holders && !self.segments.contains_key(&drive);
            let (file_store, notice) = (Arc::clone(file_store), notice.clone());
            let delivery = async move {
                (
                    drive,
                    disk_io(move || write_notice(&*file_store, &notice, removes_old_files)).await,
                )
            };
            needs_notice.then_some(delivery)
        });
        let mut lost_holder = false;
        for (drive, deliveries) in join_all(deliveries).await {
            match deliveries {
                Ok(()) => {
                    self.notified_drives.insert(drive);
                }
                Err(error) => lost_holder |= self.fail(drive, &error),
            }
        }
        lost_holder
    }

    /// Creates a segment on each drive, to which every record is appended from now on.
    async fn open_segments(&mut self, drives: &[DriveId]) {
        let name = Name::segment(self.term, &self.position).to_string();
        let opened = drives.iter().filter_map(|drive| {
            let file_store = self.file_store(*drive)?;
            let info = SegmentHeader {
                cluster: self.config.cluster,
                drive: *drive,
                epoch: self.position.epoch,
                term: self.term,
                schema: self.schema.clone(),
            };
            let (drive, name) = (*drive, name.clone());
            Some(async move {
                let opened =
                    disk_io(move || SegmentWriter::create(file_store.create()?, &name, &info))
                        .await;
                (drive, opened)
            })
        });
        for (drive, opened) in join_all(opened).await {
            match opened {
                Ok(segment) => {
                    let segment = Arc::new(Mutex::new(segment));
                    let previous = self.segments.remove(&drive);
                    let open_segment = OpenSegment {
                        segment,
                        name: name.clone(),
                        has_image: previous.is_some_and(|open_segment| open_segment.has_image),
                        has_records: false,
                    };
                    self.segments.insert(drive, open_segment);
                }
                Err(error) => {
                    self.fail(drive, &error);
                }
            }
        }
    }

    /// Updates the status, and logs each change of the journal's state.
    fn publish_status(&self) {
        let postponed = self.postponed.as_ref();
        let holders = postponed.map_or_else(|| self.holders(), |it| it.holders.clone());
        let wanted = self.holders_wanted();
        let mut shared_state = self.shared_state.lock();
        let (state, reason) = match self.check_ready() {
            Err(reason) => (JournalState::Stopped, reason),
            Ok(()) if holders.len() < wanted => (
                JournalState::Degraded,
                format!(
                    "the metadata journal is on {} drives, but should be on {wanted}{}",
                    holders.len(),
                    self.failure_suffix()
                ),
            ),
            Ok(()) if !self.survives_restart() => (
                JournalState::Degraded,
                "the metadata journal can write to only half of its drives, so the store will be read-only after a restart"
                    .to_owned(),
            ),
            Ok(()) => match shared_state.damage_on(&holders) {
                Some(reason) => (JournalState::Degraded, reason),
                None => (JournalState::Whole, String::new()),
            },
        };
        let status = &mut shared_state.status;
        if status.state != state {
            match state {
                JournalState::Whole => {
                    tracing::info!(wanted, "the metadata journal is fully redundant")
                }
                JournalState::Degraded => tracing::error!(reason, "journal degraded"),
                JournalState::Stopped => {
                    tracing::error!(reason, "journal stopped: writes are refused")
                }
            }
        }
        *status = JournalStatus {
            state,
            reason,
            is_outdated: postponed.is_some_and(|it| it.is_outdated),
            holders,
            holders_wanted: wanted,
            may_lose: self.config.size.may_lose,
            missing: self.missing(),
            indispensable: self.indispensable(),
            term: self.term,
            position: self.position,
            record_bytes: self.record_bytes,
            image_bytes: self.image_bytes,
            image_ms: self.image_ms,
            not_whole_since_ms: match state {
                JournalState::Whole => None,
                _ => Some(
                    status
                        .not_whole_since_ms
                        .unwrap_or_else(|| self.clock.now_ms()),
                ),
            },
        };
    }
}
