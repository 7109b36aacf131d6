//! Lets one command for each key go to the database at a time.
//!
//! The others would only wait there for the key's lock, each on a connection. The database's locks still decide the order
//! between processes, so a collision of two keys' hashes costs only time.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OwnedMutexGuard;

#[derive(Default)]
pub(super) struct KeyQueues {
    hasher: RandomState,
    queues: Mutex<HashMap<u64, KeyQueue>>,
}

#[derive(Default)]
struct KeyQueue {
    lock: Arc<tokio::sync::Mutex<()>>,
    members: usize,
}

/// A place in a key's queue, until it is dropped.
pub(super) struct KeyTurn<'q> {
    queues: &'q KeyQueues,
    hash: u64,
    guard: Option<OwnedMutexGuard<()>>,
}

impl KeyQueues {
    /// Waits for all the keys. They are taken in one order, so two commands can't deadlock.
    pub(super) async fn wait_for<K: Hash>(&self, keys: Vec<K>) -> Vec<KeyTurn<'_>> {
        let mut hashes = Vec::from_iter(keys.into_iter().map(|key| self.hasher.hash_one(key)));
        hashes.sort_unstable();
        hashes.dedup();
        let mut turns = Vec::with_capacity(hashes.len());
        for hash in hashes {
            let lock = self.join(hash);
            let mut turn = KeyTurn {
                queues: self,
                hash,
                guard: None,
            };
            turn.guard = Some(lock.lock_owned().await);
            turns.push(turn);
        }
        turns
    }

    fn join(&self, hash: u64) -> Arc<tokio::sync::Mutex<()>> {
        let mut queues = self.lock();
        let queue = queues.entry(hash).or_default();
        queue.members += 1;
        Arc::clone(&queue.lock)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, KeyQueue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for KeyTurn<'_> {
    fn drop(&mut self) {
        drop(self.guard.take());
        let mut queues = self.queues.lock();
        match queues.get_mut(&self.hash) {
            Some(queue) if queue.members > 1 => queue.members -= 1,
            _ => drop(queues.remove(&self.hash)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::KeyQueues;

    #[test]
    fn only_writers_of_the_same_key_wait_and_nothing_is_left_behind() {
        let queues = KeyQueues::default();
        let first = queues.wait_for(vec!["a", "a"]).now_or_never().unwrap();
        assert!(queues.wait_for(vec!["b", "a"]).now_or_never().is_none());
        assert!(queues.wait_for(vec!["b"]).now_or_never().is_some());
        drop(first);
        assert!(queues.wait_for(vec!["a"]).now_or_never().is_some());
        assert!(queues.lock().is_empty());
    }
}
