//! A request body with timeouts.
//!
//! Only the time spent waiting for the client counts. If we read a body slowly because our drives
//! are slow, that is not held against the client.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::server::abort::AbortReason;
use crate::server::limits::pressure::Pressure;
use crate::server::limits::transfer_rate::{MinimumRate, RateCheck, RateMeter};
use crate::server::limits::{Limits, MIN_BODY_BYTES_PER_SEC, RATE_CHECK_INTERVAL};

/// Why a body ended early.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The client took too long.
    #[error("the request body arrived too slowly: {received_bytes} bytes so far")]
    TooSlow {
        /// Number of bytes received so far.
        received_bytes: u64,
    },
    /// The connection broke, or the data was not valid HTTP.
    #[error("the request body was interrupted: {0}")]
    Broken(#[source] hyper::Error),
}

/// The body of a request.
#[derive(Debug)]
pub struct RequestBody {
    /// `None` only during `drop`.
    incoming: Option<Incoming>,
    meter: TimedRateMeter,
    state: Arc<BodyState>,
}

/// The state of a request body, shared between the service and the server.
#[derive(Debug, Default)]
pub(crate) struct BodyState {
    was_polled: AtomicBool,
    ended: AtomicBool,
    received_bytes: AtomicU64,
    /// Why the body ended early.
    abort_reason: OnceLock<AbortReason>,
    /// The rest of the body, if the service dropped it before its end.
    leftover: Mutex<Option<Incoming>>,
}

impl RequestBody {
    pub(crate) fn new(incoming: Incoming, limits: &Limits) -> (Self, Arc<BodyState>) {
        let state = Arc::new(BodyState::default());
        state
            .ended
            .store(incoming.is_end_stream(), Ordering::Relaxed);
        let meter = TimedRateMeter {
            pressure: limits.pressure.clone(),
            normal_minimum: MinimumRate {
                idle_timeout: limits.body_idle_timeout,
                window: limits.body_rate_window,
                bytes_per_sec: MIN_BODY_BYTES_PER_SEC,
            },
            meter: RateMeter::default(),
            timer: None,
        };
        (
            Self {
                incoming: Some(incoming),
                meter,
                state: Arc::clone(&state),
            },
            state,
        )
    }

    /// Lets a trusted sender pause for up to `max_pause`, and send at any rate.
    pub const fn allow_pauses(&mut self, max_pause: Duration) {
        self.meter.normal_minimum.idle_timeout = max_pause;
        self.meter.normal_minimum.bytes_per_sec = 0;
    }
}

impl BodyState {
    pub(crate) fn ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    pub(crate) fn was_polled(&self) -> bool {
        self.was_polled.load(Ordering::Relaxed)
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn abort_reason(&self) -> Option<AbortReason> {
        self.abort_reason.get().copied()
    }

    pub(crate) fn take_leftover(&self) -> Option<Incoming> {
        self.leftover.lock().take()
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        let Some(incoming) = &mut this.incoming else {
            return Poll::Ready(None);
        };
        this.state.was_polled.store(true, Ordering::Relaxed);
        let Poll::Ready(frame) = Pin::new(incoming).poll_frame(cx) else {
            let reason = ready!(this.meter.poll_too_slow(cx));
            this.state.abort_reason.get_or_init(|| reason);
            let received_bytes = this.state.received_bytes();
            return Poll::Ready(Some(Err(BodyError::TooSlow { received_bytes })));
        };
        let len = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len) as u64,
            Some(Err(_)) => {
                let reason = &this.state.abort_reason;
                reason.get_or_init(|| AbortReason::ClientClosed);
                0
            }
            None => 0,
        };
        this.state.received_bytes.fetch_add(len, Ordering::Relaxed);
        this.meter.meter.record_progress(Instant::now(), len);
        if frame.is_none() {
            this.state.ended.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BodyError::Broken)))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if self.is_end_stream() {
            self.state.ended.store(true, Ordering::Relaxed);
        } else {
            *self.state.leftover.lock() = self.incoming.take();
        }
    }
}

/// A rate check with a timer that wakes the task when the next check is due.
#[derive(Debug)]
struct TimedRateMeter {
    pressure: Pressure,
    /// The thresholds that apply without memory pressure.
    normal_minimum: MinimumRate,
    meter: RateMeter,
    timer: Option<Pin<Box<Sleep>>>,
}

impl TimedRateMeter {
    /// Ready when the client has been too slow. Call it while no data is available.
    fn poll_too_slow(&mut self, cx: &mut Context<'_>) -> Poll<AbortReason> {
        loop {
            let now = Instant::now();
            self.meter.begin_wait(now);
            let (minimum, reason) = if self.pressure.is_present() {
                (MinimumRate::under_pressure(), AbortReason::UploadEvicted)
            } else {
                (self.normal_minimum, AbortReason::SlowUpload)
            };
            let deadline = match self.meter.check_rate(now, minimum) {
                Some(RateCheck::RecheckAt(deadline)) => deadline.min(now + RATE_CHECK_INTERVAL),
                _ => return Poll::Ready(reason),
            };
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            ready!(timer.as_mut().poll(cx));
        }
    }
}
