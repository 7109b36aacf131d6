//! Tracks outstanding disk calls to detect a hung drive.
//!
//! A hung disk returns no error. With a stopped FUSE process, a frozen file system, or a lost
//! server or controller, calls simply never return. Every call is therefore registered while it
//! runs. When the oldest call exceeds its timeout, the drive is *unresponsive*, and operations stop
//! waiting for it until that call returns.
//!
//! The task that refreshes the drives advances the clock with [`CallTracker::pass`]. A pause of the
//! process or machine therefore does not count towards the timeout.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_types::mutant::{self, Mutant};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The timeout of a call when little data is unsynced. Linux waits as long for a disk command
/// before it resets the disk. A sync on a busy disk takes a second or two.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes that even a slow, busy disk writes per second. The timeout grows with the unsynced bytes
/// at this rate, because a sync writes them all and other calls wait for it.
const MIN_WRITE_RATE: u64 = 16 << 20;
/// The most that unsynced bytes add to the timeout. Their count overstates the work of a sync,
/// because the kernel has already written much of the data back.
const MAX_TIMEOUT_EXTENSION: Duration = Duration::from_secs(270);

/// The outstanding disk calls of one drive.
pub(crate) struct CallTracker {
    calls: Mutex<Calls>,
    unsynced_bytes: AtomicU64,
    /// The reason while the drive is unresponsive.
    unresponsive: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct Calls {
    /// The clock that `pass` advances.
    now: Duration,
    next: u64,
    /// The running calls, oldest first.
    running: Vec<Call>,
}

struct Call {
    number: u64,
    description: &'static str,
    begun: Duration,
}

/// A guard that keeps a call registered until it is dropped.
pub(super) struct CallGuard<'o> {
    tracker: &'o CallTracker,
    number: u64,
}

impl Default for CallTracker {
    fn default() -> Self {
        Self {
            calls: Mutex::default(),
            unsynced_bytes: AtomicU64::new(0),
            unresponsive: watch::Sender::new(None),
        }
    }
}

