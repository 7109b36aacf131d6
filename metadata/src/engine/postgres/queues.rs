//! The queues in which clients wait for a connection to the leader: one for queries and one for
//! commands.
//!
//! Each queue may use three quarters of the pool, its *slots*. A *hold* is the time for which one
//! client uses a slot. Writes that wait for locks therefore leave connections for reads. The
//! process's own work bypasses both queues, and never waits behind more than half a pool of
//! clients.
//!
//! A long queue serves only clients that are about to time out. Each queue therefore estimates its
//! wait, and the gateway refuses new requests while the estimate is too long. A request that was
//! admitted is never refused here, because its bytes may already be written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::caller::PerCaller;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::engine::requester::Requester;

pub(super) struct ClientQueue {
    slots: Arc<Semaphore>,
    /// One mutex per caller. Only its holder waits for a slot, so callers take turns.
    first_of_caller: PerCaller<tokio::sync::Mutex<()>>,
    backlog: Mutex<Backlog>,
}

struct Backlog {
    slots: u32,
    waiting: u32,
    in_sets: u32,
    /// How long the latest users held their slots.
    hold_times: VecDeque<Duration>,
    last_refusal: Option<Instant>,
    /// How long after the queue was last empty a backlog counts as a burst.
    burst: Duration,
    last_empty: Instant,
}

/// A place in the queue, and then a slot, until it is dropped.
pub(super) struct QueuePlace {
    queue: Arc<ClientQueue>,
    slot: Option<(OwnedSemaphorePermit, Instant)>,
}

impl ClientQueue {
    /// Creates a queue that tolerates bursts. A thousand downloads that start together keep the
    /// gateway's processors busy, which also lengthens the holds. Their queue drains by itself, and
    /// an abandoned read wastes no upload.
    pub(super) fn for_reads(pool_size: u32) -> Arc<Self> {
        let queue = Self::new(pool_size);
        queue.backlog.lock().burst = READ_BURST;
        queue
    }

    pub(super) fn new(pool_size: u32) -> Arc<Self> {
        let slots = pool_size - pool_size / 4;
        Arc::new(Self {
            slots: Arc::new(Semaphore::new(slots as usize)),
            first_of_caller: PerCaller::default(),
            backlog: Mutex::new(Backlog::new(slots)),
        })
    }

    /// Waits for a slot. The process's own work needs none.
    pub(super) async fn enter(self: &Arc<Self>, requester: &Requester) -> Option<QueuePlace> {
        let _queued = match requester {
            Requester::Process => return None,
            Requester::Clients => None,
            Requester::Request(request) => request.queued.acquire().await.ok(),
        };
        self.backlog.lock().join(Instant::now());
        let mut place = QueuePlace {
            queue: Arc::clone(self),
            slot: None,
        };
        let slot = match Arc::clone(&self.slots).try_acquire_owned() {
            Ok(slot) => slot,
            Err(_) => {
                let first = self
                    .first_of_caller
                    .get(requester.caller(), Default::default);
                let _first = first.lock().await;
                Arc::clone(&self.slots).acquire_owned().await.ok()?
            }
        };
        self.backlog.lock().waiting -= 1;
        place.slot = Some((slot, Instant::now()));
        Some(place)
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.backlog.lock().waiting > 0
    }

    /// Whether a new request would get a slot soon enough. `in_sets` is the number of further
    /// requests that wait in *sets*: batches of lookups that each take only one place in this
    /// queue.
    pub(super) fn admits(&self, in_sets: u32) -> bool {
        let mut backlog = self.backlog.lock();
        backlog.in_sets = in_sets;
        backlog.admits(Instant::now())
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let mut backlog = self.queue.backlog.lock();
        match &self.slot {
            Some((_, since)) => backlog.record(since.elapsed()),
            None => backlog.waiting -= 1,
        }
    }
}

impl Backlog {
    fn new(slots: u32) -> Self {
        // Begin with one zero sample per slot. The first real hold of each slot includes the
        // connection's handshake, and those alone must not look like an overload.
        let hold_times = vec![Duration::ZERO; slots as usize].into();
        Self {
            slots,
            waiting: 0,
            in_sets: 0,
            hold_times,
            last_refusal: None,
            burst: Duration::ZERO,
            last_empty: Instant::now(),
        }
    }

    const fn join(&mut self, now: Instant) {
        if self.waiting == 0 {
            self.last_empty = now;
        }
        self.waiting += 1;
    }

    fn record(&mut self, hold: Duration) {
        if self.hold_times.len() == HOLDS_PER_SLOT * self.slots as usize {
            self.hold_times.pop_front();
        }
        self.hold_times.push_back(hold);
    }

    /// Whether a new request may join the queue. The tolerated wait is longer in a burst, and
    /// shorter after a recent refusal.
    fn admits(&mut self, now: Instant) -> bool {
        let is_overloaded = self
            .last_refusal
            .is_some_and(|at| now - at < OVERLOAD_MEMORY);
        let (always_admitted, max_wait) = match is_overloaded {
            true => (self.slots, MAX_WAIT_IN_OVERLOAD),
            false if now - self.last_empty < self.burst => {
                (self.slots.max(SHORT_QUEUE), MAX_WAIT_IN_BURST)
            }
            false => (self.slots.max(SHORT_QUEUE), MAX_WAIT),
        };
        let is_short = self.waiting == 0 || self.waiting + self.in_sets <= always_admitted;
        let admits = is_short || !self.would_wait(max_wait);
        if !admits {
            self.last_refusal = Some(now);
        }
        admits
    }

