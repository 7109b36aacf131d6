//! A read request (*call*) to a far, high-latency drive. It first waits for its turn on the
//! *route*, the congestion window that such calls share, and only the time after that counts as the
//! drive's latency.
//!
//! It runs in its own task, so that a reader that is not polled for a while neither blocks the
//! route nor distorts its measurements.

use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_types::StoreError;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{CallResult, Event, Response};
use crate::get::congestion::Permit;

/// Starts the call with the number `call`. `read` must do nothing before it is polled.
///
/// The call is not sent if `has_stalled` reports that another call to its drive became late while
/// this one waited. Otherwise each queued call to a hanging drive would in turn occupy the window
/// until it is late.
pub(super) fn start(
    call: usize,
    admit: impl Future<Output = Result<Permit, StoreError>> + Send + 'static,
    has_stalled: impl Fn() -> bool + Send + 'static,
    read: impl Future<Output = CallResult> + Send + 'static,
    hedge_after: Duration,
) -> BoxFuture<'static, Event> {
    let (report_late, late) = oneshot::channel();
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        let admitted = admit.await;
        let started = Instant::now();
        let result = match admitted {
            Ok(_) if has_stalled() => return Event::Withdrawn(call),
            Ok(permit) => watch(permit, read, hedge_after, report_late).await,
            Err(error) => Err(Some(error)),
        };
        let took = started.elapsed();
        Event::Response(Response { call, took, result })
    }));
    let response = async move {
        match task.await.map_err(|error| error.try_into_panic()) {
            Ok(event) => event,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_runtime_is_stopping)) => std::future::pending().await,
        }
    };
    Box::pin(async move {
        match late.await {
            Ok(()) => Event::Late(call, Box::pin(response)),
            Err(_ended_in_time) => response.await,
        }
    })
}

async fn watch(
    mut permit: Permit,
    read: impl Future<Output = CallResult>,
    hedge_after: Duration,
    report_late: oneshot::Sender<()>,
) -> CallResult {
    let mut read = pin!(read);
    let result = tokio::select! {
        biased;
        result = &mut read => result,
        () = permit.late(hedge_after) => {
            let _run_ended = report_late.send(());
            read.await
        }
    };
    if result.is_ok() {
        permit.delivered();
    }
    result
}
