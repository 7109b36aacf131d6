//! Monitors the drives every second: refreshes their states, logs changes, updates the metadata,
//! and finds out which file systems they are on.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_storage_node::LocalStore;
use holdfast_storage_node::folders::{DriveLocator, FileSystems};
use holdfast_types::{Drive, DriveId, DriveState, FragmentStore};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The background task that checks the drives.
pub struct DriveWatch {
    task: JoinHandle<()>,
    stop: CancellationToken,
}

impl DriveWatch {
    /// Checks the drives once, so that problems at startup are logged, and then every second.
    #[boxed]
    pub async fn start(
        store: Arc<LocalStore>,
        metadata: Metadata,
        locator: DriveLocator,
        file_systems: Arc<FileSystems>,
    ) -> Self {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let mut observed = ObservedDrives::default();
        check_drives(&store, &metadata, &file_systems, &mut observed).await;
        let task = tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = stopped.cancelled() => return,
                    () = tokio::time::sleep(CHECK_INTERVAL) => {}
                }
                follow_moved_drives(&store, &locator).await;
                check_drives(&store, &metadata, &file_systems, &mut observed).await;
            }
        });
        Self { task, stop }
    }

    /// Stops the task.
    #[boxed]
    pub async fn stop(self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_DEADLINE, self.task)
            .await
            .is_err()
        {
            tracing::warn!("a drive is not responding: shut down without waiting for it");
        }
    }
}

/// Searches for unreadable drives in other folders, and switches to their new paths.
async fn follow_moved_drives(store: &Arc<LocalStore>, locator: &DriveLocator) {
    let drives = store.drives();
    if drives.iter().all(|drive| drive.state.readable()) {
        return;
    }
    let locator = locator.clone();
    let search = tokio::task::spawn_blocking(move || locator.moved(&drives));
    // A hanging disk blocks only the search.
    let Ok(Ok(moved)) = tokio::time::timeout(SEARCH_TIMEOUT, search).await else {
        return;
    };
    for (drive, path) in moved {
        if store.move_to(drive, &path) {
            tracing::warn!(%drive, path = %path.display(), "found a drive at a new path");
        }
    }
}

async fn check_drives(
    store: &Arc<LocalStore>,
    metadata: &Metadata,
    file_systems: &FileSystems,
    observed: &mut ObservedDrives,
) {
    store.refresh().await;
    let drives = store.drives();
    file_systems.sync_with_drives(&drives).await;
    observed.log_changes(&drives);
    if observed.is_saved(&drives) {
        return;
    }
    match metadata.upsert_drives(drives.clone()).await {
        Ok(()) => observed.mark_saved(&drives),
        Err(error) => {
            tracing::debug!("can't record the drive states in the metadata, will retry: {error}");
        }
    }
}

/// The drives' last observed states, and their rows as last saved in the metadata.
#[derive(Debug, Default)]
pub(crate) struct ObservedDrives {
    states: HashMap<DriveId, (DriveState, String)>,
    saved: HashMap<DriveId, Drive>,
}

/// A drive whose state has changed.
#[derive(Debug, PartialEq, Eq)]
struct StateChange {
    drive: Drive,
    before: Option<DriveState>,
}

impl StateChange {
    fn log(&self) {
        let Drive {
            id,
            path,
            state,
            reason,
            ..
        } = &self.drive;
        match (self.before, state) {
            (Some(before), DriveState::Online) => {
                tracing::info!(drive = %id, path, "drive is online again; it was {before}");
            }
            (Some(before), _) => {
                tracing::warn!(drive = %id, path, "drive is {state}, it was {before}: {reason}");
            }
            (None, _) => tracing::warn!(drive = %id, path, "drive is {state}: {reason}"),
        }
    }
}

impl ObservedDrives {
    /// Logs the drives whose state has changed.
    pub(crate) fn log_changes(&mut self, drives: &[Drive]) {
        for change in self.changes(drives) {
            change.log();
        }
    }

