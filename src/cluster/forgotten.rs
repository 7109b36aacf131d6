//! Detects that a process's region was removed with `region forget`, either before the process
//! started or while it was cut off or frozen.
//!
//! `region forget` gives up a lost region for good, and that region is then called *forgotten*. The
//! command leaves a value in the database, the *forgotten mark*, which is different each time that
//! it runs. A process that sees the mark of its region change stops.

use std::time::Duration;

use anyhow::{bail, ensure};
use holdfast_metadata::Metadata;
use holdfast_types::{DriveId, Region};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::start::RequestedSettings;
use crate::start::first_start::{self, FixedSettings};

/// Stops the process when its region is forgotten.
pub(super) struct ForgottenRegionWatch {
    region: Region,
    /// Ends when the process stops. Its result is whether this task stopped the process.
    task: AbortOnDropHandle<bool>,
}

impl ForgottenRegionWatch {
    /// Starts watching. Only a later `forget` counts, because a region may be set up again under
    /// its old name.
    pub(super) async fn start(
        metadata: &Metadata,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let region = metadata.region().clone();
        let mark_at_start = metadata.forgotten_mark(&region).await?;
        let (metadata, stop) = (metadata.clone(), stop.clone());
        let task = tokio::spawn(async move {
            let changed =
                stop.run_until_cancelled(wait_until_mark_changes(&metadata, mark_at_start));
            let is_forgotten = changed.await.is_some();
            stop.cancel();
            is_forgotten
        });
        let task = AbortOnDropHandle::new(task);
        Ok(Self { region, task })
    }

    /// Stops watching. Fails if the process stopped because its region was forgotten.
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

/// Returns the region of a starting process. Fails if that region is unknown or forgotten.
///
/// The *first region*, in which the cluster was created, is a special case, because it exists
/// without `region add`. If it was forgotten, a machine with empty drives may set it up again. A
/// separate gateway or worker has no drives that show whether it is new or left over. So it needs
/// `region add` first, as in any other region.
pub(super) async fn checked_region(
    metadata: &Metadata,
    fixed: &FixedSettings,
    requested: &RequestedSettings,
    own_drives: Option<&[DriveId]>,
) -> anyhow::Result<Region> {
    if let Some(drives) = own_drives {
        ensure!(
            !are_forgotten(metadata, drives).await?,
            "region {} was removed with `region forget`, and this machine's drives are from before that: it can join \
             again only as a new machine, with empty drives",
            metadata.region()
        );
    }
    let region = first_start::region(metadata, fixed, requested).await?;
    if own_drives.is_none() && region == fixed.region {
        ensure!(
            !metadata.is_first_region_closed(&region).await?,
            "region {region} was removed with `region forget`: set cluster.region or HOLDFAST_REGION to another region. \
             To set {region} up again, with empty drives, first run `holdfast admin region add {region}`"
        );
    }
    Ok(region)
}

/// Returns whether these drives were removed by `region forget` along with the process's region,
/// and that region has had no drives since.
///
/// It compares drive ids and not node names. A new machine may have the name of a removed one, and
/// a restored database may know only the removed one.
pub(super) async fn are_forgotten(metadata: &Metadata, drives: &[DriveId]) -> anyhow::Result<bool> {
    let region = metadata.region();
    if drives.is_empty() || !metadata.is_forgotten(region).await? {
        return Ok(false);
    }
    let mut records = metadata.drive_records().await?;
    records.retain(|it| it.drive.as_ref().is_some_and(|it| it.region == *region));
    Ok(records.iter().any(|it| drives.contains(&it.id)))
}

async fn wait_until_mark_changes(metadata: &Metadata, mark_at_start: Option<String>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        match metadata.forgotten_mark(metadata.region()).await {
            Ok(mark) if mark.is_some() && mark != mark_at_start => return,
            Ok(_) => {}
            Err(error) => tracing::debug!("can't check whether this region was forgotten: {error}"),
        }
    }
}

const CHECK_EVERY: Duration = Duration::from_secs(2);
