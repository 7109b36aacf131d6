//! Describes a process's data folder for its heartbeats.
//!
//! A restarted process registers under a new id. The folder's identity lets the status recognise it
//! as the successor of the dead process that used the same folder.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant, UNIX_EPOCH};

use holdfast_metadata::cluster::FolderReport;

pub(super) struct DataFolderTracker {
    id: String,
    locked_at: Instant,
    /// `None` if the file system does not record creation times. The folder then never counts as
    /// new.
    age_when_locked: Option<Duration>,
}

impl DataFolderTracker {
    /// Identifies the folder by its `lock` file, which the first process creates and no process
    /// replaces.
    pub(super) fn begin(lock: &Metadata) -> Self {
        let created = lock.created().ok();
        let origin = match created.and_then(|it| it.duration_since(UNIX_EPOCH).ok()) {
            Some(time) => time.as_nanos().to_string(),
            None => crate::host::name().unwrap_or_default(),
        };
        Self {
            id: format!("{origin}-{}", lock.ino()),
            locked_at: Instant::now(),
            age_when_locked: created.and_then(|it| it.elapsed().ok()),
        }
    }

    pub(super) fn report(&self) -> FolderReport {
        let held = self.locked_at.elapsed();
        FolderReport {
            id: self.id.clone(),
            held_ms: held.as_millis() as u64,
            age_ms: self
                .age_when_locked
                .map_or(u64::MAX, |age| (age + held).as_millis() as u64),
        }
    }
}
