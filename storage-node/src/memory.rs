//! An in-memory fragment store for the tests of other crates. Its drives can be made to fail, hang,
//! corrupt blocks or go offline.
//!
//! It passes the conformance suite. It also records how it was used: which blocks were read, which
//! writers are open and how many blocks they hold.

mod fault;

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::{
    Deleted, Drive, DriveClass, DriveId, DriveState, FragmentHeader, FragmentId, FragmentIndex,
    FragmentStore, FragmentWriter, ReadBlocks, Region, StoreError,
};
use parking_lot::{Mutex, MutexGuard};

use crate::drive::blocks::{check_block, check_range};
pub use fault::MemoryFault;
use fault::{Call, Effect};

/// A recorded read request, whether it succeeded or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryRead {
    /// The drive.
    pub drive: DriveId,
    /// The fragment's index within its blob.
    pub index: FragmentIndex,
    /// The first block.
    pub first: u64,
    /// The number of blocks.
    pub count: u64,
}

/// A fragment store with in-memory drives. Clones share the same store.
#[derive(Clone)]
pub struct MemoryStore {
    shared: Arc<Shared>,
    /// See [`MemoryStore::strict`].
    is_strict: bool,
}

#[derive(Default)]
struct Shared {
    inner: Mutex<Inner>,
    held_blocks: AtomicUsize,
}

#[derive(Default)]
struct Inner {
    /// In the order in which they were added.
    drives: Vec<MemoryDrive>,
    /// Drives that are unreachable, although their state does not show it.
    away: Vec<DriveId>,
    /// Scheduled values of `away`, each with the number of reads since the previous change.
    scheduled_outages: VecDeque<(usize, Vec<DriveId>)>,
    reads: Vec<MemoryRead>,
    /// The zone of the process that reads and writes.
    local_zone: Option<String>,
    round_trips: BTreeMap<Region, Duration>,
    bytes_read: BTreeMap<DriveId, usize>,
}

struct MemoryDrive {
    drive: Drive,
    faults: Vec<MemoryFault>,
    fragments: BTreeMap<FragmentId, Fragment>,
    pending: HashSet<FragmentId>,
}

struct Fragment {
    header: FragmentHeader,
    blocks: Vec<Bytes>,
    corrupt_blocks: BTreeSet<u64>,
}

impl MemoryStore {
    /// Creates a store with these drives, all empty.
    pub fn new(drives: Vec<Drive>) -> Self {
        let inner = Inner {
            drives: drives.into_iter().map(MemoryDrive::new).collect(),
            ..Inner::default()
        };
        Self {
            shared: Arc::new(Shared {
                inner: Mutex::new(inner),
                ..Shared::default()
            }),
            is_strict: false,
        }
    }

    /// Creates a store with `count` online drives of 1 TiB in `zones` zones, with one node per
    /// zone.
    ///
    /// # Panics
    /// If `zones` is 0.
    pub fn with_drives(count: usize, zones: usize) -> Self {
        let drive = |number: usize| Drive {
            id: DriveId::generate(),
            region: Region::parse("local").expect("it is a plain name"),
            zone: format!("zone-{}", number % zones),
            node: format!("node-{}", number % zones),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            path: format!("memory-{number}"),
            capacity_bytes: 1 << 40,
            free_bytes: 1 << 40,
            reserve_bytes: 0,
        };
        Self::new((0..count).map(drive).collect())
    }

