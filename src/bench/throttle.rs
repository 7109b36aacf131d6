//! Limits a connection to a fixed number of bytes per second in each direction, like a slow link.

use std::io;
use std::num::NonZeroU64;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_runtime::TokenBucket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Number of transfer steps per second. More steps would cost the benchmark more CPU time than the
/// server uses.
const STEPS_PER_SECOND: u32 = 8;
const MAX_STEP_BYTES: u64 = 256 << 10;

pub(super) struct Throttled<S> {
    stream: S,
    reads: Direction,
    writes: Direction,
}

struct Direction {
    tokens: TokenBucket,
    /// When the next step is due.
    next: Pin<Box<Sleep>>,
}

impl<S> Throttled<S> {
    pub(super) fn new(stream: S, bytes_per_second: NonZeroU64) -> Self {
        // After a delay, the stream may make up for at most one step.
        let burst = Duration::from_secs(1) / STEPS_PER_SECOND;
        let direction = || Direction {
            tokens: TokenBucket::empty(bytes_per_second.get(), burst, Instant::now()),
            next: Box::pin(sleep(Duration::ZERO)),
        };
        Self {
            stream,
            reads: direction(),
            writes: direction(),
        }
    }
}

impl Direction {
    /// Returns how many bytes may be transferred now.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        if self.next.deadline() > Instant::now() {
            ready!(self.next.as_mut().poll(cx));
        }
        let step = self.tokens.per_second() / u64::from(STEPS_PER_SECOND);
        Poll::Ready(step.clamp(1, MAX_STEP_BYTES) as usize)
    }

    fn record_transfer(&mut self, bytes: usize) {
        let now = Instant::now();
        let next = now + self.tokens.reserve(bytes as u64, now);
        self.next.as_mut().reset(next);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Throttled<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let len = ready!(self.reads.poll_step(cx)).min(buf.remaining());
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(len));
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        let read = part.filled().len();
        buf.advance(read);
        self.reads.record_transfer(read);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Throttled<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let len = ready!(self.writes.poll_step(cx)).min(buf.len());
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &buf[..len]))?;
        self.writes.record_transfer(written);
        Poll::Ready(Ok(written))
    }

    /// Claims vectored writes, because hyper would otherwise copy bodies into a buffer of its own.
    fn is_write_vectored(&self) -> bool {
        true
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
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_direction_is_limited_to_the_rate() {
        let rate = NonZeroU64::new(8000).unwrap();
        let (near, mut far) = duplex(1 << 20);
        let mut near = Throttled::new(near, rate);
        let sent: Vec<u8> = (0..80_500).map(|at| (at % 251) as u8).collect();
        let mut got = vec![0; sent.len()];

        let began = Instant::now();
        near.write_all(&sent).await.unwrap();
        far.read_exact(&mut got).await.unwrap();
        assert_eq!((began.elapsed().as_secs(), got == sent), (10, true));

        let began = Instant::now();
        far.write_all(&[7; 84_000]).await.unwrap();
        near.read_exact(&mut [0; 84_000]).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 10);
    }
}
