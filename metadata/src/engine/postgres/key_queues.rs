//! Lets only one command per key go to the database at a time.
//!
//! Further commands for the key would only wait in the database for its lock, each occupying a
//! connection. They wait in a queue in this process instead. A command's *turn* is the time for
//! which it is at the front of that queue.
//!
//! The database's locks still decide the order between processes. Queues are identified by a hash
//! of the key, and a collision only makes two keys wait for each other.
//!
//! If the wait in a queue exceeds the clients' timeout, every client disconnects before its commit
//! and the key stops changing. So once a client has timed out in a queue that is making progress,
//! the queue's length is limited to half the number of turns that the client waited for.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::error::{MetadataError, Result};
use crate::objects::write_order::MAX_WAIT;

#[derive(Default)]
pub(super) struct KeyQueues {
    hasher: RandomState,
    queues: Mutex<HashMap<u64, KeyQueue>>,
}

#[derive(Default)]
struct KeyQueue {
    lock: Arc<tokio::sync::Mutex<()>>,
    members: usize,
    finished_turns: usize,
    /// The maximum number of members, and the time at which that limit expires.
    limit: Option<(usize, Instant)>,
    /// When the current turn began. Before the first turn, when the queue was created.
    turn_began: Option<Instant>,
    /// When the last turn that took longer than [`MAX_WAIT`] ended.
    stall_ended: Option<Instant>,
}

/// A place in a key's queue, until it is dropped.
pub(super) struct KeyTurn<'q> {
    queues: &'q KeyQueues,
    hash: u64,
    guard: Option<OwnedMutexGuard<()>>,
    joined: Instant,
    /// The queue's number of finished turns when this member joined.
    earlier_turns: usize,
    /// How long this member waited while the queue was moving. It is zero if a turn ahead of it
    /// took longer than [`MAX_WAIT`].
    pub(super) unstalled_wait: Duration,
}

impl KeyQueues {
    /// Waits for all the keys. They are taken in one order, so two commands can't deadlock.
    pub(super) async fn wait_for<K: Hash>(&self, keys: Vec<K>) -> Result<Vec<KeyTurn<'_>>> {
        let mut hashes = Vec::from_iter(keys.into_iter().map(|key| self.hasher.hash_one(key)));
        hashes.sort_unstable();
        hashes.dedup();
        let mut turns = Vec::with_capacity(hashes.len());
        for hash in hashes {
            let (lock, earlier_turns) = self.join(hash)?;
            let mut turn = KeyTurn {
                queues: self,
                hash,
                guard: None,
                joined: Instant::now(),
                earlier_turns,
                unstalled_wait: Duration::ZERO,
            };
            turn.guard = Some(lock.lock_owned().await);
            if let Some(queue) = self.queues.lock().get_mut(&hash) {
                turn.unstalled_wait = queue.begin_turn(turn.joined);
            }
            turns.push(turn);
        }
        Ok(turns)
    }

    /// Joins a key's queue. Returns the queue's lock and its number of finished turns.
    fn join(&self, hash: u64) -> Result<(Arc<tokio::sync::Mutex<()>>, usize)> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(hash).or_default();
        if let Some((limit, until)) = queue.limit
            && queue.members >= limit
            && Instant::now() < until
        {
            return Err(MetadataError::KeyBusy);
        }
        queue.members += 1;
        queue.turn_began.get_or_insert_with(Instant::now);
        Ok((Arc::clone(&queue.lock), queue.finished_turns))
    }
}

impl KeyQueue {
    /// Records the start of a member's turn, and returns its [`KeyTurn::unstalled_wait`].
    fn begin_turn(&mut self, joined: Instant) -> Duration {
        let now = Instant::now();
        if (self.turn_began.replace(now)).is_some_and(|it| now - it > MAX_WAIT) {
            self.stall_ended = Some(now);
        }
        match self.stall_ended >= Some(joined) {
            true => Duration::ZERO,
            false => now - joined,
        }
    }

    fn leave(&mut self, member: &KeyTurn<'_>) {
        self.members -= 1;
        let awaited_turns = self.finished_turns - member.earlier_turns;
        if member.guard.is_some() {
            self.finished_turns += 1;
        } else if awaited_turns >= MIN_TURNS && member.joined.elapsed() >= MIN_TIMEOUT {
            self.limit = Some((awaited_turns / 2, Instant::now() + LIMIT_DURATION));
        }
    }
}

impl Drop for KeyTurn<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.queues.lock();
        match queues.get_mut(&self.hash) {
            Some(queue) if queue.members > 1 => queue.leave(self),
            _ => drop(queues.remove(&self.hash)),
        }
    }
}

/// The number of turns that a client must have waited for before its timeout limits the queue. With
/// fewer, the queue was stalled and its length did not cause the timeout.
const MIN_TURNS: usize = 4;
/// A client that disconnects sooner has cancelled its request and not timed out.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a limit lasts. It also ends when its queue becomes empty.
const LIMIT_DURATION: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use futures::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::{KeyQueues, MetadataError};

    /// Sends 200 writes at twice the key's capacity. Returns how many were stored, and how many
    /// refused.
    async fn overload(client_timeout: Duration) -> (usize, usize) {
        let queues = &KeyQueues::default();
        let writes = (0..200).map(|number| async move {
            sleep(Duration::from_millis(125 * number)).await;
            let began = tokio::time::Instant::now();
            let Ok(turns) = timeout(client_timeout, queues.wait_for(vec!["hot"])).await else {
                return Err(MetadataError::Abandoned);
            };
            let _turns = turns?;
            sleep(Duration::from_millis(250)).await;
            match began.elapsed() < client_timeout {
                true => Ok(()),
                false => Err(MetadataError::Abandoned),
            }
        });
        let results = join_all(writes).await;
        assert!(queues.queues.lock().is_empty());
        let refused = results
            .iter()
            .filter(|it| matches!(it, Err(MetadataError::KeyBusy)));
        (results.iter().flatten().count(), refused.count())
    }

    #[tokio::test(start_paused = true)]
    async fn a_hot_key_refuses_writes_only_after_a_client_has_timed_out() {
        assert_eq!(overload(Duration::from_secs(30)).await, (200, 0));
        // Without a limit, only the first 22 are stored.
        let (stored, refused) = overload(Duration::from_secs(3)).await;
        assert!(stored > 75 && refused > 50, "{stored}, {refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn members_behind_a_stalled_turn_have_no_unstalled_wait() {
        let queues = &KeyQueues::default();
        let writes = [(0, 900), (1, 900), (2, 1100), (3, 500), (4, 500), (3000, 0)];
        let moving_ms = writes.map(|(arrival_ms, turn_ms)| async move {
            sleep(Duration::from_millis(arrival_ms)).await;
            let turns = queues.wait_for(vec!["hot"]).await.unwrap();
            sleep(Duration::from_millis(turn_ms)).await;
            turns[0].unstalled_wait.as_millis()
        });
        assert_eq!(join_all(moving_ms).await, [0, 899, 1798, 0, 0, 900]);
    }

    #[test]
    fn only_writers_of_the_same_key_wait_and_empty_queues_are_removed() {
        let queues = KeyQueues::default();
        let first = queues.wait_for(vec!["a", "a"]).now_or_never().unwrap();
        assert!(queues.wait_for(vec!["b", "a"]).now_or_never().is_none());
        assert!(queues.wait_for(vec!["b"]).now_or_never().is_some());
        drop(first);
        assert!(queues.wait_for(vec!["a"]).now_or_never().is_some());
        assert!(queues.queues.lock().is_empty());
    }
}
