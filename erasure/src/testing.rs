//! Test helpers that create in-memory drives and their topology.

use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{Drive, DriveClass, DriveId, DriveState, Pool, Region};

pub(crate) fn region() -> Region {
    Region::parse("here").unwrap()
}

pub(crate) fn pool() -> Pool {
    Pool::default_in(region())
}

/// Returns a healthy drive on the given node of the given zone.
pub(crate) fn drive_in(zone: &str, node: &str) -> Drive {
    Drive {
        id: DriveId::generate(),
        region: region(),
        zone: zone.to_owned(),
        node: node.to_owned(),
        class: DriveClass::DEFAULT,
        state: DriveState::Online,
        reason: String::new(),
        path: String::new(),
        capacity_bytes: 1 << 40,
        free_bytes: 1 << 39,
        reserve_bytes: 0,
    }
}

/// Returns a store with these drives that panics on misuse by the data path.
pub(crate) fn store_of(drives: Vec<Drive>) -> MemoryStore {
    MemoryStore::new(drives).strict()
}

/// Like `store_of`, with `count` drives, each on its own node in its own zone.
pub(crate) fn store_with(count: usize) -> MemoryStore {
    let names = (0..count).map(|n| n.to_string());
    store_of(names.map(|name| drive_in(&name, &name)).collect())
}
