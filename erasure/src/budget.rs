//! Limits the memory that requests hold at once, and thereby the process's RSS.
//!
//! A request's part of the budget is a *share*. A request waits only for the minimum that it needs
//! to make progress: one stripe for an upload, and the read of one block for a download. Extra
//! memory that makes it faster is *spare* memory, which is available only while half of the budget
//! stays free. It is taken without waiting and returned when the client is slow. A request never
//! waits for a share while it holds another share of the same budget.
//!
//! Memory is divided fairly between *sharers*, which are clients or the store's background work.
//! Free memory goes to the waiting sharer that holds least, and ties go to the earlier request.
//! Free memory accumulates for that request until there is enough, so large requests don't starve.
//! A client with hundreds of requests therefore delays only itself, and a client with few is served
//! first.
//!
//! A request fails with `Busy` if it waits too long or the queue is full. A full queue makes space
//! by evicting a request of the sharer with the most waiting requests.
//!
//! **The bound.** The blocks that requests hold never exceed the budget, unless a single request
//! needs more. Such a request runs alone. `Share::resize` does not wait, and may exceed the budget
//! too. Not counted are the buffers of a body's stream, blocks that a fragment store retains after
//! accepting them, and the block that is being sent to a client.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_types::caller::Caller;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

/// Shares are counted in units of this size, which is much smaller than a typical block.
const UNIT_BYTES: u64 = 4096;

/// Maximum wait for a share. It is shorter than clients' timeouts, so that they receive "slow down"
/// before they give up.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Maximum wait for a share once the response has begun. The client can no longer be told to retry,
/// only disconnected.
const MAX_WAIT_MID_RESPONSE: Duration = Duration::from_secs(600);

/// The budget counts as exhausted once a request has waited this long. A shorter wait may just be
/// for spare memory that is about to be returned.
const EXHAUSTED_AFTER: Duration = Duration::from_secs(2);

/// Maximum number of waiting requests. More would not be served within [`MAX_WAIT`] anyway.
const MAX_WAITING: usize = 4096;

/// One caller (an access key, or the address of an anonymous client) must leave 1/8 of the budget
/// to others, however many addresses its requests come from.
const RESERVE_DIVISOR: u64 = 8;

/// Memory counts as plentiful only while at most this much is in use, however large the budget is.
/// That is enough for a few dozen streams to save CPU time by reading more stripes at once. A
/// higher limit would only raise the memory use.
const MAX_PLENTY_BYTES: u64 = 128 << 20;

/// The memory budget is used up, and the request can't wait for it any longer. Try again later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many requests at once: the memory budget of {budget_bytes} bytes is in use")]
pub struct Busy {
    /// The size of the budget in bytes.
    pub budget_bytes: u64,
}

/// A party among which memory is shared fairly. The caller assigns each client a number. The
/// default value stands for the store's background work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Sharer(pub u128);

impl Sharer {
    /// Returns the sharer for the requests of `caller` (an access key, or an anonymous client) from
    /// one network address.
    pub fn of_client(caller: Caller, address: u128) -> Self {
        Self(u128::from(caller.0) << 64 | u128::from(Caller::named(address).0))
    }

    /// Returns the caller, or `None` unless this sharer was created by [`Self::of_client`].
    fn caller(self) -> Option<u64> {
        Some((self.0 >> 64) as u64).filter(|it| *it != 0)
    }
}

impl From<Caller> for Sharer {
    fn from(caller: Caller) -> Self {
        Self(caller.0.into())
    }
}

/// A memory budget that requests share.
#[derive(Debug, Clone)]
pub struct Budget {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    units: u64,
    /// The limit for each sharer.
    units_per_sharer: u64,
    /// A copy of `Queue::waiting` that can be read without the lock.
    waiting: AtomicUsize,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    used: u64,
    waiting: usize,
    /// The sharers that hold memory or wait for it.
    sharers: HashMap<Sharer, Account>,
    /// The numbers of the requests that were granted memory, but whose tasks have not yet woken up
    /// to take their `Share`.
    unclaimed: HashSet<u64>,
    next_number: u64,
    /// The time at which the oldest waiter began to wait.
    waited_since: Option<Instant>,
}

/// Whether a request's response has begun, which decides the effect of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseStage {
    /// If refused, the client gets 503 and retries.
    New,
    /// If refused, the response is truncated. Such a request is always admitted to the queue and is
    /// never evicted.
    Begun,
}

