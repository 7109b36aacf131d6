//! How much of the process one drive may tie up: threads that wait for its disk, and the memory of
//! what waits to be written to it.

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
/// What may wait in memory for a drive that may be about to hang. What is beyond it goes elsewhere, or
/// is owed.
const HELD_BYTES: usize = 64 << 20;
/// A drive may be about to hang when it has not answered for so long. Other than the time after which
/// it is silent this does not grow with what was written: memory does not either.
const HESITATION: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Clone)]
pub(crate) struct Lanes {
    pub(super) reads: Arc<Semaphore>,
    /// Separate, so that reads of cached blocks do not wait behind these seeks.
    pub(super) prefetches: Arc<Semaphore>,
    pub(super) writes: Arc<Semaphore>,
    held_bytes: Arc<AtomicU64>,
}

/// Memory that waits for a drive, counted until this is dropped.
pub(super) struct Held {
    held_bytes: Arc<AtomicU64>,
    bytes: u64,
}

impl Default for Lanes {
    fn default() -> Self {
        let lane = || Arc::new(Semaphore::new(OPERATIONS_AT_ONCE));
        Self {
            reads: lane(),
            prefetches: lane(),
            writes: lane(),
            held_bytes: Arc::default(),
        }
    }
}

impl Lanes {
    /// Counts `bytes` that will wait for the drive. Refused where much does and it does not answer.
    pub(super) fn hold(&self, health: &Health, bytes: u64) -> Result<Held, StoreError> {
        let before = self.held_bytes.fetch_add(bytes, Ordering::Relaxed);
        let held = Held {
            held_bytes: Arc::clone(&self.held_bytes),
            bytes,
        };
        if before + bytes > scaled(HELD_BYTES) as u64 && health.calls().oldest() > HESITATION {
            let reason = format!("its disk is not responding, with {before} bytes queued");
            return Err(health.unavailable((DriveState::NotResponding, reason)));
        }
        Ok(held)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Waits until the lane has room.
pub(super) async fn enter(
    health: &Health,
    lane: &Arc<Semaphore>,
) -> Result<OwnedSemaphorePermit, StoreError> {
    let permit = Arc::clone(lane).acquire_owned();
    let permit = health.unless_silent(permit).await?;
    permit.map_err(|_| health.stopped())
}

/// Runs `work` on a thread that may block, when the lane has room. If the caller is gone before
/// the work began, it does not begin; once begun, it ends, though the caller is told no later than
/// the drive is known not to answer.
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
    let done = health.unless_silent(job).await?;
    done.unwrap_or_else(|_| Err(health.stopped()))
}

/// [`on_thread`] for one of the `short_reads`, of `len` bytes.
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
    let done = health.unless_silent(job).await?;
    done.unwrap_or_else(|| Err(health.stopped()))
}

/// Drops what can only be dropped by asking the disk for something, when the lane has room.
pub(super) fn drop_on_thread<T: Send + 'static>(lane: &Arc<Semaphore>, left: T) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return;
    };
    let lane = Arc::clone(lane);
    runtime.spawn(async move {
        let permit = lane.acquire_owned().await;
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            drop(left);
        });
    });
}
