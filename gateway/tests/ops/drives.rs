//! In-memory drives, addressed by index, that tests can take offline, corrupt and wipe.

use holdfast_storage_node::memory::{MemoryFault, MemoryStore};
use holdfast_types::{Drive, DriveClass, DriveId, DriveState, FragmentStore as _, Region};

/// The drives. Clones share them.
#[derive(Clone)]
pub(crate) struct Drives(pub(crate) MemoryStore);

impl Drives {
    pub(crate) fn new(count: usize, region: &Region) -> Self {
        let drive = |n: usize| Drive {
            id: DriveId::generate(),
            region: region.clone(),
            zone: format!("zone-{n}"),
            node: format!("node-{n}"),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            path: String::new(),
            capacity_bytes: 1 << 40,
            free_bytes: 1 << 39,
            reserve_bytes: 0,
        };
        Self(MemoryStore::new((0..count).map(drive).collect()).strict())
    }

    fn id(&self, at: usize) -> DriveId {
        self.0.drives()[at].id
    }

    /// Takes the drive at this index offline, or brings it back.
    pub(crate) fn set_state(&self, at: usize, state: DriveState) {
        self.0.set_state(self.id(at), state, "taken away");
    }

    /// Corrupts every block on the drive at this index.
    pub(crate) fn rot(&self, at: usize) {
        self.0.fault(self.id(at), MemoryFault::Rot);
    }

    /// Wipes the drive at this index.
    pub(crate) fn wipe(&self, at: usize) {
        self.0.wipe(self.id(at));
    }

    /// Returns the number of fragments on all drives.
    pub(crate) fn fragment_count(&self) -> usize {
        self.0.fragment_count()
    }

    /// Whether a block on any drive contains these bytes.
    pub(crate) fn hold(&self, bytes: &[u8]) -> bool {
        self.0.holds(bytes)
    }

    /// Returns the number of blocks read since the previous call.
    pub(crate) fn take_blocks_read(&self) -> u64 {
        self.0.take_reads().iter().map(|read| read.count).sum()
    }
}
