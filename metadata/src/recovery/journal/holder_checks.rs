//! Schedules background checks of the journal's files for damage, on one holder at a time. The
//! *holders* are the drives that store the journal.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::{DriveId, FileStore};
use tokio::task::JoinHandle;

use super::check::{CheckGuard, CheckThrottle, check};

/// The schedule of the checks, and the running check.
pub(super) struct HolderChecks {
    interval: Duration,
    next: Instant,
    last_checked: Option<DriveId>,
    /// Holders whose files predate this process and have not been checked yet. They are checked
    /// back to back.
    unchecked: Vec<DriveId>,
    running: Option<RunningCheck>,
}

struct RunningCheck {
    drive: DriveId,
    check_task: JoinHandle<Option<String>>,
    _cancel_on_drop: CheckGuard,
}

/// The delay of the first check, because startup already keeps the drives busy.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(3);

impl HolderChecks {
    /// `unchecked` are the holders whose files this process did not write.
    pub(super) fn new(interval: Duration, unchecked: Vec<DriveId>) -> Self {
        let first = if unchecked.is_empty() {
            interval
        } else {
            interval.min(FIRST_CHECK_DELAY)
        };
        Self {
            interval,
            next: Instant::now() + first,
            unchecked,
            last_checked: None,
            running: None,
        }
    }

    /// Returns the holder to check now, if any.
    pub(super) fn next(&mut self, holders: &[DriveId]) -> Option<DriveId> {
        if self.running.is_some() || Instant::now() < self.next {
            return None;
        }
        self.unchecked.retain(|drive| holders.contains(drive));
        if let Some(drive) = self.unchecked.pop() {
            return Some(drive);
        }
        let next_holder = holders
            .iter()
            .find(|drive| Some(**drive) > self.last_checked);
        next_holder.or(holders.first()).copied()
    }

    /// Starts checking the files in `file_store`.
    pub(super) fn begin(&mut self, file_store: Arc<dyn FileStore>) {
        let drive = file_store.drive();
        let (throttle, guard) = CheckThrottle::beside_requests();
        let check_task = tokio::task::spawn_blocking(move || {
            // A drive that can't be listed is detected elsewhere.
            let found = check(&*file_store, &throttle).ok()?;
            let damaged = found.damaged.join("; ");
            (!damaged.is_empty()).then_some(damaged)
        });
        self.last_checked = Some(drive);
        self.running = Some(RunningCheck {
            drive,
            check_task,
            _cancel_on_drop: guard,
        });
    }

    /// Returns the holder and a description of the damage, if a finished check has found any.
    pub(super) async fn result(&mut self) -> Option<(DriveId, String)> {
        let done = |running: &mut RunningCheck| running.check_task.is_finished();
        let RunningCheck {
            drive, check_task, ..
        } = self.running.take_if(done)?;
        if self.unchecked.is_empty() {
            self.next = Instant::now() + self.interval;
        }
        // A check that panicked says nothing about the drive.
        let damage = check_task.await.ok().flatten()?;
        Some((drive, damage))
    }
}
