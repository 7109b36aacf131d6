//! Caches the last result of a possibly slow query, for callers that must not wait long.
//!
//! A result is reused for at most [`MAX_PAUSE`]. It can get older while the query fails or hangs,
//! so callers show its age.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The pause after a query, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Age at which a result is reported as outdated. It allows for two queries of a minute each, with
/// the longest pause between them.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(180);

/// Chooses the pauses between the runs of a query.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    previous: Duration,
}

impl Throttle {
    /// Returns the pause after a query of this duration. Only a query that is slow twice in a row
    /// counts as expensive, because a single slow run may have waited for a failover or a lock.
    pub(crate) fn pause_after(&mut self, duration: Duration) -> Duration {
        let previous = std::mem::replace(&mut self.previous, duration);
        MAX_PAUSE.min(duration.min(previous) * PAUSE_FACTOR)
    }
}

/// A cached query result. At most one query runs at a time, and a slow query runs rarely.
#[derive(Debug, Default)]
pub struct Sampled<T> {
    /// The last result and the start time of its query. Before the first result, the time is that
    /// of the first request.
    last: Arc<Mutex<(T, Option<Instant>)>>,
    /// Locked while a query runs.
    schedule: Arc<tokio::sync::Mutex<Schedule>>,
}

#[derive(Debug, Default)]
struct Schedule {
    due: Option<Instant>,
    throttle: Throttle,
}

impl<T: Clone + Send + 'static> Sampled<T> {
    /// Makes the next query due immediately. Returns false and does nothing while a query runs.
    pub(crate) fn expire(&self) -> bool {
        self.schedule.try_lock().map(|mut it| it.due = None).is_ok()
    }

    /// Returns the age of the result, or `None` if none was ever requested.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.last.lock().1.map(|it| it.elapsed())
    }

    /// Starts `query` if a refresh is due. Returns the new result if it arrives within `limit`, and
    /// otherwise the previous result.
    pub(crate) async fn get<E: Display>(
        &self,
        limit: Duration,
        query: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> T {
        self.last.lock().1.get_or_insert_with(Instant::now);
        let refresh = async {
            let mut schedule = Arc::clone(&self.schedule).lock_owned().await;
            if schedule.due.is_some_and(|due| Instant::now() < due) {
                return;
            }
            let last = Arc::clone(&self.last);
            let task = tokio::spawn(async move {
                let began = Instant::now();
                match query.await {
                    Ok(value) => {
                        *last.lock() = (value, Some(began));
                        let pause = schedule.throttle.pause_after(began.elapsed());
                        schedule.due = Some(Instant::now() + pause);
                    }
                    Err(error) => tracing::debug!("keeping the previous result: {error}"),
                }
            });
            let _panic_is_logged = task.await;
        };
        let _in_time = tokio::time::timeout(limit, refresh).await;
        let last = self.last.lock();
        last.0.clone()
    }
}

/// How long callers wait for a query. It is enough to connect to a database server on another
/// continent, and well below Prometheus's 10 s for a scrape.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_query_causes_no_long_pause_and_every_pause_is_bounded() {
        let mut throttle = Throttle::default();
        let pauses = [10, 10, 25_000, 10, 1000, 1000, 25_000, 25_000]
            .map(|ms| throttle.pause_after(Duration::from_millis(ms)).as_millis());
        assert_eq!(pauses, [0, 200, 200, 200, 200, 20_000, 20_000, 60_000]);
    }

    #[tokio::test]
    async fn a_query_outlives_its_caller_and_is_not_started_twice() {
        let sampled = Sampled::<u32>::default();
        let (finish, finished) = tokio::sync::oneshot::channel();
        assert_eq!(sampled.get(Duration::from_millis(20), finished).await, 0);
        finish.send(7).unwrap();
        let second = async { Err("it is not due, or fails") };
        assert_eq!(sampled.get(Duration::from_secs(60), second).await, 7);
    }
}
