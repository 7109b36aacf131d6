//! The fragment store over the drives of this machine.

mod startup;

use std::collections::BTreeMap;
use std::io::PipeWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_types::{
    Clock, ClusterId, Deleted, Drive, DriveClass, DriveId, DriveState, FileStore, FragmentHeader,
    FragmentId, FragmentStore, FragmentWriter, Prefetched, ReadBlocks, Region, StoreError,
};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::counters::DriveStats;
use crate::disk::{Cache, Disk, RealDisk};
use crate::drive::blocks::check_range;
use crate::drive::{LocalDrive, ShortReads};
use crate::file_store::{DriveFileStore, FileStoreFolder};
use crate::format::segment;
use crate::scrub::{Scrub, ScrubProgress};

/// How often the clock of the disk timeouts advances.
const TICK_EVERY: Duration = Duration::from_secs(1);
/// The maximum advance per tick, so that a pause of the process or machine is not blamed on the
/// disks.
const MAX_TICK: Duration = Duration::from_secs(2);
/// How long a refresh waits for one drive. The refresh of a hung drive continues in the background.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The id and location of a local drive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DriveConfig {
    /// The id that its identity file must have.
    pub id: DriveId,
    /// Its folder.
    pub path: PathBuf,
    /// The drive's region.
    pub region: Region,
    /// The drive's zone.
    pub zone: String,
    /// The drive's node.
    pub node: String,
}

/// The settings of a local store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreConfig {
    /// The name of the machine that has the drives.
    pub node: String,
    /// The machine's failure domain, such as a rack, a room or a data centre.
    pub zone: String,
    /// The region of the drives. Defaults to the store's region.
    pub region: Option<Region>,
    /// Bytes that writes leave free on each file system. Deletes and compaction need some space,
    /// and completely full file systems are slow.
    pub reserve_bytes: u64,
    /// The size in bytes at which a segment (a log file of small fragments) is closed for writes
    /// and a new one is started.
    pub segment_bytes: u64,
    /// Fragments of up to this length are packed into segments (shared log files), which saves a
    /// file and its syncs. A value above the default needs segment version 2, which release 0.4.0
    /// cannot open.
    pub packed_bytes: u64,
    /// The period within which the scrub verifies the checksum of every block.
    pub scrub_period_seconds: u64,
    /// Whether to bypass the page cache for writes of large fragments and for this process's
    /// background reads.
    pub direct_io: bool,
    /// How many changes a drive's index collects in memory before they are written to the drive. Only tests change it.
    #[serde(skip)]
    pub index_changes: u64,
}

impl StoreConfig {
    /// The default name of a node and of a zone.
    pub const LOCAL: &str = "local";
    /// The minimum and maximum of `packed_bytes`.
    pub const PACKED_BYTES: (u64, u64) = (segment::MAX_SHORT_PAYLOAD, segment::MAX_LONG_PAYLOAD);
    /// 14 days. Assuming that 0.1% of the data is corrupted per year, a longer period leaves damage
    /// unrepaired for long enough to reduce durability.
    pub const DEFAULT_SCRUB_PERIOD_SECONDS: u64 = 14 * 24 * 3600;
    /// The minimum and maximum scrub period. A shorter one would monopolize the drive, and a longer
    /// one would be useless.
    pub const SCRUB_PERIOD_SECONDS: (u64, u64) = (1, 366 * 24 * 3600);
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            node: Self::LOCAL.to_owned(),
            zone: Self::LOCAL.to_owned(),
            region: None,
            reserve_bytes: 1 << 30,
            segment_bytes: 64 << 20,
            packed_bytes: Self::PACKED_BYTES.0,
            scrub_period_seconds: Self::DEFAULT_SCRUB_PERIOD_SECONDS,
            direct_io: true,
            index_changes: 1 << 17,
        }
    }
}

