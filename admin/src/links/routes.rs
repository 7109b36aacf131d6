//! Handlers that show, retry and compare the replication to other buckets.
//!
//! A *route* is the replication of one bucket to one destination bucket. A *mirror* is the route
//! that sends an imported bucket's changes back to its source.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::links::routes::{ConflictView, ConflictsView, KeyProblem, RoutesView};
use holdfast_links::workers::{self, LINKS};
use holdfast_metadata::links::{Comparison, Pair, Route};
use uuid::Uuid;

use super::views::route_view;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers, page_limit};
use crate::snapshots::{find_bucket, truncate_page};

const MAX_PAGE: usize = 500;
const LISTED_FAILURES: usize = 50;

handlers!(Catalog: status, retry, compare, conflicts);

async fn status(catalog: &Catalog, call: &Call<api::GetLinkStatus>) -> Reply<RoutesView> {
    let bucket_filter = match &call.params.bucket {
        Some(name) => Some(find_bucket(catalog, name).await?.id),
        None => None,
    };
    let paused = workers::pause_notice(&catalog.metadata, LINKS).await?;
    let mut filter = call.caller()?.key_filter(&catalog.metadata);
    let mut routes = Vec::new();
    for status in catalog.metadata.route_statuses(bucket_filter).await? {
        let import = Pair::import(status.route.pair().bucket);
        let destination = status.route.plan.destination.clone();
        let (id, mut view) = (status.route.id, route_view(status));
        if view.is_mirror {
            view.differences += catalog.metadata.open_differences(import).await?;
        }
        if view.pending > 0 || view.is_comparing {
            view.error = paused.clone().or(view.error);
        }
        if view.failed > 0 {
            let failed = catalog
                .metadata
                .failed_keys(id, LISTED_FAILURES)
                .await?
                .into_iter();
            view.failures.extend(failed.map(|(key, reason)| KeyProblem {
                key: String::from_utf8_lossy(&key).into_owned(),
                reason,
            }));
            // This list is complete, so use its length as the count. A failed key may have been
            // retried since the first count.
            if view.failures.len() < LISTED_FAILURES {
                view.failed = view.failures.len() as u64;
            }
        }
        for it in &mut view.failures {
            filter
                .hide(&view.bucket, [&mut it.key, &mut it.reason])
                .await?;
            if destination.link.is_none() {
                filter
                    .hide(&destination.bucket, [&mut it.key, &mut it.reason])
                    .await?;
            }
        }
        routes.push(view);
    }
    Ok(RoutesView { routes })
}

async fn routes_of(catalog: &Catalog, name: &str) -> Reply<Vec<Route>> {
    let routes = catalog
        .metadata
        .routes(Some(find_bucket(catalog, name).await?.id))
        .await?;
    if routes.is_empty() {
        return Err(AdminError::not_found(format!(
            "bucket {name} replicates to no other bucket"
        )));
    }
    Ok(routes)
}

async fn retry(catalog: &Catalog, call: &Call<api::RetryLinks>) -> Reply<DoneView> {
    for route in routes_of(catalog, &call.params.name).await? {
        catalog.metadata.retry_route(route.id).await?;
    }
    done(format!(
        "retrying the failed keys of bucket {}",
        call.params.name
    ))
}

async fn compare(catalog: &Catalog, call: &Call<api::CompareLinks>) -> Reply<DoneView> {
    let kind = match call.params.replicas.as_deref() {
        None | Some("false") => Comparison::Own,
        Some("true") => Comparison::WithReplicas,
        Some(_) => return Err(AdminError::invalid("`replicas` must be true or false")),
    };
    for route in routes_of(catalog, &call.params.name).await? {
        catalog.metadata.compare_route(route.id, kind).await?;
    }
    done(format!(
        "comparing bucket {} with its destinations",
        call.params.name
    ))
}

async fn conflicts(catalog: &Catalog, call: &Call<api::ListConflicts>) -> Reply<ConflictsView> {
    let bucket = find_bucket(catalog, &call.params.name).await?;
    call.caller()?
        .authorize_listing(&catalog.metadata, &call.params.name, &[], &[])
        .await?;
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let after = call
        .params
        .after
        .as_deref()
        .map_or(Ok(Uuid::nil()), Uuid::try_parse);
    let after = after.map_err(|_| AdminError::invalid("`after` is not the `next` of a page"))?;
    let mut found = catalog
        .metadata
        .conflicts(bucket.id, after, limit + 1)
        .await?;
    let next = truncate_page(&mut found, limit, |last| last.id.to_string());
    let conflicts = found.into_iter().map(|it| ConflictView {
        key: String::from_utf8_lossy(&it.key).into_owned(),
        loser: it.loser,
        winner: it.winner,
        at_ms: it.at_ms,
    });
    Ok(ConflictsView {
        conflicts: conflicts.collect(),
        next,
    })
}
