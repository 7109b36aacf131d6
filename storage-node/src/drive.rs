//! A local drive: its directory, index, log of small fragments, and state.
//!
//! A [`LocalDrive`] lives as long as the store. Its open state (the [`Core`] and the log thread)
//! lives only as long as the directory is usable. When the directory disappears, is swapped or
//! becomes unreadable, the core is *retired*: its files are closed, and remaining references to it
//! can no longer write or acknowledge. When a drive with the right identity appears again, it is
//! scanned and a new core is built.
//!
//! A large fragment is a file of its own (`large`). Small ones are *packed* into shared *segment*
//! files by the log thread (`log`). A *slot* is the index's entry for a fragment. The *reserve* is
//! free space that fragments may not use. A *lane* is a semaphore that limits the drive's
//! concurrent reads or writes.

pub(crate) mod blocks;
mod compact;
mod damage;
mod file_check;
mod handles;
mod health;
mod index;
mod lanes;
mod large;
mod log;
mod open;
mod outstanding;
mod prefetch;
mod recover;
mod scan;
mod seek_time;
mod short_reads;
mod small;
pub(crate) mod usage;
pub(crate) mod verify;
mod watched;

use std::any::Any;
use std::io::{self, PipeWriter};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use holdfast_types::{
    ClusterId, Deleted, Drive, DriveClass, DriveId, DriveState, FragmentHeader, FragmentId,
    FragmentWriter, Layout, ReadBlocks, StoreError,
};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use crate::counters::{Counters, DriveStats};
use crate::disk::{Cache, Disk, FileStamp, PAGE, VolumeSpace};
use crate::failure::Failure;
use crate::identity::{self, IDENTITY};
use crate::scrub::ScrubProgress;
use crate::staged::Tree;
use crate::store::{DriveConfig, StoreConfig};
use handles::Handles;
use health::Health;
pub(crate) use health::is_disk_fault;
use index::{Index, Packed, Slot};
use lanes::{Lanes, on_shared_thread, on_thread};
use log::Log;
use short_reads::SHORT_READ_BYTES;
pub(crate) use short_reads::ShortReads;
use watched::WatchedDisk;

/// The directory of large fragments, one file each.
pub(crate) const FRAGMENTS: &str = "fragments";
/// The directory of segments, which pack small fragments.
pub(crate) const SEGMENTS: &str = "segments";

/// Minimum delay before a failed drive scan is retried. A scan may take minutes.
const RESCAN_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of blocks in a fragment. Their checksums (32 MiB) are in memory during the write.
const MAX_BLOCKS: u64 = 4 << 20;
/// Maximum length of one read in bytes, equal to four blocks of the largest size. Each concurrent
/// read holds all of its bytes in memory.
pub const MAX_READ_BYTES: u64 = 16 << 20;
const _: () = assert!(MAX_READ_BYTES >= 4 * Layout::MAX_BLOCK_LEN as u64);

/// The reason reported when a healthy drive rejects new fragments because it is draining.
const DRAINING: &str = "it is being drained at an operator's request";

/// Estimated space that a fragment needs for its header, checksum table, padding and directory
/// entry.
const OVERHEAD_BYTES: u64 = 4 * PAGE as u64;

/// The state of an open drive.
pub(crate) struct Core {
    id: DriveId,
    tree: Arc<Tree>,
    handles: Arc<Handles>,
    index: Arc<Index>,
    health: Arc<Health>,
    counters: Arc<Counters>,
    config: StoreConfig,
    /// The identity file's device, inode and change time when it was verified.
    stamp: FileStamp,
    free_bytes: AtomicU64,
    /// The inodes left for fragments. Like `free_bytes`, this is the last measurement minus an
    /// estimate for each write since.
    usable_inodes: AtomicU64,
    retired: RwLock<bool>,
    /// The lock on the identity file, which keeps other processes from opening the drive.
    lock: Mutex<Option<Box<dyn Any + Send + Sync>>>,
    /// Striped locks that serialize removals within a directory.
    removals: [Mutex<()>; 16],
    file_checks: file_check::FileChecks,
    /// Number of large fragments that are being written.
    large_writers: AtomicU64,
    seek_time: seek_time::SeekTime,
}

