//! Makes each drive compare its index of fragments with the files in its folders. A drive answers
//! listings from the index, so without this check it would still list files that have disappeared.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use holdfast_types::{DriveId, FragmentStore};

/// One check of several drives, which work at the same time.
#[derive(Debug)]
pub(crate) struct FileCheck {
    /// The id of the check. It is random, because other processes may check the same drives.
    id: u64,
    unfinished: Vec<DriveId>,
    failures: HashMap<DriveId, u32>,
}

impl FileCheck {
    pub(crate) fn of(drives: Vec<DriveId>) -> Self {
        Self {
            id: RandomState::new().hash_one(0),
            unfinished: drives,
            failures: HashMap::new(),
        }
    }

    pub(crate) fn drives_left(&self) -> usize {
        self.unfinished.len()
    }

    /// Runs one step on each unfinished drive. Returns the drives that it gives up on, because they
    /// are offline or failed too often.
    pub(crate) async fn step(&mut self, store: &dyn FragmentStore) -> Vec<DriveId> {
        let id = self.id;
        let mut steps = stream::iter(std::mem::take(&mut self.unfinished))
            .map(|drive| async move {
                let step = tokio::time::timeout(STEP_TIMEOUT, store.check_files(drive, id));
                (drive, step.await)
            })
            .buffer_unordered(DRIVES_AT_ONCE);
        let mut failed = Vec::new();
        while let Some((drive, result)) = steps.next().await {
            match result {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => self.unfinished.push(drive),
                Ok(Err(_)) | Err(_) => {
                    tracing::debug!(%drive, ?result, "can't compare a drive's index with its folders");
                    failed.push(drive);
                }
            }
        }
        if !failed.is_empty() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        failed.retain(|drive| !self.retry(store, *drive));
        failed
    }

    /// Counts a failure, and returns whether the drive gets another step.
    fn retry(&mut self, store: &dyn FragmentStore, drive: DriveId) -> bool {
        let failures = self.failures.entry(drive).or_default();
        *failures += 1;
        let drives = store.known_drives();
        let is_retried = *failures < MAX_FAILURES
            && drives
                .iter()
                .any(|it| it.id == drive && it.state.readable());
        self.unfinished.extend(is_retried.then_some(drive));
        is_retried
    }
}

/// Maximum failures of a drive in the whole check. A successful step does not reset the count: a
/// failure may restart the drive's check from the beginning, which could then go on forever.
const MAX_FAILURES: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of drives that are checked at once. Each takes a connection to its node.
const DRIVES_AT_ONCE: usize = 256;
/// A step takes a quarter of a second, or a few seconds if it rebuilds an index.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
