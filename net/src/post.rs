//! POST requests to one fixed address, with limits on time and size.
//!
//! Redirects are not followed: a 3xx is returned like any other response. The response body is
//! discarded up to a limit, beyond which the connection is closed. Connections are kept for a while
//! for the next POST. If a reused connection turns out to be closed, the request is retried once on
//! a new one.
//!
//! hyper-util's pool is not used. It has no maximum age, so a busy target's name would never be
//! resolved and checked again. Nor does it repeat a request that it has written to a connection
//! which the server was closing.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_macros::boxed;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::address::Allowance;
use crate::client;
use crate::guard::{DialError, Net};
use crate::url::HttpUrl;
use crate::wire::Wire;

/// Why a POST got no response.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// No connection could be opened.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The TLS handshake failed, for example because the certificate is untrusted or names another
    /// host.
    #[error("TLS handshake with {host} failed: {source}")]
    Tls {
        /// The host.
        host: String,
        /// The handshake's error.
        source: std::io::Error,
    },
    /// The server closed the connection, or its response was not HTTP.
    #[error("no response: {0}")]
    Http(#[from] hyper::Error),
    /// The request timed out.
    #[error("no response within {} s", .0.as_secs())]
    Late(Duration),
    /// The request could not be built.
    #[error("can't build the request: {0}")]
    Request(#[from] http::Error),
}

/// The relevant parts of a response's head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// The status code.
    pub status: StatusCode,
    /// The `Retry-After` header, as a delay from now.
    pub retry_after: Option<Duration>,
}

/// Posts to one address.
pub struct Poster {
    url: HttpUrl,
    wire: Wire,
    allowance: Allowance,
    authorization: Option<HeaderValue>,
    content_type: &'static str,
    net: Arc<dyn Net>,
    deadline: Duration,
    idle: Mutex<Vec<Connection>>,
}

/// A connection that can be reused for the next POST.
pub(crate) struct Connection {
    pub(crate) sender: http1::SendRequest<Full<Bytes>>,
    opened: Instant,
    /// The task that drives the connection. It is aborted when the connection is dropped.
    task: Task,
}

impl Connection {
    pub(crate) async fn open(
        net: &dyn Net,
        url: &HttpUrl,
        wire: &Wire,
        allowance: Allowance,
    ) -> Result<Self, PostError> {
        let stream = client::connect_checked(net, url, wire, allowance).await?;
        let mut options = http1::Builder::new();
        options.max_buf_size(MAX_HEAD_LEN).max_headers(MAX_HEADERS);
        let (sender, task) = client::open(stream, &options).await?;
        Ok(Self {
            sender,
            opened: Instant::now(),
            task: Task(task),
        })
    }
}

struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Poster {
    /// Creates a client that posts to `url` over `wire` with this Authorization header. `deadline`
    /// applies to each POST.
    pub fn new(
        url: HttpUrl,
        wire: Wire,
        allowance: Allowance,
        authorization: Option<HeaderValue>,
        net: Arc<dyn Net>,
        deadline: Duration,
    ) -> Self {
        let authorization = authorization.map(|mut value| {
            value.set_sensitive(true);
            value
        });
        Self {
            url,
            wire,
            allowance,
            authorization,
            content_type: "application/json",
            net,
            deadline,
            idle: Mutex::default(),
        }
    }

    /// Sets a content type other than JSON.
    #[must_use]
    pub const fn with_content_type(mut self, content_type: &'static str) -> Self {
        self.content_type = content_type;
        self
    }

    /// Posts `body`, and returns the head of the response.
    ///
    /// # Errors
    /// If no response arrives. The server may still have received the request.
    #[boxed]
    pub async fn post(&self, body: Bytes) -> Result<Reply, PostError> {
        tokio::time::timeout(self.deadline, self.exchange(body))
            .await
            .map_err(|_| PostError::Late(self.deadline))?
    }

    async fn exchange(&self, body: Bytes) -> Result<Reply, PostError> {
        if let Some(mut connection) = self.take_idle() {
            // The server may have closed the idle connection. In that case, retry on a new one.
            if let Ok(response) = connection
                .sender
                .send_request(self.request(body.clone())?)
                .await
            {
                return Ok(self.finish(response, connection).await);
            }
        }
        let mut fresh = Connection::open(&*self.net, &self.url, &self.wire, self.allowance).await?;
        let response = fresh.sender.send_request(self.request(body)?).await?;
        Ok(self.finish(response, fresh).await)
    }

    fn request(&self, body: Bytes) -> Result<Request<Full<Bytes>>, PostError> {
        let mut request = Request::post(self.url.path_and_query())
            .header(HOST, self.url.authority())
            .header(CONTENT_TYPE, self.content_type)
            .header(USER_AGENT, concat!("holdfast/", env!("CARGO_PKG_VERSION")));
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value);
        }
        Ok(request.body(Full::new(body))?)
    }

    /// Discards the response body, and keeps the connection if the body ended within the limits.
    async fn finish(&self, response: http::Response<Incoming>, connection: Connection) -> Reply {
        let (head, body) = response.into_parts();
        let drained = tokio::time::timeout(DRAIN_DEADLINE, drain(body)).await;
        if drained == Ok(true) {
            self.put_idle(connection);
        }
        Reply {
            status: head.status,
            retry_after: retry_after(&head.headers, SystemTime::now()),
        }
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|connection| {
            connection.opened.elapsed() < MAX_CONNECTION_AGE && !connection.sender.is_closed()
        });
        let ready = idle
            .iter()
            .rposition(|connection| connection.sender.is_ready())?;
        Some(idle.swap_remove(ready))
    }

    fn put_idle(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE_CONNECTIONS && !connection.task.0.is_finished() {
            idle.push(connection);
        }
    }
}

/// Parses `Retry-After` as seconds or a date (RFC 9110, 10.2.3). A past date or an invalid value is
/// ignored.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text)
            .ok()?
            .duration_since(now)
            .ok(),
    }
}

/// Discards the body. Returns whether it ended within `MAX_BODY_LEN` bytes.
async fn drain(mut body: Incoming) -> bool {
    let mut remaining = MAX_BODY_LEN;
    while !body.is_end_stream() {
        match body.frame().await {
            None => return true,
            Some(Err(_)) => return false,
            Some(Ok(frame)) => {
                let len = frame.data_ref().map_or(0, Bytes::len);
                match remaining.checked_sub(len) {
                    Some(rest) => remaining = rest,
                    None => return false,
                }
            }
        }
    }
    true
}

impl fmt::Debug for Poster {
    /// Omits the Authorization header.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Poster")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// Maximum size of a response's head.
const MAX_HEAD_LEN: usize = 64 << 10;
/// Maximum number of response headers.
const MAX_HEADERS: usize = 100;
/// Maximum number of body bytes that are read and discarded.
const MAX_BODY_LEN: usize = 64 << 10;
/// Timeout for discarding the body. The response counts as received once its head has arrived.
const DRAIN_DEADLINE: Duration = Duration::from_secs(2);
/// Maximum age of a reused connection, so that the name is resolved again at least this often.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(60);
/// Maximum number of idle connections. It exceeds the number of concurrent POSTs to one address.
const MAX_IDLE_CONNECTIONS: usize = 64;

#[cfg(test)]
mod tests;
