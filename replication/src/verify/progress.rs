//! How far a verification is, for those who wait for it.

use std::sync::Arc;
use std::time::Instant;

pub use holdfast_model::verification::Phase;
use holdfast_runtime::time_left;
use parking_lot::Mutex;

/// How far it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// What it is at.
    pub phase: Phase,
    /// How much of the phase is done.
    pub done: u64,
    /// How much there was when it began; more may have come since.
    pub total: u64,
    /// Whether `total` is an estimate, as it is in a large store.
    pub is_total_estimated: bool,
    /// What is broken so far.
    pub broken: u64,
    /// What is thin so far.
    pub degraded: u64,
    /// When the phase began.
    pub since: Instant,
}

impl Progress {
    /// How many seconds the phase will still take, if it goes on as it did; `None` while nothing
    /// can be said.
    #[must_use]
    pub fn left_seconds(&self) -> Option<u64> {
        let elapsed = self.since.elapsed();
        let left = time_left(elapsed, self.done, self.total.saturating_sub(self.done))?;
        (elapsed.as_secs() >= 1).then(|| left.as_secs_f64().ceil() as u64)
    }
}

/// A live view of how far it is, cheap to clone.
#[derive(Debug, Clone)]
pub struct Watch(Arc<Mutex<Progress>>);

impl Watch {
    /// Of a verification that has not begun.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(Progress {
            phase: Phase::Waiting,
            done: 0,
            total: 0,
            is_total_estimated: false,
            broken: 0,
            degraded: 0,
            since: Instant::now(),
        })))
    }

    /// How far it is now.
    #[must_use]
    pub fn read(&self) -> Progress {
        let mut progress = *self.0.lock();
        if progress.is_total_estimated {
            progress.total = progress.total.max(progress.done);
        }
        progress
    }

    pub(super) fn begin(&self, phase: Phase, total: u64) {
        self.change(|progress| {
            progress.phase = phase;
            progress.done = 0;
            progress.total = total;
            progress.since = Instant::now();
        });
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.0.lock());
    }
}

impl Default for Watch {
    fn default() -> Self {
        Self::new()
    }
}