    /// Makes the store panic if a caller breaks the contract or reads a fragment with the wrong
    /// header. In a test with failing drives, an error would be mistaken for a drive failure.
    #[must_use]
    pub fn strict(self) -> Self {
        Self {
            is_strict: true,
            ..self
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        let inner = &self.shared.inner;
        inner.lock()
    }

    fn with<T>(&self, drive: DriveId, work: impl FnOnce(&mut MemoryDrive) -> T) -> T {
        let mut inner = self.lock();
        let drive = inner.drive(drive);
        work(drive.expect("the test names a drive of this store"))
    }

    /// Sets a drive's state. Its fragments stay.
    pub fn set_state(&self, drive: DriveId, state: DriveState, reason: &str) {
        self.with(drive, |drive| {
            drive.drive.state = state;
            drive.drive.reason = reason.to_owned();
        });
    }

    /// Sets the free space that a drive reports.
    pub fn set_free_bytes(&self, drive: DriveId, free_bytes: u64) {
        self.with(drive, |drive| drive.drive.free_bytes = free_bytes);
    }

    /// Sets the zone of the process that reads and writes.
    pub fn set_near(&self, zone: &str) {
        self.lock().local_zone = Some(zone.to_owned());
    }

    /// Sets what the store reports as the round trip to a region. It delays nothing.
    pub fn set_round_trip(&self, region: Region, round_trip: Duration) {
        self.lock().round_trips.insert(region, round_trip);
    }

    /// Adds a drive.
    pub fn add_drive(&self, drive: Drive) {
        self.lock().drives.push(MemoryDrive::new(drive));
    }

    /// Injects a fault into a drive, in addition to its existing faults.
    pub fn fault(&self, drive: DriveId, fault: MemoryFault) {
        self.with(drive, |drive| drive.faults.push(fault));
    }

    /// Removes the injected faults of all drives. Corrupted blocks and unreachable drives are
    /// unaffected.
    pub fn heal(&self) {
        for drive in &mut self.lock().drives {
            drive.faults.clear();
        }
    }

    /// Makes exactly these drives unreachable, without changing their reported states.
    pub fn away(&self, drives: &[DriveId]) {
        self.lock().away = drives.to_vec();
    }

    /// Like `away`, but takes effect after `reads` more reads.
    pub fn away_after(&self, reads: usize, drives: &[DriveId]) {
        self.lock()
            .scheduled_outages
            .push_back((reads, drives.to_vec()));
    }

    /// Corrupts a block, so that it fails its checksum. Returns `false` if the block does not
    /// exist.
    pub fn corrupt_block(&self, drive: DriveId, id: &FragmentId, block: u64) -> bool {
        self.with(drive, |drive| match drive.fragments.get_mut(id) {
            Some(fragment) if block < fragment.header.blocks() => {
                fragment.corrupt_blocks.insert(block);
                true
            }
            _ => false,
        })
    }

    /// Removes a fragment, as if it had never been written. Returns `false` if it does not exist.
    pub fn lose(&self, drive: DriveId, id: &FragmentId) -> bool {
        self.with(drive, |drive| drive.fragments.remove(id).is_some())
    }

    /// Removes all fragments of a drive.
    pub fn wipe(&self, drive: DriveId) {
        self.with(drive, |drive| drive.fragments.clear());
    }

    /// Whether a drive has a fragment, whatever its state is.
    pub fn has(&self, drive: DriveId, id: &FragmentId) -> bool {
        self.with(drive, |drive| drive.fragments.contains_key(id))
    }

    /// Returns a stored block, or `None` if it is corrupt or missing.
    pub fn block(&self, drive: DriveId, id: &FragmentId, block: u64) -> Option<Bytes> {
        self.with(drive, |drive| drive.fragments.get(id)?.block(block))
    }

    /// Returns the number of fragments on all drives.
    pub fn fragment_count(&self) -> usize {
        let inner = self.lock();
        inner.drives.iter().map(|it| it.fragments.len()).sum()
    }

    /// Returns whether any stored block contains these bytes.
    pub fn holds(&self, bytes: &[u8]) -> bool {
        let inner = self.lock();
        let fragments = inner.drives.iter().flat_map(|it| it.fragments.values());
        let mut blocks = fragments.flat_map(|fragment| &fragment.blocks);
        blocks.any(|block| block.windows(bytes.len()).any(|window| window == bytes))
    }

    /// Returns the reads since the previous call.
    pub fn take_reads(&self) -> Vec<MemoryRead> {
        std::mem::take(&mut self.lock().reads)
    }

    /// Returns the total bytes of the blocks read from a drive.
    pub fn bytes_read(&self, drive: DriveId) -> usize {
        self.lock().bytes_read.get(&drive).copied().unwrap_or(0)
    }

    /// Returns the number of fragments that are being written.
    pub fn open_writers(&self) -> usize {
        let inner = self.lock();
        inner.drives.iter().map(|it| it.pending.len()).sum()
    }

    /// Returns the fragments that are being written, with their drives.
    pub fn writing(&self) -> Vec<(DriveId, FragmentId)> {
        let inner = self.lock();
        let pending_on_drive = |it: &MemoryDrive| {
            let id = it.drive.id;
            let ids = it.pending.iter().cloned();
            ids.map(move |fragment| (id, fragment)).collect::<Vec<_>>()
        };
        inner.drives.iter().flat_map(pending_on_drive).collect()
    }

    /// Returns the number of blocks in `write_block` calls that have not returned.
    pub fn held_blocks(&self) -> usize {
        self.shared.held_blocks.load(Ordering::SeqCst)
    }

    /// Applies a drive's unreachability and injected faults before a call starts.
    async fn apply_faults(&self, id: DriveId, call: Call) -> Result<(), StoreError> {
        let faults = {
            let mut inner = self.lock();
            if inner.away.contains(&id) {
                return Err(StoreError::Unavailable {
                    drive: id,
                    state: DriveState::Missing,
                    reason: "taken away".to_owned(),
                });
            }
            let drive = inner.drive(id);
            drive.map_or_else(Vec::new, |drive| drive.faults.clone())
        };
        for effect in faults.into_iter().filter_map(|fault| fault.effect(call)) {
            match effect {
                Effect::Fails => return Err(io(id)),
                Effect::Hangs => std::future::pending().await,
                Effect::Waits(delay) => tokio::time::sleep(delay).await,
            }
        }
        Ok(())
    }

    fn open<T>(
        &self,
        id: DriveId,
        usable: impl FnOnce(DriveState) -> bool,
        work: impl FnOnce(&mut MemoryDrive) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let unavailable = |state, reason: &str| StoreError::Unavailable {
            drive: id,
            state,
            reason: reason.to_owned(),
        };
        match self.lock().drive(id) {
            None => Err(unavailable(
                DriveState::Missing,
                "it is not a drive of this node",
            )),
            Some(drive) if !usable(drive.drive.state) => {
                Err(unavailable(drive.drive.state, &drive.drive.reason))
            }
            Some(drive) => work(drive),
        }
    }

    /// Returns the error for a contract violation, or panics in [`Self::strict`] mode.
    fn refuse<T>(&self, error: StoreError) -> Result<T, StoreError> {
        assert!(!self.is_strict, "{error}");
        Err(error)
    }
}

impl Inner {
    fn drive(&mut self, id: DriveId) -> Option<&mut MemoryDrive> {
        self.drives.iter_mut().find(|drive| drive.drive.id == id)
    }

