//! The body of a request to a node.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame, SizeHint};
use tokio::sync::mpsc;

use super::batch::Batch;

/// A request body, either buffered or streamed.
pub(super) enum OutgoingBody {
    /// A body that is entirely in memory.
    Buffered(Bytes),
    /// A body that is streamed as it is produced.
    Streamed {
        batches: mpsc::Receiver<Batch>,
        remaining_bytes: u64,
    },
}

/// The writer was dropped before the end. The request fails, so that the node can't mistake the
/// partial body for a complete one.
#[derive(Debug, thiserror::Error)]
#[error("the write was aborted")]
pub(super) struct WriteAborted;

impl OutgoingBody {
    pub(super) const fn empty() -> Self {
        Self::Buffered(Bytes::new())
    }

    /// Creates a streamed body of `len` bytes.
    pub(super) const fn streamed(batches: mpsc::Receiver<Batch>, len: u64) -> Self {
        Self::Streamed {
            batches,
            remaining_bytes: len,
        }
    }
}

impl Body for OutgoingBody {
    type Data = Batch;
    type Error = WriteAborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Batch>, WriteAborted>>> {
        let mut batch = Batch::default();
        match &mut *self {
            Self::Buffered(bytes) => batch.push(std::mem::take(bytes)),
            Self::Streamed {
                remaining_bytes: 0, ..
            } => {}
            Self::Streamed {
                batches,
                remaining_bytes,
            } => {
                batch = ready!(batches.poll_recv(cx)).ok_or(WriteAborted)?;
                *remaining_bytes = remaining_bytes.saturating_sub(batch.remaining() as u64);
            }
        }
        Poll::Ready(batch.has_remaining().then(|| Ok(Frame::data(batch))))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Buffered(bytes) => bytes.is_empty(),
            Self::Streamed {
                remaining_bytes, ..
            } => *remaining_bytes == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(match self {
            Self::Buffered(bytes) => bytes.len() as u64,
            Self::Streamed {
                remaining_bytes, ..
            } => *remaining_bytes,
        })
    }
}
