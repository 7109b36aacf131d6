//! The HTTP client: a single connection, or a pool with a connector to one server.

mod direct;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use hyper::body::Body;
use hyper::client::conn::http1;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tower::Service;

pub use self::direct::{DirectBody, DirectPool};
use crate::guard::dial;
use crate::wire::{Stream, Wire};
use crate::{Allowance, HttpUrl, Net, PostError, SystemNet};

/// Timeout for opening a connection, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a builder for a connection pool.
pub fn pool() -> Builder {
    let mut builder = Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new());
    builder
}

/// Starts HTTP/1.1 on `stream`. Its task ends when it is aborted, the sender is dropped or the server closes.
///
/// # Errors
/// If the handshake fails. Later errors show in the sender.
pub async fn open<B>(
    stream: Box<dyn Stream>,
    options: &http1::Builder,
) -> hyper::Result<(http1::SendRequest<B>, AbortHandle)>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let (sender, connection) = options.handshake(TokioIo::new(stream)).await?;
    Ok((sender, tokio::spawn(connection).abort_handle()))
}

/// Connects to an address that an operator gave, through the [`guard`](crate::guard).
pub(crate) async fn connect_checked(
    net: &dyn Net,
    url: &HttpUrl,
    wire: &Wire,
    allowance: Allowance,
) -> Result<Box<dyn Stream>, PostError> {
    let stream = dial(net, url.host(), url.port(), allowance).await?;
    let host = url.host().to_owned();
    wire.over(stream)
        .await
        .map_err(|source| PostError::Tls { host, source })
}

/// Opens the connections of a pool. It always connects to its own server and ignores the request's
/// URI.
#[derive(Debug, Clone)]
pub struct Connector {
    /// Plain TCP or TLS.
    pub wire: Wire,
    /// `host:port`.
    pub authority: String,
}

impl Service<Uri> for Connector {
    type Response = Io;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Io>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { Ok(Io(TokioIo::new(connector.connect().await?))) })
    }
}

impl Connector {
    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let connected =
            tokio::time::timeout(CONNECT_TIMEOUT, self.wire.connect(&self.authority)).await;
        connected.map_err(|_| io::ErrorKind::TimedOut)?
    }
}

/// Maximum number of concurrent handshakes. Hundreds of TLS handshakes at once would all time out.
const MAX_CONCURRENT_HANDSHAKES: usize = 32;

/// A [`Connector`] for bursts. It opens a few connections at a time, and time in the queue does not
/// count towards the timeout.
#[derive(Debug, Clone)]
pub struct QueuedConnector {
    connector: Connector,
    opening: Arc<Semaphore>,
}

impl From<Connector> for QueuedConnector {
    fn from(connector: Connector) -> Self {
        Self {
            connector,
            opening: Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES)),
        }
    }
}

impl Service<Uri> for QueuedConnector {
    type Response = Io;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Io>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (mut connector, opening) = (self.connector.clone(), Arc::clone(&self.opening));
        Box::pin(async move {
            let _handshake_permit = opening.acquire().await.map_err(io::Error::other)?;
            connector.call(uri).await
        })
    }
}

/// A [`Connector`] whose address is checked by the [`guard`](crate::guard).
#[derive(Debug, Clone)]
pub struct CheckedConnector {
    /// The server.
    pub url: HttpUrl,
    /// Plain TCP or TLS.
    pub wire: Wire,
    /// The address ranges that the server may be in.
    pub allowance: Allowance,
}

impl Service<Uri> for CheckedConnector {
    type Response = Io;
    type Error = PostError;
    type Future = BoxFuture<'static, Result<Io, PostError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), PostError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self {
            url,
            wire,
            allowance,
        } = self.clone();
        Box::pin(async move {
            let stream = connect_checked(&SystemNet, &url, &wire, allowance).await?;
            Ok(Io(TokioIo::new(stream)))
        })
    }
}

/// A connection with the traits that hyper's pool requires.
pub struct Io(TokioIo<Box<dyn Stream>>);

impl Connection for Io {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Io {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl Write for Io {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, parts)
    }
}
