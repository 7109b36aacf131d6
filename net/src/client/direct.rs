//! GET requests whose bodies are read from the socket straight into the caller's memory, on the caller's task.
//!
//! hyper reads into a buffer of its own on another task, which costs a copy and two wake-ups for each piece. This pool
//! handles only responses with a `content-length`. For any other, the caller repeats the request with hyper.

mod connections;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_macros::boxed;
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Response, Version};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};

use self::connections::{Connection, Connections, Lease};
use super::QueuedConnector;

/// Connections to one server.
pub struct DirectPool {
    connections: Arc<Connections>,
    received_bytes: AtomicU64,
}

/// The body of a response. If it is dropped before its end, the connection closes.
pub struct DirectBody {
    pool: Arc<DirectPool>,
    lease: Lease,
    /// `None` only during `drop`.
    connection: Option<Connection>,
    remaining_bytes: usize,
    keeps_alive: bool,
}

impl DirectPool {
    /// An empty pool.
    pub fn new(connector: QueuedConnector) -> Self {
        Self {
            connections: Connections::new(connector),
            received_bytes: AtomicU64::new(0),
        }
    }

    /// Sends a GET. `None` if the connection ends before a response, or the response does not state its length.
    ///
    /// # Errors
    /// If no connection can be opened.
    #[boxed]
    pub async fn get(self: Arc<Self>, head: &Parts) -> io::Result<Option<Response<DirectBody>>> {
        let (connection, lease) = self.connections.take().await?;
        Ok(self.exchange(connection, lease, head).await)
    }

    /// Closes the connections that have been idle for `timeout`.
    pub fn close_idle(&self, timeout: Duration) {
        self.connections.close_idle(timeout);
    }

    /// Opens two connections in the background, unless the pool has them.
    pub fn keep_ready(&self) {
        self.connections.keep_ready();
    }

    /// Call this before each request of a long transfer. If every connection that has carried a
    /// request is busy, the transfer is sending more and more requests in parallel. This then opens
    /// spare connections in the background, so that the next requests need not wait for handshakes.
    pub fn prepare_growth(&self) {
        self.connections.prepare_growth();
    }

    /// Returns the total number of body bytes received.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    async fn exchange(
        self: Arc<Self>,
        mut connection: Connection,
        lease: Lease,
        head: &Parts,
    ) -> Option<Response<DirectBody>> {
        connection.write_all(&encode(head)?).await.ok()?;
        connection.flush().await.ok()?;
        let response = parse(&read_head(&mut connection).await?)?;
        let headers = response.headers();
        if headers.contains_key(TRANSFER_ENCODING) || response.status().is_informational() {
            return None;
        }
        let body = DirectBody {
            pool: self,
            lease,
            connection: Some(connection),
            remaining_bytes: headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()?,
            keeps_alive: response.version() == Version::HTTP_11
                && headers.get(CONNECTION).is_none_or(|it| it == "keep-alive"),
        };
        Some(response.map(|()| body))
    }
}

impl DirectBody {
    /// Returns the number of bytes that have not been read.
    pub const fn remaining_bytes(&self) -> usize {
        self.remaining_bytes
    }

    /// Fills `buffer` with the next bytes.
    ///
    /// # Errors
    /// If the body or the connection ends first.
    #[boxed]
    pub async fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let early_end = || io::Error::new(io::ErrorKind::UnexpectedEof, "the body ended early");
        if buffer.len() > self.remaining_bytes {
            return Err(early_end());
        }
        let connection = self.connection.as_mut().expect("only `drop` takes it");
        let mut filled = 0;
        while filled < buffer.len() {
            let len = connection.read(&mut buffer[filled..]).await?;
            if len == 0 {
                return Err(early_end());
            }
            filled += len;
            self.remaining_bytes -= len;
            self.pool
                .received_bytes
                .fetch_add(len as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Drop for DirectBody {
    fn drop(&mut self) {
        if self.remaining_bytes == 0
            && self.keeps_alive
            && let Some(connection) = self.connection.take()
        {
            self.lease.put_back(connection);
        }
    }
}

fn encode(head: &Parts) -> Option<Vec<u8>> {
    let (target, host) = (head.uri.path_and_query()?, head.uri.authority()?);
    let start = format!("GET {target} HTTP/1.1\r\nhost: {host}\r\n");
    let mut parts = vec![start.as_bytes()];
    for (name, value) in &head.headers {
        parts.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
    }
    parts.push(b"\r\n");
    Some(parts.concat())
}

async fn read_head(connection: &mut Connection) -> Option<Vec<u8>> {
    let (mut limited, mut head) = (connection.take(MAX_HEAD_BYTES), Vec::new());
    while limited.read_until(b'\n', &mut head).await.ok()? > "\r\n".len() {}
    Some(head)
}

fn parse(head: &[u8]) -> Option<Response<()>> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut headers);
    parsed
        .parse(head)
        .ok()
        .filter(httparse::Status::is_complete)?;
    let mut response = Response::builder().status(parsed.code?);
    if parsed.version? == 0 {
        response = response.version(Version::HTTP_10);
    }
    for header in parsed.headers {
        response = response.header(header.name, header.value);
    }
    response.body(()).ok()
}

const MAX_HEAD_BYTES: u64 = 64 << 10;
const MAX_HEADERS: usize = 32;