#[derive(Debug, Default)]
struct Account {
    held_units: u64,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    /// Sequence number in order of arrival.
    number: u64,
    units: u64,
    stage: ResponseStage,
    since: Instant,
    /// Signals the grant. Dropped without sending if the waiter is evicted.
    granted: oneshot::Sender<()>,
}

/// A request's part of the budget, which is released on drop.
#[derive(Debug)]
pub struct Share {
    shared: Arc<Shared>,
    sharer: Sharer,
    units: u64,
}

impl Budget {
    pub(crate) fn new(bytes: u64) -> Self {
        Self::with_limit_per_sharer(bytes, bytes)
    }

    /// Creates a budget of which one sharer may hold only a part. Meant for memory that slow
    /// clients hold for a long time.
    pub fn with_limit_per_sharer(bytes: u64, bytes_per_sharer: u64) -> Self {
        Self {
            shared: Arc::new(Shared {
                units: bytes.div_ceil(UNIT_BYTES).max(1),
                units_per_sharer: bytes_per_sharer.div_ceil(UNIT_BYTES).max(1),
                waiting: AtomicUsize::new(0),
                queue: Mutex::default(),
            }),
        }
    }

    /// Waits for a share of `bytes`, capped at the limit per sharer.
    ///
    /// # Errors
    /// `Busy` after ten seconds, or immediately if the queue is full.
    pub async fn acquire(&self, bytes: u64, sharer: Sharer) -> Result<Share, Busy> {
        self.wait(ResponseStage::New, bytes, sharer).await
    }

    /// Like `acquire`, but does not wait.
    ///
    /// # Errors
    /// `Busy` if the share is not available immediately.
    pub fn try_acquire(&self, bytes: u64, sharer: Sharer) -> Result<Share, Busy> {
        unconstrained(self.acquire(bytes, sharer))
            .now_or_never()
            .unwrap_or(Err(self.busy()))
    }

    fn busy(&self) -> Busy {
        Busy {
            budget_bytes: self.shared.units * UNIT_BYTES,
        }
    }

    /// [`Self::acquire`] for a request whose response has begun.
    ///
    /// # Errors
    /// `Busy` after [`MAX_WAIT_MID_RESPONSE`].
    pub(crate) async fn acquire_to_continue(
        &self,
        bytes: u64,
        sharer: Sharer,
    ) -> Result<Share, Busy> {
        self.wait(ResponseStage::Begun, bytes, sharer).await
    }

    async fn wait(&self, stage: ResponseStage, bytes: u64, sharer: Sharer) -> Result<Share, Busy> {
        let units = bytes.div_ceil(UNIT_BYTES).min(self.shared.units_per_sharer);
        let busy = self.busy();
        let max_wait = match stage {
            ResponseStage::New => MAX_WAIT,
            ResponseStage::Begun => MAX_WAIT_MID_RESPONSE,
        };
        let (entry, granted) = self.shared.enter(sharer, units, stage).ok_or(busy)?;
        match tokio::time::timeout(max_wait, granted).await {
            Ok(Ok(())) => Ok(entry.claim()),
            Ok(Err(_evicted)) => Err(busy),
            Err(_timed_out) => Err(busy),
        }
    }

    /// Returns whether most of the budget would remain free after taking `bytes`. The caller may
    /// then use more than its minimum.
    pub fn has_plenty_for(&self, bytes: u64) -> bool {
        self.used_bytes() + bytes <= (self.shared.units * UNIT_BYTES / 4).min(MAX_PLENTY_BYTES)
    }

    /// Takes `bytes` without waiting, if half of the budget stays free and no request waits. The
    /// caller may already hold a share.
    pub(crate) fn take_spare(&self, bytes: u64, sharer: Sharer) -> Option<Share> {
        self.take_up_to(self.shared.units / 2, bytes, sharer)
    }

    /// Like `take_spare`, for a long read-ahead. It leaves a quarter of the spare memory for the
    /// short read-aheads of other requests.
    pub(crate) fn take_surplus(&self, bytes: u64, sharer: Sharer) -> Option<Share> {
        self.take_up_to(self.shared.units * 3 / 8, bytes, sharer)
    }

    /// Takes `bytes` without waiting, if they are free and no request waits.
    pub(crate) fn take_free(&self, bytes: u64, sharer: Sharer) -> Option<Share> {
        self.take_up_to(self.shared.units, bytes, sharer)
    }

