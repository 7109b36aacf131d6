//! Identifies the client that a request comes from, so that queues can share their capacity fairly
//! between clients.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The hash of an access key, or of the address of an anonymous client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Caller(pub u64);

impl Caller {
    /// The process's own work.
    pub const PROCESS: Self = Self(0);
    /// Client work without an identified caller.
    pub const UNNAMED: Self = Self(1);

    /// The caller with this key or address.
    pub fn named(name: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// One value for each caller, which lives while a request holds it.
pub struct PerCaller<T>(Mutex<HashMap<Caller, Weak<T>>>);

impl<T> Default for PerCaller<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerCaller<T> {
    /// Returns the value that the caller's other requests hold, or else creates one.
    pub fn get(&self, caller: Caller, new: impl FnOnce() -> T) -> Arc<T> {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = values.get(&caller).and_then(Weak::upgrade) {
            return value;
        }
        if values.len() == values.capacity() {
            values.retain(|_, it| it.strong_count() > 0);
        }
        let value = Arc::new(new());
        values.insert(caller, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shared_while_it_is_held_and_then_forgotten() {
        let values = PerCaller::default();
        let held = values.get(Caller(2), || 1);
        for other in 3..10_000 {
            assert_eq!(*values.get(Caller(other), || other), other);
        }
        assert_eq!(*values.get(Caller(2), || 2), 1);
        drop(held);
        assert_eq!(*values.get(Caller(2), || 2), 2);
        assert!(values.0.lock().unwrap().len() < 100);
    }
}
