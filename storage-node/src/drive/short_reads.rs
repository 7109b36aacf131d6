//! Runs concurrent short reads on one blocking thread.
//!
//! Waking a thread costs three times as much as reading a cached record. So a read first yields to
//! the other tasks on its thread, and all reads queued by then go to one blocking thread, across
//! drives. A slow drive cannot stall the others: a read that has not started after [`MAX_QUEUE_WAIT`]
//! gets its own thread, and so does every read while reads are slow.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{Instant, timeout};

/// Longer reads get their own thread.
pub(super) const SHORT_READ_BYTES: u64 = 384 << 10;
/// How long a read waits behind others before it gets its own thread.
const MAX_QUEUE_WAIT: Duration = Duration::from_millis(1);
/// A read that takes longer than this plus 1 ns per byte has waited for a disk or for the CPU.
const MAX_QUICK_READ: Duration = Duration::from_micros(100);
/// A slow read adds this to [`ShortReads::slowness`] and a fast read subtracts 1, so one slow read
/// in eight is tolerated.
const SLOW_WEIGHT: u32 = 7;
const SLOWNESS_LIMIT: u32 = 4 * SLOW_WEIGHT;

/// The queue of short reads that all drives share.
#[derive(Default)]
pub(crate) struct ShortReads {
    /// Weak references, so that a cancelled read is skipped.
    queued: Mutex<Vec<Weak<Job>>>,
    /// A leaky bucket of slow reads.
    slowness: AtomicU32,
}

/// A read that is run by the first thread to take it.
struct Job(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl Job {
    fn run(&self) {
        let work = self.0.lock().take();
        if let Some(work) = work {
            work();
        }
    }

    fn has_begun(&self) -> bool {
        self.0.lock().is_none()
    }
}

impl ShortReads {
    /// Runs `work`, which reads `len` bytes, on a thread that may block. `None` if it panicked.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        len: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let this = Arc::clone(self);
        let timed = move || {
            let began = Instant::now();
            let done = work();
            this.record(began.elapsed().saturating_sub(Duration::from_nanos(len)));
            done
        };
        if self.slowness.load(Ordering::Relaxed) > SLOWNESS_LIMIT {
            return spawn_blocking(timed).await.ok();
        }
        let (done, mut result) = oneshot::channel();
        let job = Arc::new(Job(Mutex::new(Some(Box::new(move || {
            drop(done.send(timed()))
        })))));
        self.queued.lock().push(Arc::downgrade(&job));
        yield_now().await;
        let batch = std::mem::take(&mut *self.queued.lock());
        let is_first = batch
            .first()
            .is_some_and(|first| first.as_ptr() == Arc::as_ptr(&job));
        if !batch.is_empty() {
            spawn_blocking(move || {
                batch
                    .iter()
                    .filter_map(Weak::upgrade)
                    .for_each(|job| job.run())
            });
        }
        if !is_first {
            if let Ok(result) = timeout(MAX_QUEUE_WAIT, &mut result).await {
                return result.ok();
            }
            if !job.has_begun() {
                let job = Arc::clone(&job);
                spawn_blocking(move || job.run());
            }
        }
        result.await.ok()
    }

    fn record(&self, took: Duration) {
        let next = |level: u32| match took > MAX_QUICK_READ {
            true => Some((level + SLOW_WEIGHT).min(2 * SLOWNESS_LIMIT)),
            false => level.checked_sub(1),
        };
        let _at_zero = self
            .slowness
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::future::join_all;

    use super::{Arc, Duration, MAX_QUICK_READ, Ordering, SLOWNESS_LIMIT, ShortReads};

    #[tokio::test(start_paused = true)]
    async fn concurrent_reads_share_a_thread() {
        let reads = Arc::<ShortReads>::default();
        let threads = join_all((0..8).map(|_| reads.run(0, || std::thread::current().id()))).await;
        assert!(threads[0].is_some() && threads.iter().all(|it| *it == threads[0]));
    }

    #[tokio::test]
    async fn a_hung_or_panicking_read_does_not_block_others() {
        let reads = Arc::<ShortReads>::default();
        let (release, released) = mpsc::channel();
        let hanging = reads.run(0, move || released.recv().unwrap());
        let behind = reads.run(0, move || release.send(7).unwrap());
        assert_eq!(futures::join!(hanging, behind), (Some(7), Some(())));

        let reads = Arc::<ShortReads>::default();
        let panicking = reads.run(0, || panic!("on purpose"));
        assert_eq!(
            futures::join!(panicking, reads.run(0, || 8)),
            (None::<()>, Some(8))
        );
    }

    #[test]
    fn slowness_rises_with_slow_reads_and_decays() {
        let reads = ShortReads::default();
        let repeat = |count, took| {
            (0..count).for_each(|_| reads.record(took));
            reads.slowness.load(Ordering::Relaxed) > SLOWNESS_LIMIT
        };
        assert!(!repeat(1, Duration::from_secs(1)), "one pause");
        assert!(repeat(1000, 2 * MAX_QUICK_READ));
        assert!(!repeat(SLOWNESS_LIMIT, MAX_QUICK_READ));
    }
}
