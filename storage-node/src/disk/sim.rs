//! An in-memory disk that simulates the failures of a real disk, deterministically from a seed.
//!
//! - Writes stay in a cache until they are synced. A power cut keeps any subset of the unsynced
//!   pages, some of them torn, and any subset of the unsynced directory entries. This is harsher
//!   than ext4.
//! - Any operation can be made to fail. As on Linux, a failed sync marks its pages clean, so a
//!   second sync succeeds without writing them.
//! - The disk can hang: calls block until the test releases them.
//! - The disk can fill up, flip bits, and be removed or swapped with another.
//!
//! [`SimDisk`] is the drive bay, and [`SimMedium`] is the disk in it. Modifying operations are
//! counted, so that a test can cut the power after each one. `boot` numbers the disk's restarts,
//! which invalidate older handles. The `gate` blocks calls during a hang, and the `arm` counts a
//! hard disk's seeks.

mod arm;
mod gate;
mod medium;

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use holdfast_types::Buffer;
use rustix::io::Errno;

use super::{Cache, Disk, DiskFile, FileStamp, Volume, VolumeSpace, read_joined};
use arm::Arm;
use gate::Gate;
use medium::{Medium, PowerSupply};

pub use arm::Transfers;
pub use gate::{Hang, Hanging};

/// The duration of one hard disk seek and the following transfer.
const PREFETCH_TIME: Duration = Duration::from_millis(15);

/// A kind of operation that can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SimOp {
    /// Creating a file.
    Create,
    /// Opening a file.
    Open,
    /// Writing.
    Write,
    /// Reading.
    Read,
    /// Making a file's bytes durable.
    Sync,
    /// Making a directory's entries durable.
    SyncFolder,
    /// Renaming.
    Rename,
    /// Unlinking a file.
    Unlink,
    /// Creating a directory.
    MakeFolder,
    /// Truncating a file.
    Truncate,
    /// Listing a directory.
    List,
}

/// A failure to inject into disk operations.
#[derive(Debug, Clone, Copy)]
pub struct Fault {
    /// The kind of operation that fails.
    pub op: SimOp,
    /// Number of such operations that succeed before the first failure.
    pub after: u64,
    /// Number of operations that then fail.
    pub times: u64,
    /// The error number, as in errno.
    pub errno: i32,
}

impl Fault {
    /// A special error number that makes the calling thread panic, to simulate a bug.
    pub const PANIC: i32 = 0;

    /// The next `op` fails with EIO, once.
    pub const fn once(op: SimOp) -> Self {
        Self {
            op,
            after: 0,
            times: 1,
            errno: Errno::IO.raw_os_error(),
        }
    }

    /// Each `op` from now on fails with EIO.
    pub const fn always(op: SimOp) -> Self {
        Self {
            times: u64::MAX,
            ..Self::once(op)
        }
    }

    /// Delays the fault until `after` operations of its kind have succeeded.
    #[must_use]
    pub const fn after(self, after: u64) -> Self {
        Self { after, ..self }
    }

    /// Sets the error number.
    #[must_use]
    pub const fn errno(self, errno: i32) -> Self {
        Self { errno, ..self }
    }
}

/// Which unsynced changes survive a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survival {
    /// None: the whole cache is lost.
    Nothing,
    /// All, as after `kill -9`.
    Everything,
    /// Any subset, chosen by this seed.
    Random(u64),
}

/// A simulated disk with its cache. Clones share the same disk.
#[derive(Clone)]
pub struct SimMedium {
    medium: Arc<Mutex<Medium>>,
    gate: Arc<Gate>,
}

impl SimMedium {
    fn of(medium: Medium) -> Self {
        Self {
            medium: Arc::new(Mutex::new(medium)),
            gate: Arc::default(),
        }
    }

    fn work<T>(&self, boot: u64, work: impl FnOnce(&mut Medium) -> io::Result<T>) -> io::Result<T> {
        let mut medium = lock(&self.medium);
        medium.check_power(boot)?;
        work(&mut medium)
    }
}

/// A drive bay for a simulated disk. Clones share the same bay.
#[derive(Clone)]
pub struct SimDisk {
    slot: Arc<Mutex<Option<SimMedium>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimDisk")
    }
}

impl SimDisk {
    /// Creates a bay with an empty disk of `capacity_bytes`.
    pub fn new(capacity_bytes: u64) -> Self {
        let medium = SimMedium::of(Medium::new(capacity_bytes));
        Self {
            slot: Arc::new(Mutex::new(Some(medium))),
        }
    }