impl Core {
    /// Records `failure` in the drive's health and converts it to a `StoreError`.
    fn fail(&self, failure: Failure) -> StoreError {
        self.health.record(&failure, &self.counters);
        failure.into_store_error(self.id)
    }

    /// Like `fail`, for a failed index read. If the disk is at fault, the next refresh rebuilds the
    /// index.
    fn fail_index(&self, failure: Failure) -> StoreError {
        if !is_disk_fault(&failure) {
            return self.fail(failure);
        }
        if let Err(unavailable) = self.check_in_place() {
            return unavailable;
        }
        tracing::error!(drive = %self.id, error = %failure, "the drive's index is damaged and will be rebuilt");
        let reason = format!("its index is being rebuilt: {failure}");
        self.health.set_index_damaged(true);
        self.health.set_absent(DriveState::Faulty, reason.clone());
        self.health.unavailable((DriveState::Faulty, reason))
    }

    /// Looks up a fragment's location in the index. May block on the disk.
    fn slot(&self, id: &FragmentId) -> Result<Option<Slot>, StoreError> {
        (self.index.get(id)).map_err(|failure| self.fail_index(failure))
    }

    fn packed(&self, id: &FragmentId) -> Result<Option<Packed>, StoreError> {
        Ok(match self.slot(id)? {
            Some(Slot::Packed(packed)) => Some(packed),
            _ => None,
        })
    }

    /// Checks that the drive's path still leads to the identity file that was verified.
    fn check_in_place(&self) -> Result<(), StoreError> {
        let reason = match self.tree.volume.stamp(IDENTITY) {
            Ok(stamp) if stamp == self.stamp => return Ok(()),
            Ok(_) => "its folder or identity file was replaced".to_owned(),
            Err(error) => format!("its identity file can't be found: {error}"),
        };
        self.health.set_absent(DriveState::Missing, reason);
        self.health.check_readable()
    }

    /// Marks the drive faulty if its disk is dead. A dead disk stays mounted, and `stat` still
    /// succeeds from the cache.
    fn check_alive(&self) {
        if let Some(reason) = self.health.failing() {
            return self.health.set_absent(DriveState::Faulty, reason);
        }
        // Read the identity file to test the disk. Without recent errors the read may come from the
        // cache, which avoids a seek every second.
        let cache = match self.health.has_errors() {
            true => Cache::Bypass,
            false => Cache::Use,
        };
        // `PermissionDenied` is not a fault: on SMB, locks are mandatory, so this process's own
        // lock on the identity file denies the read (flock(2)).
        if let Err(failure) = identity::probe(&*self.tree.volume, cache)
            && is_disk_fault(&failure)
            && failure.kind() != io::ErrorKind::PermissionDenied
        {
            self.counters.read_errors.one();
            self.health
                .set_absent(DriveState::Faulty, failure.to_string());
        }
    }

