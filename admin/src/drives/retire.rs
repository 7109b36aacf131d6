//! Parts with replaced drives that do not come back, once nothing is on them any more.
//!
//! `drive replace` of a drive that can't be read only says that it is to be emptied: what it has is
//! made anew on others, and if it returns before that is done, what it holds counts. Empty drives stay
//! for as long as any drive may be away before it is taken for lost: one that was drained may just be
//! on its way to another slot.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use holdfast_metadata::Metadata;
use holdfast_replication::DrainHandle;
use holdfast_replication::worker::{Progress, WorkError, Worker};
use holdfast_types::DriveId;

use super::set::DriveSet;
use crate::orders::{Leaving, NotDone};

/// The worker that does it.
pub struct RetireDrives {
    drives: Arc<DriveSet>,
    drain: DrainHandle,
    gone_after: Duration,
    /// Since when each drive can't be read.
    since: HashMap<DriveId, Instant>,
    retired: u64,
}

impl RetireDrives {
    /// Takes drives for lost that could not be read for `gone_after`.
    #[must_use]
    pub fn new(drives: Arc<DriveSet>, drain: DrainHandle, gone_after: Duration) -> Self {
        Self {
            drives,
            drain,
            gone_after,
            since: HashMap::new(),
            retired: 0,
        }
    }

    /// Drives that are empty, as far as the metadata knows, and have been away for long enough.
    fn due(&mut self) -> Vec<DriveId> {
        let now = Instant::now();
        let before = std::mem::take(&mut self.since);
        let drives = self.drives.host.drives().into_iter();
        self.since = drives
            .filter(|drive| !drive.state.readable())
            .map(|drive| (drive.id, before.get(&drive.id).copied().unwrap_or(now)))
            .collect();
        let draining = self.drain.status();
        let lost = self.since.iter();
        lost.filter(|(_, since)| now.duration_since(**since) >= self.gone_after)
            .map(|(drive, _)| *drive)
            .filter(|drive| draining.get(drive).is_some_and(|one| one.is_drained()))
            .collect()
    }
}

#[async_trait]
impl Worker for RetireDrives {
    fn name(&self) -> &'static str {
        "retire-drives"
    }

    /// A drive is one process's.
    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        for drive in self.due() {
            match self.drives.remove(drive, Leaving::Drained).await {
                Ok(_) => self.retired += 1,
                // Something was placed there since it was counted: it is moved first.
                Err(NotDone::Conflict(_) | NotDone::NotFound(_)) => {}
                Err(error) => return Err(WorkError::Waiting(error.to_string())),
            }
        }
        Ok(Progress::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(LOOK_EVERY).await;
    }

    fn doing(&self) -> String {
        format!(
            "{} replaced drives removed after their data was rebuilt",
            self.retired
        )
    }
}

const LOOK_EVERY: Duration = Duration::from_secs(1);
