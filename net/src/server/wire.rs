//! The stream below HTTP: the socket itself, or TLS over it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use super::activity::Activity;
use super::socket::Socket;
use crate::buffered::Buffered;
use crate::peers::ClientCertificates;

/// The plaintext HTTP stream of a connection. Reports received bytes to the connection's activity.
#[derive(Debug)]
pub(super) struct Wire {
    stream: Stream,
    activity: Arc<Activity>,
    /// An error that followed the bytes of the last read. The next read returns it.
    read_error: Option<io::Error>,
}

#[derive(Debug)]
enum Stream {
    Plain(Socket),
    Tls(Box<TlsStream<Buffered<Socket>>>),
}

impl Wire {
    pub(super) const fn plain(socket: Socket, activity: Arc<Activity>) -> Self {
        Self {
            stream: Stream::Plain(socket),
            activity,
            read_error: None,
        }
    }

    pub(super) fn tls(stream: TlsStream<Buffered<Socket>>, activity: Arc<Activity>) -> Self {
        Self {
            stream: Stream::Tls(Box::new(stream)),
            activity,
            read_error: None,
        }
    }
}

impl Wire {
    pub(super) fn socket(&self) -> &Socket {
        match &self.stream {
            Stream::Plain(socket) => socket,
            Stream::Tls(tls) => tls.get_ref().0.get_ref(),
        }
    }

    /// Returns the certificates that the client presented in the handshake.
    pub(super) fn client_certificates(&self) -> Option<Arc<ClientCertificates>> {
        let Stream::Tls(tls) = &self.stream else {
            return None;
        };
        let chain = tls.get_ref().1.peer_certificates()?;
        Some(Arc::new(ClientCertificates::new(chain)))
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.activity.head_too_large() {
            let error = io::Error::new(
                io::ErrorKind::InvalidData,
                "the request headers are too large",
            );
            return Poll::Ready(Err(error));
        }
        let before = buf.filled().len();
        let this = &mut *self;
        ready!(match &mut this.stream {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Tls(tls) => poll_read_bounded(tls, &mut this.read_error, cx, buf),
        })?;
        self.activity.received(&buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

/// How much decrypted data one read returns. hyper enlarges its buffer as long as reads fill it,
/// and a larger buffer no longer fits the processor's cache. With TLS, larger reads would save no
/// system call either.
const TLS_READ_BYTES: usize = 64 << 10;

/// Reads about [`TLS_READ_BYTES`] at most.
fn poll_read_bounded(
    tls: &mut (impl AsyncBufRead + Unpin),
    later_error: &mut Option<io::Error>,
    cx: &mut Context<'_>,
    buf: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    if let Some(error) = later_error.take() {
        return Poll::Ready(Err(error));
    }
    let mut read = 0;
    while read < TLS_READ_BYTES && buf.remaining() > 0 {
        let record = match Pin::new(&mut *tls).poll_fill_buf(cx) {
            Poll::Ready(Ok(record)) if !record.is_empty() => record,
            other if read == 0 => return other.map_ok(drop),
            Poll::Ready(Err(error)) => {
                *later_error = Some(error);
                break;
            }
            _ => break,
        };
        let len = record.len().min(buf.remaining());
        buf.put_slice(&record[..len]);
        Pin::new(&mut *tls).consume(len);
        read += len;
    }
    Poll::Ready(Ok(()))
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Stream::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            Stream::Tls(tls) => Pin::new(tls).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        match &mut this.stream {
            Stream::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            Stream::Tls(tls) => {
                let write =
                    |parts: &[io::IoSlice<'_>]| Pin::new(tls).poll_write_vectored(cx, parts);
                this.activity.pipes.poll_write_with(bufs, write)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Stream::Plain(socket) => socket.is_write_vectored(),
            Stream::Tls(tls) => tls.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(match &mut self.stream {
            Stream::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Stream::Tls(tls) => Pin::new(tls).poll_flush(cx),
        })?;
        // hyper flushes only when its own queue is empty.
        self.activity.backlog.flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Stream::Tls(tls) => Pin::new(tls).poll_shutdown(cx),
        }
    }
}
