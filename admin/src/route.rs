//! The router: it finds a request's endpoint, authorizes the caller, and runs the handler.

mod call;

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response as AnyResponse};
use axum::routing::{MethodFilter, MethodRouter, on};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Response, StatusCode, Uri};
use http_body_util::Full;
use serde::{Deserialize, Serialize};

use crate::access::authorize;
use crate::endpoint::{Endpoint, Options};
use crate::error::AdminError;
use crate::{Admin, Catalog, api};

pub(crate) use self::call::{Call, Checked, Incoming, IntoResponseOf, page_limit};

/// The result of a handler.
pub(crate) type Reply<V> = Result<V, AdminError>;

/// A response with its whole body.
pub(crate) type FullResponse = Response<Full<Bytes>>;

type HandlerOn<S> = for<'a> fn(&'a S, Incoming) -> BoxFuture<'a, Reply<FullResponse>>;

/// A route's handler, by what it needs.
pub(crate) enum Handler {
    Admin(HandlerOn<Admin>),
    Catalog(HandlerOn<Catalog>),
}

/// A body that the OpenAPI document can describe. Only the test that writes the document compiles the schemas.
#[cfg(not(test))]
pub(crate) trait Described {}
#[cfg(not(test))]
impl<T> Described for T {}
#[cfg(test)]
use schemars::JsonSchema as Described;

/// An [`Endpoint`] without its types, and its handler.
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) action: &'static str,
    pub(crate) options: Options,
    query: &'static [&'static str],
    handler: Handler,
    #[cfg(test)]
    pub(crate) describe: fn(&mut schemars::SchemaGenerator) -> serde_json::Value,
}

impl Route {
    pub(crate) const fn of<E: Endpoint<Request: Described, Response: Described>>(
        handler: Handler,
    ) -> Self {
        Self {
            method: E::METHOD,
            path: E::PATH,
            action: E::ACTION,
            options: E::OPTIONS,
            query: E::QUERY,
            handler,
            #[cfg(test)]
            describe: crate::tests::openapi::operation::<E>,
        }
    }

    /// The route that the router would choose: a literal segment takes precedence over a placeholder.
    pub(crate) fn find(method: &Method, path: &str) -> Option<&'static Self> {
        let method = match *method {
            Method::HEAD => Method::GET,
            _ => method.clone(),
        };
        let found = api::routes().filter(|route| route.method == method && route.matches(path));
        found.min_by_key(|route| route.path.matches('{').count())
    }

    /// Whether only a worker can answer it.
    pub(crate) const fn needs_worker(&self) -> bool {
        matches!(self.handler, Handler::Admin(_))
    }

    /// The bucket that a request for this route names in its path.
    pub(crate) fn bucket_in<'p>(&self, path: &'p str) -> Option<&'p str> {
        let rest = path.strip_prefix("/admin/v1/buckets/");
        rest.filter(|_| self.path.starts_with("/admin/v1/buckets/{"))?
            .split('/')
            .next()
    }

    fn matches(&self, path: &str) -> bool {
        let (own, given) = (self.path.split('/'), path.split('/'));
        let fits = |(own, given): (&str, &str)| {
            own == given || (own.starts_with('{') && !given.is_empty())
        };
        own.clone().count() == given.clone().count() && own.zip(given).all(fits)
    }
}

/// The routes as axum serves them: without `admin`, only those of the catalog. Any other path or method is 404.
///
/// # Panics
/// If two routes match the same requests.
pub(crate) fn router(catalog: &Arc<Catalog>, admin: Option<&Arc<Admin>>) -> Router {
    let mut router = Router::new();
    for route in api::routes() {
        let method = MethodFilter::try_from(route.method.clone()).expect("axum knows the method");
        let served = match (&route.handler, admin) {
            (Handler::Admin(handler), Some(admin)) => serve(route, method, *handler, admin),
            (Handler::Admin(_), None) => continue,
            (Handler::Catalog(handler), _) => serve(route, method, *handler, catalog),
        };
        router = router.route(route.path, served);
    }
    router
        .fallback(no_route)
        .method_not_allowed_fallback(no_route)
}

fn serve<S: Send + Sync + 'static>(
    route: &'static Route,
    method: MethodFilter,
    handler: HandlerOn<S>,
    scope: &Arc<S>,
) -> MethodRouter {
    let serve = async move |State(scope): State<Arc<S>>, incoming: Incoming| {
        authorize(route, &incoming.checked)?;
        if route.method != Method::GET {
            incoming.note_arguments(route.query);
        }
        handler(&scope, incoming).await
    };
    on(method, serve).with_state(Arc::clone(scope))
}

async fn no_route(method: Method, uri: Uri) -> AdminError {
    AdminError::not_found(format!("there is no {method} {}", uri.path()))
}

impl IntoResponse for AdminError {
    /// Passes the error itself on: [`Api`](crate::Api) logs it and writes it with the request's id.
    fn into_response(self) -> AnyResponse {
        let mut response = AnyResponse::default();
        response.extensions_mut().insert(self);
        response
    }
}

/// The response to a command that has no other result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DoneView {
    /// What was done, as a message for an operator.
    pub done: String,
}

/// The response to a DELETE.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedView {
    /// The name of what was deleted.
    pub deleted: String,
}

pub(crate) fn done(message: impl Into<String>) -> Reply<DoneView> {
    let done = message.into();
    Ok(DoneView { done })
}

pub(crate) fn deleted(name: &str) -> Reply<DeletedView> {
    let deleted = name.to_owned();
    Ok(DeletedView { deleted })
}

pub(crate) fn json(status: StatusCode, view: &impl Serialize) -> FullResponse {
    let mut text =
        serde_json::to_vec(view).expect("views are maps with text keys and plain values");
    text.push(b'\n');
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::WorkerChoice;

    #[test]
    fn a_gateway_finds_the_worker_for_a_request() {
        use WorkerChoice::{All, Any, Notifier, Repairer, Verifier};
        for (method, path, expected) in [
            (Method::POST, "workers/repair/run", Some(All)),
            (Method::POST, "workers/run/pause", Some(Any)),
            (Method::GET, "webhooks/a/dead-letters", Some(Notifier)),
            (Method::HEAD, "repair", Some(Repairer)),
            (Method::DELETE, "verify", Some(Verifier)),
            (Method::POST, "verify", Some(Any)),
            (Method::POST, "workers//run", None),
            (Method::GET, "repair/more", None),
        ] {
            let route = Route::find(&method, &format!("/admin/v1/{path}"));
            assert_eq!(route.map(|it| it.options.worker), expected, "{path}");
        }
    }
}
