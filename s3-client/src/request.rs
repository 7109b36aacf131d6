//! One request and its response.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_macros::boxed;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, sleep};

use crate::{Body, Client, Error, xml};

/// Maximum size of a response document. A page of 1,000 versions with the longest keys, encoded, is
/// 4 MB.
const MAX_DOCUMENT_LEN: usize = 16 << 20;
const MAX_MESSAGE_CHARS: usize = 300;
/// The pauses before the retries of a read. They are short, because a client may be waiting.
const RETRY_AFTER_MS: [u64; 3] = [20, 100, 400];
/// Retries of a throttled background request. Without `Retry-After` they take 45 s.
const THROTTLED_RETRIES: usize = 8;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Percent-encodes a name or a value of a query.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Whether these are the headers of a response from AWS.
pub fn is_from_aws(headers: &HeaderMap) -> bool {
    headers.get("server").is_some_and(|it| it == "AmazonS3")
}

/// A request that is being built.
#[must_use]
#[derive(Clone)]
pub struct Request {
    client: Client,
    method: Method,
    target: String,
}

/// A successful response.
pub struct Response {
    /// The response headers.
    pub headers: HeaderMap,
    /// The response body. A truncated body ends with an error.
    pub body: Body,
}

impl Client {
    /// Starts a request for an object. An empty key addresses the bucket, and an empty bucket
    /// addresses the service.
    pub fn request(&self, method: Method, bucket: &str, key: &str) -> Request {
        let mut target = format!("/{}", encode(bucket));
        for segment in key.split('/').filter(|_| !key.is_empty()) {
            target.extend(["/", &encode(segment)]);
        }
        Request {
            client: self.clone(),
            method,
            target,
        }
    }
}

impl Request {
    /// Adds a query parameter.
    pub fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.target.contains('?') { "&" } else { "?" };
        self.target.extend([separator, name, "=", &encode(value)]);
        self
    }

    /// Adds a query parameter if it has a value.
    pub fn optional_query(self, name: &str, value: Option<&str>) -> Self {
        match value {
            None | Some("") => self,
            Some(value) => self.query(name, value),
        }
    }

    /// Adds a header.
    pub fn header(self, name: &str, value: impl Into<String>) -> Self {
        self.headers([(name.to_owned(), value.into())])
    }

    /// Adds several headers.
    pub fn headers(mut self, headers: impl IntoIterator<Item = (String, String)>) -> Self {
        self.client.headers.extend(headers);
        self
    }

    /// Sends the request without a body. Only GET and HEAD are retried, because a repeated write
    /// can add a second version.
    ///
    /// # Errors
    /// Any status other than 2xx is an error.
    #[boxed]
    pub async fn send(self) -> Result<Response, Error> {
        if !self.method.is_safe() {
            let len = (self.method != Method::DELETE).then_some(0);
            return self.exchange(len, stream::empty().boxed()).await;
        }
        match self.read().await {
            // The service decompressed a gzip object, so ask again for the stored bytes. The first
            // request omits this header, because it would let a proxy compress objects that are
            // stored uncompressed.
            Ok(response) if response.was_decompressed() => {
                drop(response);
                self.header("accept-encoding", "gzip").read().await
            }
            result => result,
        }
    }

    /// Sends the request with a small body. The request must be idempotent, because it is retried
    /// after throttling.
    ///
    /// # Errors
    /// Any status other than 2xx is an error.
    #[boxed]
    pub async fn send_document(self, document: Bytes) -> Result<Response, Error> {
        self.send_with_retries(Some(document)).await
    }

    /// Sends a read. A 400 response to a HEAD has no error code, so a GET finds out whether it
    /// means throttling, an expired key or a rejected request.
    async fn read(&self) -> Result<Response, Error> {
        match self.send_with_retries(None).await {
            Err(error) if self.method == Method::HEAD && error.status() == Some(400) => {
                let get = Self {
                    method: Method::GET,
                    ..self.clone()
                };
                drop(get.send_with_retries(None).await?);
                self.send_with_retries(None).await
            }
            result => result,
        }
    }

    async fn send_with_retries(&self, document: Option<Bytes>) -> Result<Response, Error> {
        let mut pauses = RETRY_AFTER_MS.iter().filter(|_| self.method.is_safe());
        let (len, mut throttled_retries) = (document.as_ref().map(|it| it.len() as u64), 0);
        loop {
            let (began, body) = (Instant::now(), stream::iter(document.clone().map(Ok)));
            let error = match self.exchange(len, body.boxed()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            match (&error, pauses.next()) {
                (Error::Throttled { .. }, _)
                    if self.client.is_background && throttled_retries < THROTTLED_RETRIES =>
                {
                    throttled_retries += 1
                }
                (
                    Error::Throttled {
                        retry_after: Some(_),
                        ..
                    }
                    | Error::Expired,
                    _,
                ) => return Err(error),
                // Don't retry after a timeout, which would multiply the wait.
                (_, Some(ms)) if error.is_transient() && began.elapsed().as_secs() < 4 => {
                    sleep(Duration::from_millis(*ms)).await;
                }
                _ => return Err(error),
            }
        }
    }

    /// Sends the request once, with a body of `len` bytes.
    ///
    /// # Errors
    /// Any status other than 2xx is an error.
    #[boxed]
    pub async fn send_body(self, len: u64, body: Body) -> Result<Response, Error> {
        self.exchange(Some(len), body).await
    }

    /// Sends one attempt. The wait for the shared backoff is here and not in a transport, so that
    /// any checks in a wrapper of the transport run after the wait, just before the request is
    /// sent.
    async fn exchange(&self, len: Option<u64>, body: Body) -> Result<Response, Error> {
        let Client {
            backoff,
            is_background,
            ..
        } = &self.client;
        if *is_background {
            backoff.wait().await;
        }
        let sent_at = Instant::now();
        let result = self.deliver(len, body).await;
        match &result {
            Err(Error::Throttled { cause, retry_after }) => {
                backoff.throttled(&self.method, sent_at, *retry_after, cause)
            }
            Ok(_) | Err(Error::Status { .. }) if *is_background => {
                backoff.accepted(&self.method, sent_at)
            }
            _ => {}
        }
        result
    }

    async fn deliver(&self, len: Option<u64>, body: Body) -> Result<Response, Error> {
        let mut request = http::Request::builder()
            .method(&self.method)
            .uri(&self.target);
        for (name, value) in &self.client.headers {
            request = request.header(name, value.as_bytes());
        }
        if let Some(len) = len {
            request = request.header(CONTENT_LENGTH, len);
        }
        let request = request.body(body).map_err(Error::invalid)?;
        let (head, body) = self.client.transport.send(request).await?.into_parts();
        if head.status.is_success() {
            return Ok(Response {
                headers: head.headers,
                body,
            });
        }
        Err(status_error(
            head.status,
            head.headers,
            &read_text(body).await.unwrap_or_default(),
        ))
    }
}

