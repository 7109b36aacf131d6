//! Handlers that create, list, detach and delete forks. A *fork* is a writable bucket that starts
//! as a past state of another bucket, its *base*. *Detaching* makes it independent of the base. A
//! fork can keep or drop its base's *denies*: the policy statements that deny reading the base.
//!
//! Creating a fork needs all rights. Otherwise a user could fork any bucket under a name that the
//! user's policies allow, and so read its objects.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::snapshots::forks::{ForkDenies, ForkView, ForksView, NewFork};
use holdfast_gateway::access::deny_passed_by_fork;
use holdfast_metadata::MetadataError;
use holdfast_metadata::snapshots::{BaseDenies, Fork, Point};

use super::{MAX_PAGE, after_name, find_bucket, truncate_page};
use crate::buckets;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers, page_limit};

handlers!(Catalog: create, list, show, detach, set_denies, delete);

fn fork_view(fork: Fork) -> ForkView {
    ForkView {
        name: fork.bucket,
        base: fork.base,
        point: fork.point,
        state: fork.state,
        objects_done: fork.objects_done,
        keeps_denies: fork.denies == Some(BaseDenies::Keep),
    }
}

async fn read(catalog: &Catalog, name: &str) -> Reply<ForkView> {
    find_bucket(catalog, name).await?;
    match catalog.metadata.fork(name).await? {
        Some(fork) => Ok(fork_view(fork)),
        None => Err(AdminError::not_found(format!(
            "bucket {name} is not a fork: see `holdfast admin fork list`"
        ))),
    }
}

async fn create(catalog: &Catalog, call: &Call<api::CreateFork>) -> Reply<ForkView> {
    let NewFork {
        name,
        base,
        point,
        drop_denies,
    } = call.body()?;
    call.audit_body();
    buckets::parse_name(&name)?;
    let point = Point::parse(&point)?;
    find_bucket(catalog, &base).await?;
    let created =
        catalog
            .metadata
            .create_fork(&name, &base, point.clone(), base_denies(drop_denies));
    match created.await {
        Err(MetadataError::BucketExists) => {
            return Err(AdminError::conflict(format!(
                "there is already a bucket {name}: choose another name for the fork"
            )));
        }
        created => created?,
    }
    tracing::info!(fork = name, base, %point, "created a fork");
    read(catalog, &name).await
}

const fn base_denies(drop_denies: bool) -> BaseDenies {
    if drop_denies {
        BaseDenies::Drop
    } else {
        BaseDenies::Keep
    }
}

async fn set_denies(catalog: &Catalog, call: &Call<api::SetForkDenies>) -> Reply<DoneView> {
    let ForkDenies { drop_denies } = call.body()?;
    call.audit_body();
    let name = find_bucket(catalog, &call.params.name).await?.name;
    catalog
        .metadata
        .set_base_denies(&name, base_denies(drop_denies))
        .await?;
    let hold = if drop_denies { "don't hold" } else { "hold" };
    done(format!(
        "the base's Denies on reading {hold} in bucket {name}"
    ))
}

async fn list(catalog: &Catalog, call: &Call<api::ListForks>) -> Reply<ForksView> {
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let after = after_name(call.params.after.as_deref())?;
    let mut found = catalog.metadata.forks(after, limit + 1).await?;
    let next = truncate_page(&mut found, limit, |last| last.bucket.clone());
    let forks = found.into_iter().map(fork_view).collect();
    Ok(ForksView { forks, next })
}

async fn show(catalog: &Catalog, call: &Call<api::GetFork>) -> Reply<ForkView> {
    read(catalog, &call.params.name).await
}

async fn detach(catalog: &Catalog, call: &Call<api::DetachFork>) -> Reply<DoneView> {
    let name = find_bucket(catalog, &call.params.name).await?.name;
    if let Some(deny) = deny_passed_by_fork(catalog.metadata.clone(), &name).await? {
        return Err(AdminError::conflict(format!(
            "{deny}, and a detached fork can't get its base's Denies. First run `holdfast admin fork denies {name} keep`, \
             or with `drop` if that is intended"
        )));
    }
    catalog.metadata.detach_fork(&name).await?;
    tracing::info!(fork = name, "detaching a fork");
    done(format!("detaching fork {name}"))
}

async fn delete(catalog: &Catalog, call: &Call<api::DeleteFork>) -> Reply<DoneView> {
    let name = find_bucket(catalog, &call.params.name).await?.name;
    catalog.metadata.delete_fork(&name).await?;
    tracing::info!(fork = name, "deleting a fork");
    done(format!("deleting fork {name}"))
}