    /// Removes the disk from its bay. Open handles remain usable.
    pub fn remove(&self) -> Option<SimMedium> {
        lock(&self.slot).take()
    }

    /// Inserts a disk, replacing the current one.
    pub fn insert(&self, medium: SimMedium) {
        *lock(&self.slot) = Some(medium);
    }

    /// Returns an independent copy of the disk, including its cache, in a new bay.
    #[must_use]
    pub fn fork(&self) -> Self {
        let medium = lock(&self.medium().medium).fork();
        let slot = Some(SimMedium::of(medium));
        Self {
            slot: Arc::new(Mutex::new(slot)),
        }
    }

    fn medium(&self) -> SimMedium {
        lock(&self.slot)
            .clone()
            .expect("the test took the disk out and then asked for it")
    }

    fn with_medium<T>(&self, work: impl FnOnce(&mut Medium) -> T) -> T {
        work(&mut lock(&self.medium().medium))
    }

    /// Returns the number of modifying operations so far.
    pub fn operations(&self) -> u64 {
        self.with_medium(|medium| medium.operations)
    }

    /// Cuts the power after `operations` more operations have succeeded. The next operation may or
    /// may not take effect, and all later ones fail until [`SimDisk::power_cycle`].
    pub fn cut_after(&self, operations: u64) {
        self.with_medium(|medium| medium.cut_at = Some(medium.operations + operations));
    }

    /// Cuts the power of all `disks` at once, after a total of `operations` more operations have
    /// succeeded on them.
    pub fn cut_all_after<'d>(disks: impl IntoIterator<Item = &'d Self>, operations: u64) {
        let power_supply = Arc::new(PowerSupply::new(operations));
        for disk in disks {
            disk.with_medium(|medium| medium.power_supply = Some(Arc::clone(&power_supply)));
        }
    }

    /// Whether the power was cut.
    pub fn is_cut(&self) -> bool {
        self.with_medium(|medium| !medium.is_powered())
    }

    /// Cuts the power if it is still on, applies `survival` to the unsynced changes, clears faults
    /// and locks, and restores the power. Handles opened earlier fail from now on.
    pub fn power_cycle(&self, survival: Survival) {
        self.with_medium(|medium| medium.power_cycle(survival));
    }

    /// Simulates killing the process that uses the disk. Handles and locks become invalid, and the
    /// cache stays unsynced. Clears faults and scheduled power cuts.
    pub fn kill(&self) {
        self.with_medium(Medium::kill);
    }

    /// Makes operations fail.
    pub fn inject(&self, fault: Fault) {
        self.with_medium(|medium| medium.faults.push(fault));
    }

    /// Removes all injected faults.
    pub fn heal(&self) {
        self.with_medium(|medium| medium.faults.clear());
    }

    /// Makes the disk hang: calls block until the returned guard is dropped.
    pub fn hang(&self, hang: Hang) -> Hanging {
        Hanging::begin(self.medium().gate, hang)
    }

    /// Returns the number of calls that are blocked by a hang.
    pub fn waiting(&self) -> usize {
        self.medium().gate.waiting()
    }

    /// Turns the disk into a hard disk with an empty cache, and resets its [`SimDisk::transfers`].
    pub fn start_cold_hard_disk(&self) {
        self.empty_cache();
        self.with_medium(|medium| medium.arm = Some(Arm::default()));
    }

    /// Returns the transfers since [`SimDisk::start_cold_hard_disk`].
    pub fn transfers(&self) -> Transfers {
        let transfers = self.with_medium(|medium| medium.arm.as_ref().map(|arm| arm.transfers));
        transfers.unwrap_or_default()
    }

    /// Makes `is_first_read` report every page as uncached again.
    pub fn empty_cache(&self) {
        self.with_medium(|medium| medium.marked_pages.clear());
    }

    /// Returns the number of reads that bypassed the page cache.
    pub fn direct_reads(&self) -> u64 {
        self.with_medium(|medium| medium.direct_reads)
    }

    /// Makes the disk larger or smaller.
    pub fn set_capacity(&self, capacity_bytes: u64) {
        self.with_medium(|medium| medium.capacity_bytes = capacity_bytes);
    }

    /// Sets the numbers of inodes that the disk reports.
    pub fn set_inodes(&self, free: u64, total: u64) {
        self.with_medium(|medium| (medium.free_inodes, medium.total_inodes) = (free, total));
    }

    /// Returns the number of open volumes, files and locks, plus a constant.
    pub fn handles(&self) -> usize {
        Arc::strong_count(&self.medium().medium)
    }

    /// Returns the entry names of a directory, or an empty list if it does not exist.
    pub fn names(&self, folder: &str) -> Vec<String> {
        self.with_medium(|medium| medium.list(folder).unwrap_or_default())
    }

    /// Returns a file's contents directly, bypassing the `Volume` interface.
    pub fn peek(&self, path: &str) -> Option<Vec<u8>> {
        self.with_medium(|medium| medium.peek(path))
    }

    /// Durably creates or replaces a file, bypassing the `Volume` interface.
    pub fn poke(&self, path: &str, bytes: &[u8]) {
        self.with_medium(|medium| medium.poke(path, bytes));
    }

    /// Durably unlinks a path, bypassing the `Volume` interface.
    pub fn erase(&self, path: &str) {
        self.with_medium(|medium| medium.erase(path));
    }

    /// Flips one bit of a file, on the disk and in the cache.
    ///
    /// # Panics
    /// If there is no such file or byte.
    pub fn flip_bit(&self, path: &str, byte: usize, bit: u8) {
        let mut bytes = self.peek(path).expect("a file to damage");
        bytes[byte] ^= 1 << bit;
        self.poke(path, &bytes);
    }
}

