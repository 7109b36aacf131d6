//! Runs a PutObject of unknown length in its own task, so that it is stored even if the client
//! disconnects.
//!
//! Video encoders such as ffmpeg close the connection after the last chunk, and immediately send
//! the next version of a playlist. To keep these versions in order, an upload is stored only if no
//! write of its key that began later has been stored.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_net::server::{
    AbortReason, AcceptedAt, HttpService as _, Refusal, RequestBody, RequestId,
};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::OperationKind;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::Route;
use holdfast_types::memory::scaled;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use tokio::sync::{RwLock, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::Pipeline;
use crate::ops::may_have_taken_effect;

/// The longest time by which the server may read one client's uploads out of order. A request that
/// arrives within this time after its connection was accepted counts as having begun when the
/// connection was accepted.
const MAX_REORDERING: Duration = Duration::from_secs(5);

/// Maximum number of concurrent uploads. Others wait on their open connections, because an encoder
/// would not notice a rejection.
const MAX_RUNNING: usize = 256;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// The keys that have streamed uploads in progress.
#[derive(Debug)]
pub(super) struct Arrivals {
    keys: Mutex<HashMap<String, Weak<KeyOrder>>>,
    running: Semaphore,
    unfinished: TaskTracker,
}

impl Default for Arrivals {
    fn default() -> Self {
        // A closed tracker still counts, and its `wait` returns whenever it is empty.
        let unfinished = TaskTracker::new();
        unfinished.close();
        Self {
            keys: Mutex::default(),
            running: Semaphore::new(scaled(MAX_RUNNING)),
            unfinished,
        }
    }
}

/// A write that is not streamed, but began while streamed uploads were in progress.
#[derive(Debug, Clone)]
pub(crate) struct OtherWrite {
    began: Instant,
    arrivals: Arc<Arrivals>,
}

/// An upload's position in the order of writes to its key.
#[derive(Debug, Clone)]
pub(crate) struct Arrival {
    began: Instant,
    order: Arc<KeyOrder>,
}

#[derive(Debug)]
struct KeyOrder {
    /// Held while a write of the key is committed. A streamed upload takes it exclusively, and
    /// other writes share it.
    commit_lock: RwLock<()>,
    /// The start time of the latest write that was, or may have been, stored.
    last_stored: Mutex<Option<Instant>>,
    /// When a success was last reported. An upload that arrives later counts as having begun after
    /// it, however old its connection is.
    last_acknowledged: Mutex<Option<Instant>>,
    key: String,
    arrivals: Arc<Arrivals>,
}

impl Pipeline {
    /// Returns the key if the request is a streamed upload. This requires HTTP/1.1, because hyper
    /// reports a cancelled HTTP/2 stream as the normal end of a body.
    pub(super) fn streamed_key(&self, head: &Parts) -> Option<String> {
        let has = |name: &str| head.headers.contains_key(name);
        if head.method != Method::PUT
            || head.version != Version::HTTP_11
            || has(CONTENT_LENGTH.as_str())
            || has("x-amz-decoded-content-length")
            || !has(TRANSFER_ENCODING.as_str())
        {
            return None;
        }
        let addressing = &self.active_alternative().unwrap_or(self).addressing;
        let route = Route::of(head, addressing).ok()?;
        let (bucket, key) = (route.target.bucket()?, route.target.key()?);
        (route.kind == OperationKind::PutObject).then(|| name(bucket.as_str(), key.as_bytes()))
    }

    pub(super) fn arrival_of(&self, head: &Parts) -> Option<Arrival> {
        let key = self.streamed_key(head)?;
        Some(self.arrivals.arrive(key, head.extensions.get().copied()))
    }

    pub(super) fn other_write(&self, head: &Parts) -> Option<OtherWrite> {
        let is_unaffected = head.method.is_safe()
            || head.extensions.get::<Arrival>().is_some()
            || self.arrivals.keys.lock().is_empty();
        (!is_unaffected).then(|| OtherWrite {
            began: Instant::now(),
            arrivals: Arc::clone(&self.arrivals),
        })
    }

    pub(super) async fn serve_detached(
        &self,
        mut request: Request<RequestBody>,
        arrival: Arrival,
    ) -> Response<ResponseBody> {
        request.extensions_mut().insert(arrival.clone());
        let (pipeline, (response_sender, response)) = (self.clone(), oneshot::channel());
        let unfinished = self.arrivals.unfinished.token();
        let serving = async move {
            let response = pipeline.serve_when_admitted(request).await;
            let status = response.status();
            if status.is_success() && !response_sender.is_closed() {
                arrival.order.mark_acknowledged();
            }
            drop(unfinished);
            if response_sender.send(response).is_ok() {
                return;
            }
            log_without_client(status);
            // Keep the record of the key's order a little longer. An earlier upload of this client
            // may not have been read yet, and must not overwrite this one.
            sleep(MAX_REORDERING).await;
            drop(arrival);
        };
        tokio::spawn(serving.in_current_span());
        response
            .await
            .expect("a request ends with a response or a panic")
    }

    async fn serve_when_admitted(&self, request: Request<RequestBody>) -> Response<ResponseBody> {
        if let Ok(Ok(_permit)) = timeout(QUEUE_TIMEOUT, self.arrivals.running.acquire()).await {
            return self.serve(request).await;
        }
        tracing::warn!("refused a streamed upload: too many are waiting");
        let id = request.extensions().get().copied();
        let mut response = self.refuse(Refusal::TooMany, id.unwrap_or_else(RequestId::generate));
        response.extensions_mut().insert(AbortReason::TooManyWrites);
        response
    }
}

fn name(bucket: &str, key: &[u8]) -> String {
    format!("{bucket}/{}", String::from_utf8_lossy(key))
}

fn log_without_client(status: StatusCode) {
    // A conflict means that the key has a later version.
    let is_lost = !status.is_success() && status != StatusCode::CONFLICT;
    let status = status.as_u16();
    match is_lost {
        true => tracing::warn!(
            status,
            "a streamed upload failed after its client had disconnected"
        ),
        false => tracing::info!(
            status,
            "a streamed upload ended after its client had disconnected"
        ),
    }
}

impl Arrivals {
    /// Waits until no streamed upload is queued or running.
    pub(super) async fn finished(&self) {
        self.unfinished.wait().await;
    }

    fn arrive(self: &Arc<Self>, key: String, accepted: Option<AcceptedAt>) -> Arrival {
        let mut keys = self.keys.lock();
        let order = keys.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let order = Arc::new(KeyOrder {
                commit_lock: RwLock::default(),
                last_stored: Mutex::default(),
                last_acknowledged: Mutex::default(),
                key: key.clone(),
                arrivals: Arc::clone(self),
            });
            keys.insert(key, Arc::downgrade(&order));
            order
        });
        let began = match accepted {
            Some(AcceptedAt(at)) if at.elapsed() < MAX_REORDERING => {
                at.max(order.last_acknowledged.lock().unwrap_or(at))
            }
            _ => Instant::now(),
        };
        Arrival { began, order }
    }
}

