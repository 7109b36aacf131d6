//! Gathers concurrent commands into sets, each of which is one transaction (`sql/set.rs`).
//!
//! A set's *members* are its commands. A few *slots* limit how many sets run at once.
//!
//! No command waits for others to arrive. A set accepts members while it waits for a slot and then
//! for a connection, so its size follows the load. If a set is rolled back, its members are retried
//! individually. If specific members caused the rollback, they drop out and the rest are retried
//! together.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::transaction::{Work, after_rollback};
use super::{Attempt, Shared};
use crate::engine::DEADLINE;
use crate::engine::apply::{SetKey, SetKind};
use crate::engine::job::Job;
use crate::engine::requester::Requester;
use crate::error::{MetadataError, Result};
use crate::sql::Tx;
use crate::sql::set::{self, MemberFailure};

/// Maximum number of commands in a set. Larger sets hardly reduce the cost per member.
const MAX_MEMBERS: usize = 64;

/// Number of sets that run at once. A further set waits for a slot, unless it is full.
const SLOTS: usize = 2;

/// A set that takes longer releases its slot. This bounds the delay that a distant leader or a
/// locked key causes for later writes.
const MAX_SLOT_TIME: Duration = Duration::from_millis(50);

/// Maximum number of times that a set is run while members drop out.
const MAX_ROUNDS: usize = 3;

/// Begins a set's transaction. The lock timeout expires before PostgreSQL checks for a deadlock,
/// and before the set's other keys have waited long. Without the generic plan, the server would
/// plan again for each length of the arrays.
pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = 250; \
     SET LOCAL plan_cache_mode = force_generic_plan";

/// The queues, keyed by the kind of their commands and by whether the process itself (not a client)
/// issued them.
#[derive(Default)]
pub(super) struct Sets(Mutex<HashMap<(SetKind, bool), Arc<SetQueue>>>);

struct SetQueue {
    requester: Requester,
    slots: Semaphore,
    open: Mutex<Vec<Arc<OpenSet>>>,
}

#[derive(Default)]
struct OpenSet {
    members: Mutex<Vec<Entry>>,
    full: Notify,
}

/// A job and the result of its first attempt. `None` means that the job has had no effect and must
/// run individually.
type FirstAttempt = (Box<Job>, Option<Attempt>);

/// A member of a set.
pub(super) struct Entry {
    job: Box<Job>,
    key: SetKey,
    deadline: Instant,
    dropout: Option<MemberFailure>,
    owner: oneshot::Sender<FirstAttempt>,
}

impl Sets {
    /// Whether a client's PUT or DELETE would start at once, and not wait for a set.
    pub(super) fn has_slot_for_clients(&self) -> bool {
        let queues = self.0.lock();
        let queue = queues.get(&(SetKind::Objects, false));
        queue.is_none_or(|it| it.slots.available_permits() > 0)
    }

    fn queue(&self, kind: SetKind, requester: &Requester) -> Arc<SetQueue> {
        let mut queues = self.0.lock();
        let queue = queues.entry((kind, matches!(requester, Requester::Process)));
        Arc::clone(queue.or_insert_with(|| {
            Arc::new(SetQueue {
                requester: requester.detached(),
                slots: Semaphore::new(SLOTS),
                open: Mutex::default(),
            })
        }))
    }
}

impl SetQueue {
    /// Adds the member to the oldest set that has space and lacks its key. Returns that set, and
    /// whether it is new.
    fn join(&self, entry: Entry) -> (Arc<OpenSet>, bool) {
        let mut open = self.open.lock();
        let known = open.iter().find(|set| {
            let members = set.members.lock();
            members.len() < MAX_MEMBERS && members.iter().all(|it| it.key != entry.key)
        });
        let (set, is_new) = (known.cloned().unwrap_or_default(), known.is_none());
        open.extend(is_new.then(|| Arc::clone(&set)));
        let mut members = set.members.lock();
        members.push(entry);
        if members.len() == MAX_MEMBERS {
            set.full.notify_one();
        }
        drop(members);
        (set, is_new)
    }

    fn close(&self, set: &Arc<OpenSet>) -> Vec<Entry> {
        self.open.lock().retain(|it| !Arc::ptr_eq(it, set));
        std::mem::take(&mut set.members.lock())
    }
}

impl Entry {
    pub(super) fn buffers_writes(&self) -> bool {
        self.job.buffers_writes()
    }

    fn finish(self, attempt: Option<Attempt>) {
        let _ = self.owner.send((self.job, attempt));
    }
}

