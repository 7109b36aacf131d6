//! Estimates when repair of an offline drive starts.
//!
//! The worker `lost-drives` decides when repair starts, and runs only in the process that holds its
//! lease. Every process sees the same drives go offline, so each can estimate the start from its
//! own observations.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_types::{DriveId, FragmentStore};
use parking_lot::Mutex;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The time at which each drive was first seen unreadable.
pub(crate) struct RepairTimer(Arc<Mutex<HashMap<DriveId, Instant>>>);

impl RepairTimer {
    /// Starts a task that watches the drives until the timer is dropped.
    pub(crate) fn start(store: &Arc<dyn FragmentStore>) -> Self {
        let timer = Self(Arc::default());
        let (since, store) = (Arc::downgrade(&timer.0), Arc::downgrade(store));
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(CHECK_EVERY).await;
                let (Some(since), Some(store)) = (since.upgrade(), store.upgrade()) else {
                    return;
                };
                let drives = store.known_drives();
                let offline = drives
                    .iter()
                    .filter(|it| !it.state.readable() && store.may_be_lost(it.id));
                let mut since = since.lock();
                *since = offline
                    .map(|it| (it.id, *since.get(&it.id).unwrap_or(&Instant::now())))
                    .collect();
            }
        });
        timer
    }

    pub(crate) fn offline_seconds(&self) -> HashMap<DriveId, u64> {
        let since = self.0.lock();
        let seconds = since.iter().map(|(id, at)| (*id, at.elapsed().as_secs()));
        seconds.collect()
    }
}
