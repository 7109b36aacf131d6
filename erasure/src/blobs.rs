//! The data path's one door: what all puts, gets and rebuilds of a process share.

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
use crate::counters::{Counters, Counting};
use crate::failure::DebtObserver;
use crate::get::{Client, DownloadLimits, Prefetcher, SpoolReader};
use crate::health::Health;
use crate::placement::KeptIndex;
use crate::put::Others;
use crate::put::SLOW_STRIPES_AT_ONCE;
use crate::readers::Readers;
use crate::route::Routes;
use crate::slow_drives::SlowDrives;

/// What may be decided about the data path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Bytes of blocks that all requests may hold at once; half is for writes, half for reads, so
    /// that slow readers can't stop writers, and a copy through both can't wait for itself. Half as much
    /// again is for [`Blobs::documents`].
    pub memory_budget_bytes: u64,
}

impl Default for Config {
    /// 256 MiB: at 4+2 with blocks of 128 KiB, 170 large uploads at once.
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
    /// Bytes of [`Blobs::documents`] that are held.
    pub documents_bytes: u64,
    /// Bytes that each of them may hold.
    pub limit_bytes: u64,
}

/// Blobs over a fragment store. Cheap to clone; all clones share one budget and what is known of
/// the drives.
#[derive(Clone)]
pub struct Blobs {
    pub(crate) shared: Arc<Shared>,
    /// Whose memory its calls take.
    pub(crate) sharer: Sharer,
    /// Under which term of a lease fragments are moved and deleted.
    pub(crate) generation: Option<u64>,
    /// See [`Blobs::for_region_copies`].
    pub(crate) copies_regions: bool,
    /// See [`Blobs::yielding`].
    pub(crate) rest_factor: u32,
    /// See [`Blobs::for_download`].
    pub(crate) client: Option<Arc<Client>>,
    /// See [`Blobs::through_spool`].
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
    pub(crate) slow_stripes: Semaphore,
    pub(crate) health: Health,
    pub(crate) routes: Routes,
    pub(crate) slow_drives: SlowDrives,
    pub(crate) drive_index: KeptIndex,
    pub(crate) counting: Counting,
    pub(crate) observer: Arc<dyn DebtObserver>,
    pub(crate) rng: Mutex<StdRng>,
    readers: Readers,
    limit_bytes: u64,
}

impl Blobs {
    /// Blobs whose fragments are in `store`.
    #[must_use]
    pub fn new(
        store: Arc<dyn FragmentStore>,
        codec: Arc<dyn Codec>,
        config: &Config,
        observer: Arc<dyn DebtObserver>,
    ) -> Self {
        Self::with_rng(store, codec, config, observer, rand::make_rng())
    }

    /// The same with a given source of chance, so that placements can be repeated.
    #[must_use]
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
            slow_stripes: Semaphore::new(SLOW_STRIPES_AT_ONCE),
            health: Health::default(),
            routes: Routes::default(),
            slow_drives: SlowDrives::default(),
            drive_index: KeptIndex::default(),
            counting: Counting::default(),
            observer,
            rng: Mutex::new(rng),
            readers: Readers::default(),
            limit_bytes,
        };
        Self {
            shared: Arc::new(shared),
            sharer: Sharer::default(),
            generation: None,
            copies_regions: false,
            rest_factor: 0,
            client: None,
            spool_reader: None,
        }
    }

    /// A clone whose calls take their memory as `sharer`'s.
    #[must_use]
    pub fn on_behalf_of(&self, sharer: Sharer) -> Self {
        Self {
            sharer,
            ..self.clone()
        }
    }

    /// A clone for one download, whose gets follow each other. Their memory follows the client's speed: a client that
    /// is slow or pauses loses its read-ahead, holds none of the budget between two blocks, and continues at its offset.
    #[must_use]
    pub fn for_download(&self) -> Self {
        Self {
            client: Some(Arc::default()),
            ..self.through_spool()
        }
    }

    /// A clone that moves and deletes fragments under a lease of this generation: see
    /// [`FragmentStore::under`].
    #[must_use]
    pub fn under(&self, generation: Option<u64>) -> Self {
        Self {
            generation,
            ..self.clone()
        }
    }

    /// A clone for background copies between regions. Its puts may pause for many minutes, and its reads wait seconds
    /// before they fetch parity in place of a late block: on a full link that would only make all reads later.
    #[must_use]
    pub fn for_region_copies(&self) -> Self {
        Self {
            copies_regions: true,
            ..self.clone()
        }
    }

    /// A clone whose rebuilds yield while clients of this process keep reading: they go in short runs, and rest
    /// `rest_factor` times as long as each took. With 0 they never do.
    #[must_use]
    pub fn yielding(&self, rest_factor: u32) -> Self {
        Self {
            rest_factor,
            ..self.clone()
        }
    }

    /// Where a put writes. An upload may pause as long as a region copy: at 1 KiB/s a stripe takes eight minutes.
    pub(crate) fn store_for_puts(&self, others: Others) -> Arc<dyn FragmentStore> {
        let store = &self.shared.store;
        let is_upload = others == Others::Allowed;
        let slow = (is_upload || self.copies_regions).then(|| store.for_slow_writes());
        slow.flatten().unwrap_or_else(|| Arc::clone(store))
    }

    /// Where fragments are written one by one, and deleted.
    pub(crate) fn store(&self) -> Arc<dyn FragmentStore> {
        let store = &self.shared.store;
        let under = self.generation.and_then(|it| store.under(it));
        under.unwrap_or_else(|| Arc::clone(store))
    }

    /// What was done since the process began, for metrics.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.shared.counting.read()
    }

    /// The reads of whole objects that are in progress.
    #[must_use]
    pub fn readers(&self) -> &Readers {
        &self.shared.readers
    }

    /// The drives as they are now.
    #[must_use]
    pub fn drives(&self) -> Vec<Drive> {
        self.shared.store.drives()
    }

    /// The same without a copy, for a caller that polls.
    #[must_use]
    pub fn known_drives(&self) -> Arc<Vec<Drive>> {
        self.shared.store.known_drives()
    }

    /// The drives that keep committing this process's writes late, and by how many milliseconds.
    #[must_use]
    pub fn slow_drives(&self) -> BTreeMap<DriveId, u64> {
        self.shared.slow_drives.delays_ms()
    }

    /// What went between this process and the drives of each zone, for metrics.
    #[must_use]
    pub fn traffic(&self) -> Vec<ZoneTraffic> {
        self.shared.store.traffic()
    }

    /// Whether a write has waited for seconds for memory that other writes hold. Cheap.
    #[must_use]
    pub fn write_memory_is_exhausted(&self) -> bool {
        self.shared.writes.is_exhausted()
    }

    /// The memory for requests' documents and their responses. One caller gets half of it.
    #[must_use]
    pub fn documents(&self) -> &Budget {
        &self.shared.documents
    }

    /// How much memory requests hold now, for metrics.
    #[must_use]
    pub fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            writes_bytes: self.shared.writes.used_bytes(),
            reads_bytes: self.shared.reads.used_bytes(),
            documents_bytes: self.shared.documents.used_bytes(),
            limit_bytes: self.shared.limit_bytes,
        }
    }
}
