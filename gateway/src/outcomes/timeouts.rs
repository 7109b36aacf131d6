//! Counts a request as failed if its client disconnects after a long wait for the store.
//!
//! Such a request has no result, because its future is dropped. Only operations that a healthy store completes promptly
//! are watched, and the time in which the store waits for the request's body does not count.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::server::BodyError;
use holdfast_s3::header::own::SESSION;
use holdfast_s3::op::OperationKind;
use http::request::Parts;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Counter, Fault, Outcomes, chooses_placement};
use crate::pipeline::InternalBody;

/// Threshold for a long wait. It is twice the queueing time at which an overloaded gateway responds
/// with `SlowDown`, and below the common client timeout of 5 s.
const LONG_WAIT: Duration = Duration::from_secs(4);

/// When the store last received a chunk of the body. `None` while it waits for the next chunk.
type Progress = Arc<Mutex<Option<Instant>>>;

/// Counts a failure if it is dropped after a long wait, without [`Self::finish`].
pub(crate) struct TimeoutWatch<'o> {
    watched: Option<(&'o Counter, OperationKind)>,
    head: &'o Parts,
    began: Instant,
    /// `None` without a body.
    progress: Option<Progress>,
}

impl Outcomes {
    /// Starts watching a request. Returns a wrapped body, which the caller must read in place of
    /// `body`.
    pub(crate) fn watch<'o>(
        &'o self,
        head: &'o Parts,
        kind: Option<OperationKind>,
        body: InternalBody,
    ) -> (TimeoutWatch<'o>, InternalBody) {
        use OperationKind as K;
        let counter = match kind {
            Some(K::GetObject | K::HeadObject) => Some(&self.reads),
            Some(K::PutObject | K::DeleteObject | K::CreateMultipartUpload | K::UploadPart) => {
                Some(&self.writes)
            }
            _ => None,
        };
        let mut watch = TimeoutWatch {
            watched: counter.zip(kind),
            head,
            began: Instant::now(),
            progress: None,
        };
        if counter.is_none() || body.is_end_stream() {
            return (watch, body);
        }
        let progress = Arc::new(Mutex::new(Some(watch.began)));
        watch.progress = Some(Arc::clone(&progress));
        (watch, InternalBody::new(WatchedBody { body, progress }))
    }
}

impl TimeoutWatch<'_> {
    /// Stops watching, because the request has a result.
    pub(crate) fn finish(mut self) {
        self.watched = None;
    }
}

impl Drop for TimeoutWatch<'_> {
    fn drop(&mut self) {
        let Some((counter, kind)) = self.watched else {
            return;
        };
        let since = self
            .progress
            .as_ref()
            .map_or(Some(self.began), |it| *it.lock());
        let waited = since.map_or(Duration::ZERO, |it| it.elapsed());
        // A read-your-writes session token, a storage class or a commit mode lets a client choose
        // to wait for another region. Such a wait is not the store's fault.
        if waited >= LONG_WAIT
            && !self.head.headers.contains_key(SESSION)
            && !chooses_placement(self.head)
        {
            let cause = format!("no response to {} in {} s", kind.name(), waited.as_secs());
            counter.fail(Fault::new("the client timed out", &cause));
        }
    }
}

struct WatchedBody {
    body: InternalBody,
    progress: Progress,
}

impl Body for WatchedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        *self.progress.lock() = frame.is_ready().then(Instant::now);
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_wait_for_the_store_counts() {
        use OperationKind::{CopyObject, PutObject};
        let complete = || InternalBody::new(StreamBody::new(stream::empty()));
        let stalled = InternalBody::new(StreamBody::new(stream::pending()));
        for (kind, header, body, seconds, failed) in [
            (PutObject, "host", complete(), 5, 1),
            (PutObject, "host", complete(), 3, 0),
            (PutObject, "host", stalled, 60, 0),
            (PutObject, "x-holdfast-session", complete(), 60, 0),
            (PutObject, "x-holdfast-commit", complete(), 60, 0),
            (CopyObject, "host", complete(), 60, 0),
        ] {
            let request = http::Request::put("/").header(header, "any");
            let (head, ()) = request.body(()).unwrap().into_parts();
            let outcomes = Outcomes::default();
            let (watch, mut body) = outcomes.watch(&head, Some(kind), body);
            drop(body.frame().now_or_never());
            tokio::time::advance(Duration::from_secs(seconds)).await;
            drop(watch);
            assert_eq!(
                outcomes.writes.take().failed,
                failed,
                "{kind:?} {header} {seconds}"
            );
        }
    }
}
