//! Writes that are read back as a check. See [`crate::repair::samples`].

use async_recursion::async_recursion as boxed;

use super::queries;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::repair::samples::Sample;
use crate::repair::samples::commands::settle_sample;

/// Samples.
impl Metadata {
    /// Returns the samples that are due to be read back, earliest due time first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn due_samples(&self, limit: usize) -> Result<Vec<Sample>> {
        let floor = self.time_floors().samples;
        query!(
            self.reader,
            queries::due(&self.inner.region, floor, limit.min(MAX_ROWS))
        )
    }

    /// Returns the number of scheduled read-backs, due or not.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn pending_samples(&self) -> Result<u64> {
        query!(self.reader, queries::pending())
    }

    /// Records that a sample was checked, and schedules the next check of the same blob.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn settle_sample(&self, sample: Sample) -> Result<()> {
        command!(self, settle_sample(sample))
    }
}
