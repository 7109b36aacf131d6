//! Simulated storage nodes that need no memory for the bulk-loaded fragments.
//!
//! Every object consists of zeros, so its parity is zeros too. Blob `n` is on tuple `n % tuples`,
//! so a drive's fragments can be computed from its tuples. Only fragments written or deleted since
//! the load are tracked.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{
    Deleted, Drive, DriveId, DriveState, FragmentHeader, FragmentId, FragmentIndex, FragmentStore,
    FragmentWriter, Generation, ReadBlocks, Region, StoreError,
};
use tokio::time::Instant;

use crate::load::{self, Size};

/// Identifies a fragment by its blob's number and its index.
type Number = (u32, u8);

/// One process's connection to all nodes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Nodes {
    shared: Arc<Shared>,
    link: Option<Arc<Link>>,
}

struct Shared {
    size: Size,
    region: Region,
    drives: Mutex<Arc<Vec<Drive>>>,
    contents: Mutex<HashMap<DriveId, Contents>>,
    requests: AtomicU64,
    written: AtomicU64,
    deleted: AtomicU64,
}

struct Contents {
    state: DriveState,
    /// The tuples that contain the drive, in order, each with the drive's index in the tuple.
    tuples: Vec<Number>,
    /// Fragments written since the load that the tuples don't imply.
    added: BTreeSet<Number>,
    /// Fragments that the tuples imply but that were deleted.
    removed: BTreeSet<Number>,
}

/// One process's network link, which carries one block at a time.
struct Link {
    bytes_per_second: u64,
    free_at: Mutex<Instant>,
}

impl Nodes {
    /// Creates nodes that hold the fragments of all objects.
    pub(crate) fn new(size: Size) -> Self {
        let shared = Shared {
            size,
            region: load::region(),
            drives: Mutex::default(),
            contents: Mutex::default(),
            requests: AtomicU64::new(0),
            written: AtomicU64::new(0),
            deleted: AtomicU64::new(0),
        };
        let nodes = Self {
            shared: Arc::new(shared),
            link: None,
        };
        (0..size.nodes()).for_each(|node| nodes.add_node(node));
        let (drives, mut contents) = (nodes.drives(), nodes.shared.contents.lock().unwrap());
        for (tuple, members) in (0..).zip(size.tuples()) {
            for (index, drive) in (0..).zip(members) {
                let held = contents.get_mut(&drives[drive].id).unwrap();
                held.tuples.push((tuple, index));
            }
        }
        drop(contents);
        nodes
    }

    /// Returns the same nodes for another process, whose link has this bandwidth.
    pub(crate) fn over_link(&self, bytes_per_second: u64) -> Self {
        let free_at = Mutex::new(Instant::now());
        Self {
            shared: Arc::clone(&self.shared),
            link: Some(Arc::new(Link {
                bytes_per_second,
                free_at,
            })),
        }
    }

    /// Adds a node with empty drives.
    pub(crate) fn add_node(&self, node: usize) {
        self.add_node_in(node, &self.shared.region);
    }

    pub(crate) fn add_node_in(&self, node: usize, region: &Region) {
        for mut drive in MemoryStore::with_drives(self.shared.size.drives_per_node, 1).drives() {
            (drive.node, drive.region) = (format!("node-{node}"), region.clone());
            let contents = Contents {
                state: drive.state,
                tuples: Vec::new(),
                added: BTreeSet::new(),
                removed: BTreeSet::new(),
            };
            self.shared
                .contents
                .lock()
                .unwrap()
                .insert(drive.id, contents);
            Arc::make_mut(&mut self.shared.drives.lock().unwrap()).push(drive);
        }
    }

    pub(crate) fn set_state(&self, id: DriveId, state: DriveState) {
        self.shared
            .contents
            .lock()
            .unwrap()
            .get_mut(&id)
            .unwrap()
            .state = state;
        let mut drives = self.shared.drives.lock().unwrap();
        let drive = Arc::make_mut(&mut drives).iter_mut().find(|it| it.id == id);
        drive.unwrap().state = state;
    }

    pub(crate) fn remove(&self, id: DriveId) {
        self.set_state(id, DriveState::Missing);
        Arc::make_mut(&mut self.shared.drives.lock().unwrap()).retain(|drive| drive.id != id);
    }

    /// Counts the fragments on these drives, regardless of the drives' state.
    pub(crate) fn fragments_on(&self, drives: &[DriveId]) -> u64 {
        let contents = self.shared.contents.lock().unwrap();
        let count = |held: &Contents| held.loaded(self.shared.size, 0).count() + held.added.len();
        drives
            .iter()
            .map(|drive| count(&contents[drive]) as u64)
            .sum()
    }

