//! [`Blobs`], the entry point of the data path, with the state shared by all puts, gets and
//! rebuilds of a process.
//!
//! A *blob* is the stored body of one PUT or part. The methods that write and read blobs are in
//! `put.rs`, `get.rs` and `rebuild.rs`. This file has the constructors, and methods such as
//! `for_download` that return a clone of the handle with one option changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::Codec;
use holdfast_types::{Drive, DriveId, FragmentStore, ZoneTraffic};
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::activity::Activity;
use crate::budget::{Budget, Sharer};
use crate::coder::Coder;
use crate::counters::{Counters, LiveCounters};
use crate::failure::DebtObserver;
use crate::get::congestion::Routes;
use crate::get::readers::Readers;
use crate::get::{Client, DownloadLimits, Prefetcher, SpoolReader};
use crate::health::Health;
use crate::placement::DriveIndexCache;
use crate::put::SLOW_STRIPES_AT_ONCE;
use crate::put::SpareDrives;
use crate::put::slow_drives::SlowDrives;

/// Configuration of the data path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Bytes of blocks that all requests together may hold. Half is for writes and half for reads,
    /// so that slow readers can't block writers, and a copy, which needs both, can't deadlock.
    ///
    /// Request and response documents have an additional budget of half this size: see
    /// [`Blobs::documents`].
    pub memory_budget_bytes: u64,
}

impl Default for Config {
    /// The default budget of 256 MiB allows 170 large concurrent uploads at 4+2 with 128 KiB
    /// blocks.
    fn default() -> Self {
        Self {
            memory_budget_bytes: 256 << 20,
        }
    }
}

/// How much of the memory budget is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUse {
    /// Bytes that writes hold.
    pub writes_bytes: u64,
    /// Bytes that reads and rebuilds hold.
    pub reads_bytes: u64,
    /// Bytes in use from the [`Blobs::documents`] budget.
    pub documents_bytes: u64,
    /// The limit in bytes, which applies separately to writes, reads and documents.
    pub limit_bytes: u64,
}

/// Reads and writes blobs on a fragment store. Cheap to clone; all clones share the memory budgets
/// and the drive health.
#[derive(Clone)]
pub struct Blobs {
    pub(crate) shared: Arc<Shared>,
    /// The account in the memory budgets to which this clone is charged: one S3 client, or the
    /// store's background work.
    pub(crate) sharer: Sharer,
    /// The generation of the lease under which fragments are moved and deleted. Drives refuse the
    /// deletes of an earlier lease holder.
    pub(crate) generation: Option<u64>,
    /// See [`Blobs::for_region_copies`].
    pub(crate) is_for_region_copies: bool,
    /// The ratio of sleep to work in throttled rebuilds. See [`Blobs::with_rest_factor`].
    pub(crate) rest_factor: u32,
    /// The read-ahead state and measured speed of one download. See [`Blobs::for_download`].
    pub(crate) client: Option<Arc<Client>>,
    /// Set if reads from other regions use the spool (this region's block cache). See
    /// [`Blobs::through_spool`].
    pub(crate) spool_reader: Option<Arc<SpoolReader>>,
}

pub(crate) struct Shared {
    pub(crate) store: Arc<dyn FragmentStore>,
    pub(crate) coder: Coder,
    pub(crate) writes: Budget,
    pub(crate) reads: Budget,
    documents: Budget,
    pub(crate) downloads: DownloadLimits,
    pub(crate) prefetcher: Prefetcher,
    pub(crate) activity: Activity,
    pub(crate) slow_stripe_permits: Semaphore,
    pub(crate) health: Health,
    pub(crate) routes: Routes,
    pub(crate) slow_drives: SlowDrives,
    pub(crate) drive_index: DriveIndexCache,
    pub(crate) counters: LiveCounters,
    pub(crate) observer: Arc<dyn DebtObserver>,
    pub(crate) rng: Mutex<StdRng>,
    readers: Readers,
    limit_bytes: u64,
}

impl Blobs {
    /// Creates the data path over the fragments in `store`. `observer` is notified of damaged
    /// fragments, so that they can be repaired.
    pub fn new(
        store: Arc<dyn FragmentStore>,
        codec: Arc<dyn Codec>,
        config: &Config,
        observer: Arc<dyn DebtObserver>,
    ) -> Self {
        Self::with_rng(store, codec, config, observer, rand::make_rng())
    }

    /// Like `new`, but with a fixed random seed, so that placements are reproducible.
    pub fn with_seed(
        store: Arc<dyn FragmentStore>,
        codec: Arc<dyn Codec>,
        config: &Config,
        observer: Arc<dyn DebtObserver>,
        seed: u64,
    ) -> Self {
        Self::with_rng(store, codec, config, observer, StdRng::seed_from_u64(seed))
    }

