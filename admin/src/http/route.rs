//! The argument and result types of handlers, and the macro that binds a handler to its endpoint.

mod call;

use futures::future::BoxFuture;
use holdfast_admin_api::endpoint::Endpoint;
use holdfast_admin_api::endpoint::route::{DeletedView, DoneView, Route};

pub(crate) use self::call::{Call, Incoming, IntoResponseOf, page_limit};
use crate::http::error::AdminError;
use crate::http::response::FullResponse;

/// The result of a handler.
pub(crate) type Reply<V> = Result<V, AdminError>;

type HandlerOn<S> = for<'a> fn(&'a S, Incoming) -> BoxFuture<'a, Reply<FullResponse>>;

/// A route and its handler, which takes an `S`.
pub(crate) struct Binding<S> {
    pub(crate) route: Route,
    pub(crate) handler: HandlerOn<S>,
}

/// Returns the route of the endpoint that a handler's signature names.
pub(crate) const fn route_of<'a, S, E: Endpoint, F>(_: fn(&'a S, &'a Call<E>) -> F) -> Route {
    Route::of::<E>()
}

/// Lists the handlers of one module. That module must also be listed in `router.rs`.
///
/// With `handlers!(Admin: remove)` the handler is `async fn remove(&Admin, &Call<api::RemoveDrive>)
/// -> Reply<RemovedView>`. It runs only for authorized requests. Handlers that take a `Catalog`
/// also run in gateways.
macro_rules! handlers {
    ($scope:ty: $($handler:path),+ $(,)?) => {
        pub(crate) const HANDLERS: &[$crate::http::route::Binding<$scope>] = &[$($crate::http::route::Binding {
            route: $crate::http::route::route_of($handler),
            handler: |scope, incoming| Box::pin(async move {
                let call = $crate::http::route::Call::new(incoming);
                let reply = $handler(scope, &call).await?;
                Ok(call.respond(reply))
            }),
        },)+];
    };
}
pub(crate) use handlers;

pub(crate) fn done(message: impl Into<String>) -> Reply<DoneView> {
    let (done, warnings) = (message.into(), Vec::new());
    Ok(DoneView { done, warnings })
}

pub(crate) fn deleted(name: &str) -> Reply<DeletedView> {
    let deleted = name.to_owned();
    Ok(DeletedView { deleted })
}
