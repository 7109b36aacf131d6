//! Handlers that create, change, list and remove caches. A *cache* is a read-only bucket that serves
//! a bucket of another S3 service, and keeps copies of some of its objects.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::links::caches::{CacheFields, CacheView, CachesView};
use holdfast_links::CacheOptions;
use holdfast_links::workers::{self, IMPORT};
use holdfast_metadata::imports::caches::CacheRecord;

use super::registry;
use super::views::{cache_view, cache_views};
use crate::buckets;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::state::Admin;

handlers!(Admin: list, set, remove);

async fn find(admin: &Admin, name: &str) -> Reply<Option<CacheRecord>> {
    let caches = admin.metadata.caches(None).await?;
    Ok(caches.into_iter().find(|it| it.name == name))
}

fn no_cache(name: &str) -> AdminError {
    AdminError::not_found(format!(
        "there is no cache {name}: see `holdfast admin cache status`"
    ))
}

async fn list(admin: &Admin, _: &Call<api::ListCaches>) -> Reply<CachesView> {
    let mut caches = cache_views(&admin.metadata).await?;
    let paused = workers::pause_notice(&admin.metadata, IMPORT).await?;
    let (processes, facts) = (admin.metadata.processes().await?, &admin.facts);
    let regions = workers::regions_with_workers(&processes, &facts.first_region);
    let regions = Vec::from_iter(regions.chain([&facts.region]).map(|it| it.to_string()));
    for cache in caches.iter_mut().filter(|it| it.error.is_none()) {
        cache.error = match regions.contains(&cache.region) {
            true => paused.clone(),
            false => Some(format!("region {} has no running worker", cache.region)),
        };
    }
    Ok(CachesView { caches })
}

async fn set(admin: &Admin, call: &Call<api::SetCache>) -> Reply<CacheView> {
    let (name, fields) = (&call.params.name, call.body()?);
    call.audit_body();
    if fields.budget_bytes == Some(0) {
        return Err(AdminError::invalid(
            "the budget of a cache must be more than 0",
        ));
    }
    match find(admin, name).await? {
        Some(old) => change(admin, old, fields).await?,
        None => create(admin, name, fields).await?,
    }
    // An import worker in another process finds the change at its next poll.
    let _woke_local_worker = admin.maintenance_control.workers.wake(IMPORT);
    let record = find(admin, name).await?.ok_or_else(|| no_cache(name))?;
    Ok(cache_view(&admin.metadata, record).await?)
}

async fn create(admin: &Admin, name: &str, fields: CacheFields) -> Reply<()> {
    let link = fields.link.ok_or_else(|| no_cache(name))?;
    let no_budget = || AdminError::invalid("a new cache needs `budget_bytes`");
    let options = CacheOptions {
        bucket: buckets::parse_name(name)?,
        link: registry::require(admin, &link).await?.name,
        source_bucket: buckets::parse_name(fields.source_bucket.as_deref().unwrap_or(name))?,
        budget_bytes: fields.budget_bytes.ok_or_else(no_budget)?,
        max_stale_seconds: fields.max_stale_seconds.unwrap_or(0),
    };
    admin.links.start_cache(options).await?;
    tracing::info!(bucket = name, link, "created a cache");
    Ok(())
}

async fn change(admin: &Admin, old: CacheRecord, fields: CacheFields) -> Reply<()> {
    let (name, cache) = (&old.name, &old.cache);
    if cache.is_removed {
        return Err(AdminError::conflict(format!(
            "cache {name} is being removed: repeat this once `holdfast admin cache status` no longer lists it"
        )));
    }
    let source_bucket = fields.source_bucket.as_ref();
    let source_bucket = source_bucket.or_else(|| fields.link.as_ref().map(|_| name));
    if fields.link.as_ref().is_some_and(|it| *it != cache.link)
        || source_bucket.is_some_and(|it| *it != cache.source_bucket)
    {
        return Err(AdminError::conflict(format!(
            "bucket {name} is a cache of bucket {} at link {}: choose another name, or first run `holdfast admin cache remove {name}`",
            cache.source_bucket, cache.link
        )));
    }
    let budget_bytes = fields.budget_bytes.unwrap_or(cache.budget_bytes);
    let max_stale_seconds = fields.max_stale_seconds.unwrap_or(cache.max_stale_seconds);
    let metadata = &admin.metadata;
    let changed = metadata.change_cache(old.bucket, budget_bytes, max_stale_seconds);
    Ok(changed.await?)
}

async fn remove(admin: &Admin, call: &Call<api::RemoveCache>) -> Reply<DoneView> {
    let name = &call.params.name;
    let record = find(admin, name).await?.ok_or_else(|| no_cache(name))?;
    admin.metadata.remove_cache(record.bucket).await?;
    let _woke_local_worker = admin.maintenance_control.workers.wake(IMPORT);
    done(format!(
        "removing cache {name}: its bucket is deleted in the background, and its source is unchanged"
    ))
}
