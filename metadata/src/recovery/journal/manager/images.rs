//! Writes images of the database: to drives that join the journal, and to the holders so that old
//! records can be deleted.
//!
//! An *image* is a complete copy of the database, and a *segment* is a file of the records that
//! follow it. A drive becomes a *holder* of the journal once it has both. File names include the
//! *term*, a number that rises with each change of holders.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::{DriveId, FileStore};
use tokio::task::JoinHandle;

use super::{FAILED_DRIVE_BACKOFF, JournalManager};
use crate::recovery::image;
use crate::recovery::journal::base::{self, ImageSpeed, WrittenImage, disk_io};
use crate::recovery::journal::names::Name;

/// An image that is being written. Dropping this aborts the task, which would otherwise keep the
/// database from closing.
pub(super) struct ImageTask {
    pub(super) task: JoinHandle<io::Result<WrittenImage>>,
    begun_ms: u64,
    adds_holders: bool,
    /// The drives whose damaged files it replaces.
    pub(super) repairs: Vec<DriveId>,
}

impl Drop for ImageTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl JournalManager {
    /// Adds drives until there are enough holders. Each gets every record from now on, and an image
    /// that is labelled with `term`. Returns whether there was any drive to add.
    pub(super) async fn join(&mut self, speed: ImageSpeed, term: u64) -> bool {
        let wanted = self.holders_wanted().saturating_sub(self.segments.len());
        let chosen: Vec<DriveId> = self.candidates().take(wanted).collect();
        if chosen.is_empty() {
            return false;
        }
        self.add_holders(chosen, speed, term).await;
        true
    }

    /// The drives that could become holders.
    pub(super) fn candidates(&self) -> impl Iterator<Item = DriveId> {
        let writable = self
            .file_stores
            .iter()
            .filter(|file_store| file_store.is_writable());
        let mut drives: Vec<DriveId> = writable.map(|file_store| file_store.drive()).collect();
        drives.retain(|it| {
            self.is_eligible(*it)
                && !self.segments.contains_key(it)
                && !self.failed.is_blocked(*it, Instant::now())
        });
        drives.sort_by_key(|it| self.config.size.draining.contains(it));
        drives.into_iter()
    }

    pub(super) async fn add_holders(
        &mut self,
        mut drives: Vec<DriveId>,
        speed: ImageSpeed,
        term: u64,
    ) {
        self.open_segments(&drives).await;
        drives.retain(|drive| self.segments.contains_key(drive));
        if !drives.is_empty() {
            self.image(drives, speed, term, true);
        }
    }

    /// Writes a new image to all holders, so that the earlier records can be deleted.
    pub(super) async fn rebase(&mut self) {
        let with_records: Vec<DriveId> = self
            .segments
            .iter()
            .filter(|(_, open_segment)| open_segment.has_records)
            .map(|(drive, _)| *drive)
            .collect();
        let holders_before = self.holders().len();
        self.open_segments(&with_records).await;
        if self.holders().len() < holders_before {
            self.new_term().await;
        }
        let holders = self.holders();
        if !holders.is_empty() {
            self.image(holders, ImageSpeed::Half, self.term, false);
        }
    }

    /// Starts writing an image to `drives` in the background. `adds_holders` says that they are not
    /// holders yet.
    fn image(&mut self, drives: Vec<DriveId>, speed: ImageSpeed, term: u64, adds_holders: bool) {
        let file_stores = drives
            .into_iter()
            .filter_map(|drive| self.file_store(drive))
            .collect();
        let begun_ms = self.clock.now_ms();
        let info = image::HeaderInfo {
            cluster: Some(self.config.cluster),
            backup: None,
            taken_ms: begun_ms,
            term,
        };
        let snapshots = Arc::clone(&self.snapshots);
        let task = tokio::spawn(base::write(snapshots, info, file_stores, speed));
        if !adds_holders {
            self.record_bytes = 0;
        }
        self.image_task = Some(ImageTask {
            task,
            begun_ms,
            adds_holders,
            repairs: Vec::new(),
        });
    }