    /// Records a read and applies any scheduled change of `away`.
    fn count(&mut self, read: MemoryRead) {
        self.reads.push(read);
        match self.scheduled_outages.front_mut() {
            Some((reads, _)) if *reads > 0 => *reads -= 1,
            Some(_) => self.away = self.scheduled_outages.pop_front().unwrap_or_default().1,
            None => {}
        }
    }
}

impl MemoryDrive {
    fn new(drive: Drive) -> Self {
        Self {
            drive,
            faults: Vec::new(),
            fragments: BTreeMap::new(),
            pending: HashSet::new(),
        }
    }

    fn find(&self, id: &FragmentId) -> Result<&Fragment, StoreError> {
        let not_found = || StoreError::NotFound {
            drive: self.drive.id,
            id: id.clone(),
        };
        self.fragments.get(id).ok_or_else(not_found)
    }
}

impl Fragment {
    fn block(&self, number: u64) -> Option<Bytes> {
        let is_intact = !self.corrupt_blocks.contains(&number);
        is_intact.then(|| self.blocks.get(number as usize).cloned())?
    }
}

fn io(drive: DriveId) -> StoreError {
    let source = Arc::new(io::Error::other("a fault that the test switched on"));
    StoreError::Io { drive, source }
}

fn online(state: DriveState) -> bool {
    state == DriveState::Online
}

struct MemoryWriter {
    store: MemoryStore,
    drive: DriveId,
    header: FragmentHeader,
    blocks: Vec<Bytes>,
}

/// A guard that counts a block as being written.
struct BlockGuard<'a>(&'a AtomicUsize);

impl<'a> BlockGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for BlockGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[boxed]
impl FragmentWriter for MemoryWriter {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        let number = self.blocks.len() as u64;
        if let Err(error) = check_block(&self.header, number, &block) {
            return self.store.refuse(error);
        }
        let _held = BlockGuard::new(&self.store.shared.held_blocks);
        self.store
            .apply_faults(self.drive, Call::Write(number))
            .await?;
        self.store.open(self.drive, online, |_| Ok(()))?;
        // Copy the block as a real drive would, so that the caller's buffer is released.
        self.blocks.push(Bytes::copy_from_slice(&block));
        Ok(())
    }

    async fn commit(mut self: Box<Self>) -> Result<(), StoreError> {
        if self.blocks.len() as u64 != self.header.blocks() {
            let early = StoreError::Contract("commit before all blocks were written");
            return self.store.refuse(early);
        }
        self.store.apply_faults(self.drive, Call::Commit).await?;
        let (header, blocks) = (self.header.clone(), std::mem::take(&mut self.blocks));
        self.store.open(self.drive, online, |drive| {
            let fragment = Fragment {
                header: header.clone(),
                blocks,
                corrupt_blocks: BTreeSet::new(),
            };
            let id = header.id;
            drive.fragments.insert(id.clone(), fragment);
            let has_fault = |fault| drive.faults.contains(&fault);
            let drive = drive.drive.id;
            if has_fault(MemoryFault::LostReply) {
                Err(io(drive))
            } else if has_fault(MemoryFault::Twice) {
                Err(StoreError::Exists { drive, id })
            } else {
                Ok(())
            }
        })
    }
}

impl Drop for MemoryWriter {
    fn drop(&mut self) {
        if let Some(drive) = self.store.lock().drive(self.drive) {
            drive.pending.remove(&self.header.id);
        }
    }
}

