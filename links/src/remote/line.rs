//! Admission control for large transfers to and from another store, and detection of stalls.
//!
//! Sixteen transfers on a slow network path all finish late, and one interruption loses them all.
//! So the number of concurrent transfers is limited to the measured throughput divided by a
//! *share*, the throughput that each transfer should get.
//!
//! A single connection may be the bottleneck, as with a long round trip. The share is then half of
//! one connection's rate, so the number of transfers doubles until the path is saturated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// Smaller transfers never wait.
const MIN_LARGE_BYTES: u64 = 1 << 20;
const MIN_TRANSFERS: u64 = 2;
const SHARE_BYTES_PER_SECOND: u64 = 256 << 10;
const WINDOW_SECONDS: u64 = 5;
/// Buffers absorb about this much of an upload at once, which says nothing about the network.
const BUFFERED_LEN: u64 = 2 << 20;
/// Stall time after which further transfers may start, because a stalled upload times out only
/// after minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_STALL_AFTER: Duration = Duration::from_secs(60);
const MIN_REPORTED_FAILURES: u32 = 3;
const FAILURE_REPORT_TTL: Duration = Duration::from_secs(600);

pub(crate) struct TransferLimiter {
    state: Mutex<State>,
    /// Keeps waiting transfers in order.
    queue: tokio::sync::Mutex<()>,
    has_capacity: Notify,
}

struct State {
    active: u64,
    limit: u64,
    /// Number of active transfers that have stalled. They no longer count against the limit, so
    /// that new transfers can start. `generation` is incremented when they are declared stalled,
    /// which distinguishes them from the new transfers.
    stalled: u64,
    generation: u64,
    /// The throughput that each transfer should get, in bytes per second.
    share: u64,
    window_began: Instant,
    window_bytes: u64,
    last_progress: Instant,
    /// Number of failures since the last large transfer that succeeded.
    failures: u32,
    last_failure: Option<(Instant, String)>,
}

/// One admitted transfer. Dropping it admits the next.
pub(crate) struct Transfer {
    /// `None` for a small transfer.
    limiter: Option<Arc<TransferLimiter>>,
    generation: u64,
    began: Instant,
    /// Number of leading bytes that are counted only once the transfer has succeeded.
    buffered_len: u64,
    transferred_len: AtomicU64,
}

impl TransferLimiter {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                active: 0,
                limit: MIN_TRANSFERS,
                stalled: 0,
                generation: 0,
                share: SHARE_BYTES_PER_SECOND,
                window_began: Instant::now(),
                window_bytes: 0,
                last_progress: Instant::now(),
                failures: 0,
                last_failure: None,
            }),
            queue: tokio::sync::Mutex::default(),
            has_capacity: Notify::new(),
        })
    }

    pub(crate) async fn admit_upload(self: &Arc<Self>, len: u64) -> Transfer {
        self.admit(len, len.min(BUFFERED_LEN)).await
    }

    pub(crate) async fn admit_download(self: &Arc<Self>, len: u64) -> Transfer {
        self.admit(len, 0).await
    }

    async fn admit(self: &Arc<Self>, len: u64, buffered_len: u64) -> Transfer {
        let mut generation = 0;
        if len >= MIN_LARGE_BYTES {
            let _queue_guard = self.queue.lock().await;
            while !self.state.lock().try_start() {
                let _notified_or_timed_out =
                    timeout(Duration::from_secs(1), self.has_capacity.notified()).await;
            }
            generation = self.state.lock().generation;
        }
        Transfer {
            generation,
            limiter: (len >= MIN_LARGE_BYTES).then(|| Arc::clone(self)),
            began: Instant::now(),
            buffered_len,
            transferred_len: AtomicU64::new(0),
        }
    }

    /// If large transfers make no progress, returns the reason.
    pub(super) fn obstacle(&self) -> Option<String> {
        let state = self.state.lock();
        if state.active > 0 && state.last_progress.elapsed() >= REPORT_STALL_AFTER {
            return Some("large transfers have been silent for over a minute".to_owned());
        }
        let (at, cause) = state.last_failure.as_ref()?;
        (state.failures >= MIN_REPORTED_FAILURES && at.elapsed() < FAILURE_REPORT_TTL)
            .then(|| format!("large transfers keep failing ({cause})"))
    }
}

impl State {
    const fn is_full(&self) -> bool {
        self.active >= self.limit + self.stalled
    }

    fn try_start(&mut self) -> bool {
        if self.active == 0 && self.last_progress.elapsed().as_secs() >= WINDOW_SECONDS {
            (self.window_began, self.window_bytes) = (Instant::now(), 0);
            self.last_progress = Instant::now();
        }
        // If nothing has moved for a while, let new transfers start beside the stalled ones. Allow
        // only one such group at a time, because a slow path also looks stalled while its buffers
        // drain.
        let is_silent = self.last_progress.elapsed() >= STALL_TIMEOUT;
        if is_silent && self.is_full() && self.stalled == 0 {
            self.stalled = self.active;
            self.generation += 1;
        }
        let may_start = !self.is_full();
        self.active += u64::from(may_start);
        may_start
    }

