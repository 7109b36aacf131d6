//! The handle's methods with which a region's copy worker processes pins. A *pin* keeps the objects
//! under a prefix in a region's cache. See [`crate::regions::pins`].

use holdfast_macros::boxed;

use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::regions::pins::steps;
use crate::regions::pins::{PinJob, PinWindow};

impl Metadata {
    /// Lists and records a pin's next objects. Returns the updated pin, or `None` if it was renewed
    /// meanwhile.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn list_pinned(&self, job: &PinJob) -> Result<Option<PinJob>> {
        match run_query!(self.snapshot, steps::list_next(job))? {
            Some(step) => self.run(step).await,
            None => Ok(None),
        }
    }

    /// Records the result of a window (the next batch of a pin's blobs), after as many of its
    /// absent blobs were queued as the budget allows.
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
}
