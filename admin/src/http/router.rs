//! Finds a request's endpoint, authorizes the caller, and runs the handler.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response as AnyResponse};
use axum::routing::{MethodFilter, on};
use futures::future::BoxFuture;
use holdfast_admin_api::api::TOPICS;
use holdfast_admin_api::buckets::switches::SWITCHES;
use holdfast_admin_api::endpoint::route::Route;
use holdfast_metadata::watch_commits;
use http::{Method, Uri};

use crate::buckets::switches;
use crate::catalog::Catalog;
use crate::http::access::authorize;
use crate::http::error::AdminError;
use crate::http::response::{FullResponse, json};
use crate::http::route::{Binding, Incoming, Reply};
use crate::iam::bucket_access::guard_audit_log;
use crate::state::Admin;

const ON_CATALOG: &[&[Binding<Catalog>]] = &[
    crate::iam::account_limits::HANDLERS,
    crate::settings::applied::HANDLERS,
    crate::audit::HANDLERS,
    crate::regions::bandwidth::HANDLERS,
    crate::buckets::HANDLERS,
    crate::buckets::configuration::HANDLERS,
    crate::settings::gateways::HANDLERS,
    crate::settings::https::routes::HANDLERS,
    crate::iam::bucket_access::HANDLERS,
    crate::iam::changes::HANDLERS,
    crate::iam::entities::HANDLERS,
    crate::iam::explain::HANDLERS,
    crate::iam::sessions::HANDLERS,
    crate::iam::keys::HANDLERS,
    crate::links::differences::HANDLERS,
    crate::links::routes::HANDLERS,
    crate::buckets::owner::HANDLERS,
    crate::buckets::quotas::HANDLERS,
    crate::buckets::rate_limits::HANDLERS,
    crate::buckets::read_modes::HANDLERS,
    crate::regions::safe_points::HANDLERS,
    crate::storage::reencodes::HANDLERS,
    crate::buckets::retention::HANDLERS,
    crate::snapshots::changes::HANDLERS,
    crate::snapshots::forks::HANDLERS,
    crate::snapshots::history::HANDLERS,
    crate::snapshots::named::HANDLERS,
    crate::snapshots::restores::HANDLERS,
    crate::status::traffic::routes::HANDLERS,
    crate::usage::HANDLERS,
];

const ON_ADMIN: &[&[Binding<Admin>]] = &[
    crate::alerts::routes::HANDLERS,
    crate::maintenance::backups::HANDLERS,
    crate::maintenance::clock::HANDLERS,
    crate::storage::drives::HANDLERS,
    crate::links::caches::HANDLERS,
    crate::links::imports::HANDLERS,
    crate::links::registry::HANDLERS,
    crate::links::release::HANDLERS,
    crate::settings::master_keys::HANDLERS,
    crate::storage::nodes::HANDLERS,
    crate::storage::policies::HANDLERS,
    crate::status::probes::HANDLERS,
    crate::regions::HANDLERS,
    crate::regions::outage::HANDLERS,
    crate::storage::space::HANDLERS,
    crate::status::HANDLERS,
    crate::storage::topology::HANDLERS,
    crate::maintenance::verification::HANDLERS,
    crate::webhooks::HANDLERS,
    crate::webhooks::dead_letters::HANDLERS,
    crate::maintenance::workers::HANDLERS,
];

const _: () = assert!(
    count(ON_CATALOG) + count(ON_ADMIN) + SWITCHES.len() == count(TOPICS),
    "every endpoint needs one handler"
);

const fn count<T>(mut topics: &[&[T]]) -> usize {
    let mut total = 0;
    while let [first, rest @ ..] = topics {
        total += first.len();
        topics = rest;
    }
    total
}

/// Builds the axum router. Without `admin`, it has only the routes that need nothing but the
/// metadata. Any other path or method gets a 404.
///
/// # Panics
/// If two routes match the same requests.
pub(crate) fn router(catalog: &Arc<Catalog>, admin: Option<&Arc<Admin>>) -> Router {
    let mut router = add_routes(Router::new(), ON_CATALOG, catalog, catalog);
    for switch in SWITCHES {
        let route = &switch.route;
        router = add_route(router, route, catalog, catalog, move |catalog, incoming| {
            Box::pin(async move {
                let done = switches::set(catalog, switch, &incoming).await?;
                Ok(json(route.options.status, &done))
            })
        });
    }
    if let Some(admin) = admin {
        router = add_routes(router, ON_ADMIN, admin, catalog);
    }
    router
        .fallback(no_route)
        .method_not_allowed_fallback(no_route)
}

/// Returns whether only a worker can handle requests for this route. A gateway has only the
/// *catalog*: the routes that need nothing but the metadata.
pub(crate) fn needs_worker(route: &Route) -> bool {
    let bound = ON_CATALOG.iter().copied().flatten().map(|it| &it.route);
    let mut on_catalog = bound.chain(SWITCHES.iter().map(|it| &it.route));
    !on_catalog.any(|it| it.action == route.action)
}

fn add_routes<S: Send + Sync + 'static>(
    mut router: Router,
    topics: &[&'static [Binding<S>]],
    scope: &Arc<S>,
    catalog: &Arc<Catalog>,
) -> Router {
    for Binding { route, handler } in topics.iter().copied().flatten() {
        router = add_route(router, route, scope, catalog, *handler);
    }
    router
}

/// Adds a route that authorizes the caller and records changes in the audit log, and then runs
/// `handler`.
fn add_route<S: Send + Sync + 'static, H>(
    router: Router,
    route: &'static Route,
    scope: &Arc<S>,
    catalog: &Arc<Catalog>,
    handler: H,
) -> Router
where
    H: for<'a> Fn(&'a S, Incoming) -> BoxFuture<'a, Reply<FullResponse>>,
    H: Copy + Send + Sync + 'static,
{
    let serve = async move |state: State<(Arc<S>, Arc<Catalog>)>, incoming: Incoming| {
        let State((scope, catalog)) = state;
        authorize(route, &incoming.checked)?;
        if route.method == Method::GET {
            return handler(&scope, incoming).await;
        }
        if let Some((bucket, caller)) = incoming.bucket().zip(incoming.checked.caller.as_ref()) {
            guard_audit_log(&catalog, caller, bucket).await?;
        }
        incoming.audit_arguments(route.query);
        match watch_commits(handler(&scope, incoming)).await {
            (reply, true) => reply.map_err(AdminError::with_uncertain_outcome),
            (reply, false) => reply,
        }
    };
    let method = MethodFilter::try_from(route.method.clone()).expect("axum knows the method");
    let state = (Arc::clone(scope), Arc::clone(catalog));
    router.route(route.path, on(method, serve).with_state(state))
}

async fn no_route(method: Method, uri: Uri) -> AdminError {
    AdminError::not_found(format!("there is no {method} {}", uri.path()))
}

impl IntoResponse for AdminError {
    /// Attaches the error itself to the response. [`Api`](crate::Api) logs it and serializes it
    /// with the request's id.
    fn into_response(self) -> AnyResponse {
        let mut response = AnyResponse::default();
        response.extensions_mut().insert(self);
        response
    }
}
