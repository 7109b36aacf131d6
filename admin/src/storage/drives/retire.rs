//! The worker that removes replaced drives which stay offline, once no fragment is placed on them.
//!
//! `drive replace` of an unreadable drive only marks it as draining. Its fragments are rebuilt on
//! other drives, and if it returns before that is done, its fragments are used. An empty drive is
//! removed only after the delay at which any offline drive counts as lost, because it may just be
//! moving to another slot.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_types::DriveId;
use holdfast_workers::DrainHandle;
use holdfast_workers::worker::{Progress, WorkError, Worker};

use super::set::DriveSet;
use crate::maintenance::orders::{CommandError, RemovalMode};

/// The worker that removes empty drives that stay offline.
pub struct RetireDrives {
    drives: Arc<DriveSet>,
    drain: DrainHandle,
    lost_after: Duration,
    /// The time at which each drive was first seen unreadable.
    unreadable_since: HashMap<DriveId, Instant>,
    retired_count: u64,
}

impl RetireDrives {
    /// Creates the worker. A drive counts as lost once it has been unreadable for `lost_after`.
    pub fn new(drives: Arc<DriveSet>, drain: DrainHandle, lost_after: Duration) -> Self {
        Self {
            drives,
            drain,
            lost_after,
            unreadable_since: HashMap::new(),
            retired_count: 0,
        }
    }

    /// Returns the drives that are empty according to the metadata and have been offline long
    /// enough.
    fn due_drives(&mut self) -> Vec<DriveId> {
        let now = Instant::now();
        let before = std::mem::take(&mut self.unreadable_since);
        let drives = self.drives.host.drives().into_iter();
        self.unreadable_since = drives
            .filter(|drive| !drive.state.readable())
            .map(|drive| (drive.id, before.get(&drive.id).copied().unwrap_or(now)))
            .collect();
        let draining = self.drain.status();
        let lost = self.unreadable_since.iter();
        lost.filter(|(_, unreadable_since)| {
            now.duration_since(**unreadable_since) >= self.lost_after
        })
        .map(|(drive, _)| *drive)
        .filter(|drive| draining.get(drive).is_some_and(|state| state.is_drained()))
        .collect()
    }
}

#[boxed]
impl Worker for RetireDrives {
    fn name(&self) -> &'static str {
        "retire-drives"
    }

    /// Returns true, because each region has its own drives. The value has no effect, because the
    /// worker takes no lease.
    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        for drive in self.due_drives() {
            match self.drives.remove(drive, RemovalMode::Drained).await {
                Ok(_) => self.retired_count += 1,
                // A fragment was placed on the drive since it was counted. The drain moves it
                // first.
                Err(CommandError::Conflict(_) | CommandError::NotFound(_)) => {}
                Err(error) => return Err(WorkError::Waiting(error.to_string())),
            }
        }
        Ok(Progress::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    fn doing(&self) -> String {
        format!(
            "{} replaced drives removed after their data was rebuilt",
            self.retired_count
        )
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
