//! Calls to a drive's disk that have not returned yet, and whether it still answers.
//!
//! A disk that hangs gives no error: a stopped FUSE process, a frozen file system, a server or a
//! controller that is gone just never returns from a call. So every call is registered while it is
//! under way. Once the oldest is overdue the drive is *silent*: nobody waits for it any more, until
//! the call returns.
//!
//! Time is counted by whoever looks after the drives ([`Outstanding::pass`]): a process or a machine
//! that stood still has counted none, and takes no disk for silent because of it.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_types::mutant::{self, Mutant};
use parking_lot::Mutex;
use tokio::sync::watch;

/// How long a call may take where next to nothing waits to be written: Linux gives a command to a
/// disk as long before it resets the disk, and a busy one takes a second or two for a sync.
pub(super) const LIMIT: Duration = Duration::from_secs(30);
/// Bytes that even a slow, busy disk writes in a second. A call may take longer by what was written
/// and not synced: a sync writes all of it, and what else is asked of the file system waits for that.
const WRITTEN_IN_A_SECOND: u64 = 16 << 20;
/// The most that a call may take longer by that: much of what was not synced is written already.
const LONGEST_WRITING: Duration = Duration::from_secs(270);

/// See the module.
pub(crate) struct Outstanding {
    calls: Mutex<Calls>,
    unsynced_bytes: AtomicU64,
    /// Why the drive is silent, while it is.
    silence: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct Calls {
    /// The time that was counted so far.
    now: Duration,
    next: u64,
    /// In the order in which they began.
    under_way: Vec<Call>,
}

struct Call {
    number: u64,
    what: &'static str,
    begun: Duration,
}

/// A call that is under way until this is dropped.
pub(super) struct UnderWay<'o> {
    of: &'o Outstanding,
    number: u64,
}

impl Default for Outstanding {
    fn default() -> Self {
        Self {
            calls: Mutex::default(),
            unsynced_bytes: AtomicU64::new(0),
            silence: watch::Sender::new(None),
        }
    }
}

impl Outstanding {
    /// Registers a call; `what` is it, for people.
    pub(super) fn begin(&self, what: &'static str) -> UnderWay<'_> {
        let mut calls = self.calls.lock();
        let (number, begun) = (calls.next, calls.now);
        calls.next += 1;
        calls.under_way.push(Call {
            number,
            what,
            begun,
        });
        UnderWay { of: self, number }
    }

    /// How many calls there have been.
    pub(super) fn begun(&self) -> u64 {
        self.calls.lock().next
    }

    /// Counts `time` as passed.
    pub(super) fn pass(&self, time: Duration) {
        let mut calls = self.calls.lock();
        calls.now += time;
        self.judge(&calls);
    }

    /// How long the oldest call has been under way.
    pub(super) fn oldest(&self) -> Duration {
        self.calls.lock().oldest()
    }

    /// Bytes were written that no sync has made durable.
    pub(super) fn add_unsynced(&self, bytes: u64) {
        self.unsynced_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// They are durable, or nobody will ask for it.
    pub(super) fn forget_unsynced(&self, bytes: u64) {
        self.unsynced_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn limit(&self) -> Duration {
        let seconds = self.unsynced_bytes.load(Ordering::Relaxed) / WRITTEN_IN_A_SECOND;
        LIMIT + Duration::from_secs(seconds).min(LONGEST_WRITING)
    }

    /// Decides, under the lock of the calls, whether the drive is silent.
    fn judge(&self, calls: &Calls) {
        let is_overdue = calls.oldest() > self.limit() && !mutant::active(Mutant::TrustHanging);
        let call = calls.under_way.first().filter(|_| is_overdue);
        self.silence.send_if_modified(|silence| {
            // The reason stays as it was while it is silent: it is compared to see what is new.
            let changes = silence.is_some() != call.is_some();
            if changes {
                *silence = call.map(|call| {
                    let (what, seconds) = (call.what, LIMIT.as_secs());
                    format!("its disk has not responded for more than {seconds} s ({what})")
                });
            }
            changes
        });
    }

    pub(super) fn is_silent(&self) -> bool {
        self.silence.borrow().is_some()
    }

    /// Why the drive is silent, if it is.
    pub(super) fn silence(&self) -> Option<String> {
        self.silence.borrow().clone()
    }

    /// Waits for `work`, but only as long as the drive is not silent; `None` if it fell silent.
    /// What was begun for `work` on other threads goes on.
    pub(super) async fn unless_silent<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut silence = self.silence.subscribe();
        let silent = async move {
            // The sender lives as long as `self`.
            let _ = silence.wait_for(Option::is_some).await;
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = silent => None,
        }
    }
}

impl Calls {
    fn oldest(&self) -> Duration {
        let first = self.under_way.first();
        first.map_or(Duration::ZERO, |call| self.now.saturating_sub(call.begun))
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut calls = self.of.calls.lock();
        // They are few: as many as there are threads for one drive.
        calls.under_way.retain(|call| call.number != self.number);
        if self.of.is_silent() {
            self.of.judge(&calls);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_call_that_does_not_return_makes_the_drive_silent_until_it_does() {
        let calls = Outstanding::default();
        calls.pass(LIMIT * 10);
        assert!(!calls.is_silent(), "nothing is asked of it");
        let first = calls.begin("a write");
        calls.pass(LIMIT);
        assert!(!calls.is_silent());
        let second = calls.begin("a read");
        calls.pass(SECOND);
        let reason = calls.silence().expect("the first is overdue");
        assert!(reason.contains("(a write)"), "{reason}");
        drop(first);
        assert!(!calls.is_silent(), "the second is not overdue");
        calls.pass(LIMIT);
        let reason = calls.silence().expect("now it is");
        assert!(reason.contains("(a read)"), "{reason}");
        drop(second);
        assert!(!calls.is_silent());
    }

    #[test]
    fn short_calls_one_after_the_other_are_no_silence() {
        let calls = Outstanding::default();
        let mut last = calls.begin("a sync");
        for _ in 0..100 {
            calls.pass(LIMIT / 2);
            last = calls.begin("a sync");
            assert!(!calls.is_silent());
        }
        drop(last);
    }

    #[test]
    fn a_sync_may_take_longer_by_what_it_has_to_write() {
        let calls = Outstanding::default();
        let written = 60 * WRITTEN_IN_A_SECOND;
        calls.add_unsynced(written);
        let sync = calls.begin("a sync");
        calls.pass(LIMIT + 60 * SECOND);
        assert!(!calls.is_silent(), "it may still be writing");
        calls.pass(SECOND);
        assert!(calls.is_silent());
        drop(sync);
        calls.forget_unsynced(written);

        // However much was written, there is an end to it.
        calls.add_unsynced(u64::MAX / 2);
        let sync = calls.begin("a sync");
        calls.pass(LIMIT + LONGEST_WRITING);
        assert!(!calls.is_silent());
        calls.pass(SECOND);
        assert!(calls.is_silent());
        drop(sync);
    }

    #[tokio::test]
    async fn who_waits_for_a_silent_drive_is_let_go() {
        let calls = Outstanding::default();
        assert_eq!(calls.unless_silent(async { 7 }).await, Some(7));
        let _call = calls.begin("a read");
        let waiting = calls.unless_silent(std::future::pending::<()>());
        let ((), let_go) = tokio::join!(async { calls.pass(LIMIT + SECOND) }, waiting);
        assert_eq!(let_go, None);
    }
}
