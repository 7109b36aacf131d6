//! Tracks the nodes' zones: which one this process is in, and the bytes transferred to and from
//! each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_types::ZoneTraffic;
use parking_lot::Mutex;

/// The traffic counters of all zones.
#[derive(Debug)]
pub(super) struct Zones {
    /// This process's zone, if it is configured.
    own: Option<String>,
    all: Mutex<BTreeMap<String, Arc<Zone>>>,
}

/// The traffic counters of one zone.
#[derive(Debug)]
pub(super) struct Zone {
    /// Whether this process is in the zone.
    pub(super) is_near: bool,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl Zones {
    pub(super) const fn new(own: Option<String>) -> Self {
        Self {
            own,
            all: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns the zone with this name, creating it if necessary. An existing zone keeps its
    /// counters.
    pub(super) fn get(&self, name: &str) -> Arc<Zone> {
        let mut all = self.all.lock();
        if let Some(zone) = all.get(name) {
            return Arc::clone(zone);
        }
        let zone = Arc::new(Zone {
            is_near: self.own.as_deref() == Some(name),
            read_bytes: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
        });
        all.insert(name.to_owned(), Arc::clone(&zone));
        zone
    }

    pub(super) fn traffic(&self) -> Vec<ZoneTraffic> {
        let all = self.all.lock();
        let all = all.iter().map(|(name, zone)| ZoneTraffic {
            own_zone: self.own.clone(),
            node_zone: name.clone(),
            read_bytes: zone.read_bytes.load(Ordering::Relaxed),
            written_bytes: zone.written_bytes.load(Ordering::Relaxed),
        });
        all.collect()
    }
}

impl Zone {
    pub(super) fn count_read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_written(&self, bytes: usize) {
        self.written_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