#[boxed]
impl FragmentStore for MemoryStore {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        if header.is_empty() {
            return self.refuse(StoreError::Contract("the fragment is empty"));
        }
        self.apply_faults(drive, Call::Create).await?;
        self.open(drive, online, |open| {
            let id = &header.id;
            if open.fragments.contains_key(id) || !open.pending.insert(id.clone()) {
                return Err(StoreError::Exists {
                    drive,
                    id: id.clone(),
                });
            }
            Ok(())
        })?;
        Ok(Box::new(MemoryWriter {
            store: self.clone(),
            drive,
            header,
            blocks: Vec::new(),
        }))
    }

    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        if let Err(error) = check_range(header, first, count) {
            return self.refuse(error);
        }
        self.lock().count(MemoryRead {
            drive,
            index: header.id.index,
            first,
            count,
        });
        self.apply_faults(drive, Call::Read).await?;
        let read = self.open(drive, DriveState::readable, |open| {
            let found = open.find(&header.id)?;
            if found.header != *header {
                return Ok(None);
            }
            let is_rotten = open.faults.contains(&MemoryFault::Rot);
            let block = |number| found.block(number).filter(|_| !is_rotten);
            Ok(Some((first..first + count).map(block).collect()))
        })?;
        match read {
            Some(blocks) => {
                let read = ReadBlocks { blocks };
                let bytes: usize = read.blocks.iter().flatten().map(Bytes::len).sum();
                *self.lock().bytes_read.entry(drive).or_default() += bytes;
                Ok(read)
            }
            None => self.refuse(StoreError::Corrupt {
                drive,
                id: header.id.clone(),
                what: "it has another layout or length".to_owned(),
                found: None,
            }),
        }
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        self.apply_faults(drive, Call::Stat).await?;
        self.open(drive, DriveState::readable, |open| {
            Ok(open.find(id)?.header.clone())
        })
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        self.apply_faults(drive, Call::Delete).await?;
        self.open(drive, DriveState::is_online_or_draining, |open| {
            let found = open.fragments.remove(id).is_some();
            Ok(if found {
                Deleted::Removed
            } else {
                Deleted::Absent
            })
        })
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.open(drive, DriveState::readable, |open| {
            let ids = open.fragments.range((from, Bound::Unbounded)).take(limit);
            Ok(ids.map(|(id, _)| id.clone()).collect())
        })
    }

    fn drives(&self) -> Vec<Drive> {
        let inner = self.lock();
        inner.drives.iter().map(|it| it.drive.clone()).collect()
    }

    /// An unresponsive drive simulates an offline node.
    fn is_on_offline_node(&self, drive: DriveId) -> bool {
        let is_unresponsive = |it: &Drive| it.id == drive && it.state == DriveState::NotResponding;
        self.drives().iter().any(is_unresponsive)
    }

    fn region_count(&self) -> usize {
        let inner = self.lock();
        let regions = inner.drives.iter().map(|it| &it.drive.region);
        regions.collect::<BTreeSet<_>>().len()
    }

    fn round_trip(&self, region: &Region) -> Option<Duration> {
        self.lock().round_trips.get(region).copied()
    }

    fn is_near(&self, drive: DriveId) -> bool {
        let inner = self.lock();
        let mut drives = inner.drives.iter().map(|it| &it.drive);
        drives.any(|it| it.id == drive && inner.local_zone.as_ref() == Some(&it.zone))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::conformance::{self, Sample};

    #[tokio::test]
    async fn passes_the_conformance_suite() {
        conformance::all(&MemoryStore::with_drives(2, 2)).await;
    }

    #[tokio::test]
    async fn injected_faults_take_effect() {
        let store = MemoryStore::with_drives(1, 1);
        let drive = store.drives()[0].id;
        let sample = Sample::new("1+0/4096", 10_000, 1);
        sample.put(&store, drive).await.unwrap();
        assert!(store.corrupt_block(drive, &sample.header.id, 1));
        let read = store.read(drive, &sample.header, 0, 3).await.unwrap();
        let good = |number: usize| Some(sample.blocks[number].clone());
        assert_eq!(read.blocks, [good(0), None, good(2)]);

        store.fault(drive, MemoryFault::Write(2));
        let other = Sample::new("1+0/4096", 10_000, 2);
        assert_matches!(other.put(&store, drive).await, Err(StoreError::Io { .. }));
        store.heal();
        store.fault(drive, MemoryFault::LostReply);
        assert_matches!(other.put(&store, drive).await, Err(StoreError::Io { .. }));
        assert_eq!(other.read(&store, drive).await.unwrap(), other.whole());

        store.set_state(drive, DriveState::Faulty, "gone mad");
        let refused = other.read(&store, drive).await;
        assert_matches!(
            refused,
            Err(StoreError::Unavailable { reason, .. }) if reason == "gone mad"
        );
    }
}