    fn take_up_to(&self, limit_units: u64, bytes: u64, sharer: Sharer) -> Option<Share> {
        let units = bytes.div_ceil(UNIT_BYTES);
        let mut queue = self.shared.queue.lock();
        if queue.waiting > 0 || queue.used + units > limit_units {
            return None;
        }
        queue.used += units;
        queue.sharers.entry(sharer).or_default().held_units += units;
        Some(Share {
            shared: Arc::clone(&self.shared),
            sharer,
            units,
        })
    }

    /// Returns whether any request is waiting for a share.
    pub(crate) fn has_waiters(&self) -> bool {
        self.shared.waiting.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a request has waited for `EXHAUSTED_AFTER` or longer.
    pub(crate) fn is_exhausted(&self) -> bool {
        let is_overdue = |since: Instant| since.elapsed() >= EXHAUSTED_AFTER;
        self.has_waiters()
            && self
                .shared
                .queue
                .lock()
                .waited_since
                .is_some_and(is_overdue)
    }

    /// Returns the bytes that requests currently hold.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.shared.queue.lock().used * UNIT_BYTES
    }
}

impl Shared {
    /// Queues a request. Returns `None` if the queue is full.
    fn enter(
        self: &Arc<Self>,
        sharer: Sharer,
        units: u64,
        stage: ResponseStage,
    ) -> Option<(QueueEntry, oneshot::Receiver<()>)> {
        let mut queue = self.queue.lock();
        if stage == ResponseStage::New && queue.waiting >= MAX_WAITING && !queue.evict_for(sharer) {
            return None;
        }
        let (grant, granted) = oneshot::channel();
        let number = queue.next_number;
        queue.next_number += 1;
        let waiter = Waiter {
            number,
            units,
            stage,
            since: Instant::now(),
            granted: grant,
        };
        let account = queue.sharers.entry(sharer).or_default();
        account.waiting.push_back(waiter);
        queue.waiting += 1;
        self.grant_waiters(&mut queue);
        let entry = QueueEntry {
            shared: Arc::clone(self),
            sharer,
            units,
            number,
        };
        Some((entry, granted))
    }

    /// Grants free memory to waiting requests.
    fn grant_waiters(&self, queue: &mut Queue) {
        while let Some(next) = queue.next(self) {
            let free = self.units.saturating_sub(queue.used);
            let Some(account) = queue.sharers.get_mut(&next) else {
                break;
            };
            let Some(waiter) = account.waiting.pop_front_if(|first| first.units <= free) else {
                break;
            };
            account.held_units += waiter.units;
            queue.used += waiter.units;
            queue.waiting -= 1;
            queue.unclaimed.insert(waiter.number);
            // If the request was cancelled meanwhile, dropping its `QueueEntry` releases the share.
            let _cancelled = waiter.granted.send(());
        }
        queue.waited_since = queue.oldest_wait();
        self.waiting.store(queue.waiting, Ordering::Relaxed);
    }

    fn release(&self, queue: &mut Queue, sharer: Sharer, units: u64) {
        queue.used -= units;
        if let Some(account) = queue.sharers.get_mut(&sharer) {
            account.held_units -= units;
        }
    }
}

impl Queue {
    /// Returns the sharer to serve next.
    fn next(&self, limits: &Shared) -> Option<Sharer> {
        if self.waiting == 0 {
            return None;
        }
        // Without a limit per sharer, free memory accumulates for the next sharer until there is
        // enough.
        let may_hold =
            |units| units <= limits.units_per_sharer || limits.units_per_sharer == limits.units;
        // Slow uploads hold their memory for minutes, so one caller leaves some to the others.
        let per_caller = limits.units - limits.units / RESERVE_DIVISOR;
        let mut by_caller = HashMap::<u64, u64>::new();
        if self.used > per_caller / 2 {
            for (sharer, account) in &self.sharers {
                if let Some(caller) = sharer.caller() {
                    *by_caller.entry(caller).or_default() += account.held_units;
                }
            }
        }
        let leaves_reserve = |sharer: Sharer, units| {
            let held_units = sharer.caller().and_then(|it| by_caller.get(&it));
            held_units.is_none_or(|held_units| *held_units == 0 || held_units + units <= per_caller)
        };
        self.sharers
            .iter()
            .filter_map(|(sharer, it)| {
                let first = it.waiting.front()?;
                let is_allowed =
                    may_hold(it.held_units + first.units) && leaves_reserve(*sharer, first.units);
                is_allowed.then_some((it.held_units, first.number, *sharer))
            })
            .min_by_key(|(held_units, number, _)| (*held_units, *number))
            .map(|(.., sharer)| sharer)
    }

