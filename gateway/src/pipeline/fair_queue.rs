//! Fair queueing between callers: a busy caller's backlog waits in its own queue, so that other
//! callers' requests overtake it.
//!
//! The async runtime, SQLite's readers and PostgreSQL's pool serve work in order of arrival. So
//! each caller may submit only a little work to them at a time, which per-caller permits enforce.
//! No caller waits for another's permits.
//!
//! A request may be slow because it waits for its client, a disk or a distant region. It then gives
//! up its permit after a short time and continues without one. So the permits don't limit the
//! number of slow requests.
//!
//! A *caller* is an access key, or the address of an anonymous client.

use std::num::NonZero;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::thread::available_parallelism;
use std::time::Duration;

use holdfast_net::server::Admission;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::Operation;
use holdfast_types::caller::{Caller, PerCaller};
use http::Method;
use http::request::Parts;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long the gateway counts as shared between callers, after two consecutive requests came from
/// different callers. The stricter limits apply only while it is shared.
const SHARED_MS: u64 = 10_000;
/// A caller with at most this many requests in progress has no backlog.
const FEW_REQUESTS: usize = 4;
/// A batch or listing page with at most this many keys counts as an ordinary request.
pub(super) const FEW_KEYS: usize = 16;
/// Limit on concurrent listings, and on concurrent batch deletes, of a sole caller. It leaves
/// SQLite some free readers and queue space.
const SOLE_CALLER_LIMIT: u32 = 12;
/// Limit on a caller's concurrent writes per core while other callers are active. It is enough to
/// fill the metadata's batched transactions without making them slow.
const WRITES_PER_CORE: u32 = 6;
/// How long a listing or write keeps its permit while other callers are active. This is several
/// times its CPU time.
const TIME_SLICE: Duration = Duration::from_millis(25);
/// Permits per semaphore. Each request takes `PERMITS / limit` of them, so that one semaphore can
/// enforce a limit that changes.
const PERMITS: u32 = 1 << 16;

/// The kind of load that a request puts on the metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Read,
    Write,
    Listing,
    BatchDelete,
}

impl Work {
    /// Classifies a request. `entries` is the page size if the request is a listing.
    pub(super) fn of(operation: &Operation, entries: usize, method: &Method) -> Self {
        match operation {
            Operation::DeleteObjects(it) if it.objects.len() > FEW_KEYS => Self::BatchDelete,
            _ if entries > FEW_KEYS => Self::Listing,
            _ if method.is_safe() => Self::Read,
            _ => Self::Write,
        }
    }
}

pub(super) struct FairQueue {
    cores: u32,
    callers: PerCaller<Queues>,
    /// Counts each caller's requests in progress: each request holds a reference to its caller's
    /// entry.
    in_progress: PerCaller<()>,
    last_caller: AtomicU64,
    shared_until_ms: AtomicU64,
}

/// The queues of one caller.
struct Queues {
    starts: Semaphore,
    writes: Arc<Semaphore>,
    listings: Arc<Semaphore>,
    deletes: Arc<Semaphore>,
}

/// Held while a request runs.
#[derive(Default)]
pub(super) struct QueuePermit {
    _queues: Option<Arc<Queues>>,
    permit: Option<OwnedSemaphorePermit>,
    has_time_slice: bool,
}

impl QueuePermit {
    pub(super) async fn run<T>(mut self, mut request: Pin<&mut impl Future<Output = T>>) -> T {
        if self.has_time_slice {
            match tokio::time::timeout(TIME_SLICE, request.as_mut()).await {
                Ok(outcome) => return outcome,
                Err(_) => drop(self.permit.take()),
            }
        }
        request.await
    }
}

impl Default for FairQueue {
    fn default() -> Self {
        Self::for_cores(available_parallelism().map_or(1, NonZero::get) as u32)
    }
}

impl FairQueue {
    fn for_cores(cores: u32) -> Self {
        Self {
            cores,
            callers: PerCaller::default(),
            in_progress: PerCaller::default(),
            last_caller: AtomicU64::new(Caller::PROCESS.0),
            shared_until_ms: AtomicU64::new(0),
        }
    }

    /// Refuses a request that exceeds the listener's limits, unless its caller has only a few
    /// requests in progress.
    pub(super) fn admit(&self, head: &Parts, caller: Caller) -> Result<(), S3Error> {
        let Some(admission) = head.extensions.get::<Admission>() else {
            return Ok(());
        };
        let claimed = admission.claim(self.in_progress.get(caller, || ()));
        claimed.map_err(|reason| S3Error::slow_down(reason, "too many requests at once", 1))
    }

