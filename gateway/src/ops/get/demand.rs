//! Counts reads per blob, so that data which is often read from another region is copied to this
//! one (a *copy on demand*, see `holdfast_metadata::regions::demand`).
//!
//! A read only updates a bounded table in memory. One task sends the table to the metadata once per
//! interval, and runs only while there are reads to send. The counts are hints: a full table or a
//! failed report loses some.

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_metadata::Metadata;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::LocatedSlice;
use holdfast_metadata::regions::demand::{REPORT_INTERVAL, ReadCount, ReadReport};
use holdfast_types::BlobId;
use parking_lot::Mutex;

/// Maximum number of distinct blobs that are counted per policy and interval.
const MAX_BLOBS: usize = 16_384;

/// The table of read counts.
pub(crate) struct ReadCounter {
    /// A handle to the database leader. A request's own handle may read from a standby.
    metadata: Metadata,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_policy: HashMap<Arc<str>, HashMap<BlobId, ReadCount>>,
    is_reporting: bool,
}

/// Counts the reads of one download.
pub(crate) struct CountedDownload {
    counter: Arc<ReadCounter>,
    policy: Arc<str>,
}

impl ReadCounter {
    pub(crate) fn new(metadata: Metadata) -> Arc<Self> {
        Arc::new(Self {
            metadata,
            state: Mutex::default(),
        })
    }

    /// Returns a counter for one download. Returns `None` unless the bucket's storage policy
    /// enables copies on demand in this region.
    pub(crate) fn for_bucket(self: &Arc<Self>, bucket: &BucketContext) -> Option<CountedDownload> {
        let policy = bucket.storage_policy.as_ref()?;
        policy.demand_in(self.metadata.region())?;
        Some(CountedDownload {
            counter: Arc::clone(self),
            policy: policy.name.as_str().into(),
        })
    }

    async fn report_until_idle(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let reports = self.take_reports();
            if reports.is_empty() {
                return;
            }
            if let Err(error) = self.metadata.report_blob_reads(reports).await {
                tracing::debug!(%error, "can't report reads for copies on demand");
            }
        }
    }

    fn take_reports(&self) -> Vec<ReadReport> {
        let by_policy = {
            let mut state = self.state.lock();
            state.is_reporting = !state.by_policy.is_empty();
            std::mem::take(&mut state.by_policy)
        };
        let report = |(policy, reads): (Arc<str>, HashMap<_, _>)| ReadReport {
            policy: policy.as_ref().to_owned(),
            made_ms: self.metadata.now_ms(),
            reads: reads.into_iter().collect(),
        };
        by_policy.into_iter().map(report).collect()
    }
}

impl CountedDownload {
    /// Counts a read of `bytes` bytes of a slice. A read of a copy in this region is recorded with
    /// a count of zero, which only shows that the copy is still in use.
    pub(crate) fn count(&self, slice: &LocatedSlice, bytes: u64) {
        let count = match slice.blob.placement.region == *self.counter.metadata.region() {
            true => ReadCount::default(),
            false => ReadCount::of_range(bytes, slice.len),
        };
        let mut state = self.counter.state.lock();
        let reads = state.by_policy.entry(Arc::clone(&self.policy)).or_default();
        if reads.len() < MAX_BLOBS || reads.contains_key(&slice.blob.blob) {
            let sum = reads.entry(slice.blob.blob).or_default();
            *sum = sum.plus(count);
        }
        if !std::mem::replace(&mut state.is_reporting, true) {
            tokio::spawn(Arc::clone(&self.counter).report_until_idle());
        }
    }
}
