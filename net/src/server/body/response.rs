//! A response body that counts its bytes, and ends its request's [`Exchange`] when it is dropped.
//!
//! It also keeps a slow client from holding much memory. On HTTP/1 it asks the service for more
//! only when the socket has caught up. On HTTP/2 it hands out small pieces, so that a stalled
//! stream is noticed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::server::abort::AbortReason;
use crate::server::exchange::Exchange;
use crate::server::limits::H2_PIECE_BYTES;
use crate::server::streams::StreamReadRate;

/// Forwards the service's body, counts its bytes, and ends the exchange when dropped.
#[derive(Debug)]
pub(crate) struct ResponseBody<B> {
    inner: Pin<Box<B>>,
    exchange: Exchange,
    /// Set for a response on HTTP/2.
    stream: Option<Stream>,
    /// Whether the service is producing a piece. It is polled until it finishes, so that it holds
    /// no resources while a slow client reads.
    is_producing: bool,
}

/// Splits an HTTP/2 response into small pieces. A poll for the next piece is the only sign that the
/// client is reading.
#[derive(Debug)]
struct Stream {
    read_rate: Arc<StreamReadRate>,
    /// The unsent rest of the service's last piece.
    remainder: Bytes,
}

impl<B: Body> ResponseBody<B> {
    pub(crate) fn new(inner: B, mut exchange: Exchange) -> Self {
        if inner.is_end_stream() {
            exchange.body_ended();
        }
        Self {
            inner: Box::pin(inner),
            exchange,
            stream: StreamReadRate::current().map(|read_rate| Stream {
                read_rate,
                remainder: Bytes::new(),
            }),
            is_producing: false,
        }
    }
}

impl<B> Drop for ResponseBody<B> {
    fn drop(&mut self) {
        if self
            .stream
            .as_ref()
            .is_some_and(|it| it.read_rate.is_too_slow())
        {
            self.exchange.aborted(AbortReason::SlowDownload);
        }
    }
}

impl Stream {
    /// Stores a piece from the service, and returns its first part.
    fn split_first(&mut self, piece: Bytes) -> Bytes {
        self.remainder = piece;
        self.next().unwrap_or_default()
    }

    /// Returns the next part of the stored piece.
    fn next(&mut self) -> Option<Bytes> {
        if self.remainder.is_empty() {
            return None;
        }
        let piece = self
            .remainder
            .split_to(self.remainder.len().min(H2_PIECE_BYTES));
        self.read_rate.record_sent(piece.len() as u64);
        Some(piece)
    }
}

impl<B: Body<Data = Bytes>> ResponseBody<B> {
    /// Counts a frame that goes out. hyper polls no further after one that it knows to be the last.
    fn record_frame(&mut self, frame: Frame<Bytes>) -> Frame<Bytes> {
        self.exchange
            .sent(frame.data_ref().map_or(0, Bytes::len) as u64);
        if frame.is_trailers() || self.is_end_stream() {
            self.exchange.body_ended();
        }
        frame
    }
}

impl<B: Body<Data = Bytes>> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = &mut *self;
        if let Some(stream) = &mut this.stream {
            stream.read_rate.record_poll();
            if let Some(piece) = stream.next() {
                return Poll::Ready(Some(Ok(this.record_frame(Frame::data(piece)))));
            }
        } else if !this.is_producing {
            ready!(this.exchange.backlog().poll_capacity(cx));
        }
        let polled = this.inner.as_mut().poll_frame(cx);
        this.is_producing = polled.is_pending();
        let frame = match ready!(polled) {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => {
                this.exchange.body_failed();
                return Poll::Ready(Some(Err(error)));
            }
            None => {
                this.exchange.body_ended();
                return Poll::Ready(None);
            }
        };
        let frame = match &mut this.stream {
            Some(stream) => frame.map_data(|piece| stream.split_first(piece)),
            None => frame,
        };
        let len = frame.data_ref().map_or(0, Bytes::len);
        this.exchange.backlog().queued(len as u64);
        Poll::Ready(Some(Ok(this.record_frame(frame))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream
            .as_ref()
            .is_none_or(|it| it.remainder.is_empty())
            && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let remainder = self
            .stream
            .as_ref()
            .map_or(0, |it| it.remainder.len() as u64);
        let inner = self.inner.size_hint();
        let mut hint = SizeHint::new();
        if let Some(upper) = inner.upper() {
            hint.set_upper(upper + remainder);
        }
        hint.set_lower(inner.lower() + remainder);
        hint
    }
}
