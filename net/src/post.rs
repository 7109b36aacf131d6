//! One POST to one fixed address, bounded in every way.
//!
//! Redirects are not followed: a 3xx is an answer like any other. What the other side sends back is
//! thrown away up to a limit, beyond which the connection is closed. Connections are kept for the
//! next POST for a while; one that was kept and turns out to be closed is replaced once.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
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

/// Why a POST was not answered.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// There is no connection.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// TLS failed: the certificate is not trusted, or is another's.
    #[error("TLS handshake with {host} failed: {source}")]
    Tls {
        /// The host.
        host: String,
        /// What the handshake said.
        source: std::io::Error,
    },
    /// The other side closed the connection, or spoke no HTTP.
    #[error("no response: {0}")]
    Http(#[from] hyper::Error),
    /// It took too long.
    #[error("no response within {} s", .0.as_secs())]
    Late(Duration),
    /// The request can't be written.
    #[error("can't build the request: {0}")]
    Request(#[from] http::Error),
}

/// The head of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// Its status.
    pub status: StatusCode,
    /// Its `Retry-After`, from now on.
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
    idle: Mutex<Vec<Kept>>,
}

/// A connection between two POSTs.
pub(crate) struct Kept {
    pub(crate) sender: http1::SendRequest<Full<Bytes>>,
    opened: Instant,
    /// Of the task that moves its bytes, which must not outlive it.
    task: Task,
}

impl Kept {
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
    /// Posts to `url` over `wire`, with this Authorization header, each within `deadline`.
    #[must_use]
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

    /// Posts bodies of another type than JSON.
    #[must_use]
    pub const fn with_content_type(mut self, content_type: &'static str) -> Self {
        self.content_type = content_type;
        self
    }

    /// Posts JSON; what the other side answered.
    ///
    /// # Errors
    /// Why there is no answer. It may have been received nevertheless.
    #[boxed]
    pub async fn post(&self, body: Bytes) -> Result<Reply, PostError> {
        tokio::time::timeout(self.deadline, self.exchange(body))
            .await
            .map_err(|_| PostError::Late(self.deadline))?
    }

    async fn exchange(&self, body: Bytes) -> Result<Reply, PostError> {
        if let Some(mut kept) = self.take() {
            // It may have been closed while nobody looked: then nothing was lost by trying.
            if let Ok(response) = kept.sender.send_request(self.request(body.clone())?).await {
                return Ok(self.finish(response, kept).await);
            }
        }
        let mut fresh = Kept::open(&*self.net, &self.url, &self.wire, self.allowance).await?;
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

    /// Throws the body away; keeps the connection if it came to its end soon.
    async fn finish(&self, response: http::Response<Incoming>, kept: Kept) -> Reply {
        let (head, body) = response.into_parts();
        let drained = tokio::time::timeout(DRAIN_DEADLINE, drain(body)).await;
        if drained == Ok(true) {
            self.keep(kept);
        }
        Reply {
            status: head.status,
            retry_after: retry_after(&head.headers, SystemTime::now()),
        }
    }

    fn take(&self) -> Option<Kept> {
        let mut idle = self.idle.lock();
        idle.retain(|kept| kept.opened.elapsed() < LONGEST_KEPT && !kept.sender.is_closed());
        let ready = idle.iter().rposition(|kept| kept.sender.is_ready())?;
        Some(idle.swap_remove(ready))
    }

    fn keep(&self, kept: Kept) {
        let mut idle = self.idle.lock();
        if idle.len() < MOST_KEPT && !kept.task.0.is_finished() {
            idle.push(kept);
        }
    }
}

/// Seconds, or a date (RFC 9110, 10.2.3). One that is past or can't be read says nothing.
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

/// Whether the body ended within what is read of one.
async fn drain(mut body: Incoming) -> bool {
    let mut left = MAX_BODY_LEN;
    while !body.is_end_stream() {
        match body.frame().await {
            None => return true,
            Some(Err(_)) => return false,
            Some(Ok(frame)) => {
                let len = frame.data_ref().map_or(0, Bytes::len);
                match left.checked_sub(len) {
                    Some(rest) => left = rest,
                    None => return false,
                }
            }
        }
    }
    true
}

impl fmt::Debug for Poster {
    /// Never shows the Authorization.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Poster")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// Of an answer's head.
const MAX_HEAD_LEN: usize = 64 << 10;
/// See [`MAX_HEAD_LEN`].
const MAX_HEADERS: usize = 100;
/// Of an answer's body, all of which is thrown away.
const MAX_BODY_LEN: usize = 64 << 10;
/// An answer counts when its head is here; its body may not take long.
const DRAIN_DEADLINE: Duration = Duration::from_secs(2);
/// A name is looked up again at least so often.
const LONGEST_KEPT: Duration = Duration::from_secs(60);
/// More than are ever posted at once to one address.
const MOST_KEPT: usize = 64;

#[cfg(test)]
mod tests;
