//! Per-drive limits on blocked threads and on memory for pending writes. A *lane* is a semaphore
//! that limits one kind of operation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_types::memory::scaled;
use holdfast_types::{DriveState, StoreError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::health::Health;
use super::short_reads::ShortReads;

/// Operations that each lane of a drive runs at once. All drives share 512 blocking threads, and a drive that hangs
/// must not take them all.
const OPERATIONS_AT_ONCE: usize = 16;
/// Limit on pending write bytes for a stalled drive. Further fragments go to another drive or
/// become pending repairs.
const MAX_PENDING_BYTES: usize = 64 << 20;
/// A drive counts as stalled when a disk call takes this long. The timeout for an unresponsive
/// drive (see `outstanding`) grows with the bytes written. This one does not, because it protects a
/// fixed amount of memory.
const STALL_TIME: Duration = Duration::from_secs(10);

/// The concurrency and memory limits of one drive.
#[derive(Clone)]
pub(crate) struct Lanes {
    pub(super) reads: Arc<Semaphore>,
    /// Prefetches have their own lane, so that reads of cached blocks do not wait behind their
    /// seeks.
    pub(super) prefetches: Arc<Semaphore>,
    pub(super) writes: Arc<Semaphore>,
    pending_bytes: Arc<AtomicU64>,
}

/// A guard that counts bytes as pending for a drive until it is dropped.
pub(super) struct Held {
    pending_bytes: Arc<AtomicU64>,
    bytes: u64,
}

impl Default for Lanes {
    fn default() -> Self {
        let lane = || Arc::new(Semaphore::new(OPERATIONS_AT_ONCE));
        Self {
            reads: lane(),
            prefetches: lane(),
            writes: lane(),
            pending_bytes: Arc::default(),
        }
    }
}

impl Lanes {
    /// Counts `bytes` as pending. Fails if the drive is stalled and the total exceeds the limit.
    pub(super) fn hold(&self, health: &Health, bytes: u64) -> Result<Held, StoreError> {
        let before = self.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        let held = Held {
            pending_bytes: Arc::clone(&self.pending_bytes),
            bytes,
        };
        if before + bytes > scaled(MAX_PENDING_BYTES) as u64 && health.calls().oldest() > STALL_TIME
        {
            let reason = format!("its disk is not responding, with {before} bytes queued");
            return Err(health.unavailable((DriveState::NotResponding, reason)));
        }
        Ok(held)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.pending_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Waits for a permit of the lane.
pub(super) async fn enter(
    health: &Health,
    lane: &Arc<Semaphore>,
) -> Result<OwnedSemaphorePermit, StoreError> {
    let permit = Arc::clone(lane).acquire_owned();
    let permit = health.cancel_if_unresponsive(permit).await?;
    permit.map_err(|_| health.thread_exited_error())
}

/// Runs `work` on a blocking thread once the lane has a permit. If the caller is cancelled before
/// that, the work never starts. Started work always runs to completion, but the caller gets an
/// error as soon as the drive is unresponsive.
pub(super) async fn on_thread<T: Send + 'static>(
    health: &Health,
    lane: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let permit = enter(health, lane).await?;
    let job = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    let done = health.cancel_if_unresponsive(job).await?;
    done.unwrap_or_else(|_| Err(health.thread_exited_error()))
}

/// Like [`on_thread`], but runs a read of `len` bytes on the shared `short_reads` threads.
pub(super) async fn on_shared_thread<T: Send + 'static>(
    health: &Health,
    lane: &Arc<Semaphore>,
    short_reads: &Arc<ShortReads>,
    len: u64,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let permit = enter(health, lane).await?;
    let job = short_reads.run(len, move || {
        let _permit = permit;
        work()
    });
    let done = health.cancel_if_unresponsive(job).await?;
    done.unwrap_or_else(|| Err(health.thread_exited_error()))
}

/// Drops a value whose destructor does disk I/O on a blocking thread, once the lane has a permit.
pub(super) fn drop_on_thread<T: Send + 'static>(lane: &Arc<Semaphore>, value: T) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return;
    };
    let lane = Arc::clone(lane);
    runtime.spawn(async move {
        let permit = lane.acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            drop(value);
        });
    });
}
