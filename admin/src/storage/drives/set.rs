//! Adds, removes and replaces drives while the store runs.
//!
//! Changes run one at a time, and their steps are ordered so that a crash at any point is safe. A
//! new drive is formatted, then recorded with its folder, then used. A departing drive is recorded
//! as removed, then closed. A folder that was formatted but never recorded is reused by the next
//! attempt. Files on a drive that this store did not write are never touched.
//!
//! A drive's *duty* is the role that the operator gave it: in use, draining or removed. *Draining*
//! moves all fragments off a drive, so that it can be removed. The *journal* is a continuous backup
//! of the metadata on the drives. A *restore point* is an earlier state that it keeps.

mod adoption;

use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::storage::drives::{AddDrive, AddedView, RemovedView, SetDriveClass};
use holdfast_metadata::cluster::drives::{DriveDuty, DriveRecord};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, DriveId, DriveState};
use holdfast_workers::Workers;
use holdfast_workers::healing::loss_impact::{DriveDependents, stake};
use tokio::sync::{Mutex, MutexGuard};

use super::below_quorum::stopped_journal_advice;
use super::departure::Departure;
use super::host::{DriveHost, ExistingDrives};
use crate::maintenance::orders::{CommandError, RemovalMode};
use crate::storage::journal_size;

/// How long a removal waits for the journal to move off the drive. It is less than the clients'
/// timeout.
const JOURNAL_MOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Changes the set of drives.
pub struct DriveSet {
    /// The metadata, which records the drives.
    pub metadata: Metadata,
    /// The host of the drives.
    pub host: Arc<dyn DriveHost>,
    /// The background workers, some of which a change wakes.
    pub workers: Workers,
    /// The drives of the metadata journal. `None` with SQLite.
    pub journal: Option<holdfast_workers::recovery::journal::JournalDrives>,
    /// The lock that serializes changes.
    pub change_lock: Mutex<()>,
}

