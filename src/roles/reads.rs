//! A gateway's report of its running reads, which it sends with each heartbeat.
//!
//! The workers that delete garbage use it to keep the data of deleted objects that are still being
//! read. For each long read, the report names the object version. For all other reads, it gives
//! only the start time of the oldest.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_erasure::Blobs;
use holdfast_metadata::cluster::ReadsReport;
use holdfast_metadata::{Metadata, ReadMode};
use uuid::Uuid;

/// Makes the reports. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadsReporter {
    /// The data path whose reads are reported. It is set later, because the process sends its first
    /// heartbeat before it has a data path.
    blobs: Arc<OnceLock<Blobs>>,
    grace_ms: u64,
}

impl ReadsReporter {
    pub(crate) fn new(grace_seconds: u64) -> Self {
        Self {
            blobs: Arc::default(),
            grace_ms: grace_seconds.saturating_mul(1000),
        }
    }

    /// Reports the reads of this data path from now on.
    pub(crate) fn watch(&self, blobs: &Blobs) {
        self.blobs.get_or_init(|| blobs.clone());
    }

    pub(crate) async fn report(&self, metadata: &Metadata) -> ReadsReport {
        // A read from a database standby can find object versions that the leader has already
        // removed. So the standby's lag is added to the age of the oldest read.
        let standby = metadata.local_view(ReadMode::Local, None).await;
        let lag_ms = standby.map_or(0, |view| view.staleness.map_or(u64::MAX, millis));
        let now_ms = metadata.now_ms();
        let open = self.blobs.get().map(|it| it.readers().open(LISTED_AFTER));
        let open = open.unwrap_or_default();
        let age_ms = millis(open.oldest_unlisted).saturating_add(lag_ms.min(self.grace_ms));
        ReadsReport {
            versions: open.versions.into_iter().map(Uuid::from_u128).collect(),
            others_since_ms: now_ms.saturating_sub(age_ms),
            grace_ms: self.grace_ms,
            is_idle: self.blobs.get().is_some_and(Blobs::is_idle),
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Only reads that have run for longer than this are listed individually. Most reads end sooner.
const LISTED_AFTER: Duration = Duration::from_secs(1);
