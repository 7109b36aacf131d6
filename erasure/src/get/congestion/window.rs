//! The congestion window of a *route*, which carries all read requests (*calls*) of this process to
//! one far region. The window limits the bytes in flight to the measured rate times a duration
//! called the *horizon*.
//!
//! The rate is the highest recent delivery rate, sampled as in BBR. A saturated link needs one
//! horizon to drain a full window, so each call then takes that long. The horizon should therefore
//! be only slightly longer than a call takes on an idle link.
//!
//! A call's duration does not reveal queueing, because it includes handshakes, TCP slow start,
//! packet loss and disk time. The status requests that each node gets every second include none of
//! these. The horizon therefore grows until status requests show a queueing delay. It is then cut
//! by that delay, which drains the queue.
//!
//! Busy CPUs delay status requests too, which would be mistaken for a queue on the link. A real
//! queue delays every call. So on a fast link, the queueing delay is taken to be at most the delay
//! of the fastest recent call.

use std::time::Duration;

use holdfast_types::{Layout, RoundTrip};
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Window {
    /// The highest rate samples of this period and the previous one, in bytes per second.
    rates: [f64; 2],
    period_began: Instant,
    /// The shortest call since [`Window::observe`] was last called.
    fastest_call: Option<Duration>,
    /// The average duration of calls, over about a third of the bytes in flight.
    latency: Duration,
    horizon: Duration,
    /// Whether a call has had to wait for the window since the last status request.
    was_full: bool,
    /// Status requests sent before this time don't reflect the current horizon.
    adjusted_at: Instant,
    steps_since_cut: u32,
    cuts_in_a_row: u32,
    /// Queueing delay that cuts did not remove, and so is caused by other traffic. Backing off for
    /// it would starve the route.
    foreign_queueing: Duration,
}

/// The measurement of one call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) bytes: u64,
    pub(super) took: Duration,
    /// Bytes that all calls on the route delivered during this call.
    pub(super) delivered_bytes: u64,
    /// Whether the call had to wait for the window.
    pub(super) waited: bool,
}

