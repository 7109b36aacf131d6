//! Measures how long a write has waited for the store, for [`holdfast_metadata::write_order`].
//!
//! A request can lie complete in the socket's buffers while nothing reads it. So the wait does not begin when the last
//! byte is read. It begins with the request, and leaves out only the time in which the client was evidently sending.
//! A request that is read just after the process was frozen may have waited for all of that time.

use std::ops::Range;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use holdfast_metadata::write_order::RequestTimer;
use holdfast_net::server::BodyError;
use http::request::Parts;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Arrival, InternalBody};

/// More than the buffers between a client and the gateway hold.
const MAX_BUFFERED_BYTES: usize = 16 << 20;

const TICK: Duration = Duration::from_millis(250);
/// A longer time without a tick is a freeze.
const MIN_FREEZE: Duration = Duration::from_secs(1);
/// How long a process takes to read the requests that arrived while it was frozen.
const CATCH_UP: Duration = Duration::from_secs(1);

/// Gives a write its timer. The request must be served from the returned body.
pub(super) fn start_timer(head: &mut Parts, body: InternalBody) -> InternalBody {
    if head.method.is_safe() {
        return body;
    }
    let now = Instant::now();
    let timer = match head.extensions.get::<Arrival>() {
        // Its client would not notice a refusal, and the gateway orders it by its connection.
        Some(streamed) => RequestTimer::new(streamed.began(), Duration::ZERO),
        None => RequestTimer::new(now, freeze_within(CATCH_UP).unwrap_or_default()),
    };
    head.extensions.insert(timer.clone());
    if body.is_end_stream() {
        return body;
    }
    InternalBody::new(TimedBody {
        body,
        timer,
        pending_since: None,
        checkpoint: (now, 0),
    })
}

/// Starts to notice when the process does not run, as in a paused container or on a machine that swaps.
pub(super) fn watch_for_freezes() {
    LazyLock::force(&TICKS);
}

struct Ticks {
    last: std::time::Instant,
    last_freeze: Option<Range<std::time::Instant>>,
}

/// A thread ticks, because a task would also be late when the runtime is only busy.
static TICKS: LazyLock<Mutex<Ticks>> = LazyLock::new(|| {
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(TICK);
            freeze_within(Duration::ZERO);
        }
    });
    Mutex::new(Ticks {
        last: std::time::Instant::now(),
        last_freeze: None,
    })
});

/// The time since the start of a freeze that ended within `recent`. It ticks too, because a request may run before the thread.
fn freeze_within(recent: Duration) -> Option<Duration> {
    let mut ticks = TICKS.lock();
    let now = std::time::Instant::now();
    if now - ticks.last > MIN_FREEZE {
        ticks.last_freeze = Some(ticks.last..now);
    }
    ticks.last = now;
    let freeze = ticks.last_freeze.as_ref()?;
    (now - freeze.end <= recent).then(|| now - freeze.start)
}

struct TimedBody {
    body: InternalBody,
    timer: RequestTimer,
    /// Since when it has been waiting for the client.
    pending_since: Option<Instant>,
    /// A time, and the bytes that were read since.
    checkpoint: (Instant, usize),
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            self.pending_since.get_or_insert_with(Instant::now);
            return Poll::Pending;
        };
        if let Some(waited) = self.pending_since.take().map(|it| it.elapsed())
            && (waited <= MIN_FREEZE || freeze_within(waited).is_none())
        {
            self.timer.exclude(waited);
        }
        if let Some(Ok(frame)) = &frame {
            self.checkpoint.1 += frame.data_ref().map_or(0, Bytes::len);
        }
        if self.checkpoint.1 > MAX_BUFFERED_BYTES {
            self.timer.sending_at(self.checkpoint.0);
            self.checkpoint = (Instant::now(), 0);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
