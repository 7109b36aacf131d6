//! The response body of the node protocol.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use serde::Serialize;

use crate::message::Failure;

/// A response body that consists of a few pieces of known length.
#[derive(Debug, Default)]
pub struct ResponseBody(VecDeque<Bytes>);

impl ResponseBody {
    pub(super) fn text(text: &'static str) -> Self {
        Self([Bytes::from_static(text.as_bytes())].into())
    }

    pub(super) fn json(value: &impl Serialize) -> Response<Self> {
        let text = serde_json::to_vec(value).expect("messages are maps with text keys");
        let mut response = Response::new(Self([text.into()].into()));
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(CONTENT_TYPE, json);
        response
    }

    pub(super) fn failure(failure: &Failure) -> Response<Self> {
        let mut response = Self::json(failure);
        *response.status_mut() = failure.status();
        response
    }

    /// Returns an empty 204 response.
    pub(super) fn done() -> Response<Self> {
        let mut response = Response::new(Self::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        response
    }
}

impl FromIterator<Bytes> for ResponseBody {
    fn from_iter<I: IntoIterator<Item = Bytes>>(pieces: I) -> Self {
        Self(pieces.into_iter().filter(|it| !it.is_empty()).collect())
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|piece| piece.len() as u64).sum())
    }
}
