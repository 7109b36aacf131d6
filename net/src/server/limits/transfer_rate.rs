//! Measures the transfer rate of a client, to detect clients that are too slow.
//!
//! Only time spent waiting for the client counts, so a slow server is not held against it. A client
//! is too slow if it transfers nothing for a while, or stays below a minimum rate over a window of
//! waiting time.

use std::time::Duration;

use tokio::time::Instant;

use super::{PRESSURE_BYTES_PER_SEC, PRESSURE_WINDOW};

/// The thresholds below which a client is too slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MinimumRate {
    /// Maximum time without progress.
    pub(crate) idle_timeout: Duration,
    /// The waiting time over which the rate is averaged.
    pub(crate) window: Duration,
    /// Minimum average rate in a window.
    pub(crate) bytes_per_sec: u64,
}

impl MinimumRate {
    /// Returns the thresholds for an upload while other uploads wait for memory.
    pub(crate) const fn under_pressure() -> Self {
        Self {
            idle_timeout: PRESSURE_WINDOW,
            window: PRESSURE_WINDOW,
            bytes_per_sec: PRESSURE_BYTES_PER_SEC,
        }
    }

    fn window_bytes(self) -> u64 {
        let window_ms = u64::try_from(self.window.as_millis()).unwrap_or(u64::MAX);
        self.bytes_per_sec.saturating_mul(window_ms) / 1000
    }
}

/// Measures one direction of one exchange.
#[derive(Debug, Default)]
pub(crate) struct RateMeter {
    /// When the current wait began. `None` while we are not waiting.
    idle_since: Option<Instant>,
    /// The start of the waiting time that is not yet in `waited`. `None` while we are not waiting.
    counted_from: Option<Instant>,
    /// The waiting time and the bytes transferred in the current window.
    waited: Duration,
    window_bytes: u64,
}

/// The result of a rate check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RateCheck {
    /// The client is too slow.
    TooSlow,
    /// The client is fast enough. Check again at this time.
    RecheckAt(Instant),
}

impl RateMeter {
    /// Starts a wait for the client, unless one is in progress.
    pub(crate) fn begin_wait(&mut self, now: Instant) {
        self.idle_since.get_or_insert(now);
        self.counted_from.get_or_insert(now);
    }

    /// Records progress and ends the wait. Returns the length of the wait.
    pub(crate) fn record_progress(&mut self, now: Instant, bytes: u64) -> Duration {
        if let Some(from) = self.counted_from.take() {
            self.waited += now.duration_since(from);
        }
        self.window_bytes += bytes;
        let since = self.idle_since.take();
        since.map_or(Duration::ZERO, |since| now.duration_since(since))
    }

    /// Checks the rate. Returns `None` if we are not waiting.
    pub(crate) fn check_rate(&mut self, now: Instant, minimum: MinimumRate) -> Option<RateCheck> {
        let (idle_since, counted_from) = (self.idle_since?, self.counted_from?);
        let idle_at = idle_since + minimum.idle_timeout;
        let mut waited = self.waited + now.duration_since(counted_from);
        if now >= idle_at {
            return Some(RateCheck::TooSlow);
        }
        if waited >= minimum.window {
            if self.window_bytes < minimum.window_bytes() {
                return Some(RateCheck::TooSlow);
            }
            waited = Duration::ZERO;
            self.waited = Duration::ZERO;
            self.counted_from = Some(now);
            self.window_bytes = 0;
        }
        let window_ends = now + (minimum.window - waited);
        Some(RateCheck::RecheckAt(idle_at.min(window_ends)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMUM_RATE: MinimumRate = MinimumRate {
        idle_timeout: Duration::from_secs(60),
        window: Duration::from_secs(60),
        bytes_per_sec: 1024,
    };

    /// A `RateMeter` with a manual clock.
    struct TestMeter {
        meter: RateMeter,
        now: Instant,
    }

    impl TestMeter {
        fn new() -> Self {
            let mut fixture = Self {
                meter: RateMeter::default(),
                now: Instant::now(),
            };
            fixture.meter.begin_wait(fixture.now);
            fixture
        }

        fn after(&mut self, ms: u64) -> &mut Self {
            self.now += Duration::from_millis(ms);
            self
        }

        fn record_progress(&mut self, bytes: u64) -> &mut Self {
            self.meter.record_progress(self.now, bytes);
            self
        }

        fn begin_wait(&mut self) {
            self.meter.begin_wait(self.now);
        }

        fn too_slow(&mut self) -> bool {
            self.meter.check_rate(self.now, MINIMUM_RATE) == Some(RateCheck::TooSlow)
        }
    }

    #[test]
    fn a_stalled_client_is_too_slow_after_the_idle_timeout() {
        let mut fixture = TestMeter::new();
        assert!(!fixture.after(59_999).too_slow());
        assert!(fixture.after(1).too_slow());
    }

    #[test]
    fn the_minimum_rate_passes_and_one_byte_less_fails() {
        for (bytes, expected) in [(61_439, true), (61_440, false)] {
            let mut fixture = TestMeter::new();
            fixture.after(30_000).record_progress(bytes).begin_wait();
            assert_eq!(fixture.after(30_000).too_slow(), expected, "{bytes}");
        }
    }

    #[test]
    fn only_time_spent_waiting_is_counted() {
        let mut fixture = TestMeter::new();
        fixture.after(50_000).record_progress(1).after(3_600_000);
        assert_eq!(fixture.meter.check_rate(fixture.now, MINIMUM_RATE), None);
        fixture.begin_wait();
        assert!(!fixture.after(9_999).too_slow());
        assert!(fixture.after(1).too_slow(), "60 s of waiting, for 1 byte");
    }

    #[test]
    fn surplus_bytes_do_not_carry_over_to_the_next_window() {
        let mut fixture = TestMeter::new();
        fixture.after(30_000).record_progress(1 << 30).begin_wait();
        assert!(!fixture.after(30_000).too_slow());
        fixture.record_progress(1).begin_wait();
        assert!(!fixture.after(59_999).too_slow());
        assert!(fixture.after(1).too_slow());
    }
}
