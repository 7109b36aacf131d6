//! Handlers that take, list, lock, copy and delete snapshots.
//!
//! A snapshot is built on a consistent state of its bucket, called a *cut*, whose number serves as
//! the cursor of the list. *Automatic* snapshots are those that the store takes itself: for the
//! window in which every past second can be read, and for recovery after the loss of a region.

use holdfast_admin_api::api;
use holdfast_admin_api::snapshots::named::{
    AutomaticSnapshotsView, FreedView, SnapshotCopyView, SnapshotNames, SnapshotView, SnapshotsView,
};
use holdfast_metadata::model::Bucket;
use holdfast_metadata::snapshots::{NewSnapshot, Point, Snapshot, SnapshotName};
use holdfast_types::Region;

use super::{MAX_PAGE, check_drives, destinations, find_bucket, truncate_page};
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::listing::KeyFilter;
use crate::http::route::{Call, Reply, handlers, page_limit};
use crate::regions::point_views;
use crate::snapshots::history::kept_view;

handlers!(Catalog: create, list, show, newest_in, lock, copy, preview_deletion, delete);

fn parse_names(request: &SnapshotNames) -> Reply<Vec<SnapshotName>> {
    let names = request.names.iter().map(|name| SnapshotName::parse(name));
    Ok(names.collect::<Result<_, _>>()?)
}

fn view(catalog: &Catalog, bucket: &Bucket, snapshot: Snapshot) -> SnapshotView {
    let now_ms = catalog.clock.now_ms();
    let copies = snapshot.copies.iter().map(|copy| SnapshotCopyView {
        region: copy.region.to_string(),
        complete_ms: copy.complete_ms,
    });
    SnapshotView {
        bucket: bucket.name.clone(),
        name: snapshot.name.to_string(),
        taken_ms: snapshot.taken_ms,
        locked_until_ms: snapshot.locked_until_ms.filter(|it| *it > now_ms),
        every_seconds: snapshot.every_seconds,
        copies: copies.collect(),
        alias: Point::Snapshot(snapshot.name).alias(&bucket.name),
    }
}

pub(crate) async fn read(
    catalog: &Catalog,
    bucket: &Bucket,
    name: &SnapshotName,
) -> Reply<SnapshotView> {
    let snapshot = catalog.metadata.snapshot(bucket, name).await?;
    Ok(view(catalog, bucket, snapshot))
}

async fn create(catalog: &Catalog, call: &Call<api::CreateSnapshot>) -> Reply<SnapshotsView> {
    let mut request = call.body()?;
    call.audit_body();
    let name = SnapshotName::parse(&request.name)?;
    request.buckets.sort();
    request.buckets.dedup();
    let mut buckets = Vec::new();
    // Look up no more buckets than one snapshot may have. `create_snapshot` refuses a longer list.
    for bucket in request.buckets.iter().take(NewSnapshot::MAX_BUCKETS) {
        buckets.push(find_bucket(catalog, bucket).await?);
    }
    let regions = destinations(catalog, &request.regions).await?;
    for bucket in &buckets {
        check_drives(catalog, bucket, &regions).await?;
    }
    let new = NewSnapshot {
        regions,
        locked_until_ms: request.lock.map(|it| it.end_ms(catalog.clock.now_ms())),
        buckets: request.buckets.clone(),
        name: name.clone(),
    };
    catalog.metadata.create_snapshot(new).await?;
    tracing::info!(buckets = ?request.buckets, %name, lock = ?request.lock, "took a snapshot");
    let mut snapshots = Vec::new();
    for bucket in &buckets {
        snapshots.push(read(catalog, bucket, &name).await?);
    }
    Ok(SnapshotsView {
        snapshots,
        next: None,
        automatic: None,
    })
}

