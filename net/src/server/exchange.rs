//! Tracks one request and its response, and logs and reports the outcome at the end.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body::Body;
use tokio::time::Instant;
use tracing::{Level, Span, debug, field, info, span};

use super::abort::AbortReason;
use super::activity::Activity;
use super::body::backlog::Backlog;
use super::body::request::BodyState;
use super::limits::counts::RequestSlot;
use super::limits::reserve::Admission;
use super::service::{Outcome, RequestId, Routine};

/// Returns a text that may be logged. The hexadecimal token of a share link is hidden wherever it
/// is, because a proxy or a client may have put something in front of it, or changed its slash.
pub fn without_share_token(text: &str) -> Cow<'_, str> {
    const BEFORE_TOKEN: &str = "_share";
    /// Fewer digits than this reveal too little of a token, and are probably part of a key.
    const MIN_DIGITS: usize = 16;
    if !text.contains(BEFORE_TOKEN) {
        return Cow::Borrowed(text);
    }
    let pieces = text.split(BEFORE_TOKEN).enumerate().map(|(index, piece)| {
        let token = ["/", "%2F", "%2f"]
            .into_iter()
            .fold(piece, |rest, slash| rest.trim_start_matches(slash));
        let rest = token.trim_start_matches(|it: char| it.is_ascii_hexdigit());
        match index > 0 && token.len() < piece.len() && token.len() - rest.len() >= MIN_DIGITS {
            true => format!("/REDACTED{rest}"),
            false => piece.to_owned(),
        }
    });
    Cow::Owned(pieces.collect::<Vec<_>>().join(BEFORE_TOKEN))
}

/// A callback that gets the outcome, if there was a response, and the reason, if the request was
/// refused or cut off.
type Observer = Box<dyn FnOnce(Option<&Outcome>, Option<AbortReason>) + Send + Sync>;

/// A request in flight. Dropping it ends the request.
pub(super) struct Exchange {
    id: RequestId,
    method: Method,
    began: Instant,
    activity: Arc<Activity>,
    /// The state of the request body. `None` until the body is set up.
    body: Option<Arc<BodyState>>,
    span: Span,
    level: Level,
    /// The request's slots. `None` for a refused request.
    slots: Option<RequestSlots>,
    abort_reason: Option<AbortReason>,
    response_progress: ResponseProgress,
    observer: Option<Observer>,
}

/// The slots that a request holds until its response has been sent.
#[derive(Debug)]
pub(super) struct RequestSlots {
    /// The slot among all requests and, for a write, the slot among the writes. `None` for a
    /// request that was admitted beyond the limits, from the listener's reserve.
    pub(super) _slots: Option<(RequestSlot, Option<RequestSlot>)>,
    pub(super) admission: Option<Admission>,
}

/// The progress of the response.
#[derive(Debug, Default)]
struct ResponseProgress {
    /// `None` until the service has answered.
    status: Option<StatusCode>,
    /// `None` if the body's length is unknown.
    expected_bytes: Option<u64>,
    sent_bytes: u64,
    /// Whether the body has given its last frame.
    ended: bool,
    body_failed: bool,
}

impl Exchange {
    pub(super) fn begin(
        activity: Arc<Activity>,
        head: &Parts,
        client: SocketAddr,
        level: Level,
        observer: Observer,
    ) -> Self {
        activity.request_began(head.version);
        let id = RequestId::generate();
        // A span's level has to be a constant.
        macro_rules! span_at {
            ($level:expr) => {
                // Never log the query: a presigned query is a credential.
                span!(
                    $level,
                    "request",
                    %id,
                    client = %client.ip(),
                    method = %head.method,
                    path = head.uri.path(),
                    operation = field::Empty,
                    bucket = field::Empty,
                    access_key = field::Empty,
                    code = field::Empty,
                    reason = field::Empty,
                    cause = field::Empty,
                    status = field::Empty,
                    received_bytes = field::Empty,
                    sent_bytes = field::Empty,
                    elapsed_ms = field::Empty,
                )
            };
        }
        let span = match level {
            Level::INFO => span_at!(Level::INFO),
            _ => span_at!(Level::DEBUG),
        };
        Self {
            id,
            method: head.method.clone(),
            began: Instant::now(),
            activity,
            body: None,
            span,
            level,
            slots: None,
            abort_reason: None,
            response_progress: ResponseProgress::default(),
            observer: Some(observer),
        }
    }

