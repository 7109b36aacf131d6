//! The fragment store over the drives of this machine.

mod first_look;

use std::collections::BTreeMap;
use std::io::PipeWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use async_trait::async_trait;
use futures::future::BoxFuture;
use holdfast_types::{
    Clock, ClusterId, Deleted, Drive, DriveClass, DriveId, DriveState, FragmentHeader, FragmentId,
    FragmentStore, FragmentWriter, Prefetched, ReadBlocks, Region, Shelf, StoreError,
};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::counters::DriveStats;
use crate::disk::{Cache, Disk, RealDisk};
use crate::drive::blocks::check_range;
use crate::drive::{LocalDrive, ShortReads};
use crate::format::segment;
use crate::scrub::{Scrub, ScrubProgress};
use crate::shelf::{DriveShelf, ShelfFolder};

/// How often time is counted.
const PASS_EVERY: Duration = Duration::from_secs(1);
/// What a process or machine that stood still counts of it: it was not the disks that took so long.
const LONGEST_PASS: Duration = Duration::from_secs(2);
/// How long a refresh waits for one drive; one that hangs goes on by itself.
const REFRESH_PATIENCE: Duration = Duration::from_secs(5);

/// A drive of this machine and where it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DriveConfig {
    /// Who it must be.
    pub id: DriveId,
    /// Its folder.
    pub path: PathBuf,
    /// The region, zone and node that it is in.
    pub region: Region,
    /// See `region`.
    pub zone: String,
    /// See `region`.
    pub node: String,
}

/// How drives are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreConfig {
    /// The name of the machine that has the drives.
    pub node: String,
    /// The name of what fails as one with it: a rack, a room, a data centre.
    pub zone: String,
    /// The region that the drives are in; that of the store if none is named.
    pub region: Option<Region>,
    /// Bytes of each file system that writes leave free: removals and compaction need some room,
    /// and file systems that are full to the brim are slow.
    pub reserve_bytes: u64,
    /// Bytes after which a segment is sealed and the next one begun.
    pub segment_bytes: u64,
    /// Fragments of up to this length are packed into segments, which saves a file and its syncs. Above the default,
    /// segments are of version 2, which release 0.4.0 does not open.
    pub packed_bytes: u64,
    /// Within so many seconds every block of every fragment is read and compared with its checksum.
    pub scrub_period_seconds: u64,
    /// Whether large fragments are written, and read by this process's background work, past the page cache.
    pub direct_io: bool,
    /// How many changes a drive's index collects in memory before they are written to the drive. Only tests change it.
    #[serde(skip)]
    pub index_changes: u64,
}

impl StoreConfig {
    /// The name of a node, and of a zone, that was given no other.
    pub const LOCAL: &str = "local";
    /// The least and most.
    pub const PACKED_BYTES: (u64, u64) = (segment::SHORT_UP_TO, segment::LONG_UP_TO);
    /// 14 days: at a thousandth of the data rotting in a year a longer period begins to cost nines.
    pub const DEFAULT_SCRUB_PERIOD_SECONDS: u64 = 14 * 24 * 3600;
    /// The least and most: below a second nothing else would be done, above a year nothing at all.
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

/// Why a store can't be opened. (A bad drive is no reason: it is a state.)
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Two of the configured drives have one id.
    #[error("drive {0} is configured twice")]
    Twice(DriveId),
    /// The configuration can't be.
    #[error("segment_bytes must be {min} to {max}, not {found}")]
    SegmentBytes {
        /// The least allowed.
        min: u64,
        /// The most allowed.
        max: u64,
        /// What was asked for.
        found: u64,
    },
    /// See `SegmentBytes`.
    #[error("packed_bytes must be {min} to {max}, not {0}", min = StoreConfig::PACKED_BYTES.0, max = StoreConfig::PACKED_BYTES.1)]
    PackedBytes(u64),
    /// See `SegmentBytes`.
    #[error("scrub_period_seconds must be {min} to {max}, not {found}")]
    ScrubPeriod {
        /// The least allowed.
        min: u64,
        /// The most allowed.
        max: u64,
        /// What was asked for.
        found: u64,
    },
}