impl Disk for SimDisk {
    fn attach(&self) -> io::Result<Arc<dyn Volume>> {
        let found = lock(&self.slot).clone();
        let medium = found.ok_or(io::ErrorKind::NotFound)?;
        medium.gate.read_only_call();
        let boot = {
            let medium = lock(&medium.medium);
            medium.check_power(medium.boot)?;
            medium.boot
        };
        Ok(Arc::new(SimVolume {
            medium,
            boot,
            slot: Arc::clone(&self.slot),
        }))
    }

    fn location(&self) -> String {
        "simulated disk".to_owned()
    }
}

struct SimVolume {
    medium: SimMedium,
    boot: u64,
    slot: Arc<Mutex<Option<SimMedium>>>,
}

impl SimVolume {
    fn read_only_call<T>(&self, work: impl FnOnce(&mut Medium) -> io::Result<T>) -> io::Result<T> {
        self.medium.gate.read_only_call();
        self.medium.work(self.boot, work)
    }

    fn change<T>(&self, work: impl FnOnce(&mut Medium) -> io::Result<T>) -> io::Result<T> {
        self.medium.gate.change();
        self.medium.work(self.boot, work)
    }

    fn file(&self, inode: u64) -> Arc<dyn DiskFile> {
        Arc::new(SimFile {
            medium: self.medium.clone(),
            boot: self.boot,
            inode,
        })
    }
}

impl Volume for SimVolume {
    fn create_new(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let inode =
            self.change(|medium| medium.change(SimOp::Create, |medium| medium.add_file(path)))?;
        Ok(self.file(inode))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let inode = self.read_only_call(|medium| {
            medium.fail(SimOp::Open)?;
            medium.find_file(path)
        })?;
        Ok(self.file(inode))
    }

    fn rename_no_replace(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|medium| medium.change(SimOp::Rename, |medium| medium.rename(from, to)))
    }

    fn unlink(&self, path: &str) -> io::Result<()> {
        self.change(|medium| medium.change(SimOp::Unlink, |medium| medium.unlink(path)))
    }

    fn punch_hole(&self, path: &str, range: Range<u64>) {
        let zeros = vec![0; (range.end - range.start) as usize];
        let _only_a_hint = self.change(|medium| {
            let inode = medium.find_file(path)?;
            medium.change(SimOp::Write, |medium| {
                medium.write(inode, &zeros, range.start)
            })
        });
    }

    fn make_folder(&self, path: &str) -> io::Result<()> {
        self.change(|medium| medium.change(SimOp::MakeFolder, |medium| medium.add_folder(path)))
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.read_only_call(|medium| {
            medium.fail(SimOp::List)?;
            medium.list(path)
        })
    }

    fn sync_folder(&self, path: &str) -> io::Result<()> {
        self.change(|medium| {
            if medium.begin_sync()? {
                medium.fail(SimOp::SyncFolder)?;
                medium.sync_folder(path)?;
            }
            Ok(())
        })
    }

    fn space(&self) -> io::Result<VolumeSpace> {
        self.read_only_call(|medium| {
            let capacity_bytes = medium.capacity_bytes;
            let free_bytes = capacity_bytes.saturating_sub(medium.used_bytes());
            Ok(VolumeSpace {
                capacity_bytes,
                free_bytes,
                inodes: medium.total_inodes,
                free_inodes: medium.free_inodes,
            })
        })
    }

    fn stamp(&self, path: &str) -> io::Result<FileStamp> {
        let found = lock(&self.slot).clone();
        let found = found.ok_or(io::ErrorKind::NotFound)?;
        found.gate.read_only_call();
        let medium = lock(&found.medium);
        medium.check_power(medium.boot)?;
        let inode = medium.find(path)?;
        Ok(FileStamp {
            device: medium.serial,
            inode,
            changed_ns: 0,
        })
    }

    fn is_hard_disk(&self) -> bool {
        lock(&self.medium.medium).arm.is_some()
    }

    fn lock(&self, path: &str) -> io::Result<Box<dyn Any + Send + Sync>> {
        self.read_only_call(|medium| {
            let inode = medium.find_file(path)?;
            if !medium.locked.insert(inode) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let medium = self.medium.clone();
            Ok(Box::new(SimLock {
                medium,
                boot: self.boot,
                inode,
            }) as Box<dyn Any + Send + Sync>)
        })
    }
}