impl Shared {
    /// Makes a job's first attempt, if it can join a set. `None` if the set's task has panicked.
    pub(super) async fn attempt_in_set(
        self: &Arc<Self>,
        job: Box<Job>,
        deadline: Instant,
    ) -> Option<FirstAttempt> {
        let Some(key) = job.set_key() else {
            return Some((job, None));
        };
        let requester = job.requester.clone();
        let queue = self.sets.queue(key.kind, &requester);
        let (owner, mut returned) = oneshot::channel();
        let (set, is_new) = queue.join(Entry {
            job,
            key,
            deadline,
            dropout: None,
            owner,
        });
        if is_new {
            tokio::spawn(Arc::clone(self).schedule(queue, Arc::clone(&set)));
        }
        let in_time = async { Ok(timeout_at(deadline, &mut returned).await) };
        if let Ok(Ok(returned)) = requester.while_connected(in_time).await {
            return returned.ok();
        }
        // A member can leave only while its set is open.
        let leaving = set.members.lock().extract_if(.., |it| it.key == key).next();
        match leaving {
            Some(entry) => Some((entry.job, None)),
            None => returned.await.ok(),
        }
    }

    async fn schedule(self: Arc<Self>, queue: Arc<SetQueue>, set: Arc<OpenSet>) {
        // Commands whose tasks are ready to run join first.
        tokio::task::yield_now().await;
        let slot = tokio::select! {
            biased;
            slot = queue.slots.acquire() => slot.ok(),
            () = set.full.notified() => None,
        };
        let mut running = Box::pin(self.run_set(&queue, &set));
        if timeout(MAX_SLOT_TIME, &mut running).await.is_err() {
            drop(slot);
            running.await;
        }
    }

    /// Closes the set once it has a connection, and runs it until no member drops out, at most
    /// [`MAX_ROUNDS`] times.
    async fn run_set(&self, queue: &SetQueue, set: &Arc<OpenSet>) {
        let (mut members, mut deferred) = (Vec::new(), Vec::new());
        let (mut deadline, mut outcome) = (Instant::now() + DEADLINE, None);
        for _ in 0..MAX_ROUNDS {
            let connected = self.connect(&queue.requester, deadline).await;
            members.extend(queue.close(set));
            deadline = members.iter().fold(deadline, |at, it| at.min(it.deadline));
            let attempt = match (connected, &mut members[..]) {
                (_, []) => break,
                (Err(attempt), _) => attempt,
                (Ok(loan), [only]) => {
                    self.transact(loan, Work::One(&mut *only.job), deadline)
                        .await
                }
                (Ok(loan), all) => self.transact(loan, Work::Set(all), deadline).await,
            };
            if members.iter().all(|it| it.dropout.is_none()) {
                outcome = outcome_for_each(attempt, members.len());
                break;
            }
            for mut entry in members.extract_if(.., |it| it.dropout.is_some()) {
                match entry.dropout.take() {
                    // The quota check included other members, which may still fail. Retry this one
                    // alone, after the others have finished.
                    Some(MemberFailure::Failed(MetadataError::OverQuota(_))) => {
                        deferred.push(entry)
                    }
                    Some(MemberFailure::Failed(error)) => entry.finish(Some(after_rollback(error))),
                    Some(MemberFailure::Unmergeable) | None => entry.finish(None),
                }
            }
            if members.is_empty() {
                break;
            }
        }
        for entry in members {
            entry.finish(outcome.clone());
        }
        for entry in deferred {
            entry.finish(None);
        }
    }
}

/// Returns the outcome for each member of a set. The error of a shared statement may belong to one
/// member, so after an error each member runs individually.
fn outcome_for_each(attempt: Attempt, members: usize) -> Option<Attempt> {
    match attempt {
        Attempt::Failed(error) | Attempt::Conflicted(error) | Attempt::LockTimedOut(error)
            if members > 1 =>
        {
            tracing::debug!(%error, members, "a set of writes was rolled back: running each alone");
            None
        }
        attempt => Some(attempt),
    }
}

/// Applies all members. If some fail or can't be merged, marks them as dropouts and returns an
/// error.
pub(super) async fn apply(members: &mut [Entry], tx: &mut Tx<'_>) -> Result<()> {
    let mut result = Ok(());
    for (index, dropout) in set::run(tx, members, |it, tx| Box::pin(it.job.apply(tx))).await? {
        // A failure is not blamed on a member if buffered writes were only assumed to have changed
        // the expected rows. The whole set then runs again without buffering.
        members[index].dropout = (!tx.has_unverified_counts()).then_some(dropout);
        result = Err(MetadataError::conflict("a write of the set failed"));
    }
    result
}
