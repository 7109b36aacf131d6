//! A body wrapper that charges its bytes to the request's rate limits, and counts a download's
//! bytes as usage.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use super::Meters;
use crate::usage::Counters;

/// Passes a body through unchanged, and never delays it.
#[derive(Debug)]
pub struct Metered<B> {
    inner: B,
    meters: Meters,
    download: Option<Arc<Counters>>,
}

impl<B> Metered<B> {
    /// Wraps `inner` so that its bytes are charged to `meters`.
    pub const fn new(inner: B, meters: Meters) -> Self {
        Self {
            inner,
            meters,
            download: None,
        }
    }

    pub(crate) fn sent_for(self, download: Option<Arc<Counters>>) -> Self {
        Self { download, ..self }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Metered<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(piece) = frame.data_ref()
        {
            if !self.meters.is_none() {
                self.meters.take_bytes(piece.len() as u64, Instant::now());
            }
            if let Some(counters) = &self.download {
                counters.add_sent(piece.len() as u64);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
