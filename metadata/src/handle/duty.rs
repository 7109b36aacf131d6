//! What is wanted of drives and workers: see [`crate::drives`].

use async_recursion::async_recursion as boxed;
use holdfast_types::DriveId;

use super::{Metadata, Result};
use crate::commands::duty::{forget_strays_of, put_orders, set_duty};
use crate::drives::{DriveDuty, DriveRecord, OrdersChange, Running, WorkerOrders};
use crate::queries::duty;

/// What is wanted of drives and workers.
impl Metadata {
    /// All drives that ever were, removed ones too, in the order of their ids.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn drive_records(&self) -> Result<Vec<DriveRecord>> {
        query!(self.reader, duty::records())
    }

    /// Gives a drive another duty if it has one of those in `from`; whether it had. `Removed` is for
    /// good, and whoever had reserved the drive can't settle on it any more.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_drive_duty(
        &self,
        drive: DriveId,
        from: &[DriveDuty],
        to: DriveDuty,
    ) -> Result<bool> {
        if self.inner.drives.number(drive).is_none() {
            // Another process has recorded it, such as a worker of another region.
            self.learn_drives().await?;
        }
        let had = command!(self, set_duty(drive, from, to))?;
        if had
            && to == DriveDuty::Removed
            && let Err(error) = self.forget_strays_of(drive).await
        {
            // The drive is removed all the same. Who looks for what it had forgets them later.
            tracing::warn!(%error, %drive, "can't clear the records of orphans on a removed drive yet");
        }
        Ok(had)
    }

    /// Forgets strays and reservations on a removed drive, where nobody can delete any more.
    ///
    /// # Errors
    /// `Unavailable`, `Database`: some may be left, and it may be repeated.
    #[boxed]
    pub async fn forget_strays_of(&self, drive: DriveId) -> Result<()> {
        while command!(self, forget_strays_of(drive))? {}
        Ok(())
    }

    /// Which transactions are under way now: see [`Running`].
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn running(&self) -> Result<Running> {
        query!(self.reader, duty::running())
    }

    /// Remembers what an operator told the workers of one name.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn put_worker_orders(&self, orders: OrdersChange) -> Result<()> {
        command!(self, put_orders(orders))
    }

    /// What operators told workers, by name.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn worker_orders(&self) -> Result<Vec<WorkerOrders>> {
        query!(self.reader, duty::orders())
    }
}
