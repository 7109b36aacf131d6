//! Pins: see [`crate::regions::pins`]. Each method can also fail with `Unavailable`, `Database` or `Corrupt`.

use async_recursion::async_recursion as boxed;

use crate::error::Result;
use crate::handle::{Metadata, command, query};
use crate::model::BucketId;
use crate::regions::pins::steps::{self, EndPin};
use crate::regions::pins::{self, CreatePin, PinJob, PinKey, PinStatus, PinWindow, release_pin};

impl Metadata {
    /// Pins a prefix for `seconds`. An existing pin is renewed, and gains the objects that were
    /// written since.
    ///
    /// # Errors
    /// `NoSuchBucket`, `Conflict`.
    #[boxed]
    pub async fn create_pin(&self, key: PinKey, seconds: u64) -> Result<PinStatus> {
        self.run(CreatePin { key, seconds }).await
    }

    /// Releases a pin, and returns whether it existed.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn release_pin(&self, key: PinKey) -> Result<bool> {
        command!(self, release_pin(key))
    }

    /// The pins of one bucket or of all, in all regions.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn pins(&self, bucket: Option<BucketId>) -> Result<Vec<PinStatus>> {
        query!(self.snapshot, pins::list(bucket))
    }

    /// Returns the pins in this handle's region that have pending work, with ended pins first.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn pin_jobs(&self) -> Result<Vec<PinJob>> {
        query!(self.reader, steps::jobs(self.region()))
    }

    /// Lists and records a pin's next objects. Returns the updated pin, or `None` if it was renewed
    /// meanwhile.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn list_pinned(&self, job: &PinJob) -> Result<Option<PinJob>> {
        match query!(self.snapshot, steps::list_next(job))? {
            Some(step) => self.run(step).await,
            None => Ok(None),
        }
    }

    /// The next blobs of a listed pin that are not known to be here.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn pin_window(&self, job: &PinJob) -> Result<PinWindow> {
        query!(self.snapshot, steps::window(job))
    }

    /// Records the result of a window, after as many of its absent blobs were queued as the budget
    /// allows.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn record_pin_window(
        &self,
        job: &PinJob,
        window: PinWindow,
        is_over_budget: bool,
    ) -> Result<()> {
        match window.into_step(job, is_over_budget) {
            Some(step) => self.run(step).await.map(drop),
            None => Ok(()),
        }
    }

    /// Removes some rows of a pin that has ended. Returns whether more rows remain.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn end_pin(&self, job: PinJob) -> Result<bool> {
        self.run(EndPin(job)).await
    }
}
