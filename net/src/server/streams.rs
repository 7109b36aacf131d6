//! Runs each HTTP/2 stream in its own task, and resets a stream whose client reads too slowly.
//!
//! The socket does not reveal a stalled stream. Each stream has its own flow-control window, and a
//! client that never opens it looks idle while its response holds memory. So each response records
//! when its next piece is polled, and only the stalled stream is reset.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::limits::transfer_rate::{RateCheck, RateMeter};
use super::limits::{H2_OWN_STREAMS, Limits, RATE_CHECK_INTERVAL};

tokio::task_local! {
    /// The read rate of the stream that this task serves.
    static READ_RATE: Arc<StreamReadRate>;
}

/// The rate at which a client reads one response.
#[derive(Debug, Default)]
pub(super) struct StreamReadRate {
    meter: Mutex<(RateMeter, UnconfirmedBytes)>,
    is_too_slow: AtomicBool,
}

/// Bytes that were handed to hyper, and that the client is not yet known to have accepted.
type UnconfirmedBytes = u64;

impl StreamReadRate {
    /// Returns the state of this task's stream. Returns `None` on HTTP/1, where the socket shows
    /// the client's progress.
    pub(super) fn current() -> Option<Arc<Self>> {
        READ_RATE.try_with(Arc::clone).ok()
    }

    /// Records a poll for more data, which shows that the earlier pieces are being sent.
    pub(super) fn record_poll(&self) {
        let (meter, unconfirmed) = &mut *self.meter.lock();
        meter.record_progress(Instant::now(), std::mem::take(unconfirmed));
    }

    /// Records that a piece was handed to hyper, and starts waiting for the client.
    pub(super) fn record_sent(&self, bytes: u64) {
        let (meter, unconfirmed) = &mut *self.meter.lock();
        *unconfirmed += bytes;
        meter.begin_wait(Instant::now());
    }

    /// Whether the stream is reset because its client is too slow.
    pub(super) fn is_too_slow(&self) -> bool {
        self.is_too_slow.load(Ordering::Relaxed)
    }

    /// Returns once the client is too slow.
    async fn wait_until_too_slow(&self, limits: &Limits) {
        loop {
            let now = Instant::now();
            let until = match self
                .meter
                .lock()
                .0
                .check_rate(now, limits.minimum_read_rate())
            {
                Some(RateCheck::TooSlow) => {
                    self.is_too_slow.store(true, Ordering::Relaxed);
                    return;
                }
                Some(RateCheck::RecheckAt(then)) => then,
                None => now + RATE_CHECK_INTERVAL,
            };
            sleep_until(until).await;
        }
    }
}

/// Runs the streams of one connection.
#[derive(Clone)]
pub(super) struct Streams {
    limits: Limits,
    /// Permits for this connection alone, so that it can run a few streams even if other
    /// connections hold all shared permits.
    own: Arc<Semaphore>,
    /// Permits for all connections of the listener.
    shared: Arc<Semaphore>,
}

impl Streams {
    pub(super) fn new(limits: &Limits, shared: &Arc<Semaphore>) -> Self {
        Self {
            limits: limits.clone(),
            own: Arc::new(Semaphore::new(H2_OWN_STREAMS)),
            shared: Arc::clone(shared),
        }
    }
}

impl<F> hyper::rt::Executor<F> for Streams
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, stream: F) {
        // Even a refused request needs a task, until its client has read the refusal. So streams
        // have their own limit. Beyond it the stream is dropped, which resets it.
        let mut pools = [&self.own, &self.shared].into_iter();
        let Some(permit) = pools.find_map(|it| Arc::clone(it).try_acquire_owned().ok()) else {
            return;
        };
        let limits = self.limits.clone();
        let read_rate = Arc::new(StreamReadRate::default());
        let responding = READ_RATE.scope(Arc::clone(&read_rate), stream);
        tokio::spawn(async move {
            tokio::select! {
                _sent = responding => {}
                // Dropping it resets the stream.
                () = read_rate.wait_until_too_slow(&limits) => {}
            }
            drop(permit);
        });
    }
}
