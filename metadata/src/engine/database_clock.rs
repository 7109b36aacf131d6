//! The wall-clock time of the PostgreSQL server, which all processes of a cluster share.
//!
//! If each gateway used its own clock, one that runs ahead would delete data early for all of them.
//! The time therefore comes from the database. It is sampled every second in the background, and
//! advanced by this machine's monotonic clock in between. Requests send no statement for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdfast_types::Clock;
use parking_lot::RwLock;

/// A sample with a longer round trip is too imprecise to use.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(MAX_SKEW_MS);

/// Maximum difference between the clocks of two processes. Each knows the time to within half of
/// the longest accepted round trip.
pub(crate) const MAX_SKEW_MS: u64 = 200;

/// A backward correction up to this size only pauses the clock briefly. A larger one means that the
/// database's clock was set, which [`crate::cluster::clock_guard`] handles.
const MAX_SMALL_CORRECTION_MS: u64 = 60_000;

/// A clock that follows the database server's time.
pub(crate) struct DatabaseClock {
    machine: Arc<dyn Clock>,
    reading: RwLock<Option<Reading>>,
    /// The latest time that this clock has returned.
    latest_ms: AtomicU64,
}

/// One sample of the database's clock.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    now_ms: u64,
}

impl DatabaseClock {
    /// Creates a clock that returns the machine's time until the first sample arrives.
    pub(crate) fn new(machine: Arc<dyn Clock>) -> Self {
        Self {
            machine,
            reading: RwLock::new(None),
            latest_ms: AtomicU64::new(0),
        }
    }

    /// Records the response, just received, to a time query that was sent at `sent_at`.
    pub(crate) fn note(&self, sent_at: Instant, now_ms: u64) {
        let trip = sent_at.elapsed();
        let mut reading = self.reading.write();
        if reading.is_none() || trip < MAX_ROUND_TRIP {
            *reading = Some(Reading {
                at: sent_at + trip / 2,
                now_ms,
            });
        }
    }

    fn read_ms(&self) -> u64 {
        let reading = *self.reading.read();
        reading.map_or_else(
            || self.machine.now_ms(),
            |Reading { at, now_ms }| {
                let since_ms = at.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
                now_ms.saturating_add(since_ms)
            },
        )
    }
}

impl Clock for DatabaseClock {
    fn now_ms(&self) -> u64 {
        let now_ms = self.read_ms();
        let latest_ms = self.latest_ms.fetch_max(now_ms, Ordering::Relaxed);
        if latest_ms.saturating_sub(now_ms) < MAX_SMALL_CORRECTION_MS {
            return now_ms.max(latest_ms);
        }
        self.latest_ms.store(now_ms, Ordering::Relaxed);
        now_ms
    }

    fn steady_ms(&self) -> Option<u64> {
        self.machine.steady_ms()
    }

    /// Whether this machine's clock is synchronised, and agrees with the database's.
    fn is_synchronised(&self) -> bool {
        self.machine.now_ms().abs_diff(self.read_ms()) < MAX_SMALL_CORRECTION_MS
            && self.machine.is_synchronised()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::ManualClock;

    use super::*;

    #[test]
    fn the_clock_follows_the_database_and_pauses_for_small_corrections() {
        let clock = DatabaseClock::new(Arc::new(ManualClock::new(5)));
        assert_eq!(clock.now_ms(), 5);
        let now = Instant::now();
        clock.note(now, 1_000_000);
        let first = clock.now_ms();
        assert!((1_000_000..1_010_000).contains(&first), "{first}");
        clock.note(Instant::now(), 990_000);
        assert!(clock.now_ms() >= first, "it waits until that time has come");
        clock.note(Instant::now(), 500_000);
        assert!(clock.now_ms() < 600_000, "the database's clock was set");
    }

    #[test]
    fn a_sample_with_a_long_round_trip_is_ignored() {
        let clock = DatabaseClock::new(Arc::new(ManualClock::new(5)));
        clock.note(Instant::now(), 1_000_000);
        let Some(sent_at) = Instant::now().checked_sub(Duration::from_secs(50)) else {
            return;
        };
        clock.note(sent_at, 3_000_000);
        assert!(clock.now_ms() < 2_000_000);
    }
}