    fn with_rng(
        store: Arc<dyn FragmentStore>,
        codec: Arc<dyn Codec>,
        config: &Config,
        observer: Arc<dyn DebtObserver>,
        rng: StdRng,
    ) -> Self {
        let limit_bytes = config.memory_budget_bytes / 2;
        let shared = Shared {
            store,
            coder: Coder::new(codec),
            writes: Budget::new(limit_bytes),
            reads: Budget::new(limit_bytes),
            documents: Budget::with_limit_per_sharer(limit_bytes, limit_bytes / 2),
            downloads: DownloadLimits::new(limit_bytes),
            prefetcher: Prefetcher::new(config.memory_budget_bytes),
            activity: Activity::default(),
            slow_stripe_permits: Semaphore::new(SLOW_STRIPES_AT_ONCE),
            health: Health::default(),
            routes: Routes::default(),
            slow_drives: SlowDrives::default(),
            drive_index: DriveIndexCache::default(),
            counters: LiveCounters::default(),
            observer,
            rng: Mutex::new(rng),
            readers: Readers::default(),
            limit_bytes,
        };
        Self {
            shared: Arc::new(shared),
            sharer: Sharer::default(),
            generation: None,
            is_for_region_copies: false,
            rest_factor: 0,
            client: None,
            spool_reader: None,
        }
    }

    /// Returns a clone that charges its memory to `sharer`, an account in the fairly shared memory
    /// budgets.
    #[must_use]
    pub fn on_behalf_of(&self, sharer: Sharer) -> Self {
        Self {
            sharer,
            ..self.clone()
        }
    }

    /// Returns a clone for one download, which is a sequence of gets. Its memory use adapts to the
    /// client's speed. A slow or paused client loses its read-ahead, holds none of the budget
    /// between two blocks, and resumes at its offset.
    #[must_use]
    pub fn for_download(&self) -> Self {
        Self {
            client: Some(Arc::default()),
            ..self.through_spool()
        }
    }

    /// Returns a clone for a worker that moves and deletes fragments while it holds a lease.
    /// `generation` is the lease's fencing token. See [`FragmentStore::under`].
    #[must_use]
    pub fn under(&self, generation: Option<u64>) -> Self {
        Self {
            generation,
            ..self.clone()
        }
    }

    /// Returns a clone for background copies between regions. Its puts are allowed to pause for
    /// many minutes between two blocks. Its reads wait several seconds for a late block before they
    /// fetch parity to rebuild it, because on a saturated link such extra requests would only delay
    /// all reads.
    #[must_use]
    pub fn for_region_copies(&self) -> Self {
        Self {
            is_for_region_copies: true,
            ..self.clone()
        }
    }

    /// Returns a clone whose rebuilds are throttled while clients of this process keep reading. A
    /// throttled rebuild reads few stripes at a time (a *run*), and after each run sleeps
    /// `rest_factor` times as long as the run took. A factor of 0 disables throttling.
    #[must_use]
    pub fn with_rest_factor(&self, rest_factor: u32) -> Self {
        Self {
            rest_factor,
            ..self.clone()
        }
    }

    /// Returns the store for a put. Uploads and region copies use the variant that tolerates long
    /// pauses, because at 1 KiB/s a stripe takes eight minutes. A put that may switch to spare
    /// (unplanned) drives is treated as an upload.
    pub(crate) fn store_for_puts(&self, spares: SpareDrives) -> Arc<dyn FragmentStore> {
        let store = &self.shared.store;
        let is_upload = spares == SpareDrives::Allowed;
        let slow = (is_upload || self.is_for_region_copies).then(|| store.for_slow_writes());
        slow.flatten().unwrap_or_else(|| Arc::clone(store))
    }

    /// Returns the store for writing single fragments and for deletes, fenced by the lease
    /// generation if there is one.
    pub(crate) fn store(&self) -> Arc<dyn FragmentStore> {
        let store = &self.shared.store;
        let fenced = self.generation.and_then(|it| store.under(it));
        fenced.unwrap_or_else(|| Arc::clone(store))
    }

    /// Returns the counters since the process started, for metrics.
    pub fn counters(&self) -> Counters {
        self.shared.counters.read()
    }

    /// Returns the registry of whole-object reads in progress.
    pub fn readers(&self) -> &Readers {
        &self.shared.readers
    }

    /// Returns the drives with their current state.
    pub fn drives(&self) -> Vec<Drive> {
        self.shared.store.drives()
    }

    /// Returns the drives without copying the list, for callers that poll.
    pub fn known_drives(&self) -> Arc<Vec<Drive>> {
        self.shared.store.known_drives()
    }

    /// Returns the drives that are consistently late to commit this process's writes, with their
    /// delay in milliseconds.
    pub fn slow_drives(&self) -> BTreeMap<DriveId, u64> {
        self.shared.slow_drives.delays_ms()
    }

    /// Returns the traffic between this process and the drives of each zone, for metrics.
    pub fn traffic(&self) -> Vec<ZoneTraffic> {
        self.shared.store.traffic()
    }

    /// Returns whether a write has been waiting for memory for seconds. Cheap to call.
    pub fn write_memory_is_exhausted(&self) -> bool {
        self.shared.writes.is_exhausted()
    }

    /// Returns the memory budget for request and response documents. One sharer may use at most
    /// half of it.
    pub fn documents(&self) -> &Budget {
        &self.shared.documents
    }

    /// Returns the memory that requests currently hold, for metrics.
    pub fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            writes_bytes: self.shared.writes.used_bytes(),
            reads_bytes: self.shared.reads.used_bytes(),
            documents_bytes: self.shared.documents.used_bytes(),
            limit_bytes: self.shared.limit_bytes,
        }
    }
}
