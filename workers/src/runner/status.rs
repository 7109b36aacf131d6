//! The status that a worker shares with the admin API and the metrics.

use std::sync::Arc;

use parking_lot::Mutex;

/// A live view of a worker's status. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct StatusHandle<T>(Arc<Mutex<T>>);

impl<T: Clone> StatusHandle<T> {
    /// The current status.
    pub fn status(&self) -> T {
        T::clone(&self.0.lock())
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut T)) {
        change(&mut self.0.lock());
    }
}
