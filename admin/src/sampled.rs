//! The last result of a query that may be slow, for callers that must not wait long.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The pause after a query, as a multiple of its duration.
pub(crate) const PAUSE_FACTOR: u32 = 20;

/// Runs at most one query at a time, and a slow one seldom.
#[derive(Debug, Default)]
pub struct Sampled<T> {
    last: Arc<Mutex<T>>,
    /// When the next query is due. Locked while one runs.
    due: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl<T: Clone + Send + 'static> Sampled<T> {
    /// Makes the next query due at once. Returns false, and does nothing, while one runs.
    pub(crate) fn expire(&self) -> bool {
        self.due.try_lock().map(|mut due| *due = None).is_ok()
    }

    /// Starts `query` if one is due. Returns its result if that arrives within `limit`, and else the previous one.
    pub(crate) async fn get<E: Display>(
        &self,
        limit: Duration,
        query: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> T {
        let refresh = async {
            let mut due = Arc::clone(&self.due).lock_owned().await;
            if due.is_some_and(|due| Instant::now() < due) {
                return;
            }
            let last = Arc::clone(&self.last);
            let task = tokio::spawn(async move {
                let began = Instant::now();
                match query.await {
                    Ok(value) => {
                        *last.lock() = value;
                        *due = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
                    }
                    Err(error) => tracing::debug!("keeping the previous result: {error}"),
                }
            });
            let _panic_is_logged = task.await;
        };
        let _in_time = tokio::time::timeout(limit, refresh).await;
        let last = self.last.lock();
        last.clone()
    }
}

/// Enough to connect to a database server on another continent, and well below Prometheus' 10 s for a scrape.
pub(crate) const QUERY_LIMIT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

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
