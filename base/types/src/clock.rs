//! Injectable clocks, so that tests can control time.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// A source of wall-clock time.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since 1970-01-01T00:00:00Z.
    fn now_ms(&self) -> u64;

    /// Returns whether this clock is set manually, and is therefore the same for all processes.
    /// Real clocks differ between machines, so processes that must agree on a time use a shared
    /// clock instead.
    fn is_set(&self) -> bool {
        false
    }

    /// Returns milliseconds on a monotonic clock that also runs while the machine sleeps. `None`
    /// means that there is no such clock, and that the wall-clock time is always trusted.
    fn steady_ms(&self) -> Option<u64> {
        None
    }

    /// Returns whether the system reports its clock as synchronised. May block for a while.
    fn is_synchronised(&self) -> bool {
        false
    }
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_millis().try_into().unwrap_or(u64::MAX))
    }
}

/// A clock that stands still until it is moved.
#[derive(Debug, Default)]
pub struct ManualClock(AtomicU64);

impl ManualClock {
    /// Creates a clock that shows `now_ms`.
    pub const fn new(now_ms: u64) -> Self {
        Self(AtomicU64::new(now_ms))
    }

    /// Sets the clock, forward or back.
    pub fn set_ms(&self, now_ms: u64) {
        self.0.store(now_ms, Ordering::SeqCst);
    }

    /// Moves the clock forward.
    pub fn advance_ms(&self, by_ms: u64) {
        self.0.fetch_add(by_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    fn is_set(&self) -> bool {
        true
    }
}

/// A simulated machine clock for tests. Time passes on command, and the wall-clock time can jump.
#[derive(Debug, Default)]
pub struct JumpingClock {
    wall_ms: AtomicU64,
    steady_ms: AtomicU64,
    is_synchronised: AtomicBool,
}

impl JumpingClock {
    /// Creates the clock of a machine that has just booted, with the wall-clock time `now_ms`.
    pub const fn new(now_ms: u64) -> Self {
        Self {
            wall_ms: AtomicU64::new(now_ms),
            steady_ms: AtomicU64::new(0),
            is_synchronised: AtomicBool::new(false),
        }
    }

    /// Advances both the wall-clock time and the monotonic time.
    pub fn pass_ms(&self, by_ms: u64) {
        self.steady_ms.fetch_add(by_ms, Ordering::SeqCst);
        self.wall_ms.fetch_add(by_ms, Ordering::SeqCst);
    }

    /// Sets the wall-clock time, forward or back, without advancing the monotonic time.
    pub fn set_ms(&self, now_ms: u64) {
        self.wall_ms.store(now_ms, Ordering::SeqCst);
    }

    /// Sets whether the clock is reported as synchronised.
    pub fn set_synchronised(&self, is_synchronised: bool) {
        self.is_synchronised
            .store(is_synchronised, Ordering::SeqCst);
    }
}

impl Clock for JumpingClock {
    fn now_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::SeqCst)
    }

    fn is_set(&self) -> bool {
        true
    }

    fn steady_ms(&self) -> Option<u64> {
        Some(self.steady_ms.load(Ordering::SeqCst))
    }

    fn is_synchronised(&self) -> bool {
        self.is_synchronised.load(Ordering::SeqCst)
    }
}
