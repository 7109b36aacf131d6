//! A read buffer for the socket below TLS.
//!
//! rustls reads 4 KiB at a time, which is a quarter of a million system calls for a GB. This reads 64 KiB at a time
//! while a long message arrives. A connection with short messages, or an idle one, holds no buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

/// Four TLS records. They stay in the processor's cache until they are decrypted.
const BUFFER_BYTES: usize = 64 << 10;

/// A stream with a read buffer that exists only while it is needed. Writes pass through.
#[derive(Debug)]
pub(crate) struct Buffered<S> {
    stream: S,
    unread: BytesMut,
    /// Whether the last read filled its buffer, so that more data is probably waiting.
    expects_more: bool,
}

impl<S> Buffered<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self {
            stream,
            unread: BytesMut::new(),
            expects_more: false,
        }
    }

    pub(crate) const fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Buffered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.unread.is_empty() {
            let stream = Pin::new(&mut this.stream);
            if !std::mem::take(&mut this.expects_more) {
                ready!(stream.poll_read(cx, buf))?;
                this.expects_more = buf.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
            this.expects_more = ready!(poll_read_buf(stream, cx, &mut buffer))? == BUFFER_BYTES;
            this.unread = buffer;
        }
        let len = this.unread.len().min(buf.remaining());
        buf.put_slice(&this.unread[..len]);
        this.unread.advance(len);
        if this.unread.is_empty() {
            this.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Buffered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// A reader that counts the calls to it.
    struct Counted<'b>(&'b [u8], usize);

    impl AsyncRead for Counted<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.1 += 1;
            Pin::new(&mut self.0).poll_read(cx, buf)
        }
    }

    #[tokio::test]
    async fn long_message_needs_few_socket_reads() {
        let sent: Vec<u8> = (0..4 * BUFFER_BYTES).map(|at| (at % 251) as u8).collect();
        let mut stream = Buffered::new(Counted(&sent, 0));
        let (mut received, mut piece) = (Vec::new(), [0; 4000]);
        while let len @ 1.. = stream.read(&mut piece).await.unwrap() {
            received.extend_from_slice(&piece[..len]);
        }
        assert!(received == sent);
        assert_eq!(stream.stream.1, 6, "one direct, four buffered, and the end");
        assert_eq!(stream.unread.capacity(), 0);
    }
}