    /// Admits a modification, unless the drive is retired or no longer at its path. The drive
    /// cannot be retired until the guard is dropped.
    fn enter(&self) -> Result<RwLockReadGuard<'_, bool>, StoreError> {
        let retired = self.retired.read();
        if *retired {
            self.health.check_writable()?;
            return Err(StoreError::Unavailable {
                drive: self.id,
                state: DriveState::Missing,
                reason: "the drive was reopened during the operation".to_owned(),
            });
        }
        self.check_in_place()?;
        Ok(retired)
    }

    /// See [`Core::enter`].
    pub(crate) fn enter_guard(&self) -> Result<impl Drop + use<'_>, StoreError> {
        self.enter()
    }

    /// Returns the drive's directory tree.
    pub(crate) const fn tree(&self) -> &Arc<Tree> {
        &self.tree
    }

    /// Returns whether a disk call has been outstanding for a second or more.
    pub(crate) fn has_slow_call(&self) -> bool {
        !self.health.calls().oldest().is_zero()
    }

    /// Records `failure` in the drive's health.
    pub(crate) fn record_failure(&self, failure: &Failure) {
        self.health.record(failure, &self.counters);
    }

    /// Waits for running modifications, rejects new ones, releases the drive's lock, and closes all
    /// files.
    fn retire(&self) {
        *self.retired.write() = true;
        drop(self.lock.lock().take());
        self.handles.close();
    }

    /// Rejects a write of `len` bytes if it would use the reserved space.
    fn check_space(&self, len: u64) -> Result<(), StoreError> {
        let len = len.next_multiple_of(PAGE as u64) + OVERHEAD_BYTES;
        let needed = self.config.reserve_bytes.saturating_add(len);
        // Count two inodes: one for the fragment's file and one for a directory that it may need.
        let inodes = (self.usable_inodes)
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(2));
        if self.free_bytes.load(Ordering::Relaxed) < needed || inodes.is_err() {
            let space = self.measure();
            if space.writable_bytes() < needed {
                self.health.set_full(match space.is_out_of_inodes() {
                    true => Drive::NO_INODES.to_owned(),
                    false => format!(
                        "{}{} bytes are free, {} of them kept in reserve",
                        Drive::FULL,
                        space.free_bytes,
                        self.config.reserve_bytes
                    ),
                });
                return self.health.check_writable();
            }
        }
        let subtract_len = |free: u64| Some(free.saturating_sub(len));
        let _ = self
            .free_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, subtract_len);
        Ok(())
    }

    /// Returns whether twice `len` bytes would fit without using the reserve, by the last estimate
    /// of the free space. For writes that can be skipped when space is short.
    pub(crate) fn has_spare_space(&self, len: u64) -> bool {
        self.free_bytes.load(Ordering::Relaxed) >= self.config.reserve_bytes.saturating_add(2 * len)
    }

    /// See [`crate::disk::Volume::is_hard_disk`].
    pub(crate) fn is_hard_disk(&self) -> bool {
        self.tree.volume.is_hard_disk()
    }

    /// Returns `wanted`, or `Cache::Use` if direct I/O is disabled.
    pub(crate) const fn effective_cache(&self, wanted: Cache) -> Cache {
        if self.config.direct_io {
            wanted
        } else {
            Cache::Use
        }
    }

    /// Queries the file system's free space, and resets the estimates to it.
    fn measure(&self) -> VolumeSpace {
        let space = self.tree.volume.space().unwrap_or_default();
        self.free_bytes
            .store(space.writable_bytes(), Ordering::Relaxed);
        (self.usable_inodes).store(space.usable_inodes(), Ordering::Relaxed);
        space
    }

    /// Takes the lock that serializes the removal of this fragment's file.
    fn lock_removal(&self, id: &FragmentId) -> MutexGuard<'_, ()> {
        let stripe = usize::from(id.blob.as_bytes()[15]) % self.removals.len();
        self.removals[stripe].lock()
    }

    fn exists(&self, id: &FragmentId) -> StoreError {
        StoreError::Exists {
            drive: self.id,
            id: id.clone(),
        }
    }

    fn not_found(&self, id: &FragmentId) -> StoreError {
        StoreError::NotFound {
            drive: self.id,
            id: id.clone(),
        }
    }

    fn corrupt(&self, id: &FragmentId, subject: impl ToString) -> StoreError {
        self.corrupt_as(id, subject.to_string(), None)
    }

    /// Returns the corruption error for a stored header that has another id, layout or length than
    /// expected. `subject` is "file" or "record".
    fn header_mismatch(
        &self,
        id: &FragmentId,
        subject: &str,
        found: &FragmentHeader,
    ) -> StoreError {
        let other_id = (found.id != *id).then(|| Box::new(found.id.clone()));
        let detail = match other_id {
            Some(_) => "",
            None => " with another layout or length",
        };
        self.corrupt_as(
            id,
            format!("the {subject} is fragment {}{detail}", found.id),
            other_id,
        )
    }

    fn corrupt_as(
        &self,
        id: &FragmentId,
        subject: String,
        found: Option<Box<FragmentId>>,
    ) -> StoreError {
        self.counters.bad_headers.one();
        self.health.record_damage(id);
        tracing::debug!(drive = %self.id, fragment = %id, what = subject, "fragment is corrupt");
        StoreError::Corrupt {
            drive: self.id,
            id: id.clone(),
            what: subject,
            found,
        }
    }
}

