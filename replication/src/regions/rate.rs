//! Measures the rate at which a lane's bytes arrive, as TCP BBR does.
//!
//! A sample is the bytes that all copies received during about the last second of one of them, divided by that time.
//! So the estimate keeps up with a link that gains speed, and the time between two copies does not lower it.

use std::time::Duration;

use tokio::time::Instant;

/// The estimate is the highest sample of this period and the one before it.
const PERIOD: Duration = Duration::from_secs(5);
/// A shorter sample may consist of blocks that were read ahead before it began.
const MIN_SAMPLE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct DeliveryRate {
    total_bytes: u64,
    period_began: Option<Instant>,
    /// In bytes per second, the current period first.
    highest: [f64; 2],
}

/// Where one copy's samples begin, and where they will begin next.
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

    /// The bytes that are expected to arrive in `time`.
    pub(super) fn bytes_in(&self, time: Duration) -> u64 {
        (self.highest[0].max(self.highest[1]) * time.as_secs_f64()) as u64
    }
}
