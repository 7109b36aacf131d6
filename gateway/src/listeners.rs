//! The S3 listener.
//!
//! It is defined here and not in the crate that starts it, so that the request path is compiled as
//! part of this crate. A future's code is generated in the crate that polls it.

use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_net::server::{Limits, Listener, Stopped, Transport, serve};
use tokio_util::sync::CancellationToken;

use crate::pipeline::Pipeline;

/// Serves S3 until `stop` is cancelled. See [`serve`].
pub fn serve_s3(
    listener: impl Into<Listener>,
    transport: Transport,
    service: Arc<Pipeline>,
    limits: Limits,
    stop: CancellationToken,
) -> BoxFuture<'static, Stopped> {
    let stop = stop.cancelled_owned();
    let listener: Listener = listener.into();
    Box::pin(serve(listener, transport, service, limits, stop))
}
