//! A request body that can be read a second time, for a request that must be run again: its cached
//! permissions were stale, or the local database server failed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;

/// Keeps a copy of the data that is read from a body.
pub(super) struct Recorder<B>(Arc<Mutex<Option<Replay<B>>>>);

/// The body for the first attempt. It ends early once its [`Recorder`] has been rewound.
pub(super) struct Recording<B> {
    shared: Arc<Mutex<Option<Replay<B>>>>,
    max_len: usize,
    is_needed: Box<dyn Fn() -> bool + Send>,
}

/// The copied bytes and trailers, then the rest of the body.
pub(super) struct Replay<B> {
    data: Vec<u8>,
    trailers: Option<HeaderMap>,
    rest: Pin<Box<B>>,
    has_ended: bool,
    /// Whether everything that was read has been copied.
    is_complete: bool,
}

impl<B> Recorder<B> {
    /// Copies up to `max_len` bytes, while `is_needed` returns true.
    pub(super) fn new(
        body: B,
        max_len: usize,
        is_needed: impl Fn() -> bool + Send + 'static,
    ) -> (Self, Recording<B>) {
        let shared = Arc::new(Mutex::new(Some(Replay {
            data: Vec::new(),
            trailers: None,
            rest: Box::pin(body),
            has_ended: false,
            is_complete: true,
        })));
        let recording = Recording {
            shared: Arc::clone(&shared),
            max_len,
            is_needed: Box::new(is_needed),
        };
        (Self(shared), recording)
    }

    /// Returns the body from its start. Returns `None` if the body failed, or if some of the data
    /// read so far was not copied.
    pub(super) fn rewind(self) -> Option<Replay<B>> {
        self.0.lock().take().filter(|replay| replay.is_complete)
    }
}

impl<B: Body<Data = Bytes>> Body for Recording<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let mut shared = self.shared.lock();
        let Some(replay) = shared.as_mut() else {
            return Poll::Ready(None);
        };
        let next = ready!(replay.rest.as_mut().poll_frame(context));
        match &next {
            None => replay.has_ended = true,
            Some(Ok(frame)) if replay.is_complete && (self.is_needed)() => {
                replay.copy(frame, self.max_len);
            }
            Some(_) => replay.is_complete = false,
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        let shared = self.shared.lock();
        shared.as_ref().is_none_or(|it| it.rest.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let shared = self.shared.lock();
        let hint = shared.as_ref().map(|it| it.rest.size_hint());
        hint.unwrap_or_else(|| SizeHint::with_exact(0))
    }
}

impl<B> Replay<B> {
    /// Copies a frame's data, because a reference to a small frame would keep the connection's
    /// whole buffer alive.
    fn copy(&mut self, frame: &Frame<Bytes>, max_len: usize) {
        match frame.data_ref() {
            Some(data) if self.data.len() + data.len() > max_len => self.is_complete = false,
            Some(data) => {
                self.data.reserve_exact(max_len - self.data.len());
                self.data.extend_from_slice(data);
            }
            None => self.trailers = frame.trailers_ref().cloned(),
        }
    }
}

impl<B: Body<Data = Bytes>> Body for Replay<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if !self.data.is_empty() {
            let data = std::mem::take(&mut self.data);
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        if let Some(trailers) = self.trailers.take() {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        if self.has_ended {
            return Poll::Ready(None);
        }
        self.rest.as_mut().poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty()
            && self.trailers.is_none()
            && (self.has_ended || self.rest.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let (rest, copied) = (self.rest.size_hint(), self.data.len() as u64);
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower().saturating_add(copied));
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper.saturating_add(copied));
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, StreamBody};

    use super::{Body, Bytes, Frame, HeaderMap, Recorder};

    fn body() -> impl Body<Data = Bytes, Error = ()> {
        let trailers = HeaderMap::from_iter([(http::header::ETAG, 1.into())]);
        let data = ["ab", "cd"].map(|text| Frame::data(Bytes::from(text)));
        let frames = data.into_iter().chain([Frame::trailers(trailers)]);
        StreamBody::new(futures::stream::iter(frames.map(Ok)))
    }

    #[tokio::test]
    async fn a_body_is_replayed_however_much_of_it_was_read() {
        for frames in 0..=4 {
            let (recorder, mut first) = Recorder::new(body(), 4, || true);
            for _ in 0..frames {
                first.frame().await;
            }
            let second = recorder.rewind().unwrap().collect().await.unwrap();
            assert!(first.frame().await.is_none());
            assert_eq!(second.trailers().unwrap().len(), 1);
            assert_eq!(second.to_bytes(), "abcd");
        }
    }

    #[tokio::test]
    async fn a_body_without_a_complete_copy_is_not_replayed() {
        for (max_len, is_needed) in [(3, true), (4, false)] {
            let (recorder, first) = Recorder::new(body(), max_len, move || is_needed);
            assert_eq!(first.collect().await.unwrap().to_bytes(), "abcd");
            assert!(recorder.rewind().is_none());
        }
    }
}
