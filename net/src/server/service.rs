//! The trait for HTTP services, and the types that the server passes to them.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body::Body;
use tokio::time::Instant;
use tracing::Level;

use super::abort::AbortReason;
use super::body::request::RequestBody;

/// Identifies a request in responses and logs, as 16 upper-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestId(u64);

impl RequestId {
    /// Generates a random id.
    pub fn generate() -> Self {
        Self(rand::random())
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016X}", self.0)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestId({self})")
    }
}

/// Why a request never reached the service, or got no response from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request's head exceeds the size limits.
    #[error("Your request header section exceeds the maximum allowed size.")]
    HeadTooLarge,
    /// The request is ambiguous or invalid.
    #[error("{0}")]
    Malformed(&'static str),
    /// There are too many concurrent requests, from this client or in total.
    #[error("Please reduce your request rate.")]
    TooMany,
    /// The service panicked.
    #[error("We encountered an internal error. Please try again.")]
    Panicked,
}

impl Refusal {
    /// Returns the status code of the response.
    pub const fn status(self) -> StatusCode {
        match self {
            Self::HeadTooLarge | Self::Malformed(_) => StatusCode::BAD_REQUEST,
            Self::TooMany => StatusCode::SERVICE_UNAVAILABLE,
            Self::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// The time at which a connection was accepted, as an extension of its first request. These times
/// preserve the order of connections, whose tasks start in any order.
#[derive(Debug, Clone, Copy)]
pub struct AcceptedAt(pub Instant);

/// A response extension for health checks and scrapes, which come every few seconds: the request is logged at DEBUG.
#[derive(Debug, Clone, Copy)]
pub struct Routine;

/// The outcome of a request, for metrics. Reported when its response has been sent or aborted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The request's method.
    pub method: Method,
    /// The response's status.
    pub status: StatusCode,
    /// Bytes of the request's body that were read.
    pub received_bytes: u64,
    /// Bytes of the response's body that were sent.
    pub sent_bytes: u64,
    /// Whether the whole response was sent.
    pub complete: bool,
    /// The time from the request's head to the end of the response.
    pub elapsed: Duration,
}

/// Handles HTTP requests.
///
/// A request carries its [`RequestId`], its client's `SocketAddr` and its [`Scheme`](super::Scheme)
/// as extensions. It always has exactly one `Host` header, which is copied from `:authority` on
/// HTTP/2 and is empty if an HTTP/1.0 client sent none.
pub trait HttpService: Send + Sync + 'static {
    /// The body type of responses.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static;

    /// At which level requests are logged.
    const LOG_LEVEL: Level = Level::INFO;

    /// Whether requests carry a [`super::Splicer`], for zero-copy responses, where the connection
    /// allows it.
    const SPLICES: bool = false;

    /// Whether HTTP/1 responses spell header names as AWS does, instead of in lower case.
    const SPELLS_AS_AWS: bool = false;

    /// Whether the service gives more rights to clients on this machine. If so, a client that a
    /// proxy reports with a loopback address gets the proxy's address instead, because that client
    /// is on the proxy's machine and not on this one.
    const FAVORS_LOOPBACK: bool = false;

    /// Whether a few requests beyond the limits still reach the service. After authenticating a
    /// request, the service must then call `claim` on its [`Admission`](super::Admission), which
    /// refuses the request if its caller is too busy.
    const RESERVES: bool = false;

    /// Whether the service queues this write itself, so that it is not refused at the limit of writes.
    fn queues_write(&self, _head: &Parts) -> bool {
        false
    }

    /// Waits for requests that the service is still finishing in the background after their
    /// connections closed. At shutdown they get the rest of the deadline.
    fn finish_detached(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Handles one request. The future is dropped if the client disconnects.
    fn call(
        &self,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// Builds the response to a request that the server refused, or whose handler panicked.
    fn refuse(&self, refusal: Refusal, id: RequestId) -> Response<Self::Body>;

    /// Called with the outcome of each request.
    fn observe(&self, _outcome: &Outcome) {}

    /// Called once for each request that was refused or cut off.
    fn aborted(&self, _reason: AbortReason) {}
}