    fn oldest_wait(&self) -> Option<Instant> {
        if self.waiting == 0 {
            return None;
        }
        let firsts = self.sharers.values().filter_map(|it| it.waiting.front());
        firsts.map(|waiter| waiter.since).min()
    }

    /// Evicts the newest request of the sharer with the most waiters, if it has at least two more
    /// than `sharer`. Returns whether a request was evicted.
    fn evict_for(&mut self, sharer: Sharer) -> bool {
        let own_waiters = self.sharers.get(&sharer).map_or(0, |it| it.waiting.len());
        let longest = self.sharers.values_mut().max_by_key(|it| it.waiting.len());
        let evicted = longest
            .filter(|longest| longest.waiting.len() > own_waiters + 1)
            .and_then(|longest| {
                let newest = longest
                    .waiting
                    .iter()
                    .rposition(|it| it.stage == ResponseStage::New)?;
                longest.waiting.remove(newest)
            });
        self.waiting -= usize::from(evicted.is_some());
        evicted.is_some()
    }

    /// Removes a sharer's account if it holds no memory and has no waiters.
    fn remove_if_idle(&mut self, sharer: Sharer) {
        if let Some(account) = self.sharers.get(&sharer)
            && account.held_units == 0
            && account.waiting.is_empty()
        {
            self.sharers.remove(&sharer);
        }
    }
}

/// A request's entry in the queue. Dropping it leaves the queue, so that the request can be
/// cancelled.
struct QueueEntry {
    shared: Arc<Shared>,
    sharer: Sharer,
    units: u64,
    number: u64,
}

impl QueueEntry {
    fn claim(self) -> Share {
        self.shared.queue.lock().unclaimed.remove(&self.number);
        Share {
            shared: Arc::clone(&self.shared),
            sharer: self.sharer,
            units: self.units,
        }
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        if queue.unclaimed.remove(&self.number) {
            self.shared.release(&mut queue, self.sharer, self.units);
        } else if let Some(account) = queue.sharers.get_mut(&self.sharer)
            && let Ok(at) = account
                .waiting
                .binary_search_by_key(&self.number, |it| it.number)
        {
            account.waiting.remove(at);
            queue.waiting -= 1;
        }
        queue.remove_if_idle(self.sharer);
        self.shared.grant_waiters(&mut queue);
    }
}