/// Why a store can't be opened. A bad drive is not an error, and shows in the drive's state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Two configured drives have the same id.
    #[error("drive {0} is configured twice")]
    Twice(DriveId),
    /// `segment_bytes` is out of range.
    #[error("segment_bytes must be {min} to {max}, not {found}")]
    SegmentBytes {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
        /// The configured value.
        found: u64,
    },
    /// `packed_bytes` is out of range.
    #[error("packed_bytes must be {min} to {max}, not {0}", min = StoreConfig::PACKED_BYTES.0, max = StoreConfig::PACKED_BYTES.1)]
    PackedBytes(u64),
    /// `scrub_period_seconds` is out of range.
    #[error("scrub_period_seconds must be {min} to {max}, not {found}")]
    ScrubPeriod {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
        /// The configured value.
        found: u64,
    },
}

/// Why a drive was not added to an open store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddError {
    /// The drive already belongs to the store.
    #[error("drive {0} already belongs to this store")]
    Twice(DriveId),
    /// The drive is not online.
    #[error("drive {drive} is {state}: {reason}")]
    Unusable {
        /// The drive.
        drive: DriveId,
        /// Its state.
        state: DriveState,
        /// The reason for that state.
        reason: String,
    },
}

/// The minimum and maximum segment size. A segment must fit one record, and offsets and lengths
/// have 32 bits.
const SEGMENT_BYTES: (u64, u64) = (4096, 1 << 30);

/// The drives of this machine.
pub struct LocalStore {
    cluster: ClusterId,
    config: StoreConfig,
    drives: RwLock<BTreeMap<DriveId, Arc<LocalDrive>>>,
    short_reads: Arc<ShortReads>,
    /// See [`FragmentStore::known_drives`].
    known: Mutex<Arc<Vec<Drive>>>,
    /// See [`LocalStore::set_class`].
    classes: Mutex<BTreeMap<DriveId, DriveClass>>,
}

