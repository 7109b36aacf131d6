//! A connection's socket, which reports its activity and can be closed without a reset.

use std::io;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::activity::Activity;
use super::freezes;
use super::limits::{LINGER_BYTES, LINGER_TIMEOUT, TCP_KEEPALIVE, UNSENT_BYTES};

/// A socket that outlives the HTTP connection that uses it.
#[derive(Debug, Clone)]
pub(super) struct Socket {
    stream: Arc<TcpStream>,
    activity: Arc<Activity>,
    /// Bytes that were read and put back.
    unread: Bytes,
}

impl Socket {
    pub(super) fn new(stream: TcpStream, activity: Arc<Activity>) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(TCP_KEEPALIVE);
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&keepalive)?;
        socket.set_tcp_notsent_lowat(UNSENT_BYTES)?;
        Ok(Self {
            stream: Arc::new(stream),
            activity,
            unread: Bytes::new(),
        })
    }

    /// Puts back surplus bytes, so that the next read returns them.
    pub(super) fn unread(&mut self, bytes: Bytes) {
        self.unread = bytes;
    }

    /// Waits for the next byte, and leaves it to be read. `None` at the end of the input.
    pub(super) async fn peek(&self) -> io::Result<Option<u8>> {
        if let Some(byte) = self.unread.first() {
            return Ok(Some(*byte));
        }
        let mut byte = [0];
        Ok((self.stream.peek(&mut byte).await? > 0).then_some(byte[0]))
    }

    /// Returns whether unread input is waiting. This queries the kernel, because tokio may not have
    /// noticed the input yet.
    pub(super) fn has_waiting_input(&self) -> bool {
        let peeked = SockRef::from(&*self.stream).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_ok_and(|bytes| bytes > 0)
    }

    /// Shuts down the writing side and discards further input, within limits, so that the client
    /// can read the response before it gets a reset.
    pub(super) async fn linger(&self) {
        if self.shutdown_write().is_err() {
            return;
        }
        let mut buffer = vec![0; 64 << 10];
        let discard = async {
            let mut discarded = 0;
            while discarded < LINGER_BYTES && self.stream.readable().await.is_ok() {
                match self.stream.try_read(&mut buffer) {
                    Ok(0) => return,
                    Ok(read) => discarded += read,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => return,
                }
            }
        };
        // Past the limit the client gets its reset.
        let _timed_out = timeout(LINGER_TIMEOUT, discard).await;
    }

    /// Waits until the kernel has sent all that was written, or the connection has failed.
    ///
    /// A closed socket loses its unsent bytes when more input arrives, or when the process's container is removed.
    fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // From here on, the socket is writable only without unsent bytes.
        SockRef::from(&*self.stream).set_tcp_notsent_lowat(1)?;
        loop {
            ready!(self.stream.poll_write_ready(cx))?;
            // tokio may have cached the readiness from before the option was set, so poll the
            // socket itself.
            let checked = self.stream.try_io(Interest::WRITABLE, || {
                let mut sockets = [PollFd::new(&*self.stream, PollFlags::OUT)];
                match retry_on_intr(|| poll(&mut sockets, Some(&Timespec::default())))? {
                    0 => Err(io::ErrorKind::WouldBlock.into()),
                    _ => Ok(()),
                }
            });
            match checked {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                checked => return Poll::Ready(checked),
            }
        }
    }

    fn shutdown_write(&self) -> io::Result<()> {
        SockRef::from(&*self.stream).shutdown(Shutdown::Write)
    }

    /// Reads without blocking. A read that does not fill `buf` has emptied the socket, so this
    /// clears the readiness, which saves the system call that would find the socket empty. tokio's
    /// own `poll_read` does the same, but needs exclusive access to the stream.
    fn try_read(&self, buf: &mut ReadBuf<'_>) -> io::Result<()> {
        let mut is_drained = false;
        let read = self.stream.try_io(Interest::READABLE, || {
            is_drained = self.stream.try_read_buf(buf)? > 0 && buf.remaining() > 0;
            match is_drained {
                true => Err(io::ErrorKind::WouldBlock.into()),
                false => Ok(()),
            }
        });
        if is_drained { Ok(()) } else { read }
    }

    fn record_write(&self, result: io::Result<usize>) -> Option<io::Result<usize>> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            result => {
                self.activity.wrote(*result.as_ref().unwrap_or(&0) as u64);
                Some(result)
            }
        }
    }

    fn poll_write_with(
        &self,
        cx: &mut Context<'_>,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            if self.stream.poll_write_ready(cx)?.is_pending() {
                self.activity.write_blocked();
                return Poll::Pending;
            }
            if let Some(result) = self.record_write(write(&self.stream)) {
                return Poll::Ready(result);
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let len = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread.split_to(len));
            return Poll::Ready(Ok(()));
        }
        loop {
            ready!(self.stream.poll_read_ready(cx))?;
            let arrived = freezes::arrival_of_input(&self.stream);
            match self.try_read(buf) {
                Ok(()) => {
                    if let Some(arrived) = arrived {
                        self.activity.input_arrived.lock().get_or_insert(arrived);
                    }
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |stream| stream.try_write(buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |stream| self.activity.pipes.try_write(stream, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_sent(cx))?;
        match self.shutdown_write() {
            // The client closed the connection first.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}
