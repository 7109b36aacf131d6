//! Re-encoding counters of this process, for metrics. A job's progress is stored in its database
//! row.

use holdfast_metadata::placement::reencode::JobProgress;

use crate::runner::status::StatusHandle;

/// Re-encoding statistics of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReencodeStatus {
    /// Number of blobs moved.
    pub moved_blobs: u64,
    /// Total size of the moved blobs, in bytes.
    pub moved_bytes: u64,
    /// Bytes of fragments written for the moved blobs.
    pub written_bytes: u64,
    /// Number of blobs that could not be moved.
    pub failed_blobs: u64,
    /// Whether a job is being processed.
    pub is_active: bool,
    /// Bytes that the current job still has to move; 0 if there is no job.
    pub remaining_bytes: u64,
    /// Number of pending layout checks in this region, counted up to a limit.
    pub pending_checks: u64,
}

/// A shared handle to the re-encoding status. Cheap to clone.
pub type ReencodeHandle = StatusHandle<ReencodeStatus>;

impl ReencodeHandle {
    pub(super) fn moved(&self, bytes: u64, stored_bytes: u64) {
        self.change(|status| {
            status.moved_blobs += 1;
            status.moved_bytes += bytes;
            status.written_bytes += stored_bytes;
        });
    }

    pub(super) fn failed(&self) {
        self.change(|status| status.failed_blobs += 1);
    }

    pub(super) fn set_pending_checks(&self, pending: u64) {
        self.change(|status| status.pending_checks = pending);
    }

    pub(super) fn set_progress(&self, progress: Option<&JobProgress>) {
        let remaining_bytes = progress.map_or(0, JobProgress::remaining_bytes);
        self.change(|status| {
            status.is_active = progress.is_some();
            status.remaining_bytes = remaining_bytes;
        });
    }
}