impl CallTracker {
    /// Registers a call. `description` describes it in messages.
    pub(super) fn begin(&self, description: &'static str) -> CallGuard<'_> {
        let mut calls = self.calls.lock();
        let (number, begun) = (calls.next, calls.now);
        calls.next += 1;
        calls.running.push(Call {
            number,
            description,
            begun,
        });
        CallGuard {
            tracker: self,
            number,
        }
    }

    /// Returns the total number of calls that were ever registered.
    pub(super) fn begun(&self) -> u64 {
        self.calls.lock().next
    }

    /// Advances the clock by `time` and checks the timeout.
    pub(super) fn pass(&self, time: Duration) {
        let mut calls = self.calls.lock();
        calls.now += time;
        self.check_timeout(&calls);
    }

    /// Returns the age of the oldest running call.
    pub(super) fn oldest(&self) -> Duration {
        self.calls.lock().oldest()
    }

    /// Counts bytes that were written but not synced.
    pub(super) fn add_unsynced(&self, bytes: u64) {
        self.unsynced_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Stops counting bytes that were synced or never will be.
    pub(super) fn subtract_unsynced(&self, bytes: u64) {
        self.unsynced_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn timeout(&self) -> Duration {
        let seconds = self.unsynced_bytes.load(Ordering::Relaxed) / MIN_WRITE_RATE;
        CALL_TIMEOUT + Duration::from_secs(seconds).min(MAX_TIMEOUT_EXTENSION)
    }

    /// Updates whether the drive is unresponsive. The caller holds the lock on `calls`.
    fn check_timeout(&self, calls: &Calls) {
        let is_overdue = calls.oldest() > self.timeout() && !mutant::active(Mutant::TrustHanging);
        let call = calls.running.first().filter(|_| is_overdue);
        self.unresponsive.send_if_modified(|reason| {
            // Keep the reason constant while the drive is unresponsive, because it is compared to
            // detect changes.
            let has_changed = reason.is_some() != call.is_some();
            if has_changed {
                *reason = call.map(|call| {
                    let (description, seconds) = (call.description, CALL_TIMEOUT.as_secs());
                    format!("its disk has not responded for more than {seconds} s ({description})")
                });
            }
            has_changed
        });
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        self.unresponsive.borrow().is_some()
    }

    /// Returns the reason if the drive is unresponsive.
    pub(super) fn unresponsive_reason(&self) -> Option<String> {
        self.unresponsive.borrow().clone()
    }

    /// Awaits `work`, or returns `None` as soon as the drive is unresponsive. Tasks that `work`
    /// started on other threads continue.
    pub(super) async fn cancel_if_unresponsive<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut reason = self.unresponsive.subscribe();
        let unresponsive = async move {
            // The sender lives as long as `self`.
            let _ = reason.wait_for(Option::is_some).await;
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = unresponsive => None,
        }
    }
}

impl Calls {
    fn oldest(&self) -> Duration {
        let first = self.running.first();
        first.map_or(Duration::ZERO, |call| self.now.saturating_sub(call.begun))
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let mut calls = self.tracker.calls.lock();
        // The list is short: at most one call per thread of this drive.
        calls.running.retain(|call| call.number != self.number);
        if self.tracker.is_unresponsive() {
            self.tracker.check_timeout(&calls);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn an_overdue_call_makes_the_drive_unresponsive_until_it_returns() {
        let calls = CallTracker::default();
        calls.pass(CALL_TIMEOUT * 10);
        assert!(!calls.is_unresponsive(), "nothing is asked of it");
        let first = calls.begin("a write");
        calls.pass(CALL_TIMEOUT);
        assert!(!calls.is_unresponsive());
        let second = calls.begin("a read");
        calls.pass(SECOND);
        let reason = calls.unresponsive_reason().expect("the first is overdue");
        assert!(reason.contains("(a write)"), "{reason}");
        drop(first);
        assert!(!calls.is_unresponsive(), "the second is not overdue");
        calls.pass(CALL_TIMEOUT);
        let reason = calls.unresponsive_reason().expect("now it is");
        assert!(reason.contains("(a read)"), "{reason}");
        drop(second);
        assert!(!calls.is_unresponsive());
    }

    #[test]
    fn consecutive_short_calls_do_not_time_out() {
        let calls = CallTracker::default();
        let mut last = calls.begin("a sync");
        for _ in 0..100 {
            calls.pass(CALL_TIMEOUT / 2);
            last = calls.begin("a sync");
            assert!(!calls.is_unresponsive());
        }
        drop(last);
    }

    #[test]
    fn unsynced_bytes_extend_the_timeout() {
        let calls = CallTracker::default();
        let written = 60 * MIN_WRITE_RATE;
        calls.add_unsynced(written);
        let sync = calls.begin("a sync");
        calls.pass(CALL_TIMEOUT + 60 * SECOND);
        assert!(!calls.is_unresponsive(), "it may still be writing");
        calls.pass(SECOND);
        assert!(calls.is_unresponsive());
        drop(sync);
        calls.subtract_unsynced(written);

        // The timeout is bounded regardless of how much was written.
        calls.add_unsynced(u64::MAX / 2);
        let sync = calls.begin("a sync");
        calls.pass(CALL_TIMEOUT + MAX_TIMEOUT_EXTENSION);
        assert!(!calls.is_unresponsive());
        calls.pass(SECOND);
        assert!(calls.is_unresponsive());
        drop(sync);
    }

    #[tokio::test]
    async fn waiters_are_cancelled_when_the_drive_is_unresponsive() {
        let calls = CallTracker::default();
        assert_eq!(calls.cancel_if_unresponsive(async { 7 }).await, Some(7));
        let _call = calls.begin("a read");
        let waiting = calls.cancel_if_unresponsive(std::future::pending::<()>());
        let ((), result) = tokio::join!(async { calls.pass(CALL_TIMEOUT + SECOND) }, waiting);
        assert_eq!(result, None);
    }
}