    /// Waits until the request may start.
    pub(super) async fn take(&self, caller: Caller, work: Work, now_ms: u64) -> QueuePermit {
        let is_sole_caller = self.is_sole_caller(caller, now_ms);
        if is_sole_caller && matches!(work, Work::Read | Work::Write) {
            return QueuePermit::default();
        }
        let permits = || Arc::new(Semaphore::new(PERMITS as usize));
        let queues = self.callers.get(caller, || Queues {
            starts: Semaphore::new(self.cores as usize),
            writes: permits(),
            listings: permits(),
            deletes: permits(),
        });
        let has_backlog = Arc::strong_count(&queues) > FEW_REQUESTS;
        let semaphore_and_limit = match work {
            Work::Write if has_backlog => Some((&queues.writes, WRITES_PER_CORE * self.cores)),
            Work::Read | Work::Write => None,
            Work::Listing if is_sole_caller => {
                Some((&queues.listings, SOLE_CALLER_LIMIT.max(self.cores)))
            }
            // A listing blocks a runtime thread for milliseconds, so leave one thread for other
            // callers.
            Work::Listing => Some((&queues.listings, self.cores.max(2) - 1)),
            Work::BatchDelete if is_sole_caller => Some((&queues.deletes, SOLE_CALLER_LIMIT)),
            // One batch is being committed while the next is prepared.
            Work::BatchDelete => Some((&queues.deletes, 2)),
        };
        let mut permit = None;
        if let Some((permits, limit)) = semaphore_and_limit {
            permit = Arc::clone(permits)
                .acquire_many_owned(PERMITS / limit)
                .await
                .ok();
        }
        if has_backlog && work == Work::Listing {
            // Yield, so that the runtime polls its sockets. It does that by itself only after a few
            // dozen tasks have run, and each listing runs for milliseconds.
            tokio::task::yield_now().await;
        } else if has_backlog && !is_sole_caller {
            // Let only a few of the caller's requests start at a time, and put each behind the
            // tasks that are already runnable. The caller's requests then start only as fast as the
            // runtime processes them.
            let _start = queues.starts.acquire().await;
            yield_to_back().await;
        }
        QueuePermit {
            _queues: Some(queues),
            has_time_slice: permit.is_some() && !is_sole_caller && work != Work::BatchDelete,
            permit,
        }
    }

    /// Records the request, and returns whether all recent requests came from this caller.
    fn is_sole_caller(&self, caller: Caller, now_ms: u64) -> bool {
        let last = self.last_caller.load(Ordering::Relaxed);
        if last != caller.0 {
            self.last_caller.store(caller.0, Ordering::Relaxed);
            if last != Caller::PROCESS.0 {
                self.shared_until_ms
                    .store(now_ms + SHARED_MS, Ordering::Relaxed);
            }
        }
        now_ms >= self.shared_until_ms.load(Ordering::Relaxed)
    }
}

/// Yields to the runnable tasks. Unlike `yield_now`, this does not wait until the runtime is idle,
/// which long transfers could prevent.
async fn yield_to_back() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::join_all;
    use parking_lot::Mutex;

    use super::*;

    const BUSY: Caller = Caller(7);
    const QUIET: Caller = Caller(8);

    /// Takes all the permits that `caller` can get without waiting for one to be released.
    async fn take_all(
        queue: &FairQueue,
        caller: Caller,
        work: Work,
        now_ms: u64,
    ) -> Vec<QueuePermit> {
        let mut taken = Vec::new();
        let wait = Duration::from_secs(1);
        while let Ok(permit) = tokio::time::timeout(wait, queue.take(caller, work, now_ms)).await {
            taken.push(permit);
        }
        taken
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_limits_are_per_caller_and_stricter_with_several_callers() {
        for (work, shared_limit) in [(Work::Listing, 4), (Work::BatchDelete, 2)] {
            let queue = FairQueue::for_cores(5);
            let sole_caller_permits = take_all(&queue, BUSY, work, 0).await;
            assert_eq!(sole_caller_permits.len(), 12);
            assert_eq!(take_all(&queue, QUIET, work, 0).await.len(), shared_limit);
            drop(sole_caller_permits);
            assert_eq!(take_all(&queue, BUSY, work, 1).await.len(), shared_limit);
            assert_eq!(take_all(&queue, BUSY, work, SHARED_MS + 1).await.len(), 12);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_writes_release_their_permits_after_the_time_slice() {
        let (queue, began) = (FairQueue::for_cores(1), tokio::time::Instant::now());
        queue.take(QUIET, Work::Read, 0).await;
        let write = async |_| {
            let permit = queue.take(BUSY, Work::Write, 0).await;
            let slices = began.elapsed().as_millis() / TIME_SLICE.as_millis();
            permit
                .run(std::pin::pin!(tokio::time::sleep(Duration::from_secs(60))))
                .await;
            slices
        };
        let starts = join_all((0..FEW_REQUESTS + 13).map(write)).await;
        assert_eq!(
            starts[FEW_REQUESTS..],
            [0, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 2]
        );
    }

    #[tokio::test]
    async fn a_request_starts_before_the_backlog_of_another_caller() {
        let (queue, order) = (FairQueue::for_cores(2), Mutex::new(Vec::new()));
        queue.take(QUIET, Work::Read, 0).now_or_never().unwrap();
        let request = async |caller| {
            let permit = queue.take(caller, Work::Read, 0).await;
            order.lock().push(caller);
            permit
        };
        let callers = std::iter::repeat_n(BUSY, 20).chain([QUIET]);
        // All 21 are in progress at the end, so slow clients don't block other requests of their
        // own key either.
        assert_eq!(join_all(callers.map(request)).await.len(), 21);
        let quiet_position = order.lock().iter().position(|it| *it == QUIET);
        assert_eq!(quiet_position, Some(FEW_REQUESTS));
    }
}
