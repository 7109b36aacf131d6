//! Methods that find and re-encode blobs with less redundancy than an object that shares them
//! requires. See [`crate::objects::protection`].

use std::ops::Range;

use holdfast_macros::boxed;
use holdfast_types::BlobLocation;
use uuid::Uuid;

use crate::engine::apply::json;
use crate::error::Result;
use crate::handle::{Metadata, run_query, unpack_blob};
use crate::objects::lookup::slices;
use crate::objects::protection::{self, QueueUnderprotected, Scan};

impl Metadata {
    /// The placements in all regions of the blobs that hold a range of a version. Empty if the
    /// version is gone.
    #[boxed]
    pub async fn placements_of_range(
        &self,
        version: Uuid,
        range: Range<u64>,
    ) -> Result<Vec<BlobLocation>> {
        let packed = run_query!(self.reader, slices::blobs_in_all_regions(&version, &range))?;
        self.named(|numbers| packed.iter().map(|it| unpack_blob(numbers, it)).collect())
            .await
    }

    /// Queues blobs for the worker `re-encode`.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `OutcomeUnknown`. Queueing a blob twice is harmless.
    #[boxed]
    pub async fn queue_underprotected(&self, command: QueueUnderprotected) -> Result<()> {
        self.run(command).await
    }

    /// Saves this region's progress in the scan for underprotected blobs.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `OutcomeUnknown`.
    #[boxed]
    pub async fn save_protection_scan(&self, scan: &Scan) -> Result<()> {
        let name = protection::scan_setting(&self.inner.region);
        self.put_setting(&name, &json(scan)?).await
    }
}
