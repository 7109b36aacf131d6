//! Detects that a process's region was removed with `region forget`: at its start, or while it was cut off or frozen.

use std::time::Duration;

use anyhow::bail;
use holdfast_metadata::Metadata;
use holdfast_metadata::drives::DriveDuty;
use holdfast_types::{DriveId, Region};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Stops the process when its region is forgotten.
pub(super) struct ForgottenWatch {
    region: Region,
    /// Ends when the process stops; whether it was this task that stopped it.
    task: AbortOnDropHandle<bool>,
}

impl ForgottenWatch {
    /// Only a `forget` from now on counts: a region may be set up again under its old name.
    pub(super) async fn start(
        metadata: &Metadata,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let region = metadata.region().clone();
        let at_start = metadata.forgotten_mark(&region).await?;
        let (metadata, stop) = (metadata.clone(), stop.clone());
        let task = tokio::spawn(async move {
            let changed = stop.run_until_cancelled(mark_changes(&metadata, at_start));
            let is_forgotten = changed.await.is_some();
            stop.cancel();
            is_forgotten
        });
        let task = AbortOnDropHandle::new(task);
        Ok(Self { region, task })
    }

    /// An error if the process stopped because its region was given up.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        self.task.abort();
        if self.task.await.unwrap_or(false) {
            bail!(
                "region {} was removed with `region forget`, so this process has stopped: its machines \
                 can join again as new ones",
                self.region
            );
        }
        Ok(())
    }
}

/// Whether `region forget` removed these drives with the process's region, and that region has had no drives since.
///
/// It compares drives and not names: a restored database may lack a new machine that has an old one's name.
pub(super) async fn are_forgotten(metadata: &Metadata, drives: &[DriveId]) -> anyhow::Result<bool> {
    let region = metadata.region();
    if drives.is_empty() || metadata.forgotten_mark(region).await?.is_none() {
        return Ok(false);
    }
    let mut records = metadata.drive_records().await?;
    records.retain(|it| it.drive.as_ref().is_some_and(|it| it.region == *region));
    Ok(records.iter().all(|it| it.duty == DriveDuty::Removed)
        && records.iter().any(|it| drives.contains(&it.id)))
}

async fn mark_changes(metadata: &Metadata, at_start: Option<String>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        match metadata.forgotten_mark(metadata.region()).await {
            Ok(mark) if mark.is_some() && mark != at_start => return,
            Ok(_) => {}
            Err(error) => tracing::debug!("can't check whether this region was forgotten: {error}"),
        }
    }
}

const CHECK_EVERY: Duration = Duration::from_secs(2);
