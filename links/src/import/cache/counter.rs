//! Counts the reads of caches in memory, and reports them to the metadata once a second.
//!
//! The task that reports runs only while there is something to report. The counts are hints: a full
//! table or a failed report loses some.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::imports::caches::{CacheReport, KeyRead, Miss};
use holdfast_metadata::model::{BucketId, Version};
use parking_lot::Mutex;

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// A report takes no further keys once it has about this size.
const MAX_REPORT_BYTES: usize = 1 << 20;
/// The size of a key's entry, without the key.
const ENTRY_BYTES: usize = 100;

/// The counts of one process.
pub(crate) struct Counter {
    /// A handle to the database leader. A request's own handle may read from a standby.
    metadata: Metadata,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pending: HashMap<BucketId, Pending>,
    is_reporting: bool,
}

#[derive(Default)]
struct Pending {
    report: CacheReport,
    bytes: usize,
}

impl Counter {
    pub(super) fn new(metadata: Metadata) -> Arc<Self> {
        Arc::new(Self {
            metadata,
            state: Mutex::default(),
        })
    }

    /// Records that a read of `bytes` bytes of a copy, or of the source's object, has begun.
    pub(crate) fn note_read(self: &Arc<Self>, version: &Version, bytes: u64) {
        self.update_key(version, |read| {
            if version.is_at_source() {
                let earlier = read.miss.take().filter(|it| it.etag == version.etag);
                read.miss = Some(Miss {
                    size: version.size,
                    etag: version.etag.clone(),
                    last_modified_ms: version.last_modified_ms,
                    read_bytes: earlier.map_or(0, |it| it.read_bytes) + bytes,
                });
            }
        });
    }

    /// Records that the source has changed or deleted the object of a copy.
    pub(super) fn note_outdated(self: &Arc<Self>, copy: &Version) {
        self.update_key(copy, |read| read.outdated = Some(copy.uid));
    }

    pub(super) fn note_failure(self: &Arc<Self>, bucket: BucketId, text: String) {
        self.update(bucket, |it| it.report.error = Some(text));
    }

    pub(crate) fn count_served(self: &Arc<Self>, bucket: BucketId, bytes: u64, is_hit: bool) {
        self.update(bucket, |it| {
            let counts = &mut it.report.counts;
            counts.hits += u64::from(is_hit);
            counts.misses += u64::from(!is_hit);
            counts.served_bytes += bytes;
        });
    }

    pub(super) fn count_fetched(self: &Arc<Self>, bucket: BucketId, bytes: usize) {
        self.update(bucket, |it| it.report.counts.fetched_bytes += bytes as u64);
    }

    fn update_key(self: &Arc<Self>, version: &Version, change: impl FnOnce(&mut KeyRead)) {
        let key = String::from_utf8_lossy(&version.key);
        self.update(version.bucket, |pending| {
            let reads = &mut pending.report.reads;
            if !reads.contains_key(&*key) {
                if pending.bytes >= MAX_REPORT_BYTES {
                    return;
                }
                pending.bytes += key.len() + ENTRY_BYTES;
            }
            change(reads.entry(key.into_owned()).or_default());
        });
    }

    fn update(self: &Arc<Self>, bucket: BucketId, change: impl FnOnce(&mut Pending)) {
        let mut state = self.state.lock();
        change(state.pending.entry(bucket).or_default());
        // There is no runtime while the process ends.
        if !state.is_reporting
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            state.is_reporting = true;
            runtime.spawn(Arc::clone(self).report_until_idle());
        }
    }

    async fn report_until_idle(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            let pending = self.take_pending();
            if pending.is_empty() {
                return;
            }
            for (bucket, Pending { report, .. }) in pending {
                if let Err(error) = self.metadata.report_cache_reads(bucket, report).await {
                    tracing::debug!(%error, "can't report the reads of a cache");
                }
            }
        }
    }

    fn take_pending(&self) -> HashMap<BucketId, Pending> {
        let mut state = self.state.lock();
        state.is_reporting = !state.pending.is_empty();
        std::mem::take(&mut state.pending)
    }
}