/// An open drive and its log. Dropping it stops the log thread.
struct OpenDrive {
    core: Arc<Core>,
    log: Log,
}

/// A drive's path and the disk through which it is accessed.
#[derive(Clone)]
struct DriveLocation {
    path: PathBuf,
    disk: Arc<dyn Disk>,
}

/// A local drive in any state, open or not.
pub(crate) struct LocalDrive {
    cluster: ClusterId,
    config: DriveConfig,
    store: StoreConfig,
    /// The current location. `config` keeps the location at which the drive was first opened.
    location: RwLock<DriveLocation>,
    is_draining: AtomicBool,
    is_closed: AtomicBool,
    health: Arc<Health>,
    counters: Arc<Counters>,
    lanes: Lanes,
    short_reads: Arc<ShortReads>,
    running: RwLock<Option<Arc<OpenDrive>>>,
    space: Mutex<VolumeSpace>,
    scrub: Mutex<ScrubProgress>,
    /// An operator has requested a scrub cycle that has not begun yet.
    pub(crate) is_scrub_requested: AtomicBool,
    /// Serializes refreshes, so that a hung drive does not accumulate threads. Holds the earliest
    /// time to retry after a failed scan.
    refreshing: Mutex<Option<Instant>>,
}

impl LocalDrive {
    pub(crate) fn new(
        cluster: ClusterId,
        config: DriveConfig,
        disk: Arc<dyn Disk>,
        store: StoreConfig,
        short_reads: Arc<ShortReads>,
    ) -> Self {
        Self {
            cluster,
            health: Arc::new(Health::new(config.id)),
            location: RwLock::new(DriveLocation {
                path: config.path.clone(),
                disk,
            }),
            is_draining: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            config,
            store,
            counters: Arc::default(),
            lanes: Lanes::default(),
            short_reads,
            running: RwLock::default(),
            space: Mutex::default(),
            scrub: Mutex::default(),
            is_scrub_requested: AtomicBool::new(false),
            refreshing: Mutex::default(),
        }
    }

    fn current_location(&self) -> DriveLocation {
        self.location.read().clone()
    }

    /// Returns the drive's current path, for display.
    pub(crate) fn path(&self) -> PathBuf {
        self.current_location().path
    }

    /// Changes the drive's location, unless it is open at the current one. Returns whether it
    /// changed.
    pub(crate) fn move_to(&self, path: PathBuf, disk: Arc<dyn Disk>) -> bool {
        if self.running().is_some() && !self.health.is_absent() {
            return false;
        }
        *self.location.write() = DriveLocation { path, disk };
        true
    }

