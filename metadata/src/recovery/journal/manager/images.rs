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

use super::{FAILED_DRIVE, JournalManager};
use crate::recovery::image;
use crate::recovery::journal::base::{self, Done, Pace, on_disk};
use crate::recovery::journal::names::Name;

/// An image that is being written. Dropping this aborts the task, which would otherwise keep the
/// database from closing.
pub(super) struct Imaging {
    pub(super) task: JoinHandle<io::Result<Done>>,
    begun_ms: u64,
    joining: bool,
    /// The drives whose damaged files it replaces.
    pub(super) repairs: Vec<DriveId>,
}

impl Drop for Imaging {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl JournalManager {
    /// Adds drives until there are enough holders. Each gets every record from now on, and an image
    /// that is labelled with `term`. Returns whether there was any drive to add.
    pub(super) async fn join(&mut self, pace: Pace, term: u64) -> bool {
        let wanted = self.holders_wanted().saturating_sub(self.seats.len());
        let chosen: Vec<DriveId> = self.candidates().take(wanted).collect();
        if chosen.is_empty() {
            return false;
        }
        self.bring_in(chosen, pace, term).await;
        true
    }

    /// The drives that could become holders.
    pub(super) fn candidates(&self) -> impl Iterator<Item = DriveId> {
        let writable = self.shelves.iter().filter(|shelf| shelf.is_writable());
        let mut drives: Vec<DriveId> = writable.map(|shelf| shelf.drive()).collect();
        drives.retain(|it| {
            self.is_eligible(*it)
                && !self.seats.contains_key(it)
                && !self.failed.is_blocked(*it, Instant::now())
        });
        drives.sort_by_key(|it| self.config.size.draining.contains(it));
        drives.into_iter()
    }

    pub(super) async fn bring_in(&mut self, mut drives: Vec<DriveId>, pace: Pace, term: u64) {
        self.open_segments(&drives).await;
        drives.retain(|drive| self.seats.contains_key(drive));
        if !drives.is_empty() {
            self.image(drives, pace, term, true);
        }
    }

    /// Writes a new image to all holders, so that the earlier records can be deleted.
    pub(super) async fn rebase(&mut self) {
        let stale: Vec<DriveId> = self
            .seats
            .iter()
            .filter(|(_, seat)| seat.used)
            .map(|(drive, _)| *drive)
            .collect();
        let counted = self.holders().len();
        self.open_segments(&stale).await;
        if self.holders().len() < counted {
            self.new_term().await;
        }
        let holders = self.holders();
        if !holders.is_empty() {
            self.image(holders, Pace::Half, self.term, false);
        }
    }

    fn image(&mut self, drives: Vec<DriveId>, pace: Pace, term: u64, joining: bool) {
        let shelves = drives
            .into_iter()
            .filter_map(|drive| self.shelf(drive))
            .collect();
        let begun_ms = self.clock.now_ms();
        let about = image::About {
            cluster: Some(self.config.cluster),
            backup: None,
            taken_ms: begun_ms,
            term,
        };
        let snapshots = Arc::clone(&self.snapshots);
        let task = tokio::spawn(base::write(snapshots, about, shelves, pace));
        if !joining {
            self.record_bytes = 0;
        }
        self.imaging = Some(Imaging {
            task,
            begun_ms,
            joining,
            repairs: Vec::new(),
        });
    }

    /// Waits up to `limit` for the image, and makes the drives that have it holders. Returns
    /// whether a new term is needed, because the holders have changed or a joining drive got no
    /// image.
    pub(super) async fn finish_imaging(&mut self, limit: Duration) -> bool {
        let Some(mut imaging) = self.imaging.take() else {
            return false;
        };
        let done = match tokio::time::timeout(limit, &mut imaging.task).await {
            Err(_) => {
                self.imaging = Some(imaging);
                return false;
            }
            Ok(Ok(Ok(done))) => done,
            Ok(Ok(Err(error))) => return self.image_failed(&error.to_string(), imaging.joining),
            Ok(Err(error)) => return self.image_failed(&error.to_string(), imaging.joining),
        };
        self.image_bytes = done.bytes;
        self.image_ms = Some(imaging.begun_ms);
        let mut changed = false;
        for drive in &done.on {
            let Some(seat) = self.seats.get_mut(drive) else {
                continue;
            };
            changed |= !seat.counts;
            seat.counts = true;
            self.failed.forget(*drive);
            // All records since the start of the image are in this segment.
            let keep = [done.name.clone(), seat.name.clone()];
            if let Some(shelf) = self.shelf(*drive) {
                // Files that can't be removed now are removed after the next image.
                let tidied = on_disk(move || tidy(&*shelf, &keep)).await;
                if let Err(error) = tidied {
                    tracing::warn!(%drive, %error, "can't remove old journal files");
                }
            }
            if imaging.repairs.contains(drive) {
                self.board.lock().damaged.remove(drive);
                self.next_repair = Instant::now();
            }
        }
        if imaging.joining {
            for drive in self.without_image() {
                self.fail(
                    drive,
                    &io::Error::other("writing a metadata image to it failed"),
                );
                changed = true;
            }
            changed |= self.finish_hand_over();
        }
        changed
    }

    /// Aborts the running image, because the database must be closed. The drives that were joining
    /// start again later.
    pub(crate) fn give_up_image(&mut self) {
        if self.imaging.take().is_some() {
            self.seats.retain(|_, seat| seat.counts);
            // Their next segments need different names, which requires a new term.
            self.noticed.clear();
        }
    }

    fn without_image(&self) -> Vec<DriveId> {
        let without = self.seats.iter().filter(|(_, seat)| !seat.counts);
        without.map(|(drive, _)| *drive).collect()
    }

    /// Drops the joining drives after their image has failed. Returns whether there were any. A new
    /// term must then give their next segments different names.
    fn image_failed(&mut self, reason: &str, joining: bool) -> bool {
        tracing::error!(reason, "can't create a metadata image");
        self.last_complaint = reason.to_owned();
        if !joining {
            return false;
        }
        let without = self.without_image();
        for drive in &without {
            // Back off from this drive, or a caller that waits for holders would retry it forever.
            self.seats.remove(drive);
            self.failed
                .record_failure(*drive, FAILED_DRIVE, Instant::now());
        }
        !without.is_empty()
    }
}

/// Removes all images and segments except those in `keep`.
fn tidy(shelf: &dyn FileStore, keep: &[String]) -> io::Result<()> {
    for name in shelf.list()? {
        let ours = matches!(
            Name::parse(&name),
            Some(Name::Base { .. } | Name::Segment { .. })
        );
        if ours && !keep.contains(&name) {
            shelf.remove(&name)?;
        }
    }
    Ok(())
}
