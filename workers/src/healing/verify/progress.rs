//! Progress reporting for a running verification.

use std::sync::Arc;
use std::time::Instant;

pub use holdfast_model::verification::Phase;
use holdfast_runtime::time_left;
use parking_lot::Mutex;

/// The progress of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The current phase.
    pub phase: Phase,
    /// Number of items done in this phase.
    pub done: u64,
    /// Number of items when the phase began. More may have been added since.
    pub total: u64,
    /// Whether `total` is an estimate, as it is in a large store.
    pub is_total_estimated: bool,
    /// Number of broken items found so far.
    pub broken: u64,
    /// Number of degraded items found so far.
    pub degraded: u64,
    /// When the phase began.
    pub since: Instant,
}

impl Progress {
    /// Returns the seconds left in this phase at the rate so far, or `None` if there is no estimate
    /// yet.
    pub fn left_seconds(&self) -> Option<u64> {
        let elapsed = self.since.elapsed();
        let left = time_left(elapsed, self.done, self.total.saturating_sub(self.done))?;
        (elapsed.as_secs() >= 1).then(|| left.as_secs_f64().ceil() as u64)
    }
}

/// A live view of a verification's progress. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Watch(Arc<Mutex<Progress>>);

impl Watch {
    /// Creates the view for a verification that has not started.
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

    /// Returns the current progress.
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
