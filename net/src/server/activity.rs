//! Tracks a connection's activity, and decides when it has timed out.
//!
//! The socket and each request update the state, and the connection's timer reads it. hyper's own
//! timeouts don't suffice. It uses one timeout both for an idle connection and for reading a
//! request's *head* (its request line and headers), and has none for a client that stops reading.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use http::Version;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::abort::AbortReason;
use super::body::backlog::Backlog;
use super::body::splice::Pipes;
use super::limits::transfer_rate::{RateCheck, RateMeter};
use super::limits::{Limits, MAX_UNPARSED_HEAD_BYTES};

/// The result of a connection's timeout check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeoutCheck {
    /// The connection may continue.
    Continue,
    /// The connection has been idle for too long. Notify the client and close.
    Idle,
    /// The client is too slow. Close the connection.
    TooSlow(AbortReason),
}

/// The activity of a connection. Times are milliseconds since it began, plus one. 0 means unset.
#[derive(Debug)]
pub(crate) struct Activity {
    pub(super) began: Instant,
    requests_in_flight: AtomicUsize,
    /// The latest of: the end of the last request, the last progress of a blocked response, and the
    /// start of the connection.
    idle_since: AtomicU64,
    /// Whether an HTTP/1.1 response is waiting for the client to read. Its request ends earlier,
    /// when hyper has taken the last bytes.
    is_response_blocked: AtomicBool,
    /// When the first byte of the next request's head arrived.
    head_since: AtomicU64,
    head_bytes: AtomicU64,
    /// When the first input since the end of the last request arrived. Only known just after the
    /// process was frozen, as in a paused container.
    pub(super) input_arrived: Mutex<Option<Instant>>,
    /// The rate at which the client reads responses.
    read_rate: Mutex<RateMeter>,
    /// Whether the connection uses HTTP/2, in whose byte stream heads and bodies can't be
    /// distinguished.
    is_h2: AtomicBool,
    unread_input: AtomicBool,
    /// Why the server closes the connection.
    close_reason: OnceLock<AbortReason>,
    pub(super) backlog: Backlog,
    pub(super) pipes: Pipes,
    pub(super) tls_version: OnceLock<super::TlsVersion>,
    /// The permit to stay open with a large read buffer, if the connection has one. See
    /// [`Limits::max_kept_buffers`].
    pub(super) kept_buffer: OnceLock<OwnedSemaphorePermit>,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            requests_in_flight: AtomicUsize::new(0),
            idle_since: AtomicU64::new(1),
            is_response_blocked: AtomicBool::new(false),
            head_since: AtomicU64::new(0),
            head_bytes: AtomicU64::new(0),
            input_arrived: Mutex::new(None),
            read_rate: Mutex::new(RateMeter::default()),
            is_h2: AtomicBool::new(false),
            unread_input: AtomicBool::new(false),
            close_reason: OnceLock::new(),
            backlog: Backlog::default(),
            pipes: Pipes::default(),
            tls_version: OnceLock::new(),
            kept_buffer: OnceLock::new(),
        }
    }

    /// Returns how long the connection has been idle, or `None` during a request or response.
    pub(super) fn idle_for(&self) -> Option<Duration> {
        if self.has_requests() || self.is_response_blocked.load(Ordering::Relaxed) {
            return None;
        }
        let since = Duration::from_millis(self.idle_since.load(Ordering::Relaxed));
        Some(self.began.elapsed().saturating_sub(since))
    }

    pub(super) fn has_requests(&self) -> bool {
        self.requests_in_flight.load(Ordering::Relaxed) > 0
    }

    /// Notes why the server closes the connection, for the requests that this cuts off.
    pub(super) fn set_close_reason(&self, reason: AbortReason) {
        self.close_reason.get_or_init(|| reason);
    }

    pub(super) fn close_reason(&self) -> Option<AbortReason> {
        self.close_reason.get().copied()
    }

    pub(super) fn request_began(&self, version: Version) {
        if version == Version::HTTP_2 {
            self.is_h2.store(true, Ordering::Relaxed);
        }
        self.requests_in_flight.fetch_add(1, Ordering::Relaxed);
        self.head_since.store(0, Ordering::Relaxed);
        self.head_bytes.store(0, Ordering::Relaxed);
    }

    pub(super) fn request_ended(&self) {
        *self.input_arrived.lock() = None;
        self.idle_since.store(self.now(), Ordering::Relaxed);
        self.requests_in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records received bytes. The first bytes of a connection reveal the HTTP version. If they
    /// arrive in pieces too small for that, the first request reveals it.
    pub(super) fn received(&self, bytes: &[u8]) {
        if self.has_requests() || self.is_h2() {
            return;
        }
        if self.head_since.load(Ordering::Relaxed) == 0 {
            if bytes.starts_with(H2_FIRST_BYTES) {
                self.is_h2.store(true, Ordering::Relaxed);
                return;
            }
            self.head_since.store(self.now(), Ordering::Relaxed);
        }
        self.head_bytes
            .fetch_add(bytes.len() as u64, Ordering::Relaxed);
    }

    pub(super) fn has_partial_head(&self) -> bool {
        self.head_since.load(Ordering::Relaxed) != 0
    }

    /// Returns whether more bytes have arrived than any valid head can have.
    pub(super) fn head_too_large(&self) -> bool {
        self.head_bytes.load(Ordering::Relaxed) > MAX_UNPARSED_HEAD_BYTES
    }

    pub(super) fn write_blocked(&self) {
        self.is_response_blocked
            .store(!self.is_h2(), Ordering::Relaxed);
        self.read_rate.lock().begin_wait(Instant::now());
    }

    pub(super) fn wrote(&self, bytes: u64) {
        if self.is_response_blocked.swap(false, Ordering::Relaxed) {
            self.idle_since.store(self.now(), Ordering::Relaxed);
        }
        let waited = self.read_rate.lock().record_progress(Instant::now(), bytes);
        self.backlog.wrote(bytes, waited);
    }

    /// Records that a request was answered while more of its body may still arrive.
    pub(super) fn set_unread_input(&self) {
        self.unread_input.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_unread_input(&self) -> bool {
        self.unread_input.load(Ordering::Relaxed)
    }

    pub(super) fn check_timeouts(&self, limits: &Limits) -> TimeoutCheck {
        let minimum = limits.minimum_read_rate();
        if self.read_rate.lock().check_rate(Instant::now(), minimum) == Some(RateCheck::TooSlow) {
            return TimeoutCheck::TooSlow(AbortReason::SlowDownload);
        }
        let Some(idle) = self.idle_for() else {
            return TimeoutCheck::Continue;
        };
        // The timeout of a pipelined head starts at the end of the previous response.
        if self.head_age().min(idle) >= limits.head_timeout {
            return TimeoutCheck::TooSlow(AbortReason::SlowHead);
        }
        if idle >= limits.idle_timeout {
            return TimeoutCheck::Idle;
        }
        TimeoutCheck::Continue
    }

    /// How long ago an incomplete head began; zero if there is none.
    fn head_age(&self) -> Duration {
        match self.head_since.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            then => Duration::from_millis(self.now().saturating_sub(then)),
        }
    }

    pub(super) fn is_h2(&self) -> bool {
        self.is_h2.load(Ordering::Relaxed)
    }

    fn now(&self) -> u64 {
        millis(self.began.elapsed()) + 1
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX - 1)
}

/// The start of the HTTP/2 preface. No HTTP/1.1 method begins with these bytes.
const H2_FIRST_BYTES: &[u8] = b"PRI";

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timeout_of_a_pipelined_head_starts_after_the_previous_response() {
        let (activity, limits) = (Activity::new(), Limits::default());
        activity.request_began(Version::HTTP_11);
        activity.request_ended();
        activity.write_blocked();
        activity.received(b"GET / HT");
        advance(2 * limits.head_timeout).await;
        assert_eq!(activity.check_timeouts(&limits), TimeoutCheck::Continue);
        activity.wrote(1 << 20);
        advance(limits.head_timeout / 2).await;
        assert_eq!(activity.check_timeouts(&limits), TimeoutCheck::Continue);
        advance(limits.head_timeout).await;
        assert_matches!(activity.check_timeouts(&limits), TimeoutCheck::TooSlow(_));
    }
}