    /// Returns whether the wait exceeds `limit`, estimated from the median hold. With the mean, one
    /// stall would look like an overload.
    fn would_wait(&self, limit: Duration) -> bool {
        let max_hold = limit * self.slots / self.waiting;
        2 * self
            .hold_times
            .iter()
            .filter(|hold| **hold > max_hold)
            .count()
            > self.hold_times.len()
    }
}

/// Number of recent holds kept per slot. A stall lengthens one hold of each slot, so it takes three
/// stalls in a row to move the median.
const HOLDS_PER_SLOT: usize = 5;

/// The longest acceptable wait. A short queue, as from a few parallel clients, may wait for any
/// time.
const MAX_WAIT: Duration = Duration::from_secs(2);
const SHORT_QUEUE: u32 = 16;

const READ_BURST: Duration = Duration::from_secs(10);
/// The longest acceptable wait in a burst, which is still within a query's deadline.
const MAX_WAIT_IN_BURST: Duration = Duration::from_secs(20);

/// While requests are being refused, a longer queue would add delay and no throughput.
const MAX_WAIT_IN_OVERLOAD: Duration = Duration::from_millis(750);
const OVERLOAD_MEMORY: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use holdfast_types::caller::Caller;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn clients_are_limited_to_their_slots_and_the_process_bypasses_the_queue() {
        let queue = ClientQueue::new(4);
        let enter = |requester: Requester| queue.enter(&requester).now_or_never();
        let places = [(); 3].map(|()| enter(Requester::Clients).unwrap());
        assert!(enter(Requester::Clients).is_none());
        assert!(enter(Requester::Process).is_some());
        assert_eq!(queue.backlog.lock().waiting, 0);
        drop(places);
        assert!(enter(Requester::Clients).is_some());
    }

    #[tokio::test]
    async fn callers_get_slots_in_turn() {
        let (queue, order) = (ClientQueue::new(1), Mutex::new(Vec::new()));
        let command = async |caller| {
            let requester =
                Requester::Clients.for_request(CancellationToken::new(), Caller(caller));
            let _place = queue.enter(&requester).await;
            order.lock().push(caller);
            tokio::task::yield_now().await;
        };
        futures::future::join_all([7, 7, 7, 7, 7, 8, 8].map(command)).await;
        assert_eq!(*order.lock(), [7, 7, 8, 7, 8, 7, 7]);
    }

    #[test]
    fn a_burst_of_reads_is_admitted_unless_it_lasts_too_long_or_is_too_large() {
        for (waiting, age_secs, admits) in [(1500, 3, true), (1500, 10, false), (3000, 3, false)] {
            let (queue, now) = (ClientQueue::for_reads(16), Instant::now() + READ_BURST);
            let mut backlog = queue.backlog.lock();
            (0..60).for_each(|_| backlog.record(Duration::from_millis(100)));
            (0..waiting).for_each(|_| backlog.join(now));
            assert_eq!(backlog.admits(now + Duration::from_secs(age_secs)), admits);
        }
    }

    #[test]
    fn members_of_sets_count_towards_the_queue_length() {
        for (hold_ms, in_sets, admits) in [(3000, 10, true), (3000, 300, false), (80, 300, true)] {
            let mut backlog = Backlog::new(3);
            (0..15).for_each(|_| backlog.record(Duration::from_millis(hold_ms)));
            (backlog.waiting, backlog.in_sets) = (3, in_sets);
            assert_eq!(backlog.admits(Instant::now()), admits);
        }
    }

    #[test]
    fn two_stalls_do_not_count_as_overload() {
        let mut backlog = Backlog::new(3);
        (0..20).for_each(|_| backlog.record(Duration::from_millis(1)));
        (0..6).for_each(|_| backlog.record(Duration::from_secs(20)));
        backlog.waiting = 1000;
        assert!(backlog.admits(Instant::now()));
    }

    #[test]
    fn a_new_queue_finds_an_overload_right_after_its_handshakes() {
        let mut backlog = Backlog::new(3);
        backlog.waiting = 50;
        for admits in [true, true, true, false] {
            backlog.record(Duration::from_secs(1));
            assert_eq!(backlog.admits(Instant::now()), admits);
        }
    }

    #[test]
    fn an_overload_shortens_the_queue_until_it_is_over() {
        let (mut backlog, now) = (Backlog::new(3), Instant::now());
        (0..8).for_each(|_| backlog.record(Duration::from_millis(250)));
        for (waiting, admits) in [(24, true), (25, false), (10, false), (9, true)] {
            backlog.waiting = waiting;
            assert_eq!(backlog.admits(now), admits, "{waiting}");
        }
        backlog.waiting = 24;
        assert!(backlog.admits(now + OVERLOAD_MEMORY));
    }
}