/// Why a drive was not taken into an open store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddError {
    /// It is one of the store's already.
    #[error("drive {0} already belongs to this store")]
    Twice(DriveId),
    /// It can't be used now.
    #[error("drive {drive} is {state}: {reason}")]
    Unusable {
        /// The drive.
        drive: DriveId,
        /// Its state.
        state: DriveState,
        /// Why.
        reason: String,
    },
}

/// The least and most bytes of a segment: room for one record; offsets and lengths of 32 bits.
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
    /// Opens the drives, each in its state, all at once.
    ///
    /// # Errors
    /// See [`OpenError`]; never because of what a drive is like.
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

    /// The same on any disks.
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
            store.first_look().await;
            Ok(store)
        })
    }

    /// The store before any drive was looked at.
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

    /// Looks at each drive: notices one that vanished or was swapped, opens one that is back,
    /// measures the room. To be called every second or so.
    #[boxed]
    pub async fn refresh(&self) {
        let job = |drive: Arc<LocalDrive>| move || drive.refresh();
        let jobs: Vec<_> = self.all().into_iter().map(job).collect();
        crate::fan_out::run(jobs, REFRESH_PATIENCE).await;
    }

    /// Counts `time` as passed: a drive whose disk leaves a call without an answer for half a minute
    /// of it, or longer by what it has to write, is [`DriveState::NotResponding`] until it answers.
    /// To be called every second or so, by one caller.
    pub fn pass(&self, time: Duration) {
        for drive in self.all() {
            drive.pass(time);
        }
    }

    /// Counts the time by itself until the store is closed, a second at a time.
    pub fn count_time(self: &Arc<Self>) {
        let store = Arc::downgrade(self);
        tokio::spawn(async move {
            let mut last = Instant::now();
            loop {
                tokio::time::sleep(PASS_EVERY).await;
                let Some(store) = store.upgrade() else { return };
                let now = Instant::now();
                store.pass((now - last).min(LONGEST_PASS));
                last = now;
            }
        });
    }

    /// What each drive has done since the store was opened.
    #[must_use]
    pub fn stats(&self) -> Vec<(DriveId, DriveStats)> {
        let drives = self.all().into_iter();
        drives.map(|drive| (drive.id(), drive.stats())).collect()
    }

    /// The scrubs of the drives, one each, to be stepped for as long as the process runs. Only one
    /// set of them must be in use.
    #[must_use]
    pub fn scrubs(&self, clock: &Arc<dyn Clock>) -> Vec<Scrub> {
        let drives = self.all().into_iter();
        drives
            .map(|drive| Scrub::new(drive, Arc::clone(clock)))
            .collect()
    }

    /// The scrub of one drive: see [`LocalStore::scrubs`].
    #[must_use]
    pub fn scrub(&self, id: DriveId, clock: &Arc<dyn Clock>) -> Option<Scrub> {
        let drive = self.drive(id).ok()?;
        Some(Scrub::new(drive, Arc::clone(clock)))
    }

    /// Has each drive's scrub read all fragments now, as fast as its share of the time allows.
    pub fn request_scrub(&self) {
        for drive in self.all() {
            drive.is_scrub_requested.store(true, Ordering::SeqCst);
        }
    }

    /// Takes one more drive into the store, if it is well. Its folder must have been formatted.
    ///
    /// # Errors
    /// [`AddError`]; the store is then as it was.
    #[boxed]
    pub async fn add(&self, drive: DriveConfig) -> Result<(), AddError> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&drive.path));
        self.add_on(drive, disk).await
    }

    /// The same on any disk.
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
        // One that hangs is not taken in: it stays "not opened yet".
        let _in_time = tokio::time::timeout(REFRESH_PATIENCE, opening).await;
        let seen = drive.describe();
        if seen.state != DriveState::Online {
            close(drive).await;
            return Err(AddError::Unusable {
                drive: id,
                state: seen.state,
                reason: seen.reason,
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

    /// Takes in a drive that the store has had before, in whatever state it is; `false` if it is one of the
    /// store's already.
    #[boxed]
    pub async fn take_back(&self, drive: DriveConfig) -> bool {
        let id = drive.id;
        if self.drive(id).is_ok() {
            return false;
        }
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&drive.path));
        let drive = self.new_drive(drive, disk);
        let opened = Arc::clone(&drive);
        let opening = tokio::task::spawn_blocking(move || opened.refresh());
        // One that hangs goes on by itself.
        let _in_time = tokio::time::timeout(REFRESH_PATIENCE, opening).await;
        let mut drives = self.drives.write();
        drives.entry(id).or_insert(drive);
        true
    }

    /// Parts with a drive: whatever is under way on it fails, and its folder is free. Whether it
    /// was one of the store's. Nothing on it is touched.
    #[boxed]
    pub async fn remove(&self, id: DriveId) -> bool {
        let removed = self.drives.write().remove(&id);
        let Some(drive) = removed else {
            return false;
        };
        close(drive).await;
        true
    }

    /// Reports a drive with the class that the metadata records for it. Call it before a drive is added, so that the
    /// drive is never seen in another class.
    pub fn set_class(&self, id: DriveId, class: DriveClass) {
        let mut known = self.known.lock();
        let mut classes = self.classes.lock();
        classes.insert(id, class);
        *known = Arc::default();
    }

    /// Has a drive take nothing new, or take it again. Whether it is one of the store's.
    pub fn set_draining(&self, id: DriveId, is_draining: bool) -> bool {
        self.drive(id)
            .map(|drive| drive.set_draining(is_draining))
            .is_ok()
    }

    /// Looks for a drive in another folder from now on: it is opened there by the next refresh if
    /// its identity is right. Refused while it is open where it is.
    pub fn move_to(&self, id: DriveId, path: &Path) -> bool {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(path));
        self.drive(id)
            .is_ok_and(|drive| drive.move_to(path.to_owned(), disk))
    }

    /// The files in one folder of each drive.
    #[must_use]
    pub fn shelves(&self, folder: ShelfFolder) -> Vec<Arc<dyn Shelf>> {
        let drives = self.all().into_iter();
        drives
            .map(|drive| Arc::new(DriveShelf::new(drive, folder)) as Arc<dyn Shelf>)
            .collect()
    }

    /// Each drive's counters, and how far its scrub is.
    #[must_use]
    pub fn stats_and_scrubs(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)> {
        let drives = self.all().into_iter();
        drives
            .map(|drive| (drive.id(), drive.stats(), drive.scrub_progress()))
            .collect()
    }

    /// The length of these blocks, if they are valid and their fragment is long enough for [`LocalStore::splice`].
    #[must_use]
    pub fn splice_len(&self, header: &FragmentHeader, first: u64, count: u64) -> Option<usize> {
        check_range(header, first, count).ok()?;
        let lens = (first..first + count).map(|number| header.block_len(number) as usize);
        (header.len() > self.config.packed_bytes).then(|| lens.sum())
    }

    /// Puts blocks into pipes, so many bytes into each, and returns their stored checksums. The blocks are **not
    /// verified**: their receiver must use [`crate::BlockChecksum`].
    ///
    /// `None` if the fragment has no file or a block can't be read. [`FragmentStore::read`] then finds and records the cause.
    ///
    /// # Errors
    /// As [`FragmentStore::read`].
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

#[async_trait]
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
        // Reads that are started together share their hand-over to the drive's thread.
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
        // A small index is rebuilt at once, and the caller need not skip the drive.
        let damaged = Arc::clone(&drive);
        let rebuild = tokio::task::spawn_blocking(move || damaged.refresh());
        let _in_time = tokio::time::timeout(REFRESH_PATIENCE, rebuild).await;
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

/// Closes a drive. That waits for what it is at, which may hang: then it goes on by itself.
async fn close(drive: Arc<LocalDrive>) {
    let closing = tokio::task::spawn_blocking(move || drive.close());
    let _in_time = tokio::time::timeout(REFRESH_PATIENCE, closing).await;
}
