//! Operator settings for drives and workers. See [`crate::cluster::drives`].

use holdfast_macros::boxed;
use holdfast_types::DriveId;

use crate::cluster::drives::DriveDuty;
use crate::cluster::drives::commands::{delete_stray_records, set_duty};
use crate::error::Result;
use crate::handle::{Metadata, run_command};

/// Operator settings for drives and workers.
impl Metadata {
    /// Changes a drive's duty (in use, draining or removed) to `to` if its current duty is in
    /// `from`. Returns whether the duty was in `from`. `Removed` is permanent, and a running repair
    /// or move that chose a removed drive can no longer commit.
    ///
    /// # Errors
    /// `NotFound`.
    #[boxed]
    pub async fn set_drive_duty(
        &self,
        drive: DriveId,
        from: &[DriveDuty],
        to: DriveDuty,
    ) -> Result<bool> {
        if self.inner.drives.number(drive).is_none() {
            // The drive was recorded by another process, such as a worker of another region.
            self.reload_drive_numbers().await?;
        }
        let was_changed = run_command!(self, set_duty(drive, from, to))?;
        if was_changed
            && to == DriveDuty::Removed
            && let Err(error) = self.delete_stray_records(drive).await
        {
            // The drive is removed regardless. The later scan for its fragments clears these
            // records.
            tracing::warn!(%error, %drive, "can't clear the records of orphans on a removed drive yet");
        }
        Ok(was_changed)
    }

    /// Deletes the records of a removed drive's unused fragments (strays) and reservations, whose
    /// files can no longer be deleted.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. Some records may remain, and the call is safe to repeat.
    #[boxed]
    pub async fn delete_stray_records(&self, drive: DriveId) -> Result<()> {
        while run_command!(self, delete_stray_records(drive))? {}
        Ok(())
    }
}
