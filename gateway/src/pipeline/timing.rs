//! Measures how long a write has been waiting for the store. A write that has stalled must not
//! overwrite a later one: see [`holdfast_metadata::objects::write_order`].
//!
//! A complete request can sit unread in the socket's buffers while its client already waits for the
//! response. The wait therefore starts with the request, not when its last byte is read. Only time
//! in which the client was evidently still sending is excluded. A wait during which this process
//! was frozen, as in a paused container, is never excluded.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use holdfast_metadata::objects::write_order::RequestTimer;
use holdfast_net::server::{ArrivedAt, BodyError, freeze_within};
use http::request::Parts;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use super::{Arrival, InternalBody};

/// An upper bound on the data buffered between a client and the gateway.
const MAX_BUFFERED_BYTES: usize = 16 << 20;

/// Attaches a timer to a write. Returns a wrapped body, which the caller must read in place of
/// `body`.
pub(super) fn start_timer(head: &mut Parts, body: InternalBody) -> InternalBody {
    if head.method.is_safe() {
        return body;
    }
    let now = Instant::now();
    let stream_began = head.extensions.get().map(Arrival::began);
    let arrived_at = head.extensions.get::<ArrivedAt>().map(|it| it.0);
    // For an upload of unknown length, the timer starts at the time that orders it among the writes
    // of its key. That is usually when its connection was accepted. Such a client does not wait for
    // the response, so it would not notice a rejection.
    let timer = RequestTimer::new(stream_began.or(arrived_at).unwrap_or(now));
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

struct TimedBody {
    body: InternalBody,
    timer: RequestTimer,
    /// When the body began waiting for the client.
    pending_since: Option<Instant>,
    /// A point in time, and the number of bytes read since then. Once that number exceeds what the
    /// buffers can hold, the client must still have been sending at that time.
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
            && freeze_within(waited).is_none()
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
