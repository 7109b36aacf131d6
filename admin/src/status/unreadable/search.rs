//! Finds the blobs that no region can read, in the background. It runs when a region has too many
//! unreadable blobs for the bounded count in the parent module. A *blob* is the stored bytes of one
//! PUT or part.
//!
//! A dead region may have millions of blobs with a copy elsewhere, and a few without. No index
//! separates the two kinds, so the search reads the placements of all of them. Each later count
//! then rechecks only the blobs that the search found.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, Drive, DriveId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Availability, BLOBS_PER_QUERY, MAX_BLOBS, readable_ids};

/// The pause after a pass, as a multiple of its duration. Passes repeat, because a region that is only cut off from
/// this one may still accept writes.
const PAUSE_FACTOR: u32 = 20;
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const DRIVE_CHECK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Progress {
    /// The blobs that no region could read.
    pub(super) blobs: BTreeSet<BlobId>,
    /// Whether the last pass checked all blobs.
    pub(super) is_complete: bool,
}

/// A background search. It runs until it is dropped or the set of readable drives changes.
pub(super) struct Search {
    readable: BTreeSet<DriveId>,
    progress: watch::Receiver<Progress>,
    task: AbortOnDropHandle<()>,
}

impl Search {
    /// Starts a search. `blobs` are the results of the previous search, which stay in the report
    /// meanwhile.
    pub(super) fn start(
        metadata: Metadata,
        current_drives: impl Fn() -> Vec<Drive> + Send + 'static,
        blobs: BTreeSet<BlobId>,
    ) -> Self {
        let drives = current_drives();
        let (readable, at_start) = (readable_ids(&drives), readable_ids(&drives));
        let (sender, progress) = watch::channel(Progress {
            blobs,
            is_complete: false,
        });
        let drives_changed = async move {
            while readable_ids(&current_drives()) == at_start {
                sleep(DRIVE_CHECK_PERIOD).await;
            }
        };
        let task = tokio::spawn(async move {
            tokio::select! {
                () = repeat_passes(&metadata, &drives, &sender) => {}
                () = drives_changed => {}
            }
        });
        Self {
            readable,
            progress,
            task: AbortOnDropHandle::new(task),
        }
    }

    /// Returns whether exactly these drives have been readable since the search started.
    pub(super) fn is_current(&self, readable: &BTreeSet<DriveId>) -> bool {
        !self.task.is_finished() && self.readable == *readable
    }

    pub(super) fn progress(&self, readable: &BTreeSet<DriveId>) -> Progress {
        let mut progress = self.progress.borrow().clone();
        progress.is_complete &= self.is_current(readable);
        progress
    }
}

async fn repeat_passes(metadata: &Metadata, drives: &[Drive], progress: &watch::Sender<Progress>) {
    loop {
        let began = Instant::now();
        match run_pass(metadata, drives, progress).await {
            Ok(result) => {
                progress.send_replace(result);
                sleep(began.elapsed() * PAUSE_FACTOR).await;
            }
            Err(error) => tracing::debug!("restarting the search for unreadable objects: {error}"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn run_pass(
    metadata: &Metadata,
    drives: &[Drive],
    progress: &watch::Sender<Progress>,
) -> Result<Progress, MetadataError> {
    let (mut state, walks) = Availability::scan_sets(metadata, drives).await?;
    let mut blobs = BTreeSet::new();
    for mut members in walks {
        while !members.is_empty() && blobs.len() <= MAX_BLOBS {
            let began = Instant::now();
            let page = metadata.next_members(&mut members, BLOBS_PER_QUERY).await?;
            let page = Vec::from_iter(page.iter().map(|it| it.blob.blob));
            let found = state.unreadable_copies(metadata, &page).await?;
            progress.send_modify(|it| {
                let space = MAX_BLOBS.saturating_sub(it.blobs.len());
                it.blobs.extend(found.keys().take(space).copied());
            });
            blobs.extend(found.into_keys());
            // Pause for as long as the page took, because the database is also serving clients, now
            // including those of the dead region.
            sleep(began.elapsed()).await;
        }
    }
    let is_complete = !state.unreadable.is_partial && blobs.len() <= MAX_BLOBS;
    Ok(Progress { blobs, is_complete })
}
