//! Measures the rate at which the copies from one source region receive bytes, as TCP BBR does.
//!
//! Each copy takes samples over roughly its last second: the bytes that all copies received in that
//! time, divided by the time. The estimate is the highest recent sample. It therefore keeps up when
//! the link gets faster, and idle time between copies does not lower it.

use std::time::Duration;

use tokio::time::Instant;

/// The estimate is the highest sample of this period and the one before it.
const PERIOD: Duration = Duration::from_secs(5);
/// Minimum duration of a sample. A shorter one may consist of blocks that were read ahead before it
/// began.
const MIN_SAMPLE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct DeliveryRate {
    total_bytes: u64,
    period_began: Option<Instant>,
    /// The highest samples of the current and the previous period, in bytes per second.
    highest: [f64; 2],
}

/// The start of a copy's current sample and of its next sample.
#[derive(Debug, Clone, Copy)]
pub(super) struct SampleStart([(Instant, u64); 2]);

impl DeliveryRate {
    pub(super) fn start(&self) -> SampleStart {
        SampleStart([(Instant::now(), self.total_bytes); 2])
    }

    pub(super) fn record(&mut self, start: &mut SampleStart, bytes: u64) {
        let now = Instant::now();
        self.total_bytes += bytes;
        if self.period_began.is_none_or(|began| now - began >= PERIOD) {
            (self.period_began, self.highest) = (Some(now), [0.0, self.highest[0]]);
        }
        let [(began, bytes_before), next] = start.0;
        let seconds = (now - began).max(MIN_SAMPLE).as_secs_f64();
        self.highest[0] = self.highest[0].max((self.total_bytes - bytes_before) as f64 / seconds);
        if now - next.0 >= MIN_SAMPLE {
            start.0 = [next, (now, self.total_bytes)];
        }
    }

    /// Returns the bytes that are expected to arrive in `time`.
    pub(super) fn bytes_in(&self, time: Duration) -> u64 {
        (self.highest[0].max(self.highest[1]) * time.as_secs_f64()) as u64
    }
}
