//! Keeps a stalled write from replacing a later write.
//!
//! A proxy may keep a request's connection open after its client has given up and written again.
//! Each client write therefore records its arrival time in the key's row in `heads`, in the
//! statement that locks the key. A write that has waited for over a second is rejected if it finds
//! a later arrival there. Parts, and the writes of atomic groups, do the same in their own rows.
//!
//! Each gateway queues its own writes of a key. A write in a short queue can commit before an
//! earlier write in another gateway's long queue, although neither has stalled. So the first
//! seconds that a write spends in a queue don't count as waiting, provided that no write ahead of
//! it stalled.
//!
//! Arrival times come from the metadata's clock, which all gateways share. Waits are measured with
//! the monotonic clock.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A write that commits within this time counts as concurrent with later arrivals, and may replace
/// them.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(1);

/// Maximum queue time that does not count as waiting. After this, the client may have given up
/// although the queue was moving.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(5);

/// Arrivals this close count as simultaneous, because of task scheduling and skew between the
/// gateways' clocks.
const TOLERANCE_MS: u64 = 100;

/// Tracks when a client's request arrived, and since when it has been waiting for the store. Clones
/// share their state.
#[derive(Debug, Clone)]
pub struct RequestTimer(Arc<Times>);

#[derive(Debug)]
struct Times {
    arrived: Instant,
    /// The arrival time on the metadata's clock. It is computed once, so that all commands of one
    /// request have the same value and don't overtake each other.
    arrived_ms: OnceLock<u64>,
    waiting_since: Mutex<Instant>,
}

impl RequestTimer {
    /// Creates a timer whose wait begins at `arrived`.
    pub fn new(arrived: Instant) -> Self {
        Self(Arc::new(Times {
            arrived,
            arrived_ms: OnceLock::new(),
            waiting_since: Mutex::new(arrived),
        }))
    }

    /// Excludes time that the store spent waiting for the client.
    pub fn exclude(&self, duration: Duration) {
        *self.0.waiting_since.lock() += duration;
    }

    /// Records that the client was still sending at `time`, so that the wait starts no earlier.
    pub fn sending_at(&self, time: Instant) {
        let mut since = self.0.waiting_since.lock();
        *since = time.max(*since);
    }

    /// Returns the position in the write order of a command that is queued at `now_ms`.
    pub(crate) fn write_order(&self, now_ms: u64) -> WriteOrder {
        let times = &self.0;
        let to_metadata_ms =
            |time: Instant| now_ms.saturating_sub(time.elapsed().as_millis() as u64);
        let arrived_ms = *times
            .arrived_ms
            .get_or_init(|| to_metadata_ms(times.arrived));
        let waiting_since = *times.waiting_since.lock();
        // The writes of a key are queued in the order in which their bytes became durable, which
        // may differ from the order of their arrival. So a write that has not stalled so far can be
        // overtaken only by requests that arrive after it was queued.
        let since_ms = match waiting_since.elapsed() <= MAX_WAIT {
            true => now_ms,
            false => to_metadata_ms(waiting_since),
        };
        WriteOrder {
            arrived_ms,
            yields_after_ms: since_ms + TOLERANCE_MS,
            waiting_since,
        }
    }
}

/// A command's place among the writes of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteOrder {
    pub(crate) arrived_ms: u64,
    /// If this write stalls, it loses to any write that arrived after this time.
    yields_after_ms: u64,
    waiting_since: Instant,
}

impl WriteOrder {
    /// Excludes time spent behind other writers of the key, none of which stalled. Does nothing if
    /// this write had already stalled before it was queued.
    pub(crate) fn exclude_queue_time(&mut self, time: Duration) {
        if self.waiting_since.elapsed().saturating_sub(time) <= MAX_WAIT {
            let time = time.min(MAX_QUEUE_TIME);
            self.waiting_since += time;
            self.yields_after_ms += time.as_millis() as u64;
        }
    }

    /// Whether a later write has overtaken this one. `last_arrived_ms` must be read under the lock
    /// that the command holds until its commit.
    pub(crate) fn is_overtaken(self, last_arrived_ms: Option<u64>) -> bool {
        last_arrived_ms > Some(self.yields_after_ms) && self.waiting_since.elapsed() > MAX_WAIT
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[tokio::test(start_paused = true)]
    async fn a_queued_write_yields_only_to_one_that_arrived_after_it_was_queued() {
        let timer = RequestTimer::new(Instant::now());
        advance(ms(600)).await;
        let write_order = timer.write_order(10_600);
        assert_eq!(write_order.arrived_ms, 10_000);
        assert!(
            !write_order.is_overtaken(Some(10_900)),
            "it has not waited long"
        );
        advance(ms(5000)).await;
        assert!(!write_order.is_overtaken(None) && !write_order.is_overtaken(Some(10_550)));
        assert!(write_order.is_overtaken(Some(10_900)));
    }

    #[tokio::test(start_paused = true)]
    async fn queue_time_is_excluded_only_up_to_a_limit() {
        let is_overtaken = async |stalled, queued, other_arrived_ms: u64| {
            let timer = RequestTimer::new(Instant::now());
            advance(ms(stalled)).await;
            let mut write_order = timer.write_order(stalled);
            advance(ms(queued)).await;
            write_order.exclude_queue_time(ms(queued));
            write_order.is_overtaken(Some(other_arrived_ms))
        };
        assert!(!is_overtaken(0, 4000, 4000).await);
        assert!(!is_overtaken(0, 9000, 4000).await);
        assert!(is_overtaken(0, 9000, 6000).await);
        assert!(is_overtaken(1500, 4000, 500).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_write_yields_to_one_that_arrived_after_its_body() {
        let timer = RequestTimer::new(Instant::now());
        advance(ms(9000)).await;
        timer.exclude(ms(7000));
        let write_order = timer.write_order(19_000);
        assert!(!write_order.is_overtaken(Some(16_000)) && write_order.is_overtaken(Some(17_200)));
    }
}