impl Response {
    /// Returns whether the service decompressed an object that it stores with gzip. A weak ETag
    /// also indicates a changed body, except on a listing, which has no `Last-Modified`.
    fn was_decompressed(&self) -> bool {
        self.header("content-encoding").is_none()
            && (self.header("x-goog-stored-content-encoding") == Some("gzip")
                || self.header("etag").is_some_and(|it| it.starts_with("W/"))
                    && self.header("last-modified").is_some())
    }

    /// Returns a header's value, if it is ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns a header's value as a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// Reads the body as a document.
    ///
    /// # Errors
    /// The body can't be read, or is an `Error` document, which CompleteMultipartUpload can send
    /// after status 200.
    #[boxed]
    pub async fn text(self) -> Result<String, Error> {
        let text = read_text(self.body).await?;
        if text.contains("<Error")
            && let Ok(codes) = xml::texts(&text, "Error", "Code")
        {
            return Err(status_error(
                status_of(&codes.concat()),
                self.headers,
                &text,
            ));
        }
        Ok(text)
    }
}

pub(crate) async fn read_text(mut body: Body) -> Result<String, Error> {
    let mut bytes = Vec::new();
    while let Some(piece) = body.try_next().await? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > MAX_DOCUMENT_LEN {
            return Err(Error::invalid("the response is longer than 16 MiB"));
        }
    }
    String::from_utf8(bytes).map_err(|_| Error::invalid("the response is not UTF-8"))
}

/// Returns the HTTP status that corresponds to an error code inside a 200 response.
fn status_of(code: &str) -> StatusCode {
    match code {
        "EntityTooSmall" | "InvalidPart" | "InvalidPartOrder" => StatusCode::BAD_REQUEST,
        "AccessDenied" => StatusCode::FORBIDDEN,
        "NoSuchUpload" => StatusCode::NOT_FOUND,
        "ConditionalRequestConflict" => StatusCode::CONFLICT,
        "PreconditionFailed" => StatusCode::PRECONDITION_FAILED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn status_error(status: StatusCode, headers: HeaderMap, body: &str) -> Error {
    let field = |name| {
        let text = xml::texts(body, "Error", name).ok()?.pop()?;
        let printable = text.chars().filter(|it| !it.is_control());
        Some(printable.take(MAX_MESSAGE_CHARS).collect::<String>())
    };
    Error::Status {
        status,
        code: field("Code")
            .unwrap_or_else(|| status.canonical_reason().unwrap_or_default().to_owned()),
        message: field("Message").unwrap_or_default(),
        headers: Box::new(headers),
    }
    .classified()
}
