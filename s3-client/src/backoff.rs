//! The pause that all background requests to a service share after it has throttled one of them.
//!
//! After a pause, requests start one at a time, so that a service that is still overloaded does not
//! receive all of them at once.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_runtime::Backoff;
use http::Method;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

const RETRY: Backoff = Backoff::from_millis(200, 20_000);
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(900);
/// Throttling is reported once it lasts this long. Shorter throttling is routine.
const REPORT_AFTER: Duration = Duration::from_secs(20);
/// How long a throttling record is kept after the end of its pause.
const REFUSAL_RETENTION: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct SharedPause(Mutex<Option<Throttling>>);

struct Throttling {
    next_request: Instant,
    /// Doubles with each pause, and shrinks with each accepted request.
    delay: Duration,
    paused_at: Instant,
    /// Tracked per method, because a service may accept every HEAD and reject every PUT.
    refusals: HashMap<Method, Refusal>,
}

/// A series of throttled requests with no accepted request in between.
struct Refusal {
    since: Instant,
    /// The end of the pause after the last throttled request.
    until: Instant,
    cause: String,
}

impl Refusal {
    fn is_recent(&self) -> bool {
        self.until.elapsed() < REFUSAL_RETENTION
    }
}

impl SharedPause {
    /// Waits until the next request may start.
    pub(crate) async fn wait(&self) {
        while let Some(until) = self.blocked_until() {
            sleep_until(until).await;
        }
    }

    fn blocked_until(&self) -> Option<Instant> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let state = state.as_mut()?;
        if now < state.next_request {
            return Some(state.next_request);
        }
        state.next_request = now + state.delay / 4;
        None
    }

    pub(crate) fn throttled(
        &self,
        method: &Method,
        sent_at: Instant,
        retry_after: Option<Duration>,
        cause: &str,
    ) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let state = state.get_or_insert(Throttling {
            next_request: now,
            delay: Duration::ZERO,
            paused_at: sent_at,
            refusals: HashMap::new(),
        });
        // Requests that were in flight together count once.
        if sent_at >= state.paused_at {
            state.delay = RETRY.after(state.delay);
            state.paused_at = now;
        }
        let pause =
            retry_after.map_or(state.delay, |it| it.clamp(RETRY.first, LONGEST_RETRY_AFTER));
        state.next_request = state.next_request.max(now + pause);
        let earlier = state.refusals.get(method).filter(|it| it.is_recent());
        let refusal = Refusal {
            since: earlier.map_or(now, |it| it.since),
            until: state.next_request,
            cause: cause.to_owned(),
        };
        state.refusals.insert(method.clone(), refusal);
    }

    pub(crate) fn accepted(&self, method: &Method, sent_at: Instant) {
        let mut guard = self.0.lock();
        let Some(state) = guard.as_mut().filter(|it| sent_at >= it.paused_at) else {
            return;
        };
        state.delay = state.delay * 3 / 4;
        state
            .refusals
            .retain(|refused, it| refused != method && it.is_recent());
        if state.refusals.is_empty()
            && state.delay < RETRY.first / 8
            && state.next_request < Instant::now() + RETRY.first
        {
            *guard = None;
        }
    }

    /// Returns the service's error text, if it has been throttling all requests of one method for
    /// at least `REPORT_AFTER`.
    pub(crate) fn persistent_throttling_cause(&self) -> Option<String> {
        let state = self.0.lock();
        let refusals = state.as_ref()?.refusals.values();
        let lasting = refusals.filter(|it| it.is_recent() && it.until >= it.since + REPORT_AFTER);
        lasting.min_by_key(|it| it.since).map(|it| it.cause.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::{StreamExt, future, stream};
    use holdfast_macros::boxed;
    use http::{Request, Response};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::{Body, Client, Error, Transport};

    struct Overloaded(Arc<AtomicUsize>, &'static str);

    #[boxed]
    impl Transport for Overloaded {
        async fn send(&self, _: Request<Body>) -> Result<Response<Body>, Error> {
            self.0.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(10)).await;
            let body = stream::iter([Ok("<Error><Code>SlowDown</Code></Error>".into())]);
            let response = Response::builder()
                .status(503)
                .header("date", "Thu, 01 Jan 2026 00:00:00 GMT")
                .header("retry-after", self.1);
            Ok(response.body(body.boxed()).unwrap())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sixteen_readers_send_one_request_after_each_pause() {
        for (retry_after, retries) in [("5", 4), ("Thu, 01 Jan 2026 00:00:10 GMT", 2), ("", 6)] {
            let requests = Arc::new(AtomicUsize::new(0));
            let client =
                Client::new(Overloaded(Arc::clone(&requests), retry_after)).in_background();
            let readers = (0..16).map(|_| client.request(Method::GET, "b", "k").send());
            assert!(
                timeout(Duration::from_secs(22), future::join_all(readers))
                    .await
                    .is_err()
            );
            assert_eq!(
                requests.load(Ordering::Relaxed),
                16 + retries,
                "{retry_after}"
            );
            assert!(client.throttling().unwrap().contains("SlowDown"));
        }
    }
}
