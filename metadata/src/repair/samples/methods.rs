//! Writes that are read back as a check. See [`crate::repair::samples`].

use holdfast_macros::boxed;

use super::queries;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, run_query};
use crate::repair::samples::Sample;

/// Samples.
impl Metadata {
    /// Returns the samples that are due to be read back, earliest due time first.
    #[boxed]
    pub async fn due_samples(&self, limit: usize) -> Result<Vec<Sample>> {
        let floor = self.time_floors().samples;
        run_query!(
            self.reader,
            queries::due(&self.inner.region, floor, limit.min(MAX_ROWS))
        )
    }
}
