//! Worker leases, which let only one of the processes that share a database run a given task at a
//! time.
//!
//! Each acquisition gives the lease a new *generation*. A worker makes all its changes through a
//! handle that carries its [`Fence`](Metadata::under). Each command locks the lease and checks the
//! generation in its own transaction, so a worker that was frozen and has been replaced can no
//! longer change anything.
//!
//! A lease expires by the database's clock. If a process misjudges the expiry, it only wastes work.
//! The idea comes from Lamport and from Chubby: a lock that can expire is safe only with a fencing
//! token.

pub(crate) mod commands;
mod methods;
mod queries;

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use uuid::Uuid;

#[cfg(doc)]
use crate::Metadata;

/// A request to acquire or keep a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeLease {
    /// The name of the task that the lease covers.
    pub name: String,
    /// The requesting process's id, which no other process ever uses.
    pub holder: Uuid,
    /// The requesting process's name, for an operator.
    pub holder_name: String,
    /// The generation that the process held earlier and may still hold.
    pub kept: Option<u64>,
    /// How long the lease lasts from now, unless it is renewed.
    pub term_ms: u64,
}

/// The result of a request for a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The requester holds the lease.
    Ours {
        /// The generation, which is higher than all earlier ones unless the lease was kept.
        generation: u64,
        /// When the lease was acquired, by the database's clock.
        since_ms: u64,
    },
    /// Another process holds the lease.
    Theirs {
        /// The holder's name, for an operator.
        holder_name: String,
        /// When the lease was acquired, by the database's clock.
        since_ms: u64,
        /// The remaining time, unless the lease is renewed.
        left_ms: u64,
    },
}

/// The current state of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerLease {
    /// The name of the task that the lease covers.
    pub name: String,
    /// Number of times that the lease was acquired.
    pub generation: u64,
    /// The id of the most recent holder.
    pub holder: Uuid,
    /// That holder's name, for an operator.
    pub holder_name: String,
    /// When the lease was acquired, by the database's clock.
    pub since_ms: u64,
    /// The remaining time, unless the lease is renewed. 0 if the lease is free.
    pub left_ms: u64,
}

/// The fencing token for a handle's commands. It stands for one term of a lease, from acquisition
/// to loss. Each term has a new fence, so work that began in an earlier term cannot continue in a
/// later one. All clones share one state.
#[derive(Debug, Clone)]
pub struct Fence(Arc<State>);

#[derive(Debug)]
struct State {
    name: String,
    held: Mutex<Option<Held>>,
    /// Set if another process holds the lease, and has handed this process a batch of its work. The
    /// number identifies that batch (a *task*, see `repair/move_tasks.rs`).
    task: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Held {
    generation: u64,
    valid_until: Instant,
}

impl Fence {
    /// Creates a fence for a lease that is not held. It rejects every command.
    pub fn new(name: impl Into<String>) -> Self {
        Self(Arc::new(State {
            name: name.into(),
            held: Mutex::new(None),
            task: None,
        }))
    }

    /// Creates a fence for a task that was posted under another process's lease. [`Self::is_unexpired`]
    /// is always false for it, because this process can't tell when that lease expires.
    pub(crate) fn of_task(name: String, generation: u64, task: u64) -> Self {
        let held = Held {
            generation,
            valid_until: Instant::now(),
        };
        Self(Arc::new(State {
            name,
            held: Mutex::new(Some(held)),
            task: Some(task),
        }))
    }

    pub(crate) fn task(&self) -> Option<u64> {
        self.0.task
    }

    /// Returns the lease's name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Creates a fence for a lease that was acquired as `generation`. `valid_until` is its earliest
    /// possible expiry, measured from before the request was sent.
    pub fn held(name: impl Into<String>, generation: u64, valid_until: Instant) -> Self {
        let fence = Self::new(name);
        *fence.lock() = Some(Held {
            generation,
            valid_until,
        });
        fence
    }

    /// Records a renewal, after which the lease lasts at least until `valid_until`. Has no effect on
    /// a released fence.
    pub fn extend_validity(&self, valid_until: Instant) {
        if let Some(held) = self.lock().as_mut() {
            held.valid_until = valid_until;
        }
    }

    /// Releases the fence, which rejects every command from now on.
    pub fn revoke(&self) {
        *self.lock() = None;
    }

    /// Returns the generation under which commands are sent, or `None` if the lease is not held.
    pub fn generation(&self) -> Option<u64> {
        self.lock().map(|held| held.generation)
    }

    /// Returns whether the lease cannot have expired yet, by this process's clock and without a
    /// query. An action that cannot be fenced, such as a message to another system, may begin only
    /// while this is true. A process that was frozen learns here immediately that its lease may
    /// have expired.
    pub fn is_unexpired(&self) -> bool {
        self.lock()
            .is_some_and(|held| Instant::now() < held.valid_until)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Held>> {
        self.0.held.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_fence_expires_after_its_term_and_clones_share_state() {
        let term = Duration::from_secs(20);
        assert_eq!(Fence::new("sweep").generation(), None);
        let fence = Fence::held("sweep", 3, Instant::now() + term);
        let other = fence.clone();
        tokio::time::advance(Duration::from_millis(19_999)).await;
        assert_eq!((other.generation(), other.is_unexpired()), (Some(3), true));
        // The lease may still be ours, but only the database can confirm that.
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!((other.generation(), other.is_unexpired()), (Some(3), false));
        fence.extend_validity(Instant::now() + term);
        assert!(other.is_unexpired());
        fence.revoke();
        fence.extend_validity(Instant::now() + term);
        assert_eq!((other.generation(), other.is_unexpired()), (None, false));
    }
}