async fn list(catalog: &Catalog, call: &Call<api::ListSnapshots>) -> Reply<SnapshotsView> {
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let before = call.params.after.as_deref().map(str::parse).transpose();
    let before = before.map_err(|_| {
        AdminError::invalid("`after` is not valid: use the `next` of the previous page")
    })?;
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let found = catalog.metadata.snapshots(bucket.id, before, limit + 1);
    let mut found = found.await?;
    let next = truncate_page(&mut found, limit, |last| last.cut.to_string());
    let automatic = match call.params.automatic {
        Some(_) => {
            let mut filter = call.caller()?.key_filter(&catalog.metadata);
            Some(automatic(catalog, &bucket, &mut filter).await?)
        }
        None => None,
    };
    let snapshots = found.into_iter().map(|it| view(catalog, &bucket, it));
    Ok(SnapshotsView {
        snapshots: snapshots.collect(),
        next,
        automatic,
    })
}

async fn automatic(
    catalog: &Catalog,
    bucket: &Bucket,
    filter: &mut KeyFilter<'_>,
) -> Reply<AutomaticSnapshotsView> {
    let metadata = &catalog.metadata;
    let mut points = metadata.safe_points().await?;
    points.retain(|it| it.bucket_id == bucket.id);
    let damaged = match points.is_empty() {
        true => Default::default(),
        false => metadata.lags().await?.damaged,
    };
    Ok(AutomaticSnapshotsView {
        window_from_ms: metadata.history(bucket).await?.window_from_ms,
        safe_points: point_views::views(points, &damaged, filter).await?,
        has_fallbacks: metadata.has_fallbacks(bucket.id).await?,
    })
}

async fn show(catalog: &Catalog, call: &Call<api::GetSnapshot>) -> Reply<SnapshotView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    read(catalog, &bucket, &SnapshotName::parse(&call.params.name)?).await
}

async fn newest_in(
    catalog: &Catalog,
    call: &Call<api::GetNewestSnapshotInRegion>,
) -> Reply<SnapshotView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let (name, region) = (&bucket.name, &call.params.region);
    let found = match Region::parse(region) {
        Ok(region) => {
            catalog
                .metadata
                .newest_snapshot_in(bucket.id, &region)
                .await?
        }
        Err(_) => None,
    };
    let snapshot = found.ok_or_else(|| {
        AdminError::not_found(format!(
            "no snapshot of bucket {name} is complete in region {region}: see `holdfast admin snapshot list {name}`"
        ))
    })?;
    Ok(view(catalog, &bucket, snapshot))
}

async fn lock(catalog: &Catalog, call: &Call<api::LockSnapshot>) -> Reply<SnapshotView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let name = SnapshotName::parse(&call.params.name)?;
    let until_ms = call.body()?.end_ms(catalog.clock.now_ms());
    let metadata = &catalog.metadata;
    let locked = metadata.protect_snapshot(&bucket.name, name.clone(), Some(until_ms), Vec::new());
    locked.await?;
    tracing::info!(bucket = bucket.name, %name, until_ms, "locked a snapshot");
    read(catalog, &bucket, &name).await
}

async fn copy(catalog: &Catalog, call: &Call<api::CopySnapshot>) -> Reply<SnapshotView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let name = SnapshotName::parse(&call.params.name)?;
    let regions = destinations(catalog, &call.body()?.regions).await?;
    if regions.is_empty() {
        return Err(AdminError::invalid("`regions` must name a region"));
    }
    check_drives(catalog, &bucket, &regions).await?;
    let metadata = &catalog.metadata;
    let requested = metadata.protect_snapshot(&bucket.name, name.clone(), None, regions.clone());
    requested.await?;
    tracing::info!(bucket = bucket.name, %name, ?regions, "copying a snapshot to regions");
    read(catalog, &bucket, &name).await
}

async fn preview_deletion(
    catalog: &Catalog,
    call: &Call<api::PreviewSnapshotDeletion>,
) -> Reply<FreedView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let names = parse_names(&call.body()?)?;
    let freed = catalog.metadata.freed_by_deleting(&bucket, names).await?;
    Ok(FreedView {
        freed: kept_view(freed),
    })
}

async fn delete(catalog: &Catalog, call: &Call<api::DeleteSnapshots>) -> Reply<SnapshotNames> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?.name;
    let deleted = call.body()?;
    let names = parse_names(&deleted)?;
    catalog.metadata.delete_snapshots(&bucket, names).await?;
    tracing::info!(bucket, names = ?deleted.names, "deleted snapshots");
    Ok(deleted)
}