impl DriveSet {
    /// Takes the lock for a change and reloads the set of drives. The change ends when the guard is
    /// dropped.
    async fn begin(&self) -> MutexGuard<'_, ()> {
        let guard = self.change_lock.lock().await;
        self.host.reload().await;
        guard
    }

    /// Formats an empty folder as a drive and starts to use it.
    pub(crate) async fn add(&self, new: &AddDrive) -> Result<AddedView, CommandError> {
        let _guard = self.begin().await;
        if let Some(journal) = self.stopped_journal() {
            return Err(CommandError::Conflict(format!(
                "the store is read-only: {}. {}",
                journal.reason,
                stopped_journal_advice(&journal, &self.host.drives(), &new.path)
            )));
        }
        let added = self.add_and_open(new, None).await?;
        journal_size::resize_after_change(&self.metadata).await;
        Ok(AddedView {
            drive: added.id.to_string(),
            path: added.path,
            note: "new objects use it from now on; the worker `rebalance` moves existing data to \
                 it until it has its share"
                .to_owned(),
            stake: None,
        })
    }

    /// Changes a drive's class, which moves it to another *pool* (the drives of one class in a
    /// region). The drive must be empty, or the blobs with fragments on it would span two pools. A
    /// write that has already chosen the drive may still leave a fragment there, which the worker
    /// `spread` moves.
    pub(crate) async fn set_class(
        &self,
        id: DriveId,
        change: SetDriveClass,
    ) -> Result<(), CommandError> {
        let _guard = self.begin().await;
        let SetDriveClass { class, force } = change;
        let record = self.record(id).await?;
        let Some(drive) = record.drive.filter(|_| record.duty != DriveDuty::Removed) else {
            return Err(CommandError::Conflict(format!("drive {id} was removed")));
        };
        if drive.class != class {
            let fragment_count = self.metadata.placed_on(id).await.map_err(failed)?.fragments;
            if fragment_count > 0 {
                return Err(CommandError::Conflict(format!(
                    "drive {id} holds {fragment_count} fragments of objects in class {}: empty it with \
                     `holdfast admin drive drain {id}`, change its class, then cancel the drain",
                    drive.class
                )));
            }
            if record.duty == DriveDuty::InUse && !force {
                let moved = Drive {
                    class: class.clone(),
                    ..drive
                };
                self.departure(&[id]).await?.with(moved).check_removal()?;
            }
            let recorded = self.metadata.set_drive_class(id, class.clone()).await;
            recorded.map_err(recording_error)?;
            tracing::info!(drive = %id, %class, "changed the class of a drive");
        }
        self.host.set_class(id, class).await;
        Ok(())
    }

    /// Starts to drain all of `drives` or none of them. If `is_draining` is false, returns them to
    /// use instead.
    pub(crate) async fn drain(
        &self,
        drives: &[DriveId],
        is_draining: bool,
    ) -> Result<(), CommandError> {
        let _guard = self.begin().await;
        let mut in_use = Vec::new();
        for &drive in drives {
            if self.record(drive).await?.duty == DriveDuty::InUse {
                in_use.push(drive);
            }
        }
        if !is_draining {
            return self.set_duties(drives, DriveDuty::InUse).await;
        }
        if in_use.is_empty() {
            return self.set_duties(drives, DriveDuty::Draining).await;
        }
        let check = async || {
            let departure = self.departure(drives).await?;
            departure.check_drain()?;
            departure.check_stored(&self.metadata, drives).await
        };
        check().await?;
        self.set_duties(drives, DriveDuty::Draining).await?;
        // Check again, because another worker may have started a different drain meanwhile.
        // Whichever worker checks last sees both drains, and undoes its own if they don't fit
        // together.
        let checked = check().await;
        if checked.is_err() {
            self.set_duties(&in_use, DriveDuty::InUse).await?;
        }
        checked
    }

    /// Formats an empty folder as a drive, and drains `old`. An unreadable drive is not removed at
    /// once: its fragments are rebuilt, and then `retire.rs` removes it.
    pub(crate) async fn replace(
        &self,
        old: DriveId,
        new: &AddDrive,
    ) -> Result<AddedView, CommandError> {
        let _guard = self.begin().await;
        let record = self.record(old).await?;
        if record.duty == DriveDuty::Removed {
            return Err(CommandError::Conflict(format!(
                "drive {old} was already removed"
            )));
        }
        if let Some(drive) = &record.drive {
            self.check_replacement(drive, new).await?;
        }
        // The disk may have been swapped a moment ago.
        self.host.check_drives().await;
        journal_size::check_drives(&self.metadata).await;
        let is_offline = !self.state(old).readable();
        let impact = match is_offline {
            true => Some(self.loss_impact(old).await?),
            false => None,
        };
        let added = match self.interrupted_replacement(&record, new).await? {
            Some(added) if self.stopped_journal().is_some() => {
                self.resume_journal_without(old).await?;
                added
            }
            Some(added) => added,
            None => self.add_and_open(new, Some(old)).await?,
        };
        let from = [DriveDuty::InUse, DriveDuty::Draining];
        self.set_duty(old, &from, DriveDuty::Draining).await?;
        let note = if is_offline {
            let _is_local = self.workers.table().wake("lost-drives");
            format!(
                "drive {old} can't be read: its fragments are rebuilt on other drives, and then \
                 it is removed automatically. If it comes back first, its fragments are used and \
                 it is drained: then remove it, or keep it with `holdfast admin drive drain \
                 {old} --cancel`"
            )
        } else {
            format!(
                "drive {old} is draining (worker `drain`); when it is empty, remove it with \
                 `holdfast admin drive remove {old}`"
            )
        };
        Ok(AddedView {
            drive: added.id.to_string(),
            path: added.path,
            note,
            stake: impact,
        })
    }

    /// Returns the new drive if an earlier run of the same command recorded it and then crashed.
    /// That drive matches the request, and is either in the dead drive's folder or still empty.
    async fn interrupted_replacement(
        &self,
        old: &DriveRecord,
        new: &AddDrive,
    ) -> Result<Option<Drive>, CommandError> {
        let is_dead = old.duty == DriveDuty::InUse && !self.state(old.id).readable();
        let Some(old) = old.drive.as_ref().filter(|_| is_dead) else {
            return Ok(None);
        };
        let node = new.node.as_ref().unwrap_or(&old.node);
        let matches_request = |it: &Drive| {
            (&it.path, &it.node, &it.class) == (&new.path, node, &old.class)
                && it.state == DriveState::Online
        };
        let Some(found) = self.host.drives().into_iter().find(matches_request) else {
            return Ok(None);
        };
        let placed = self.metadata.placed_on(found.id).await.map_err(failed)?;
        let has_old_folder = (&found.path, &found.node) == (&old.path, &old.node);
        Ok((has_old_folder || placed.fragments == 0).then_some(found))
    }

    /// Removes a drive permanently, unless an object would be lost with it.
    pub(crate) async fn remove(
        &self,
        drive: DriveId,
        mode: RemovalMode,
    ) -> Result<RemovedView, CommandError> {
        let _guard = self.begin().await;
        let record = self.record(drive).await?;
        let view = |removed, stake: Option<DriveDependents>| RemovedView {
            drive: drive.to_string(),
            removed,
            stake,
            promise: None,
        };
        if record.duty == DriveDuty::Removed {
            return Ok(view(true, None));
        }
        if mode == RemovalMode::Drained {
            if record.duty != DriveDuty::Draining {
                return Err(CommandError::Conflict(format!(
                    "drive {drive} is in use: drain it first with `holdfast admin drive drain \
                     {drive}`, or pass --lost if it has failed permanently"
                )));
            }
            let left = self.metadata.placed_on(drive).await.map_err(failed)?;
            if left.fragments > 0 {
                return Err(CommandError::Conflict(format!(
                    "{} fragments ({} bytes) are still on drive {drive}: `holdfast admin drive \
                     list` shows the progress",
                    left.fragments, left.bytes
                )));
            }
            self.departure(&[drive]).await?.check_removal()?;
            self.check_journal_quorum_without(drive)?;
            if self.stopped_journal().is_some() && !self.state(drive).readable() {
                self.resume_journal_without(drive).await?;
            }
            // Keep the drive while a restore point exists. The drain moved only the fragments that
            // the current database knows, and the restore point may need others on this drive. That
            // does not apply to a dead drive, which can't be read anyway.
            if self.state(drive).readable() {
                let resource = format!("drive {drive}");
                self.metadata
                    .check_no_restore_point_needs(&resource)
                    .await
                    .map_err(recording_error)?;
            }
            if let Some(journal) = &self.journal
                && let files @ 1.. = journal.files_left_on(drive).await
            {
                return Err(CommandError::Conflict(format!(
                    "{files} files of the metadata journal still need drive {drive}: `holdfast admin worker list` shows \
                     the progress of journal-upkeep"
                )));
            }
            if !self
                .metadata
                .move_journal_off(drive, JOURNAL_MOVE_TIMEOUT)
                .await
            {
                return Err(CommandError::Conflict(format!(
                    "the metadata journal is still moving off drive {drive}: repeat the command in a minute"
                )));
            }
            self.mark_removed(drive, &[DriveDuty::Draining]).await?;
            return Ok(view(true, None));
        }
        if self.state(drive).readable() {
            return Err(CommandError::Conflict(match self.stopped_journal() {
                None => format!(
                    "drive {drive} is readable: drain it with `holdfast admin drive drain {drive}` \
                     instead of declaring it lost"
                ),
                Some(_) => format!(
                    "drive {drive} is readable, and can't be drained while the store is read-only: \
                     replace it, or unmount it before you declare it lost"
                ),
            }));
        }
        let impact = match self.stopped_journal() {
            Some(_) => self.loss_impact(drive).await?,
            None => self.check_no_loss(drive).await?,
        };
        if mode == RemovalMode::Lost {
            // While the store is read-only, skip the policy check: the operator can't change a
            // policy or delete an object first.
            match self.stopped_journal() {
                Some(_) => self.resume_journal_without(drive).await?,
                None => self.departure(&[drive]).await?.check_removal()?,
            }
            if impact.lost() > 0 {
                return Err(CommandError::Conflict(format!(
                    "the store accepts changes again, but drive {drive} stays, because {} blobs can't be read without it. \
                     `holdfast admin verify` names their objects: if you give them up, delete them, choose a layout for \
                     the other drives, and repeat this command",
                    impact.lost()
                )));
            }
            self.mark_removed(drive, &[DriveDuty::InUse, DriveDuty::Draining])
                .await?;
        }
        Ok(view(mode == RemovalMode::Lost, Some(impact)))
    }

    /// Computes the effect of losing a drive on the blobs with fragments on it. The API calls the
    /// result the drive's `stake`.
    async fn loss_impact(&self, drive: DriveId) -> Result<DriveDependents, CommandError> {
        let drives = self.host.drives();
        let impact = stake(&self.metadata, &drives, drive).await;
        impact.map_err(|error| CommandError::Failed(error.to_string()))
    }

    /// Computes the effect of losing a drive, and fails if data would be lost.
    pub(crate) async fn check_no_loss(
        &self,
        drive: DriveId,
    ) -> Result<DriveDependents, CommandError> {
        let impact = self.loss_impact(drive).await?;
        if impact.lost() > 0 {
            return Err(CommandError::Conflict(format!(
                "{} blobs can't be read without drive {drive}: bring it or other missing drives \
                 back first. Nothing was changed",
                impact.lost()
            )));
        }
        Ok(impact)
    }

    /// Formats, records and opens a drive. Its folder may be that of the replaced drive
    /// `replaced_id`.
    async fn add_and_open(
        &self,
        new: &AddDrive,
        replaced_id: Option<DriveId>,
    ) -> Result<Drive, CommandError> {
        let records = self.metadata.drive_records().await.map_err(failed)?;
        // An offline drive that was replaced does not keep its folder reserved, so a new drive may
        // use that folder.
        let is_leaving = |drive: &Drive| {
            let mut records = records.iter();
            let record = records.find(|record| record.id == drive.id);
            !drive.state.readable() && record.is_some_and(|it| it.duty == DriveDuty::Draining)
        };
        let others = self.host.drives().into_iter();
        let others = others.filter(|drive| Some(drive.id) != replaced_id && !is_leaving(drive));
        let removed = records.iter().filter(|it| it.duty == DriveDuty::Removed);
        let is_incomplete = self.was_restored().await?;
        let existing = ExistingDrives {
            is_incomplete,
            known: records.iter().map(|record| record.id).collect(),
            removed: removed.map(|record| record.id).collect(),
            others: others.collect(),
            replaced: replaced_id,
        };
        let class_of = |id: DriveId| {
            let record = records.iter().find(|record| record.id == id)?;
            record.drive.as_ref().map(|drive| drive.class.clone())
        };
        let mut drive = self.host.make(new, existing).await?;
        // A disk that was moved from another node keeps its class, along with its fragments.
        let inherited = class_of(drive.id).or_else(|| replaced_id.and_then(class_of));
        drive.class = inherited.or_else(|| new.class.clone()).unwrap_or_default();
        if new
            .class
            .as_ref()
            .is_some_and(|class| *class != drive.class)
        {
            return Err(CommandError::Conflict(format!(
                "{} is drive {}, which has class {}: add it without a class",
                drive.path, drive.id, drive.class
            )));
        }
        match replaced_id.filter(|_| self.stopped_journal().is_some()) {
            Some(old) => self.open_then_record(&drive, old).await?,
            None => self.record_then_open(&drive).await?,
        }
        tracing::info!(drive = %drive.id, node = drive.node, path = drive.path, "a drive was added");
        if is_incomplete {
            // The drive may hold fragments that the restored metadata does not know. The inventory
            // compares the two.
            let _is_local = self.workers.table().wake("inventory");
        }
        Ok(drive)
    }

    async fn record_then_open(&self, drive: &Drive) -> Result<(), CommandError> {
        let recorded = self.metadata.upsert_drives(vec![drive.clone()]);
        recorded.await.map_err(recording_error)?;
        if let Err(error) = self.host.open(drive).await {
            // Nothing was placed on the drive, so mark it removed. The next attempt formats the
            // folder as a new drive.
            let from = [DriveDuty::InUse];
            let undone = self
                .metadata
                .set_drive_duty(drive.id, &from, DriveDuty::Removed);
            undone.await.map_err(failed)?;
            return Err(error);
        }
        Ok(())
    }

    async fn mark_removed(&self, drive: DriveId, from: &[DriveDuty]) -> Result<(), CommandError> {
        self.set_duty(drive, from, DriveDuty::Removed).await?;
        self.host.close(drive).await;
        let _is_local = self.workers.table().wake("lost-drives");
        tracing::warn!(%drive, "a drive was removed");
        Ok(())
    }

    async fn set_duty(
        &self,
        drive: DriveId,
        from: &[DriveDuty],
        to: DriveDuty,
    ) -> Result<(), CommandError> {
        let changed = self.metadata.set_drive_duty(drive, from, to).await;
        if !changed.map_err(failed)? {
            return Err(CommandError::Conflict(format!(
                "drive {drive} was already removed"
            )));
        }
        self.host.set_draining(drive, to == DriveDuty::Draining);
        let _is_local = self.workers.table().wake("drain");
        journal_size::resize_after_change(&self.metadata).await;
        Ok(())
    }

    async fn set_duties(&self, drives: &[DriveId], to: DriveDuty) -> Result<(), CommandError> {
        for &drive in drives {
            self.set_duty(drive, &[DriveDuty::InUse, DriveDuty::Draining], to)
                .await?;
        }
        Ok(())
    }

    async fn departure(&self, leaving: &[DriveId]) -> Result<Departure, CommandError> {
        Departure::of(&self.metadata, self.host.drives(), leaving).await
    }

    /// Checks that `new` can replace `old`. It must have the same class, and on another node it
    /// must still satisfy the policies.
    async fn check_replacement(&self, old: &Drive, new: &AddDrive) -> Result<(), CommandError> {
        if let Some(class) = new.class.as_ref().filter(|class| **class != old.class) {
            return Err(CommandError::Conflict(format!(
                "the fragments of drive {} stay in class {}, so a drive of class {class} can't \
                 replace it: leave out the class, or use `holdfast admin drive add`",
                old.id, old.class
            )));
        }
        let nodes = self.metadata.nodes().await.map_err(failed)?;
        let mut others = nodes.into_iter().filter(|node| node.name != old.node);
        let Some(node) = others.find(|node| new.node.as_ref() == Some(&node.name)) else {
            return Ok(());
        };
        let new = Drive {
            id: DriveId::generate(),
            node: node.name,
            zone: node.zone,
            ..old.clone()
        };
        self.departure(&[old.id]).await?.with(new).check_removal()
    }

    async fn record(&self, drive: DriveId) -> Result<DriveRecord, CommandError> {
        let records = self.metadata.drive_records().await.map_err(failed)?;
        let found = records.into_iter().find(|record| record.id == drive);
        let found =
            found.ok_or_else(|| CommandError::NotFound(format!("there is no drive {drive}")))?;
        // This worker does not know the contents of another region's drives, which would appear
        // empty.
        let here = self.metadata.region();
        match &found.drive {
            Some(known) if known.region != *here => Err(CommandError::Conflict(format!(
                "drive {drive} is in region {}, but this worker manages the drives of {here}: \
                 send the request to a worker there (--endpoint)",
                known.region
            ))),
            _ => Ok(found),
        }
    }

    fn state(&self, drive: DriveId) -> DriveState {
        let drives = self.host.drives();
        let found = drives.iter().find(|other| other.id == drive);
        found.map_or(DriveState::Missing, |drive| drive.state)
    }
}

pub(super) fn recording_error(error: MetadataError) -> CommandError {
    match error {
        MetadataError::Conflict(text) => CommandError::Conflict(text),
        _ => failed(error),
    }
}

pub(crate) fn failed(error: impl ToString) -> CommandError {
    CommandError::Failed(error.to_string())
}