impl LocalStore {
    /// Opens all drives in parallel.
    ///
    /// # Errors
    /// See [`OpenError`]. A missing or faulty drive never causes an error.
    #[boxed]
    pub async fn open(
        cluster: ClusterId,
        drives: Vec<DriveConfig>,
        config: StoreConfig,
    ) -> Result<Self, OpenError> {
        let on_disk = |drive: DriveConfig| {
            let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&drive.path));
            (drive, disk)
        };
        Self::open_on(cluster, drives.into_iter().map(on_disk).collect(), config).await
    }

    /// Like `open`, but on the given `Disk` implementations.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_on(
        cluster: ClusterId,
        disks: Vec<(DriveConfig, Arc<dyn Disk>)>,
        config: StoreConfig,
    ) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(async move {
            let store = Self::unopened(cluster, disks, config)?;
            store.open_drives().await;
            Ok(store)
        })
    }

    /// Validates the settings and builds the store without opening any drive.
    fn unopened(
        cluster: ClusterId,
        disks: Vec<(DriveConfig, Arc<dyn Disk>)>,
        config: StoreConfig,
    ) -> Result<Self, OpenError> {
        let (min, max) = StoreConfig::PACKED_BYTES;
        if !(min..=max).contains(&config.packed_bytes) {
            return Err(OpenError::PackedBytes(config.packed_bytes));
        }
        let (min, max) = SEGMENT_BYTES;
        if !(min..=max).contains(&config.segment_bytes) {
            return Err(OpenError::SegmentBytes {
                min,
                max,
                found: config.segment_bytes,
            });
        }
        let (min, max) = StoreConfig::SCRUB_PERIOD_SECONDS;
        if !(min..=max).contains(&config.scrub_period_seconds) {
            return Err(OpenError::ScrubPeriod {
                min,
                max,
                found: config.scrub_period_seconds,
            });
        }
        let mut drives: BTreeMap<DriveId, Arc<LocalDrive>> = BTreeMap::new();
        let short_reads = Arc::<ShortReads>::default();
        for (drive, disk) in disks {
            let id = drive.id;
            let drive = LocalDrive::new(
                cluster,
                drive,
                disk,
                config.clone(),
                Arc::clone(&short_reads),
            );
            if drives.insert(id, Arc::new(drive)).is_some() {
                return Err(OpenError::Twice(id));
            }
        }
        Ok(Self {
            cluster,
            config,
            drives: RwLock::new(drives),
            short_reads,
            known: Mutex::default(),
            classes: Mutex::default(),
        })
    }

    fn new_drive(&self, drive: DriveConfig, disk: Arc<dyn Disk>) -> Arc<LocalDrive> {
        let (config, short_reads) = (self.config.clone(), Arc::clone(&self.short_reads));
        Arc::new(LocalDrive::new(
            self.cluster,
            drive,
            disk,
            config,
            short_reads,
        ))
    }

    /// Detects drives that disappeared or were swapped, reopens those that returned, and measures
    /// free space. Call it about once a second.
    #[boxed]
    pub async fn refresh(&self) {
        let job = |drive: Arc<LocalDrive>| move || drive.refresh();
        let jobs: Vec<_> = self.all().into_iter().map(job).collect();
        crate::fan_out::run(jobs, REFRESH_TIMEOUT).await;
    }

    /// Advances the clock of the disk timeouts by `time`. A drive is [`DriveState::NotResponding`]
    /// while a disk call is older than 30 seconds, plus an allowance for unsynced bytes. One caller
    /// should call this about once a second.
    pub fn pass(&self, time: Duration) {
        for drive in self.all() {
            drive.pass(time);
        }
    }

    /// Spawns a task that calls `pass` every second until the store is dropped.
    pub fn start_timeout_clock(self: &Arc<Self>) {
        let store = Arc::downgrade(self);
        tokio::spawn(async move {
            let mut last = Instant::now();
            loop {
                tokio::time::sleep(TICK_EVERY).await;
                let Some(store) = store.upgrade() else { return };
                let now = Instant::now();
                store.pass((now - last).min(MAX_TICK));
                last = now;
            }
        });
    }

    /// Returns each drive's counters since the store was opened.
    pub fn stats(&self) -> Vec<(DriveId, DriveStats)> {
        let drives = self.all().into_iter();
        drives.map(|drive| (drive.id(), drive.stats())).collect()
    }

    /// Returns one scrub per drive, for the caller to step as long as the process runs. Only one
    /// set may be in use at a time.
    pub fn scrubs(&self, clock: &Arc<dyn Clock>) -> Vec<Scrub> {
        let drives = self.all().into_iter();
        drives
            .map(|drive| Scrub::new(drive, Arc::clone(clock)))
            .collect()
    }

    /// The scrub of one drive: see [`LocalStore::scrubs`].
    pub fn scrub(&self, id: DriveId, clock: &Arc<dyn Clock>) -> Option<Scrub> {
        let drive = self.drive(id).ok()?;
        Some(Scrub::new(drive, Arc::clone(clock)))
    }

    /// Requests an immediate scrub cycle on each drive, limited only by the scrub's share of the
    /// time.
    pub fn request_scrub(&self) {
        for drive in self.all() {
            drive.is_scrub_requested.store(true, Ordering::SeqCst);
        }
    }

    /// Adds a formatted drive to the store if it is online.
    ///
    /// # Errors
    /// [`AddError`]. The store is then unchanged.
    #[boxed]
    pub async fn add(&self, drive: DriveConfig) -> Result<(), AddError> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&drive.path));
        self.add_on(drive, disk).await
    }

    /// Like `add`, but on the given `Disk` implementation.
    ///
    /// # Errors
    /// [`AddError`].
    #[boxed]
    pub async fn add_on(&self, drive: DriveConfig, disk: Arc<dyn Disk>) -> Result<(), AddError> {
        let id = drive.id;
        if self.drive(id).is_ok() {
            return Err(AddError::Twice(id));
        }
        let drive = self.new_drive(drive, disk);
        let opened = Arc::clone(&drive);
        let opening = tokio::task::spawn_blocking(move || opened.refresh());
        // A hung drive stays in the state "not opened yet" and is rejected.
        let _in_time = tokio::time::timeout(REFRESH_TIMEOUT, opening).await;
        let described = drive.describe();
        if described.state != DriveState::Online {
            close(drive).await;
            return Err(AddError::Unusable {
                drive: id,
                state: described.state,
                reason: described.reason,
            });
        }
        let is_new = {
            let mut drives = self.drives.write();
            let is_new = !drives.contains_key(&id);
            drives.entry(id).or_insert_with(|| Arc::clone(&drive));
            is_new
        };
        if !is_new {
            close(drive).await;
            return Err(AddError::Twice(id));
        }
        Ok(())
    }

    /// Adds a drive that belonged to the store before, regardless of its state. Returns `false` if
    /// it is already in the store.
    #[boxed]
    pub async fn reattach(&self, drive: DriveConfig) -> bool {
        let id = drive.id;
        if self.drive(id).is_ok() {
            return false;
        }
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&drive.path));
        let drive = self.new_drive(drive, disk);
        let opened = Arc::clone(&drive);
        let opening = tokio::task::spawn_blocking(move || opened.refresh());
        // If the drive hangs, it continues to open in the background.
        let _in_time = tokio::time::timeout(REFRESH_TIMEOUT, opening).await;
        let mut drives = self.drives.write();
        drives.entry(id).or_insert(drive);
        true
    }

    /// Removes a drive from the store without changing its contents. Running operations on it fail,
    /// and its folder is released. Returns whether it was in the store.
    #[boxed]
    pub async fn remove(&self, id: DriveId) -> bool {
        let removed = self.drives.write().remove(&id);
        let Some(drive) = removed else {
            return false;
        };
        close(drive).await;
        true
    }

    /// Sets the class that the store reports for a drive, as recorded in the metadata. Call it
    /// before the drive is added, so that the drive is never reported with the default class by
    /// mistake.
    pub fn set_class(&self, id: DriveId, class: DriveClass) {
        let mut known = self.known.lock();
        let mut classes = self.classes.lock();
        classes.insert(id, class);
        *known = Arc::default();
    }

    /// Sets whether a drive is draining, and so rejects new fragments. Returns whether it is in the
    /// store.
    pub fn set_draining(&self, id: DriveId, is_draining: bool) -> bool {
        self.drive(id)
            .map(|drive| drive.set_draining(is_draining))
            .is_ok()
    }

    /// Changes a drive's path. The next refresh opens it there if the identity matches. Returns
    /// `false` if the drive is unknown or open at its current path.
    pub fn move_to(&self, id: DriveId, path: &Path) -> bool {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(path));
        self.drive(id)
            .is_ok_and(|drive| drive.move_to(path.to_owned(), disk))
    }

    /// Returns the file store for `folder` on each drive.
    pub fn file_stores(&self, folder: FileStoreFolder) -> Vec<Arc<dyn FileStore>> {
        let drives = self.all().into_iter();
        drives
            .map(|drive| Arc::new(DriveFileStore::new(drive, folder)) as Arc<dyn FileStore>)
            .collect()
    }

    /// Returns each drive's counters and scrub progress.
    pub fn stats_and_scrubs(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)> {
        let drives = self.all().into_iter();
        drives
            .map(|drive| (drive.id(), drive.stats(), drive.scrub_progress()))
            .collect()
    }

    /// Returns the total length of these blocks if [`LocalStore::splice`] can serve them: the range
    /// is valid, and the fragment is long enough to have its own file.
    pub fn splice_len(&self, header: &FragmentHeader, first: u64, count: u64) -> Option<usize> {
        check_range(header, first, count).ok()?;
        let lens = (first..first + count).map(|number| header.block_len(number) as usize);
        (header.len() > self.config.packed_bytes).then(|| lens.sum())
    }

    /// Splices blocks into pipes, the given number of bytes into each, and returns their stored
    /// checksums. The blocks are **not verified**: the receiver must use [`crate::BlockChecksum`].
    ///
    /// Returns `None` if the fragment has no file or a block can't be read. [`FragmentStore::read`]
    /// then finds and records the cause.
    ///
    /// # Errors
    /// As for [`FragmentStore::read`].
    #[boxed]
    pub async fn splice(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
        pipes: Vec<(PipeWriter, usize)>,
    ) -> Result<Option<Vec<u64>>, StoreError> {
        self.drive(drive)?.splice(header, first, count, pipes).await
    }

    fn all(&self) -> Vec<Arc<LocalDrive>> {
        let drives = self.drives.read();
        drives.values().cloned().collect()
    }

    pub(crate) fn drive(&self, id: DriveId) -> Result<Arc<LocalDrive>, StoreError> {
        let drives = self.drives.read();
        drives
            .get(&id)
            .cloned()
            .ok_or_else(|| StoreError::Unavailable {
                drive: id,
                state: DriveState::Missing,
                reason: "it is not a drive of this node".to_owned(),
            })
    }
}