impl Arrival {
    pub(super) const fn began(&self) -> Instant {
        self.began
    }

    /// Runs `store` while no other write of the key is being stored.
    ///
    /// # Errors
    /// `OperationAborted` if a later write has been stored, and the errors of `store`.
    pub(crate) async fn store_in_order<T>(
        &self,
        store: impl Future<Output = Result<T, S3Error>>,
    ) -> Result<T, S3Error> {
        let _exclusive = self.order.commit_lock.write().await;
        if *self.order.last_stored.lock() > Some(self.began) {
            let message =
                "A write of this key that began later has been stored, so this upload was not.";
            return Err(S3Error::message(ErrorCode::OperationAborted, message));
        }
        let stored = store.await;
        if stored.as_ref().err().is_none_or(may_have_taken_effect) {
            self.mark_stored();
        }
        stored
    }

    /// Runs the commit of a write that is not streamed. If `has_effect` returns true, no earlier
    /// upload of the key is stored afterwards.
    pub(crate) async fn commit_unstreamed<T>(
        arrival: Option<Self>,
        commit: impl Future<Output = T>,
        has_effect: impl FnOnce(&T) -> bool,
    ) -> T {
        let _shared = match &arrival {
            Some(arrival) => Some(arrival.order.commit_lock.read().await),
            None => None,
        };
        let outcome = commit.await;
        if let Some(arrival) = arrival.as_ref().filter(|_| has_effect(&outcome)) {
            arrival.mark_stored();
            arrival.order.mark_acknowledged();
        }
        outcome
    }

