//! Measures how fast a client consumes a download, which determines its read-ahead.
//!
//! Only the time between returning a block and the request for the next one counts, so slow drives
//! don't make a client look slow. That time fills a leaky bucket (the *lag*), and consumed bytes
//! drain it at [`FAST_BYTES_PER_SEC`]. A client is slow from when the bucket is full until it is
//! empty again. A slow client loses its read-ahead, and emptying the bucket takes 2 MiB, so that
//! happens at most once per 2 MiB.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Below this rate the socket's buffer lasts longer than the read of one block, so reading ahead gains nothing.
const FAST_BYTES_PER_SEC: u64 = 4 << 20;
/// The size of the bucket: how far a client may fall behind that rate, or pause.
pub(super) const MAX_LAG: Duration = Duration::from_millis(500);
/// A client that has consumed this much without lagging is fast. Socket buffers alone absorb less.
const MIN_FAST_BYTES: u64 = 4 << 20;
/// How long a download is [`SpeedClass::New`] after its first block.
const TRIAL_TIME: Duration = Duration::from_secs(2);

/// A client's speed, in the classes that decide its read-ahead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SpeedClass {
    /// The download has just begun, and the client has consumed too little to be classified.
    #[default]
    New,
    /// Still unclassified after [`TRIAL_TIME`]. An overloaded server can't tell slow clients from
    /// fast ones, because all of them wait for the server.
    Unknown,
    Slow,
    /// The client was slow and has caught up.
    Recovering,
    Fast,
}

/// The speed of one client, over all blobs of its download.
#[derive(Debug, Default)]
pub(crate) struct Speed(Mutex<Meter>);

#[derive(Debug, Default)]
struct Meter {
    class: SpeedClass,
    lag: Duration,
    /// Bytes consumed since the client was last slow.
    consumed_bytes: u64,
    /// When the last block was returned, and its length. `None` while the client waits for the
    /// server.
    last_sent: Option<(Instant, u64)>,
    first_sent_at: Option<Instant>,
}

impl Speed {
    /// Records that the client was given a block.
    pub(super) fn record_block_sent(&self, bytes: usize) {
        let (mut meter, now) = (self.0.lock(), Instant::now());
        meter.last_sent = Some((now, bytes as u64));
        meter.first_sent_at.get_or_insert(now);
    }

    /// Records that the client requested the next block.
    pub(super) fn record_block_requested(&self) {
        let mut meter = self.0.lock();
        let lag = meter.current_lag();
        let Some((_, bytes)) = meter.last_sent.take() else {
            return;
        };
        meter.lag = lag.min(MAX_LAG);
        meter.consumed_bytes += bytes;
        let is_past_trial = meter
            .first_sent_at
            .is_some_and(|at| at.elapsed() >= TRIAL_TIME);
        meter.class = match meter.class {
            _ if lag >= MAX_LAG => SpeedClass::Slow,
            SpeedClass::Slow if lag.is_zero() => SpeedClass::Recovering,
            SpeedClass::New | SpeedClass::Unknown | SpeedClass::Recovering
                if meter.consumed_bytes >= MIN_FAST_BYTES =>
            {
                SpeedClass::Fast
            }
            SpeedClass::New if is_past_trial => SpeedClass::Unknown,
            same => same,
        };
        if meter.class == SpeedClass::Slow {
            meter.consumed_bytes = 0;
        }
    }

    /// Returns the current speed class, taking an ongoing pause into account.
    pub(super) fn class(&self) -> SpeedClass {
        let meter = self.0.lock();
        match meter.current_lag() >= MAX_LAG {
            true => SpeedClass::Slow,
            false => meter.class,
        }
    }
}

impl Meter {
    fn current_lag(&self) -> Duration {
        let Some((sent_at, bytes)) = self.last_sent else {
            return self.lag;
        };
        let allowed = Duration::from_micros(bytes * 1_000_000 / FAST_BYTES_PER_SEC);
        (self.lag + sent_at.elapsed()).saturating_sub(allowed)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Simulates a client that consumes blocks of 128 KiB in `each_ms` milliseconds each.
    async fn take(speed: &Speed, blocks: usize, each_ms: u64) -> SpeedClass {
        for _ in 0..blocks {
            speed.record_block_sent(128 << 10);
            advance(Duration::from_millis(each_ms)).await;
            speed.record_block_requested();
        }
        speed.class()
    }

    #[tokio::test(start_paused = true)]
    async fn the_speed_class_depends_on_the_client_and_not_on_the_drives() {
        let speed = Speed::default();
        assert_eq!(take(&speed, 30, 20).await, SpeedClass::New);
        advance(TRIAL_TIME).await;
        assert_eq!(take(&speed, 1, 20).await, SpeedClass::Unknown);
        assert_eq!(take(&speed, 1, 20).await, SpeedClass::Fast);
        advance(Duration::from_secs(60)).await;
        assert_eq!(speed.class(), SpeedClass::Fast, "it waited for a drive");
        assert_eq!(
            take(&speed, 1, 400).await,
            SpeedClass::Fast,
            "one short pause"
        );
        assert_eq!(take(&speed, 10, 60).await, SpeedClass::Slow, "2 MB/s");
        assert_eq!(take(&speed, 15, 0).await, SpeedClass::Slow, "a short burst");
        assert_eq!(take(&speed, 1, 0).await, SpeedClass::Recovering);
        assert_eq!(take(&speed, 32, 0).await, SpeedClass::Fast);
        speed.record_block_sent(128 << 10);
        advance(2 * MAX_LAG).await;
        assert_eq!(speed.class(), SpeedClass::Slow, "during a pause");
    }
}
