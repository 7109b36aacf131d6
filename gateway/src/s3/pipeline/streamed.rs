//! Runs a PutObject of unknown length in a task of its own, so that it is stored although its client has left.
//!
//! Encoders such as ffmpeg close the connection after the last chunk, and send the next version of a playlist at once. So
//! each such upload is stored only if no upload of its key that began later has been.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_net::server::{AcceptedAt, RequestBody};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::OperationKind;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::Route;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Method, Request, Response, Version};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;

use super::Pipeline;

/// A request that follows the accept of its connection within this time began with it.
const MAX_REORDERING: Duration = Duration::from_secs(5);

/// The keys that have such uploads in progress.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    keys: Mutex<HashMap<String, Weak<KeyOrder>>>,
}

/// An upload's place among those of its key.
#[derive(Debug, Clone)]
pub(crate) struct Arrival {
    began: Instant,
    order: Arc<KeyOrder>,
}

#[derive(Debug)]
struct KeyOrder {
    /// When the last upload that may have been stored began.
    last_stored: tokio::sync::Mutex<Option<Instant>>,
    key: String,
    arrivals: Arc<Arrivals>,
}

impl Pipeline {
    /// `None` for every other request. Only over HTTP/1.1: hyper reports a cancelled HTTP/2 stream as a body's end.
    pub(super) fn arrival_of(&self, head: &Parts) -> Option<Arrival> {
        let has = |name: &str| head.headers.contains_key(name);
        if head.method != Method::PUT
            || head.version != Version::HTTP_11
            || has(CONTENT_LENGTH.as_str())
            || has("x-amz-decoded-content-length")
            || !has(TRANSFER_ENCODING.as_str())
        {
            return None;
        }
        let route = Route::of(head, &self.addressing).ok()?;
        let (bucket, key) = (
            route.target.bucket()?.as_str(),
            route.target.key()?.as_str(),
        );
        let (key, accepted) = (format!("{bucket}/{key}"), head.extensions.get().copied());
        (route.kind == OperationKind::PutObject).then(|| self.arrivals.arrive(key, accepted))
    }

    pub(super) async fn serve_detached(
        &self,
        mut request: Request<RequestBody>,
        arrival: Arrival,
    ) -> Response<ResponseBody> {
        request.extensions_mut().insert(arrival.clone());
        let (pipeline, (respond, response)) = (self.clone(), oneshot::channel());
        let serving = async move {
            let sent = respond.send(pipeline.serve(request).await);
            if let Err(status) = sent.map_err(|unsent| unsent.status().as_u16()) {
                tracing::info!(
                    status,
                    "a streamed upload ended after its client had disconnected"
                );
                // An earlier upload of this client may not have been read yet.
                sleep(MAX_REORDERING).await;
                drop(arrival);
            }
        };
        tokio::spawn(serving.in_current_span());
        response
            .await
            .expect("a request ends with a response or a panic")
    }
}

impl Arrivals {
    fn arrive(self: &Arc<Self>, key: String, accepted: Option<AcceptedAt>) -> Arrival {
        let mut keys = self.keys.lock();
        let order = keys.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let order = Arc::new(KeyOrder {
                last_stored: tokio::sync::Mutex::default(),
                key: key.clone(),
                arrivals: Arc::clone(self),
            });
            keys.insert(key, Arc::downgrade(&order));
            order
        });
        let began = match accepted {
            Some(AcceptedAt(at)) if at.elapsed() < MAX_REORDERING => at,
            _ => Instant::now(),
        };
        Arrival { began, order }
    }
}

impl Arrival {
    /// Runs `store` while no other upload of the key is being stored.
    ///
    /// # Errors
    /// `OperationAborted` if a later upload has been stored; those of `store`.
    pub(crate) async fn store_in_order<T>(
        &self,
        store: impl Future<Output = Result<T, S3Error>>,
    ) -> Result<T, S3Error> {
        let mut last_stored = self.order.last_stored.lock().await;
        if *last_stored > Some(self.began) {
            let message = "A streamed upload of this key that began later has been stored, so this one was not.";
            return Err(S3Error::message(ErrorCode::OperationAborted, message));
        }
        let stored = store.await;
        if !stored
            .as_ref()
            .is_err_and(|it| it.status().is_client_error())
        {
            *last_stored = Some(self.began);
        }
        stored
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
        let storing = async { error.map_or(Ok(()), |code| Err(S3Error::new(code))) };
        arrival
            .store_in_order(storing)
            .await
            .err()
            .map(|it| it.code())
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_never_replaces_a_later_one() {
        let arrivals = Arc::new(Arrivals::default());
        let mut accepted = Vec::new();
        for _ in 0..4 {
            accepted.push(AcceptedAt(Instant::now()));
            sleep(Duration::from_millis(1)).await;
        }
        let arrive = |key: &str, number: usize| arrivals.arrive(key.to_owned(), Some(accepted[number]));
        let [refused, third, first, second] = [3, 2, 0, 1].map(|it| arrive("b/k", it));
        let other = arrive("b/other", 0);
        store(&refused, Some(ErrorCode::PreconditionFailed)).await;
        assert_eq!(store(&first, None).await, None);
        assert_eq!(store(&third, None).await, None);
        assert_eq!(
            store(&second, None).await,
            Some(ErrorCode::OperationAborted)
        );
        assert_eq!(store(&other, None).await, None);
        sleep(MAX_REORDERING).await;
        let after_idling = arrive("b/k", 0);
        assert_eq!(store(&after_idling, None).await, None);
        drop([other, first, second, third, refused, after_idling]);
        assert!(arrivals.keys.lock().is_empty());
    }
}
