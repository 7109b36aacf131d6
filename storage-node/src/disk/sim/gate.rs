//! Simulates a hung disk, on which calls block instead of failing.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// Which calls block on a hung disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hang {
    /// All calls, as when the process behind a FUSE mount is stopped.
    Everything,
    /// Only modifying calls, as after `fsfreeze`.
    Changes,
}

/// A guard that keeps a disk hung. Blocked calls resume when it is dropped.
#[must_use]
pub struct Hanging(Arc<Gate>);

impl Hanging {
    pub(super) fn begin(gate: Arc<Gate>, hang: Hang) -> Self {
        gate.set(Some(hang));
        Self(gate)
    }
}

impl Drop for Hanging {
    fn drop(&mut self) {
        self.0.set(None);
    }
}

#[derive(Default)]
pub(super) struct Gate {
    now: Mutex<State>,
    opened: Condvar,
}

#[derive(Default)]
struct State {
    hang: Option<Hang>,
    waiting: usize,
}

impl Gate {
    fn state(&self) -> MutexGuard<'_, State> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, hang: Option<Hang>) {
        self.state().hang = hang;
        self.opened.notify_all();
    }

    /// Returns the number of blocked calls.
    pub(super) fn waiting(&self) -> usize {
        self.state().waiting
    }

    /// Blocks a read-only call while all calls hang.
    pub(super) fn read_only_call(&self) {
        self.pass(|hang| hang == Hang::Everything);
    }

    /// Blocks a modifying call during any hang.
    pub(super) fn change(&self) {
        self.pass(|_| true);
    }

    fn pass(&self, is_held: impl Fn(Hang) -> bool) {
        let mut state = self.state();
        if !state.hang.is_some_and(&is_held) {
            return;
        }
        state.waiting += 1;
        while state.hang.is_some_and(&is_held) {
            state = self
                .opened
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
        state.waiting -= 1;
    }
}
