//! Which holder's files are read for rot, and when.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::{DriveId, Shelf};
use tokio::task::JoinHandle;

use super::check::{CheckGuard, CheckPace, check};

/// See the module.
pub(super) struct HolderChecks {
    every: Duration,
    next: Instant,
    last: Option<DriveId>,
    /// Holders whose files are from before this start and were not read yet. They are read without pauses.
    unread: Vec<DriveId>,
    running: Option<Running>,
}

struct Running {
    drive: DriveId,
    reading: JoinHandle<Option<String>>,
    _until_dropped: CheckGuard,
}

/// When the first holder is read after a start, which has enough to do with the drives.
const FIRST: Duration = Duration::from_secs(3);

impl HolderChecks {
    /// `unread` are the holders whose files this process did not write.
    pub(super) fn new(every: Duration, unread: Vec<DriveId>) -> Self {
        let first = if unread.is_empty() {
            every
        } else {
            every.min(FIRST)
        };
        Self {
            every,
            next: Instant::now() + first,
            unread,
            last: None,
            running: None,
        }
    }

    /// Which of `holders` is to be read now, if any.
    pub(super) fn next(&mut self, holders: &[DriveId]) -> Option<DriveId> {
        if self.running.is_some() || Instant::now() < self.next {
            return None;
        }
        self.unread.retain(|drive| holders.contains(drive));
        if let Some(drive) = self.unread.pop() {
            return Some(drive);
        }
        let after = holders.iter().find(|drive| Some(**drive) > self.last);
        after.or(holders.first()).copied()
    }

    /// Begins to read what `shelf` has.
    pub(super) fn begin(&mut self, shelf: Arc<dyn Shelf>) {
        let drive = shelf.drive();
        let (pace, guard) = CheckPace::beside_requests();
        let reading = tokio::task::spawn_blocking(move || {
            // A drive that can't be listed is missed by others.
            let found = check(&*shelf, &pace).ok()?;
            let damaged = found.damaged.join("; ");
            (!damaged.is_empty()).then_some(damaged)
        });
        self.last = Some(drive);
        self.running = Some(Running {
            drive,
            reading,
            _until_dropped: guard,
        });
    }

    /// A holder whose files were found to be damaged, and how.
    pub(super) async fn result(&mut self) -> Option<(DriveId, String)> {
        let done = |running: &mut Running| running.reading.is_finished();
        let Running { drive, reading, .. } = self.running.take_if(done)?;
        if self.unread.is_empty() {
            self.next = Instant::now() + self.every;
        }
        // One that panicked says nothing of the drive.
        let damage = reading.await.ok().flatten()?;
        Some((drive, damage))
    }
}