impl Window {
    pub(super) fn new(round_trip: Duration) -> Self {
        Self {
            rates: [INITIAL_RATE; 2],
            period_began: Instant::now(),
            fastest_call: None,
            latency: round_trip,
            horizon: INITIAL_HORIZON,
            was_full: false,
            adjusted_at: Instant::now(),
            steps_since_cut: 0,
            cuts_in_a_row: 0,
            foreign_queueing: Duration::ZERO,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        ((self.rate() * self.horizon.as_secs_f64()) as u64).max(BLOCK_BYTES)
    }

    /// Returns the estimated rate in bytes per second.
    pub(super) fn rate(&self) -> f64 {
        self.rates[0].max(self.rates[1]).max(MIN_RATE)
    }

    pub(super) const fn latency(&self) -> Duration {
        self.latency
    }

    pub(super) fn record(&mut self, sample: Sample) {
        let took = sample.took.max(Duration::from_millis(1));
        let in_flight_bytes = self.rate() * self.latency.as_secs_f64();
        let weight = (3.0 * sample.bytes as f64 / in_flight_bytes).min(0.25);
        self.latency = self.latency.mul_f64(1.0 - weight) + took.mul_f64(weight);
        self.was_full |= sample.waited;
        // Age out the old rate samples only while the link is busy. A low rate says nothing about a
        // link that had little to carry.
        let was_busy = sample.waited || took > self.horizon;
        if was_busy && self.period_began.elapsed() >= RATE_PERIOD {
            (self.rates, self.period_began) = ([0.0, self.rates[0]], Instant::now());
        }
        self.rates[0] = self.rates[0].max(sample.delivered_bytes as f64 / took.as_secs_f64());
        self.fastest_call = Some(self.fastest_call.map_or(took, |it| it.min(took)));
    }

    /// Lowers the rate to at most its initial value, because the link may have become much slower.
    pub(super) fn forget_rate(&mut self) {
        self.rates = self.rates.map(|rate| rate.min(INITIAL_RATE));
    }

    /// Adjusts the horizon, once for each status request.
    pub(super) fn observe(&mut self, mut status: RoundTrip) {
        if let Some(fastest) = self.fastest_call.take()
            && self.rate() >= FAST_RATE
        {
            status.queueing = status.queueing.min(fastest.saturating_sub(status.shortest));
        }
        if self.adjusted_at.elapsed() <= status.age {
            return;
        }
        self.adjusted_at = Instant::now();
        let was_full = std::mem::take(&mut self.was_full);
        self.foreign_queueing = status.queueing.min(self.foreign_queueing);
        let tolerated = MIN_TOLERATED_QUEUEING.max(status.shortest / 2);
        // A call transfers at least one block, so a status request may always wait for that long.
        let unavoidable = Duration::from_secs_f64(BLOCK_BYTES as f64 / self.rate());
        if status.queueing <= self.foreign_queueing + tolerated + unavoidable {
            self.cuts_in_a_row = 0;
            if was_full {
                self.steps_since_cut = self.steps_since_cut.saturating_add(1);
                let divisor = if self.steps_since_cut > SMALL_STEPS {
                    3
                } else {
                    8
                };
                self.horizon += (self.horizon / divisor).max((tolerated + unavoidable) / 2);
                // If there is no queue, raise the horizon towards the duration of a call on the
                // idle link. With a shorter horizon the window cannot fill the link, so the
                // measured rate, and the window with it, would shrink in every period.
                if status.queueing <= tolerated {
                    let unqueued = self.latency.saturating_sub(status.queueing);
                    self.horizon = unqueued.clamp(self.horizon, self.horizon * 2);
                }
            }
        } else if self.cuts_in_a_row < MAX_CUTS_IN_A_ROW {
            self.cuts_in_a_row += 1;
            self.steps_since_cut = 0;
            let own_queueing = status.queueing - self.foreign_queueing;
            let unqueued = self.latency.saturating_sub(own_queueing);
            // Cut gently at first. Bursts of calls often cause a short queue twice in a row, which
            // does not justify halving the horizon.
            let percent = match self.cuts_in_a_row {
                1 => 90,
                2 if own_queueing <= 3 * tolerated => 85,
                _ => 50,
            };
            self.horizon = unqueued.min(self.horizon).max(status.shortest) * percent / 100;
            self.adjusted_at += status.queueing;
        } else {
            self.cuts_in_a_row = 0;
            self.foreign_queueing = status.queueing;
            self.horizon = self.horizon.max(self.latency);
        }
        self.horizon = self.horizon.min(MAX_HORIZON);
        tracing::debug!(bytes = self.bytes(), was_full, ?self.horizon, ?self.latency, ?status.queueing, "the window of far reads");
    }
}

const BLOCK_BYTES: u64 = Layout::DEFAULT_BLOCK_LEN as u64;
/// 5 Mbit/s, which makes the first window about one stripe of 4+2.
const INITIAL_RATE: f64 = 625_000.0;
/// The rate from which a link counts as fast: 250 Mbit/s. So many calls then end between two status
/// requests that the fastest of them is delayed only by the link's queue.
const FAST_RATE: f64 = 31_250_000.0;
const MIN_RATE: f64 = 8192.0;
/// Long, so that the window ramps up quickly. On an idle link with a round trip of 100 ms, it grows
/// eightfold with each round trip.
const INITIAL_HORIZON: Duration = Duration::from_millis(800);
/// A status request may queue for up to one horizon, so this is well below the two seconds after
/// which such a request times out.
const MAX_HORIZON: Duration = Duration::from_millis(1200);
const RATE_PERIOD: Duration = Duration::from_secs(2);
/// Queueing delay that is always tolerated. Busy CPUs delay a status request by less than this.
const MIN_TOLERATED_QUEUEING: Duration = Duration::from_millis(50);
/// Consecutive cuts after which the remaining delay is attributed to other traffic. The first cut
/// may be based on a queue that was still growing. With fewer cuts, processes that share a link
/// blame each other for the queue, and it never drains.
const MAX_CUTS_IN_A_ROW: u32 = 4;
/// Number of small increases of the horizon after a cut. If the queue has not returned by then, the
/// cut was too deep or the delay had another cause, so the later increases are larger.
const SMALL_STEPS: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates one second of 400 ms calls at 100 MB/s. Returns the horizon in milliseconds.
    async fn busy_second(window: &mut Window, queueing_ms: u64) -> u128 {
        let ms = Duration::from_millis;
        tokio::time::advance(ms(1000)).await;
        for _ in 0..100 {
            window.record(Sample {
                bytes: 1_000_000,
                took: ms(400),
                delivered_bytes: 40_000_000,
                waited: true,
            });
        }
        window.observe(RoundTrip {
            shortest: ms(100),
            queueing: ms(queueing_ms),
            age: ms(500),
        });
        window.horizon.as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn the_horizon_returns_to_the_latency_in_two_steps_after_a_deep_cut() {
        let mut window = Window::new(Duration::from_millis(100));
        assert!(busy_second(&mut window, 300).await < 120);
        busy_second(&mut window, 0).await;
        assert!(busy_second(&mut window, 0).await >= 390);
    }

    /// A router with fair queueing delays no status request.
    #[tokio::test(start_paused = true)]
    async fn the_rate_falls_even_if_the_horizon_is_never_cut() {
        let mut window = Window::new(Duration::from_millis(100));
        busy_second(&mut window, 0).await;
        for _ in 0..60 {
            tokio::time::advance(Duration::from_secs(1)).await;
            window.record(Sample {
                bytes: 1_000_000,
                took: Duration::from_secs(4),
                delivered_bytes: 4_000_000,
                waited: true,
            });
        }
        assert!(window.rate() < 1.1e6, "{}", window.rate());
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_short_queue_does_not_halve_the_horizon() {
        let mut window = Window::new(Duration::from_millis(100));
        busy_second(&mut window, 70).await;
        assert!(busy_second(&mut window, 70).await > 240);
        assert!(busy_second(&mut window, 200).await < 120, "a long queue");
    }
}