    /// Sets whether the drive is draining, and so rejects new fragments.
    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.is_draining.store(is_draining, Ordering::SeqCst);
    }

    fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst)
    }

    /// Closes the drive permanently: stops all writes and acknowledgements, and releases its
    /// directory.
    pub(crate) fn close(&self) {
        // Wait for a running refresh, which could otherwise reopen the drive.
        let _refreshing = self.refreshing.lock();
        self.is_closed.store(true, Ordering::SeqCst);
        if let Some(running) = self.running() {
            self.health
                .set_absent(DriveState::Missing, "the drive was removed".to_owned());
            self.set_running(None);
            running.core.retire();
        }
    }

    fn running(&self) -> Option<Arc<OpenDrive>> {
        self.running.read().clone()
    }

    fn set_running(&self, running: Option<Arc<OpenDrive>>) {
        *self.running.write() = running;
    }

    /// Checks the drive's presence and health, and reopens it if it has returned. Blocks on the
    /// disk.
    pub(crate) fn refresh(&self) {
        let Some(mut not_before) = self.refreshing.try_lock() else {
            return;
        };
        if self.is_closed.load(Ordering::SeqCst) {
            return;
        }
        if let Some(running) = self.running() {
            if running.core.check_in_place().is_ok() {
                running.core.check_alive();
            }
            if running.log.has_ended() {
                // The log thread panicked, and the panic was already logged. Recover by scanning,
                // as after a process crash.
                let reason = "its log has ended: it is opened anew".to_owned();
                self.health.set_absent(DriveState::Faulty, reason);
            }
            if self.health.is_absent() {
                self.set_running(None);
                running.core.retire();
            } else {
                return self.refresh_space(&running.core);
            }
        }
        if not_before.is_some_and(|not_before| Instant::now() < not_before) {
            return;
        }
        let disk = WatchedDisk {
            disk: self.current_location().disk,
            calls: Arc::clone(self.health.calls()),
            handles: Arc::default(),
        };
        match open::open(&disk, self.cluster, &self.config, self) {
            Ok(running) => {
                self.health.clear_absent();
                self.refresh_space(&running.core);
                self.set_running(Some(Arc::new(running)));
            }
            Err(absent) => {
                *not_before = absent.scanned.then(|| Instant::now() + RESCAN_DELAY);
                self.health.set_absent(absent.state, absent.reason);
            }
        }
    }

    fn refresh_space(&self, core: &Core) {
        let space = core.measure();
        *self.space.lock() = space;
        self.health.record_space(space, self.store.reserve_bytes);
    }

    fn condition(&self) -> (DriveState, String, VolumeSpace) {
        let space = *self.space.lock();
        match self.health.state() {
            (DriveState::Online, _) if self.is_draining() => {
                (DriveState::Draining, DRAINING.to_owned(), space)
            }
            (state, reason) => (state, reason, space),
        }
    }

    /// Returns whether [`LocalDrive::describe`] would still return `known`.
    pub(crate) fn is_described_by(&self, known: &Drive) -> bool {
        let (state, reason, space) = self.condition();
        let location = self.location.read();
        location.path.to_string_lossy() == known.path
            && (self.config.id, state, &reason) == (known.id, known.state, &known.reason)
            && (space.capacity_bytes, space.free_bytes) == (known.capacity_bytes, known.free_bytes)
    }

    pub(crate) fn describe(&self) -> Drive {
        let (state, reason, space) = self.condition();
        Drive {
            id: self.config.id,
            region: self.config.region.clone(),
            zone: self.config.zone.clone(),
            node: self.config.node.clone(),
            class: DriveClass::DEFAULT,
            state,
            reason,
            path: self.current_location().path.display().to_string(),
            capacity_bytes: space.capacity_bytes,
            free_bytes: space.free_bytes,
            reserve_bytes: self.store.reserve_bytes,
        }
    }

    /// Advances the clock that times out this drive's disk calls by `time`.
    pub(crate) fn pass(&self, time: Duration) {
        self.health.calls().pass(time);
    }

    /// Returns whether a disk call has exceeded its timeout.
    pub(crate) fn is_unresponsive(&self) -> bool {
        self.health.calls().is_unresponsive()
    }

    pub(crate) fn stats(&self) -> DriveStats {
        self.counters.disk_calls.set(self.health.calls().begun());
        let index_bytes = self.running().map_or(0, |it| it.core.index.memory_bytes());
        self.counters.index_bytes.set(index_bytes);
        self.counters.snapshot()
    }

    /// Returns the open drive if its health passes `check`.
    fn open_for(
        &self,
        check: impl FnOnce(&Health) -> Result<(), StoreError>,
    ) -> Result<Arc<OpenDrive>, StoreError> {
        check(&self.health)?;
        self.running().ok_or_else(|| StoreError::Unavailable {
            drive: self.config.id,
            state: DriveState::Missing,
            reason: "the drive is being opened".to_owned(),
        })
    }

    /// Returns the open drive for reading files other than fragments.
    pub(crate) fn core_to_read(&self) -> Result<Arc<Core>, StoreError> {
        Ok(Arc::clone(&self.open_for(Health::check_readable)?.core))
    }

    /// Returns the open drive for writing files that may use the reserve.
    pub(crate) fn core_to_write(&self) -> Result<Arc<Core>, StoreError> {
        Ok(Arc::clone(&self.open_for(Health::check_deletable)?.core))
    }

    /// Like [`Core::slot`], but runs on a blocking thread if the lookup needs the disk.
    async fn slot(&self, core: &Arc<Core>, id: &FragmentId) -> Result<Option<Slot>, StoreError> {
        if let Some(known) = core.index.peek(id) {
            return Ok(known);
        }
        let (core, id) = (Arc::clone(core), id.clone());
        on_thread(&self.health, &self.lanes.reads, move || core.slot(&id)).await
    }

    pub(crate) async fn create(
        &self,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        if header.is_empty() {
            return Err(StoreError::Contract("the fragment is empty"));
        }
        if header.layout.checked().is_err() || header.blocks() > MAX_BLOCKS {
            return Err(StoreError::Contract(
                "the layout is invalid or has too many blocks",
            ));
        }
        let running = self.open_for(Health::check_writable)?;
        if self.is_draining() {
            return Err(StoreError::Unavailable {
                drive: self.config.id,
                state: DriveState::Draining,
                reason: DRAINING.to_owned(),
            });
        }
        let core = Arc::clone(&running.core);
        let is_packed = header.len() <= self.store.packed_bytes;
        let held = self
            .lanes
            .hold(&self.health, pending_bytes(&header, is_packed))?;
        let reservation = core
            .index
            .reserve(&header.id)
            .ok_or_else(|| core.exists(&header.id))?;
        if self.slot(&core, &header.id).await?.is_some() {
            return Err(core.exists(&header.id));
        }
        let log = running.log.sender();
        if is_packed {
            return Ok(Box::new(small::SmallWriter::new(
                core,
                log,
                header,
                reservation,
                held,
            )));
        }
        let lanes = self.lanes.clone();
        Ok(Box::new(
            large::LargeWriter::create(core, lanes, log, header, reservation, held).await?,
        ))
    }

    pub(crate) async fn read(
        &self,
        header: &FragmentHeader,
        first: u64,
        count: u64,
        cache: Cache,
    ) -> Result<ReadBlocks, StoreError> {
        let read = move |core: &Core, header: &FragmentHeader| {
            let blocks = match large::find(core, &header.id)? {
                None => return Err(core.not_found(&header.id)),
                Some(Slot::File) => {
                    large::read(core, header, first, count, core.effective_cache(cache))?
                }
                Some(Slot::Packed(packed)) => small::read(
                    core,
                    header,
                    packed,
                    first,
                    count,
                    core.effective_cache(cache),
                )?,
            };
            core.health.record_good_read();
            Ok(ReadBlocks { blocks })
        };
        self.run_read(header, first, count, cache, read).await
    }

    pub(crate) async fn splice(
        &self,
        header: &FragmentHeader,
        first: u64,
        count: u64,
        pipes: Vec<(PipeWriter, usize)>,
    ) -> Result<Option<Vec<u64>>, StoreError> {
        let splice = move |core: &Core, header: &FragmentHeader| {
            large::splice(core, header, first, count, &pipes)
        };
        self.run_read(header, first, count, Cache::Use, splice)
            .await
    }

    /// Validates the block range, and runs `read`. Short cached reads run on the shared threads,
    /// and other reads on a blocking thread.
    async fn run_read<T: Send + 'static>(
        &self,
        header: &FragmentHeader,
        first: u64,
        count: u64,
        cache: Cache,
        read: impl FnOnce(&Core, &FragmentHeader) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        blocks::check_range(header, first, count)?;
        let core = Arc::clone(&self.open_for(Health::check_readable)?.core);
        let len = header
            .len()
            .min(count * u64::from(header.layout.block_len()));
        let is_short = len <= SHORT_READ_BYTES && cache == Cache::Use;
        let header = header.clone();
        let work = move || read(&core, &header);
        let (health, lane) = (&self.health, &self.lanes.reads);
        match is_short {
            true => on_shared_thread(health, lane, &self.short_reads, len, work).await,
            false => on_thread(health, lane, work).await,
        }
    }

    pub(crate) async fn stat(&self, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        let core = Arc::clone(&self.open_for(Health::check_readable)?.core);
        let id = id.clone();
        on_thread(
            &self.health,
            &self.lanes.reads,
            move || match large::find(&core, &id)? {
                None => Err(core.not_found(&id)),
                Some(Slot::File) => large::stat(&core, &id),
                Some(Slot::Packed(packed)) => small::stat(&core, &id, packed),
            },
        )
        .await
    }

    pub(crate) async fn delete(&self, id: &FragmentId) -> Result<Deleted, StoreError> {
        let running = self.open_for(Health::check_deletable)?;
        let (core, log) = (Arc::clone(&running.core), running.log.sender());
        let slot = match core.index.peek(id) {
            Some(slot) if slot.is_some() || !core.index.has_runs() => slot,
            _ => {
                let (core, id) = (Arc::clone(&core), id.clone());
                let find = move || large::find(&core, &id);
                on_thread(&self.health, &self.lanes.reads, find).await?
            }
        };
        match slot {
            None => Ok(Deleted::Absent),
            Some(Slot::Packed(_)) => small::delete(&core, log, id).await,
            Some(Slot::File) => {
                let (change, logged) = small::begin_file_change(&core, &log, id).await;
                // The intent to remove the file is logged first (see `index::files`). On a full
                // drive, delete even if that failed, because only a delete frees space. After a
                // crash the index may then list the file until it is next read.
                if !self.health.is_full() {
                    logged?;
                }
                let id = id.clone();
                on_thread(&self.health, &self.lanes.writes, move || {
                    large::delete(&core, &id, change)
                })
                .await
            }
        }
    }

    pub(crate) async fn list(
        &self,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        let core = Arc::clone(&self.open_for(Health::check_readable)?.core);
        if let Some(ids) = core.index.peek_list(after, limit) {
            return Ok(ids);
        }
        let after = after.cloned();
        on_thread(&self.health, &self.lanes.reads, move || {
            let entries = core.index.entries(after.as_ref(), limit);
            let entries = entries.map_err(|failure| core.fail_index(failure))?;
            Ok(entries.into_iter().map(|(id, _)| id).collect())
        })
        .await
    }
}

impl Drop for LocalDrive {
    fn drop(&mut self) {
        let running = self.running.get_mut();
        let Some(running) = running.take() else {
            return;
        };
        // Retire the core, so that writers that outlive the store cannot acknowledge and the lock
        // is released at once. Use another thread, so that a hung disk cannot keep the process from
        // exiting.
        let core = Arc::clone(&running.core);
        let (closing, closed) = mpsc::channel::<()>();
        let close = move || {
            running.core.retire();
            drop(running);
            drop(closing);
        };
        let thread_builder = std::thread::Builder::new().name("close-drive".to_owned());
        if thread_builder.spawn(close).is_err() {
            core.retire();
        } else if !core.health.calls().is_unresponsive() {
            drop(core);
            let _ignored = closed.recv_timeout(outstanding::CALL_TIMEOUT);
        }
    }
}

/// Returns how many bytes of a fragment are in memory while it is written: all of a small fragment,
/// or the current and next block of a large one. Further blocks that a large fragment's writer
/// collects are limited separately, in `large::batch`.
fn pending_bytes(header: &FragmentHeader, is_packed: bool) -> u64 {
    if is_packed {
        header.len()
    } else {
        header.len().min(2 * u64::from(header.layout.block_len()))
    }
}
