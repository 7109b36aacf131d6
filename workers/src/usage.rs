//! The worker `usage-history`: records the size of each bucket, and deletes expired usage.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_types::Region;

use crate::worker::{Progress, WorkError, Worker};

const PAUSE: Duration = Duration::from_secs(30);
const ROWS_PER_STEP: usize = 500;

/// The worker that records each bucket's size and deletes expired usage rows. Every step is
/// idempotent.
pub struct UsageHistory {
    /// The metadata.
    pub metadata: Metadata,
    /// The store's first region. Raw bytes are estimated as if all data was written there.
    pub first_region: Region,
}

#[boxed]
impl Worker for UsageHistory {
    fn name(&self) -> &'static str {
        "usage-history"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let is_behind = self.metadata.record_space(&self.first_region).await?;
        let expired = self.metadata.expire_usage(ROWS_PER_STEP).await?;
        Ok(Progress::busy_if(is_behind || expired > 0))
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        "recording the size of each bucket".to_owned()
    }
}