    pub(crate) fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Relaxed)
    }

    pub(crate) fn written(&self) -> u64 {
        self.shared.written.load(Ordering::Relaxed)
    }

    pub(crate) fn deleted(&self) -> u64 {
        self.shared.deleted.load(Ordering::Relaxed)
    }

    fn request<T>(
        &self,
        drive: DriveId,
        answer: impl FnOnce(&mut Contents) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.shared.requests.fetch_add(1, Ordering::Relaxed);
        let mut contents = self.shared.contents.lock().unwrap();
        let held = contents.get_mut(&drive).unwrap();
        if !held.state.readable() {
            let (state, reason) = (held.state, "lost".to_owned());
            return Err(StoreError::Unavailable {
                drive,
                state,
                reason,
            });
        }
        answer(held)
    }

    fn id(&self, (blob, index): Number) -> FragmentId {
        FragmentId {
            blob: load::blob_id(blob),
            region: self.shared.region.clone(),
            generation: Generation(0),
            index: FragmentIndex(index),
        }
    }

    async fn transfer(&self, bytes: u64) {
        let Some(link) = &self.link else { return };
        let end = {
            let mut free_at = link.free_at.lock().unwrap();
            let time = Duration::from_nanos(bytes * 1_000_000_000 / link.bytes_per_second);
            *free_at = Instant::now().max(*free_at) + time;
            *free_at
        };
        tokio::time::sleep_until(end).await;
    }
}

fn number(id: &FragmentId) -> Number {
    (load::blob_number(id.blob), id.index.0)
}

fn zeros(header: &FragmentHeader, block: u64) -> Bytes {
    Bytes::from(vec![0; header.block_len(block) as usize])
}

impl Contents {
    fn was_loaded(&self, size: Size, (blob, index): Number) -> bool {
        let tuple = blob % size.tuple_count();
        blob < size.objects && self.tuples.binary_search(&(tuple, index)).is_ok()
    }

    fn has(&self, size: Size, number: Number) -> bool {
        self.added.contains(&number)
            || self.was_loaded(size, number) && !self.removed.contains(&number)
    }

    /// Returns the bulk-loaded fragments that the drive still has, in order, starting at blob
    /// `first`.
    fn loaded(&self, size: Size, first: u32) -> impl Iterator<Item = Number> {
        let count = size.tuple_count();
        (first / count..size.objects.div_ceil(count))
            .flat_map(move |round| {
                self.tuples
                    .iter()
                    .map(move |(tuple, index)| (round * count + tuple, *index))
            })
            .filter(move |number| {
                (first..size.objects).contains(&number.0) && !self.removed.contains(number)
            })
    }
}

#[boxed]
impl FragmentStore for Nodes {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        let (nodes, id) = (self.clone(), header.id);
        Ok(Box::new(Writer { nodes, drive, id }))
    }

    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        self.stat(drive, &header.id).await?;
        let blocks: Vec<_> = (first..first + count)
            .map(|block| Some(zeros(header, block)))
            .collect();
        self.transfer(blocks.iter().flatten().map(|it| it.len() as u64).sum())
            .await;
        Ok(ReadBlocks { blocks })
    }

    async fn read_many(
        &self,
        drive: DriveId,
        headers: &[FragmentHeader],
    ) -> Result<Vec<Option<Bytes>>, StoreError> {
        let blocks: Vec<_> = self.request(drive, |held| {
            let first_block = |it: &FragmentHeader| {
                held.has(self.shared.size, number(&it.id))
                    .then(|| zeros(it, 0))
            };
            Ok(headers.iter().map(first_block).collect())
        })?;
        self.transfer(blocks.iter().flatten().map(|it| it.len() as u64).sum())
            .await;
        Ok(blocks)
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        let (size, id) = (self.shared.size, id.clone());
        self.request(drive, |held| match held.has(size, number(&id)) {
            true => Ok(FragmentHeader {
                id,
                layout: load::layout(),
                blob_len: size.object_len,
            }),
            false => Err(StoreError::NotFound { drive, id }),
        })
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        self.request(drive, |held| {
            let number = number(id);
            if !held.has(self.shared.size, number) {
                return Ok(Deleted::Absent);
            }
            if !held.added.remove(&number) {
                held.removed.insert(number);
            }
            self.shared.deleted.fetch_add(1, Ordering::Relaxed);
            Ok(Deleted::Removed)
        })
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        let first = after.map_or(0, |after| load::blob_number(after.blob));
        let mut numbers: Vec<Number> = self.request(drive, |held| {
            // The first blob's fragments may be before `after`.
            let loaded = held
                .loaded(self.shared.size, first)
                .take(limit + load::WIDTH);
            let added = held.added.range((first, 0)..).take(limit + load::WIDTH);
            Ok(loaded.chain(added.copied()).collect())
        })?;
        numbers.sort_unstable();
        let ids = numbers.into_iter().map(|number| self.id(number));
        Ok(ids.filter(|id| Some(id) > after).take(limit).collect())
    }

    fn drives(&self) -> Vec<Drive> {
        self.known_drives().to_vec()
    }

    fn known_drives(&self) -> Arc<Vec<Drive>> {
        Arc::clone(&self.shared.drives.lock().unwrap())
    }

    fn is_remote(&self) -> bool {
        true
    }
}

struct Writer {
    nodes: Nodes,
    drive: DriveId,
    id: FragmentId,
}

#[boxed]
impl FragmentWriter for Writer {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        self.nodes.transfer(block.len() as u64).await;
        Ok(())
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        let Self { nodes, drive, id } = *self;
        nodes.request(drive, |held| {
            let number = number(&id);
            if held.has(nodes.shared.size, number) {
                return Err(StoreError::Exists { drive, id });
            }
            if !held.removed.remove(&number) {
                held.added.insert(number);
            }
            nodes.shared.written.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })
    }
}
