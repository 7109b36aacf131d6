//! The repair status shown to operators. A *debt* is a row that queues a fragment for repair.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The pending repairs of blobs with the same number of spares (further fragment losses they can
/// survive).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RepairBacklog {
    /// Number of blobs.
    pub blobs: u64,
    /// Number of their fragments that need repair.
    pub fragments: u64,
    /// Total size of those fragments, in bytes.
    pub bytes: u64,
    /// When the oldest of these debts was recorded.
    pub oldest_ms: u64,
}

/// The current state of the repair.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RepairStatus {
    /// When the last complete count of the debts finished; 0 before the first.
    pub as_of_ms: u64,
    /// The backlog at that count, by how many more fragments the blobs could lose. Negative means
    /// unreadable.
    pub by_spares: BTreeMap<i16, RepairBacklog>,
    /// Number of fragments rebuilt since the process started.
    pub repaired_fragments: u64,
    /// Total size of the rebuilt fragments, in bytes.
    pub repaired_bytes: u64,
    /// Number of debts cleared without a rebuild, because the fragment was found intact.
    pub intact_fragments: u64,
    /// Number of failed attempts to repair a blob since the process started.
    pub failures: u64,
    /// Number of fragments that the last round could not repair, for lack of target drives or
    /// sources.
    pub blocked: u64,
    /// Repair rate in bytes per second while there is a backlog, including rests.
    pub bytes_per_second: u64,
    /// Bytes of the last counted backlog that have not been repaired since.
    pub remaining_bytes: u64,
    /// The most recent error; empty if the last round had none.
    pub last_error: String,
}

impl RepairStatus {
    /// Returns the seconds until the backlog is cleared at the current rate, or `None` if the rate
    /// is zero.
    pub fn eta_seconds(&self) -> Option<u64> {
        if self.remaining_bytes == 0 {
            return Some(0);
        }
        (self.bytes_per_second > 0).then(|| self.remaining_bytes.div_ceil(self.bytes_per_second))
    }
}

/// A shared handle to the repair status. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RepairHandle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    status: Mutex<RepairStatus>,
    changes: watch::Sender<()>,
}

impl RepairHandle {
    /// Returns the current status.
    pub fn status(&self) -> RepairStatus {
        let status = self.0.status.lock();
        status.clone()
    }

    /// Returns a receiver that is notified when the repair backlog changes.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut RepairStatus)) {
        change(&mut self.0.status.lock());
    }

    pub(crate) fn debts_changed(&self) {
        self.0.changes.send_replace(());
    }
}
