//! Limits how much of an HTTP/1 response may wait in memory for the client.
//!
//! hyper buffers up to half a MiB of a body, however slow the client is. For a fast client that
//! saves system calls. For other clients, the next piece of the body is produced only after the
//! socket has accepted the previous one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;

/// Small pieces are collected up to this size, also for a slow client.
const SLOW_BACKLOG_BYTES: u64 = 64 << 10;
/// A client that blocks the socket for this long reads less than 600 kB/s.
const LONG_WAIT: Duration = Duration::from_millis(100);
/// A client that has read this much without a long wait counts as fast. The socket buffers alone
/// hold less.
const FAST_CLIENT_BYTES: u64 = 2 << 20;

/// The response bytes of one connection that wait in memory. Only the connection's own task uses
/// it.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Bytes given to hyper since the last complete flush.
    queued_bytes: AtomicU64,
    /// Bytes written to the socket since it was last blocked for [`LONG_WAIT`] or more.
    bytes_since_stall: AtomicU64,
    body: AtomicWaker,
}

impl Backlog {
    /// Ready when the body may be asked for its next piece.
    pub(super) fn poll_capacity(&self, cx: &Context<'_>) -> Poll<()> {
        if self.bytes_since_stall.load(Ordering::Relaxed) >= FAST_CLIENT_BYTES
            || self.queued_bytes.load(Ordering::Relaxed) <= SLOW_BACKLOG_BYTES
        {
            return Poll::Ready(());
        }
        self.body.register(cx.waker());
        Poll::Pending
    }

    pub(crate) fn queued(&self, bytes: u64) {
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that the socket accepted `bytes` after it was full for `waited`.
    pub(crate) fn wrote(&self, bytes: u64, waited: Duration) {
        if waited >= LONG_WAIT {
            self.bytes_since_stall.store(0, Ordering::Relaxed);
        }
        self.bytes_since_stall.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that neither hyper nor TLS holds unsent bytes.
    pub(crate) fn flushed(&self) {
        self.queued_bytes.store(0, Ordering::Relaxed);
        self.body.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn only_a_fast_client_has_more_than_one_block_queued() {
        let backlog = Backlog::default();
        let has_room = || {
            backlog
                .poll_capacity(&Context::from_waker(Waker::noop()))
                .is_ready()
        };
        backlog.queued(SLOW_BACKLOG_BYTES);
        assert!(has_room());
        backlog.queued(1);
        assert!(!has_room());
        backlog.wrote(FAST_CLIENT_BYTES, LONG_WAIT / 2);
        assert!(has_room());
        backlog.wrote(1, LONG_WAIT);
        assert!(!has_room());
        backlog.flushed();
        assert!(has_room());
    }
}
