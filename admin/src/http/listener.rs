//! The admin listener.
//!
//! It is defined here rather than where it is started, so that the request path is compiled as part
//! of this crate. A future is compiled by the crate that polls it.

use std::sync::Arc;

use axum::body::Body;
use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_net::server::{
    HttpService, Limits, Listener, Refusal, RequestBody, RequestId, Stopped, Transport, serve,
};
use http::{Request, Response};
use tokio_util::sync::CancellationToken;

use crate::http::error::AdminError;
use crate::http::response::with_common_headers;

/// The service of an admin listener.
#[boxed]
pub trait AdminService: Send + Sync + 'static {
    /// Responds to a request with the extensions that [`HttpService`] describes.
    async fn respond(&self, request: Request<Body>) -> Response<Body>;
}

/// Serves `service` until `stop`: see [`serve`].
pub fn serve_admin(
    listener: impl Into<Listener>,
    transport: Transport,
    service: Arc<dyn AdminService>,
    limits: Limits,
    stop: CancellationToken,
) -> BoxFuture<'static, Stopped> {
    let (service, stop) = (Arc::new(ListenerService(service)), stop.cancelled_owned());
    let listener: Listener = listener.into();
    Box::pin(serve(listener, transport, service, limits, stop))
}

struct ListenerService(Arc<dyn AdminService>);

impl HttpService for ListenerService {
    type Body = Body;

    const FAVORS_LOOPBACK: bool = true;

    async fn call(&self, request: Request<RequestBody>) -> Response<Body> {
        self.0.respond(request.map(Body::new)).await
    }

    fn refuse(&self, refusal: Refusal, id: RequestId) -> Response<Body> {
        let error = AdminError::new(refusal.status(), "BadRequest", refusal.to_string());
        with_common_headers(error.response(id).map(Body::new), id)
    }
}