    /// Waits up to `limit` for the image, and makes the drives that have it holders. Returns
    /// whether a new term is needed, because the holders have changed or a joining drive got no
    /// image.
    pub(super) async fn finish_image(&mut self, limit: Duration) -> bool {
        let Some(mut image_task) = self.image_task.take() else {
            return false;
        };
        let image = match tokio::time::timeout(limit, &mut image_task.task).await {
            Err(_) => {
                self.image_task = Some(image_task);
                return false;
            }
            Ok(Ok(Ok(image))) => image,
            Ok(Ok(Err(error))) => {
                return self.image_failed(&error.to_string(), image_task.adds_holders);
            }
            Ok(Err(error)) => {
                return self.image_failed(&error.to_string(), image_task.adds_holders);
            }
        };
        self.image_bytes = image.bytes;
        self.image_ms = Some(image_task.begun_ms);
        let mut needs_new_term = false;
        for drive in &image.on {
            let Some(open_segment) = self.segments.get_mut(drive) else {
                continue;
            };
            needs_new_term |= !open_segment.has_image;
            open_segment.has_image = true;
            self.failed.forget(*drive);
            // All records since the start of the image are in this segment.
            let keep = [image.name.clone(), open_segment.name.clone()];
            if let Some(file_store) = self.file_store(*drive) {
                // Files that can't be removed now are removed after the next image.
                let cleanup = disk_io(move || remove_obsolete_files(&*file_store, &keep)).await;
                if let Err(error) = cleanup {
                    tracing::warn!(%drive, %error, "can't remove old journal files");
                }
            }
            if image_task.repairs.contains(drive) {
                self.shared_state.lock().damaged.remove(drive);
                self.next_repair = Instant::now();
            }
        }
        if image_task.adds_holders {
            for drive in self.joining_drives() {
                self.fail(
                    drive,
                    &io::Error::other("writing a metadata image to it failed"),
                );
                needs_new_term = true;
            }
            needs_new_term |= self.finish_hand_over();
        }
        needs_new_term
    }

    /// Aborts the running image, because the database must be closed. The drives that were joining
    /// start again later.
    pub(crate) fn abort_image(&mut self) {
        if self.image_task.take().is_some() {
            self.segments
                .retain(|_, open_segment| open_segment.has_image);
            // The next segments of the joining drives need different file names, and so a new term.
            // The next maintenance begins a new term when it finds that no drive has been notified
            // of the current one.
            self.notified_drives.clear();
        }
    }

    fn joining_drives(&self) -> Vec<DriveId> {
        let joining = self
            .segments
            .iter()
            .filter(|(_, open_segment)| !open_segment.has_image);
        joining.map(|(drive, _)| *drive).collect()
    }

    /// Drops the joining drives after their image has failed. Returns whether there were any. A new
    /// term must then give their next segments different names.
    fn image_failed(&mut self, reason: &str, adds_holders: bool) -> bool {
        tracing::error!(reason, "can't create a metadata image");
        self.last_error = reason.to_owned();
        if !adds_holders {
            return false;
        }
        let joining = self.joining_drives();
        for drive in &joining {
            // Back off from this drive, or a caller that waits for holders would retry it forever.
            self.segments.remove(drive);
            self.failed
                .record_failure(*drive, FAILED_DRIVE_BACKOFF, Instant::now());
        }
        !joining.is_empty()
    }
}

/// Removes all images and segments except those in `keep`.
fn remove_obsolete_files(file_store: &dyn FileStore, keep: &[String]) -> io::Result<()> {
    for name in file_store.list()? {
        let is_journal_data = matches!(
            Name::parse(&name),
            Some(Name::Base { .. } | Name::Segment { .. })
        );
        if is_journal_data && !keep.contains(&name) {
            file_store.remove(&name)?;
        }
    }
    Ok(())
}