#[boxed]
impl FragmentStore for LocalStore {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        self.drive(drive)?.create(header).await
    }

    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        self.drive(drive)?
            .read(header, first, count, Cache::Use)
            .await
    }

    async fn prefetch(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<Prefetched, StoreError> {
        self.drive(drive)?.prefetch(header, first, count).await
    }

    async fn read_once(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        self.drive(drive)?
            .read(header, first, count, Cache::Bypass)
            .await
    }

    async fn read_many(
        &self,
        drive: DriveId,
        headers: &[FragmentHeader],
    ) -> Result<Vec<Option<bytes::Bytes>>, StoreError> {
        let drive = self.drive(drive)?;
        // Reads that start together share one handoff to a blocking thread.
        let reads = headers.iter().map(|it| drive.read(it, 0, 1, Cache::Use));
        let reads = futures::future::join_all(reads).await.into_iter();
        Ok(reads.map(|read| read.ok()?.blocks.pop()?).collect())
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        self.drive(drive)?.stat(id).await
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        self.drive(drive)?.delete(id).await
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        self.drive(drive)?.list(after, limit).await
    }

    async fn check_files(&self, drive: DriveId, check: u64) -> Result<bool, StoreError> {
        let drive = self.drive(drive)?;
        let step = drive.check_files(check).await;
        if step.is_ok() || !drive.is_index_damaged() {
            return step;
        }
        // The check found the index damaged. Rebuild it and try again. A small index is rebuilt
        // within the timeout, so the caller need not skip the drive.
        let damaged = Arc::clone(&drive);
        let rebuild = tokio::task::spawn_blocking(move || damaged.refresh());
        let _in_time = tokio::time::timeout(REFRESH_TIMEOUT, rebuild).await;
        drive.check_files(check).await
    }

    fn drives(&self) -> Vec<Drive> {
        let mut drives: Vec<Drive> = self.all().iter().map(|drive| drive.describe()).collect();
        let classes = self.classes.lock();
        for drive in &mut drives {
            drive.class = classes.get(&drive.id).cloned().unwrap_or_default();
        }
        drives
    }

    fn known_drives(&self) -> Arc<Vec<Drive>> {
        let all = self.all();
        let mut known = self.known.lock();
        let is_current = known.len() == all.len()
            && all
                .iter()
                .zip(known.iter())
                .all(|(drive, known)| drive.is_described_by(known));
        if !is_current {
            *known = Arc::new(self.drives());
        }
        Arc::clone(&known)
    }
}

/// Closes a drive after its running operations. If they hang, closing continues in the background.
async fn close(drive: Arc<LocalDrive>) {
    let closing = tokio::task::spawn_blocking(move || drive.close());
    let _in_time = tokio::time::timeout(REFRESH_TIMEOUT, closing).await;
}