    fn mark_stored(&self) {
        let mut last_stored = self.order.last_stored.lock();
        *last_stored = (*last_stored).max(Some(self.began));
    }
}

impl OtherWrite {
    /// Returns this write's position among the streamed uploads of a key, if there are any.
    pub(crate) fn at(&self, bucket: &str, key: &[u8]) -> Option<Arrival> {
        let order = self
            .arrivals
            .keys
            .lock()
            .get(&name(bucket, key))?
            .upgrade()?;
        let began = self.began;
        Some(Arrival { began, order })
    }
}

impl KeyOrder {
    fn mark_acknowledged(&self) {
        *self.last_acknowledged.lock() = Some(Instant::now());
    }
}

impl Drop for KeyOrder {
    fn drop(&mut self) {
        let mut keys = self.arrivals.keys.lock();
        if keys.get(&self.key).is_some_and(|it| it.strong_count() == 0) {
            keys.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn store(arrival: &Arrival, error: Option<ErrorCode>) -> Option<ErrorCode> {
        let write = async { error.map_or(Ok(()), |code| Err(S3Error::new(code))) };
        arrival
            .store_in_order(write)
            .await
            .err()
            .map(|it| it.code())
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_does_not_replace_a_later_one_that_may_be_stored() {
        let arrivals = Arc::new(Arrivals::default());
        let first = arrivals.arrive("b/k".to_owned(), None);
        sleep(Duration::from_millis(1)).await;
        let second = arrivals.arrive("b/k".to_owned(), None);
        let unknown =
            crate::ops::metadata_failure(holdfast_metadata::MetadataError::OutcomeUnknown(None));
        let stored = second.store_in_order(async { Err::<(), _>(unknown) });
        stored.await.unwrap_err();
        assert_eq!(store(&first, None).await, Some(ErrorCode::OperationAborted));
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_never_replaces_a_later_one() {
        let arrivals = Arc::new(Arrivals::default());
        let mut accepted = Vec::new();
        for _ in 0..4 {
            accepted.push(AcceptedAt(Instant::now()));
            sleep(Duration::from_millis(1)).await;
        }
        let arrive =
            |key: &str, number: usize| arrivals.arrive(key.to_owned(), Some(accepted[number]));
        let [refused, third, first, second] = [3, 2, 0, 1].map(|it| arrive("b/k", it));
        let other = arrive("b/other", 0);
        for code in [ErrorCode::PreconditionFailed, ErrorCode::SlowDown] {
            assert_eq!(store(&refused, Some(code)).await, Some(code));
        }
        assert_eq!(store(&first, None).await, None);
        assert_eq!(store(&third, None).await, None);
        assert_eq!(
            store(&second, None).await,
            Some(ErrorCode::OperationAborted)
        );
        assert_eq!(store(&other, None).await, None);
        third.order.mark_acknowledged();
        assert_eq!(store(&arrive("b/k", 0), None).await, None);
        sleep(MAX_REORDERING).await;
        let after_idling = arrive("b/k", 0);
        assert_eq!(store(&after_idling, None).await, None);
        drop([other, first, second, third, refused, after_idling]);
        assert!(arrivals.keys.lock().is_empty());
    }
}