    fn measure(&mut self, len: u64) {
        self.last_progress = Instant::now();
        self.window_bytes += len;
        let seconds = self.window_began.elapsed().as_secs();
        let rate = self.window_bytes / seconds.max(WINDOW_SECONDS);
        if seconds < WINDOW_SECONDS {
            // The rate so far is a lower bound, so a fast path need not wait for the end of the
            // window.
            self.limit = self.limit.max(rate / SHARE_BYTES_PER_SECOND);
            return;
        }
        // Only a measurement with few connections shows how fast a single one can be. With more
        // connections the rate of each is only a lower bound, so the share must not shrink.
        let min_share = if self.active <= MIN_TRANSFERS {
            SHARE_BYTES_PER_SECOND / 8
        } else {
            self.share
        };
        self.share = (rate / self.active.max(1) / 2).clamp(min_share, SHARE_BYTES_PER_SECOND);
        self.limit = MIN_TRANSFERS.max(rate / self.share);
        (self.window_began, self.window_bytes) = (Instant::now(), 0);
    }
}

impl Transfer {
    fn update(&self, change: impl FnOnce(&mut State)) {
        if let Some(limiter) = &self.limiter {
            let mut state = limiter.state.lock();
            change(&mut state);
            if !state.is_full() {
                limiter.has_capacity.notify_one();
            }
        }
    }

    pub(crate) fn record_bytes(&self, len: usize) {
        let len = len as u64;
        let total = self.transferred_len.fetch_add(len, Ordering::Relaxed) + len;
        self.update(|it| it.measure(len.min(total.saturating_sub(self.buffered_len))));
    }

    pub(crate) fn record_success(&self) {
        self.update(|it| {
            it.failures = 0;
            // Count only this window's share of the buffered bytes, or the path would look faster
            // than it is.
            let windows = self.began.elapsed().as_secs().div_ceil(WINDOW_SECONDS);
            it.measure(self.buffered_len / windows.max(1));
        });
    }

    pub(crate) fn record_failure(&self, cause: &holdfast_s3_client::Error) {
        self.update(|it| {
            it.failures = it.failures.saturating_add(1);
            it.last_failure = Some((Instant::now(), cause.to_string()));
        });
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.update(|it| {
            it.active -= 1;
            it.stalled -= u64::from(self.generation != it.generation);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use holdfast_s3_client::Error;
    use tokio::time::sleep;

    use super::*;

    const LEN: u64 = 20 << 20;

    /// Returns the peak concurrency of sixteen uploads. The rates are in bytes per second.
    async fn peak(line_rate: u64, connection_rate: u64) -> u64 {
        let (limiter, peak) = (&TransferLimiter::new(), &AtomicU64::new(0));
        let upload = |_| async move {
            let (transfer, mut sent) = (limiter.admit_upload(LEN).await, 1 << 20);
            transfer.record_bytes(1 << 20);
            while sent < LEN {
                sleep(Duration::from_millis(50)).await;
                let active = limiter.state.lock().active;
                peak.fetch_max(active, Ordering::Relaxed);
                let len = connection_rate.min(line_rate / active) / 20;
                transfer.record_bytes(usize::try_from(len).unwrap());
                sent += len;
                assert_eq!(limiter.obstacle(), None);
            }
            transfer.record_success();
        };
        join_all((0..16).map(upload)).await;
        peak.load(Ordering::Relaxed)
    }

    #[tokio::test(start_paused = true)]
    async fn concurrency_adapts_to_the_network_throughput() {
        for (line_rate, connection, expected) in [
            (125_000, u64::MAX, 2..=8),
            (1_250_000, u64::MAX, 3..=8),
            (125_000_000, 12_500_000, 16..=16),
            (125_000_000, 150_000, 12..=16),
        ] {
            let peak = peak(line_rate, connection).await;
            assert!(
                expected.contains(&peak),
                "{line_rate}, {connection}: {peak}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalls_and_repeated_failures_are_reported_until_a_transfer_succeeds() {
        let limiter = TransferLimiter::new();
        let transfer = limiter.admit_download(LEN).await;
        sleep(REPORT_STALL_AFTER).await;
        assert!(limiter.obstacle().unwrap().contains("silent"));
        transfer.record_bytes(1);
        for _ in 0..MIN_REPORTED_FAILURES {
            assert_eq!(limiter.obstacle(), None);
            limiter
                .admit_upload(LEN)
                .await
                .record_failure(&Error::Stalled(30));
        }
        assert!(limiter.obstacle().unwrap().contains("no response for 30 s"));
        transfer.record_success();
        assert_eq!(limiter.obstacle(), None);
    }
}