    pub(super) const fn id(&self) -> RequestId {
        self.id
    }

    pub(super) const fn span(&self) -> &Span {
        &self.span
    }

    pub(super) fn backlog(&self) -> &Backlog {
        &self.activity.backlog
    }

    pub(super) fn set_slots(&mut self, slots: RequestSlots) {
        self.slots = Some(slots);
    }

    pub(super) fn set_body(&mut self, body: Arc<BodyState>) {
        self.body = Some(body);
    }

    pub(super) fn set_response(&mut self, response: &Response<impl Body>) {
        self.response_progress.status = Some(response.status());
        let announced = || {
            response
                .headers()
                .get(CONTENT_LENGTH)?
                .to_str()
                .ok()?
                .parse()
                .ok()
        };
        self.response_progress.expected_bytes =
            response.body().size_hint().exact().or_else(announced);
        if let Some(reason) = response.extensions().get::<AbortReason>() {
            self.aborted(*reason);
        }
        if response.extensions().get::<Routine>().is_some() {
            self.level = Level::DEBUG;
        }
    }

    pub(super) fn sent(&mut self, bytes: u64) {
        self.response_progress.sent_bytes += bytes;
    }

    pub(super) fn body_ended(&mut self) {
        self.response_progress.ended = true;
    }

    pub(super) fn body_failed(&mut self) {
        self.response_progress.body_failed = true;
        self.aborted(AbortReason::ServerError);
    }

    /// Records why the request is refused or cut off. Only the first reason is kept.
    pub(super) fn aborted(&mut self, reason: AbortReason) {
        self.abort_reason.get_or_insert(reason);
    }

    fn final_abort_reason(&self, is_complete: bool) -> Option<AbortReason> {
        let body_reason = self.body.as_ref().and_then(|body| body.abort_reason());
        let unfinished = (!is_complete).then_some(AbortReason::ClientClosed);
        match self.abort_reason.or(body_reason).or(unfinished)? {
            // To a request, a close by the server looks like a close by the client. So prefer the
            // reason that the server has recorded, if there is one.
            closed @ AbortReason::ClientClosed => self.activity.close_reason().or(Some(closed)),
            reason => Some(reason),
        }
    }

    fn log(&self, message: &str) {
        match self.level {
            Level::INFO => info!(parent: &self.span, "{message}"),
            _ => debug!(parent: &self.span, "{message}"),
        }
    }

    fn outcome(&self, status: StatusCode) -> Outcome {
        let ResponseProgress {
            expected_bytes,
            sent_bytes,
            ended,
            body_failed,
            ..
        } = self.response_progress;
        let all_sent = expected_bytes.map_or(ended, |expected| sent_bytes >= expected);
        // hyper does not poll the body of these responses.
        let has_no_body = self.method == Method::HEAD
            || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        Outcome {
            method: self.method.clone(),
            status,
            received_bytes: self.body.as_ref().map_or(0, |body| body.received_bytes()),
            sent_bytes,
            complete: !body_failed && (all_sent || has_no_body),
            elapsed: self.began.elapsed(),
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.activity.request_ended();
        self.slots = None;
        let outcome = self
            .response_progress
            .status
            .map(|status| self.outcome(status));
        let reason = self.final_abort_reason(outcome.as_ref().is_some_and(|it| it.complete));
        if let Some(reason) = reason {
            self.span.record("reason", reason.as_str());
        }
        if let Some(outcome) = &outcome {
            self.span.record("status", outcome.status.as_u16());
            self.span.record("received_bytes", outcome.received_bytes);
            self.span.record("sent_bytes", outcome.sent_bytes);
            self.span
                .record("elapsed_ms", outcome.elapsed.as_secs_f64() * 1000.0);
        }
        self.log(match &outcome {
            // On HTTP/2, a response counts as complete once hyper has its last piece, even if the
            // client then reads too slowly and the stream is reset.
            Some(outcome) if outcome.complete && reason != Some(AbortReason::SlowDownload) => {
                "answered"
            }
            Some(_) => "the response was aborted",
            None if reason == Some(AbortReason::ClientClosed) => {
                "the client disconnected before the response"
            }
            None => "the request was aborted",
        });
        if let Some(observer) = self.observer.take() {
            observer(outcome.as_ref(), reason);
        }
    }
}

impl std::fmt::Debug for Exchange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Exchange")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