struct SimLock {
    medium: SimMedium,
    boot: u64,
    inode: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut medium = lock(&self.medium.medium);
        if medium.boot == self.boot {
            medium.locked.remove(&self.inode);
        }
    }
}

struct SimFile {
    medium: SimMedium,
    boot: u64,
    inode: u64,
}

impl SimFile {
    fn read_only_call<T>(&self, work: impl FnOnce(&mut Medium) -> io::Result<T>) -> io::Result<T> {
        self.medium.gate.read_only_call();
        self.medium.work(self.boot, work)
    }

    fn change<T>(&self, work: impl FnOnce(&mut Medium) -> io::Result<T>) -> io::Result<T> {
        self.medium.gate.change();
        self.medium.work(self.boot, work)
    }

    fn with_arm<T>(&self, work: impl FnOnce(&mut Arm) -> T) -> Option<T> {
        lock(&self.medium.medium).arm.as_mut().map(work)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.change(|medium| {
            medium.change(SimOp::Write, |medium| {
                medium.write(self.inode, bytes, offset)
            })
        })
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.with_arm(|arm| arm.write_cached(self.inode));
        self.write(bytes, offset)
    }

    fn write_pieces(&self, pieces: &[Bytes], mut offset: u64, cache: Cache) -> io::Result<()> {
        self.with_arm(|arm| match cache {
            Cache::Use => arm.write_cached(self.inode),
            Cache::Bypass => arm.transfers.writes += 1,
        });
        for piece in pieces {
            self.write(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let len = self.read_only_call(|medium| {
            medium.fail(SimOp::Read)?;
            medium.read(self.inode, buffer, offset)
        })?;
        self.with_arm(|arm| arm.read(self.inode, offset..offset + len as u64));
        Ok(len)
    }

    fn read_pieces(&self, pieces: &mut [Buffer], offset: u64, cache: Cache) -> io::Result<usize> {
        lock(&self.medium.medium).direct_reads += u64::from(cache == Cache::Bypass);
        read_joined(self, pieces, offset)
    }

    fn is_first_read(&self, offset: u64) -> bool {
        let mut medium = lock(&self.medium.medium);
        medium.marked_pages.insert((self.inode, offset))
    }

    fn prefetch(&self, range: Range<u64>) {
        if self.with_arm(|arm| arm.read(self.inode, range)) == Some(true) {
            std::thread::sleep(PREFETCH_TIME);
        }
    }

    fn write_back(&self, _range: Range<u64>) {
        self.with_arm(|arm| arm.write_back(self.inode));
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change(|medium| {
            if medium.begin_sync()? {
                medium
                    .fail(SimOp::Sync)
                    .inspect_err(|_| medium.lose_dirty(self.inode))?;
                medium.sync_file(self.inode)?;
            }
            Ok(())
        })
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.change(|medium| {
            medium.change(SimOp::Truncate, |medium| medium.truncate(self.inode, len))
        })
    }

    fn len_bytes(&self) -> io::Result<u64> {
        self.read_only_call(|medium| medium.len(self.inode))
    }

    fn evict_cache(&self) {
        let _ = self.read_only_call(|medium| medium.evict_clean_pages(self.inode));
    }
}