    /// Returns the drives whose state has changed. The first call returns those that are not
    /// online.
    fn changes(&mut self, drives: &[Drive]) -> Vec<StateChange> {
        let mut changes = Vec::new();
        for drive in drives {
            let now = (drive.state, drive.reason.clone());
            let before = self.states.insert(drive.id, now);
            let before = before.map(|(state, _)| state);
            if before.unwrap_or(DriveState::Online) != drive.state {
                changes.push(StateChange {
                    drive: drive.clone(),
                    before,
                });
            }
        }
        changes
    }

    /// Returns whether the metadata's rows are up to date. Free space may differ by a small
    /// fraction of the capacity.
    pub(crate) fn is_saved(&self, drives: &[Drive]) -> bool {
        drives.len() == self.saved.len()
            && drives.iter().all(|drive| {
                self.saved
                    .get(&drive.id)
                    .is_some_and(|saved| is_nearly_equal(saved, drive))
            })
    }

    pub(crate) fn mark_saved(&mut self, drives: &[Drive]) {
        self.saved = drives
            .iter()
            .map(|drive| (drive.id, drive.clone()))
            .collect();
    }
}

fn is_nearly_equal(saved: &Drive, drive: &Drive) -> bool {
    let with_saved_free_bytes = Drive {
        free_bytes: saved.free_bytes,
        ..drive.clone()
    };
    *saved == with_saved_free_bytes
        && saved.free_bytes.abs_diff(drive.free_bytes) <= drive.capacity_bytes / FREE_SPACE_PARTS
}

/// Interval between checks, so a removed drive is noticed within a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Free space is saved in the metadata when it changes by more than the capacity divided by this.
const FREE_SPACE_PARTS: u64 = 100;
/// How long one search through the folders may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `stop` waits, because a check may hang on a drive.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveClass, Region};

    use super::*;

    fn drive(state: DriveState, free_bytes: u64) -> Drive {
        Drive {
            id: DriveId::from_bytes([7; 16]),
            region: Region::parse("us-east-1").unwrap(),
            zone: "local".to_owned(),
            node: "local".to_owned(),
            class: DriveClass::DEFAULT,
            state,
            reason: "why".to_owned(),
            path: "drives/01".to_owned(),
            capacity_bytes: 1000,
            free_bytes,
            reserve_bytes: 0,
        }
    }

    #[test]
    fn a_state_change_is_reported_once() {
        let mut observed = ObservedDrives::default();
        let online = drive(DriveState::Online, 500);
        let missing = drive(DriveState::Missing, 0);
        assert_eq!(observed.changes(std::slice::from_ref(&online)), []);
        let gone = StateChange {
            drive: missing.clone(),
            before: Some(DriveState::Online),
        };
        assert_eq!(observed.changes(std::slice::from_ref(&missing)), [gone]);
        assert_eq!(observed.changes(std::slice::from_ref(&missing)), []);
        let back = StateChange {
            drive: online.clone(),
            before: Some(DriveState::Missing),
        };
        assert_eq!(observed.changes(&[online]), [back]);
    }

    #[test]
    fn a_drive_that_is_missing_at_startup_is_reported() {
        let mut observed = ObservedDrives::default();
        let missing = drive(DriveState::Missing, 0);
        let gone = StateChange {
            drive: missing.clone(),
            before: None,
        };
        assert_eq!(observed.changes(&[missing]), [gone]);
    }

    #[test]
    fn only_state_changes_and_large_space_changes_need_saving() {
        let mut observed = ObservedDrives::default();
        let first = [drive(DriveState::Online, 500)];
        assert!(!observed.is_saved(&first));
        observed.mark_saved(&first);
        assert!(observed.is_saved(&first));
        assert!(observed.is_saved(&[drive(DriveState::Online, 495)]));
        assert!(!observed.is_saved(&[drive(DriveState::Online, 480)]));
        assert!(!observed.is_saved(&[drive(DriveState::ReadOnly, 500)]));
    }
}