impl Share {
    /// Resizes the share to the memory actually in use, even if that exceeds the budget.
    pub fn resize(&mut self, bytes: u64) {
        let units = bytes.div_ceil(UNIT_BYTES);
        let mut queue = self.shared.queue.lock();
        queue.used += units;
        queue.sharers.entry(self.sharer).or_default().held_units += units;
        let before = std::mem::replace(&mut self.units, units);
        self.shared.release(&mut queue, self.sharer, before);
        self.shared.grant_waiters(&mut queue);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        self.shared.release(&mut queue, self.sharer, self.units);
        queue.remove_if_idle(self.sharer);
        self.shared.grant_waiters(&mut queue);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Sharer = Sharer(1);
    const OTHER: Sharer = Sharer(2);

    #[tokio::test]
    async fn take_spare_leaves_half_free_and_fails_while_a_request_waits() {
        let budget = Budget::new(8 * UNIT_BYTES);
        let _held = budget.acquire(UNIT_BYTES, ONE).await.unwrap();
        assert!(budget.take_spare(4 * UNIT_BYTES, ONE).is_none());
        let spare = budget.take_spare(3 * UNIT_BYTES, ONE).unwrap();
        assert_eq!(budget.used_bytes(), 4 * UNIT_BYTES);
        drop(spare);
        let mut waiting = Box::pin(budget.acquire(8 * UNIT_BYTES, OTHER));
        assert!(futures::poll!(&mut waiting).is_pending());
        assert!(budget.take_spare(UNIT_BYTES, ONE).is_none());
        assert_eq!(budget.used_bytes(), UNIT_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn acquire_fails_with_busy_after_the_maximum_wait() {
        let budget = Budget::new(3 * UNIT_BYTES);
        let held_share = budget.acquire(2 * UNIT_BYTES, ONE).await.unwrap();
        assert_eq!(budget.used_bytes(), 2 * UNIT_BYTES);
        let start = tokio::time::Instant::now();
        let busy = budget.acquire(2 * UNIT_BYTES, ONE).await.unwrap_err();
        assert_eq!(
            busy,
            Busy {
                budget_bytes: 3 * UNIT_BYTES
            }
        );
        assert_eq!(start.elapsed(), MAX_WAIT);
        drop(held_share);
        drop(budget.acquire(2 * UNIT_BYTES, ONE).await.unwrap());
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_bounded_and_a_cancelled_waiter_leaves_it() {
        let budget = Arc::new(Budget::new(UNIT_BYTES));
        let held_share = budget.acquire(1, ONE).await.unwrap();
        let waiters: Vec<_> = (0..MAX_WAITING)
            .map(|_| {
                let budget = Arc::clone(&budget);
                tokio::spawn(async move { budget.acquire(1, ONE).await.map(drop) })
            })
            .collect();
        while budget.shared.waiting.load(Ordering::Relaxed) < MAX_WAITING {
            tokio::task::yield_now().await;
        }
        let start = tokio::time::Instant::now();
        assert!(budget.acquire(1, ONE).await.is_err());
        assert_eq!(start.elapsed(), Duration::ZERO, "refused without a wait");
        for waiter in waiters {
            waiter.abort();
            assert!(waiter.await.unwrap_err().is_cancelled());
        }
        assert!(!budget.has_waiters());
        drop(held_share);
        assert!(budget.acquire(1, ONE).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_bigger_than_the_budget_runs_alone_and_does_not_starve() {
        let budget = Arc::new(Budget::new(4 * UNIT_BYTES));
        let small = budget.acquire(UNIT_BYTES, ONE).await.unwrap();
        let big = tokio::spawn({
            let budget = Arc::clone(&budget);
            async move { budget.acquire(1 << 40, ONE).await }
        });
        tokio::task::yield_now().await;
        let later = tokio::spawn({
            let budget = Arc::clone(&budget);
            async move { budget.acquire(UNIT_BYTES, ONE).await }
        });
        tokio::task::yield_now().await;
        assert!(
            !later.is_finished(),
            "the small one queues behind the big one"
        );
        drop(small);
        let big = big.await.unwrap().unwrap();
        assert_eq!(budget.used_bytes(), 4 * UNIT_BYTES);
        drop(big);
        assert!(later.await.unwrap().is_ok());
    }

    /// One client queues more requests than the budget can serve, and another client queues one.
    #[tokio::test(start_paused = true)]
    async fn the_sharer_with_the_least_memory_is_served_first() {
        let budget = Arc::new(Budget::new(4 * UNIT_BYTES));
        let (served, mut serves) = tokio::sync::mpsc::unbounded_channel();
        let first = budget.acquire(4 * UNIT_BYTES, ONE).await.unwrap();
        let spawn_request = |sharer: Sharer| {
            let (budget, served) = (Arc::clone(&budget), served.clone());
            tokio::spawn(async move {
                let share = budget.acquire(2 * UNIT_BYTES, sharer).await.unwrap();
                served.send(sharer).unwrap();
                tokio::time::sleep(Duration::from_secs(1)).await;
                drop(share);
            })
        };
        let greedy: Vec<_> = (0..6).map(|_| spawn_request(ONE)).collect();
        tokio::time::sleep(Duration::from_millis(1)).await;
        let modest = spawn_request(OTHER);
        tokio::time::sleep(Duration::from_millis(1)).await;
        drop(first);
        modest.await.unwrap();
        for one in greedy {
            one.await.unwrap();
        }
        let order: Vec<Sharer> = std::iter::from_fn(|| serves.try_recv().ok()).collect();
        assert_eq!(order.len(), 7);
        let turn = order.iter().position(|sharer| *sharer == OTHER).unwrap();
        assert!(
            turn < 2,
            "it waits for one of the other's at most: {order:?}"
        );
        assert_eq!(budget.used_bytes(), 0);
        assert!(
            budget.shared.queue.lock().sharers.is_empty(),
            "nobody is remembered"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_evicts_from_the_sharer_with_the_most_waiters() {
        let budget = Arc::new(Budget::new(UNIT_BYTES));
        let held_share = budget.acquire(1, ONE).await.unwrap();
        let crowd: Vec<_> = (0..MAX_WAITING)
            .map(|_| {
                let budget = Arc::clone(&budget);
                tokio::spawn(async move { budget.acquire(1, ONE).await.map(drop) })
            })
            .collect();
        while budget.shared.waiting.load(Ordering::Relaxed) < MAX_WAITING {
            tokio::task::yield_now().await;
        }
        let other = tokio::spawn({
            let budget = Arc::clone(&budget);
            async move { budget.acquire(1, OTHER).await.map(drop) }
        });
        while !crowd[MAX_WAITING - 1].is_finished() {
            tokio::task::yield_now().await;
        }
        assert!(!other.is_finished());
        drop(held_share);
        other.await.unwrap().expect("it has its turn");
        let mut refused = 0;
        for one in crowd {
            refused += usize::from(one.await.unwrap().is_err());
        }
        assert_eq!(refused, 1, "the newest alone");
    }

    #[tokio::test(start_paused = true)]
    async fn a_begun_request_is_neither_refused_nor_displaced_in_a_full_queue() {
        let budget = Arc::new(Budget::new(UNIT_BYTES));
        let held_share = budget.acquire(1, ONE).await.unwrap();
        let begun: Vec<_> = (0..MAX_WAITING + 10)
            .map(|_| {
                let budget = Arc::clone(&budget);
                tokio::spawn(async move { budget.acquire_to_continue(1, ONE).await.map(drop) })
            })
            .collect();
        tokio::time::sleep(EXHAUSTED_AFTER / 2).await;
        assert!(budget.has_waiters() && !budget.is_exhausted());
        assert!(budget.acquire(1, OTHER).await.is_err());
        tokio::time::sleep(2 * MAX_WAIT).await;
        assert!(budget.is_exhausted());
        drop(held_share);
        for one in begun {
            one.await.unwrap().unwrap();
        }
        assert!(!budget.is_exhausted());
    }

    #[tokio::test]
    async fn a_sharer_at_its_limit_waits_and_delays_no_other() {
        let budget = Budget::with_limit_per_sharer(8 * UNIT_BYTES, 4 * UNIT_BYTES);
        let mut held_share = budget.acquire(1 << 40, ONE).await.unwrap();
        let mut waiting = Box::pin(budget.acquire(3 * UNIT_BYTES, ONE));
        assert!(futures::poll!(&mut waiting).is_pending());
        let mut other = budget.try_acquire(4 * UNIT_BYTES, OTHER).unwrap();
        assert!(budget.try_acquire(1, Sharer(3)).is_err());
        other.resize(9 * UNIT_BYTES);
        held_share.resize(1);
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(other);
        let _served = waiting.await.unwrap();
        assert_eq!(budget.used_bytes(), 4 * UNIT_BYTES);
    }

    /// Cancels requests at random moments, including between the grant of a share and its claim.
    #[tokio::test(start_paused = true)]
    async fn cancelled_requests_leak_no_memory() {
        use rand::rngs::StdRng;
        use rand::{RngExt, SeedableRng};
        let mut random = StdRng::seed_from_u64(1);
        let budget = Arc::new(Budget::new(10 * UNIT_BYTES));
        let mut tasks = Vec::new();
        for _ in 0..500 {
            let sharer = Sharer(random.random_range(0..5));
            let bytes = random.random_range(1..14) * UNIT_BYTES;
            let hold_time = Duration::from_millis(random.random_range(0..20));
            let cancel_after = Duration::from_millis(random.random_range(0..200));
            let budget = Arc::clone(&budget);
            tasks.push(tokio::spawn(tokio::time::timeout(
                cancel_after,
                async move {
                    let share = budget.acquire(bytes, sharer).await;
                    assert!(budget.used_bytes() <= 10 * UNIT_BYTES);
                    tokio::time::sleep(hold_time).await;
                    drop(share);
                },
            )));
            if random.random_range(0..3) == 0 {
                tokio::time::sleep(Duration::from_millis(random.random_range(0..10))).await;
            }
        }
        for task in tasks {
            let _done_or_cancelled = task.await.unwrap();
        }
        assert_eq!(budget.used_bytes(), 0);
        let queue = budget.shared.queue.lock();
        assert!(
            queue.sharers.is_empty() && queue.unclaimed.is_empty(),
            "{queue:?}"
        );
    }
}
