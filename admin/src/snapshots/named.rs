//! Snapshots: taken, listed, locked, copied to regions and deleted.

use holdfast_metadata::model::Bucket;
use holdfast_metadata::snapshots::{NewSnapshot, Point, Snapshot, SnapshotName};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::{MAX_PAGE, check_drives, destinations, end_page, find_bucket};
use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply, page_limit};
use crate::status::CountView;
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Takes a snapshot of 1 to 100 buckets at one consistent point.
    CreateSnapshot: POST "/admin/v1/snapshots",
        SnapshotRequest => SnapshotsView, create, created(), slow();
    /// Lists a bucket's snapshots, newest first, 500 a page.
    ListSnapshots(bucket; after, limit): GET "/admin/v1/buckets/{bucket}/snapshots",
        () => SnapshotsView, list;
    /// Shows a snapshot.
    GetSnapshot(bucket, name): GET "/admin/v1/buckets/{bucket}/snapshots/{name}",
        () => SnapshotView, show;
    /// Shows the newest snapshot that is complete in a region.
    GetNewestSnapshotInRegion(bucket, region): GET "/admin/v1/buckets/{bucket}/newest-snapshot/{region}",
        () => SnapshotView, newest_in;
    /// Locks a snapshot, or extends its lock. Nothing can shorten a lock.
    LockSnapshot(bucket, name): POST "/admin/v1/buckets/{bucket}/snapshots/{name}/lock",
        LockRequest => SnapshotView, lock;
    /// Starts to copy a snapshot's data to regions.
    CopySnapshot(bucket, name): POST "/admin/v1/buckets/{bucket}/snapshots/{name}/copy",
        CopyRequest => SnapshotView, copy;
    /// Computes the space that deleting snapshots would free. Returns 409 if one is locked.
    PreviewSnapshotDeletion(bucket): POST "/admin/v1/buckets/{bucket}/preview-snapshot-deletion",
        SnapshotNames => FreedView, preview_deletion, slow();
    /// Deletes up to 1,000 snapshots, all or none.
    DeleteSnapshots(bucket): POST "/admin/v1/buckets/{bucket}/delete-snapshots",
        SnapshotNames => SnapshotNames, delete;
}

/// A snapshot to take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SnapshotRequest {
    /// 1 to 100 buckets.
    pub buckets: Vec<String>,
    /// Its name in each of them: 1 to 48 of `a-z`, `0-9` and single hyphens.
    pub name: String,
    /// How long it can't be deleted.
    #[serde(default)]
    pub lock: Option<LockRequest>,
    /// The regions that get all its bytes.
    #[serde(default)]
    pub regions: Vec<String>,
}

/// The end of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LockRequest {
    /// This many seconds from now, by the server's clock.
    ForSeconds(u64),
    /// This time, in milliseconds since 1970.
    UntilMs(u64),
}

impl LockRequest {
    /// When the lock ends if it starts at `now_ms`.
    #[must_use]
    pub const fn end_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::ForSeconds(seconds) => now_ms.saturating_add(seconds.saturating_mul(1000)),
            Self::UntilMs(until_ms) => until_ms,
        }
    }
}

/// Where a snapshot is to be copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    /// Regions, in addition to those that it already names.
    pub regions: Vec<String>,
}

/// Snapshots of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SnapshotNames {
    /// Up to 1,000 names.
    pub names: Vec<String>,
}

impl SnapshotNames {
    /// The most names of one request.
    pub const MAX: usize = 1000;

    fn parse(&self) -> Reply<Vec<SnapshotName>> {
        let names = self.names.iter().map(|name| SnapshotName::parse(name));
        Ok(names.collect::<Result<_, _>>()?)
    }
}

/// The space that deleting snapshots would free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FreedView {
    /// The versions that nothing else holds. Their bytes are an upper bound, because copies share bytes.
    pub freed: CountView,
}

/// A page of snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotsView {
    /// The snapshots.
    pub snapshots: Vec<SnapshotView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotView {
    /// Its bucket.
    pub bucket: String,
    /// Its name.
    pub name: String,
    /// The bucket name under which S3 clients read it.
    pub alias: String,
    /// When it was taken, in milliseconds since 1970.
    pub taken_ms: u64,
    /// Until then it can't be deleted; `null` if it has no lock or the lock has ended.
    pub locked_until_ms: Option<u64>,
    /// The interval of the schedule that took it; `null` if no schedule did.
    pub every_seconds: Option<u64>,
    /// The regions that it names.
    pub copies: Vec<SnapshotCopyView>,
}

/// A snapshot in a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotCopyView {
    /// The region.
    pub region: String,
    /// When the region was found to have all its bytes; `null` until then.
    pub complete_ms: Option<u64>,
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

async fn read(catalog: &Catalog, bucket: &Bucket, name: &SnapshotName) -> Reply<SnapshotView> {
    let snapshot = catalog.metadata.snapshot(bucket, name).await?;
    Ok(view(catalog, bucket, snapshot))
}

async fn create(catalog: &Catalog, call: &Call<api::CreateSnapshot>) -> Reply<SnapshotsView> {
    let mut request = call.body()?;
    call.note_body();
    let name = SnapshotName::parse(&request.name)?;
    request.buckets.sort();
    request.buckets.dedup();
    let mut buckets = Vec::new();
    // The metadata refuses more.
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
    let next = end_page(&mut found, limit, |last| last.cut.to_string());
    let snapshots = found.into_iter().map(|it| view(catalog, &bucket, it));
    Ok(SnapshotsView {
        snapshots: snapshots.collect(),
        next,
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
    let names = call.body()?.parse()?;
    let freed = catalog.metadata.freed_by_deleting(&bucket, names).await?;
    Ok(FreedView {
        freed: freed.into(),
    })
}

async fn delete(catalog: &Catalog, call: &Call<api::DeleteSnapshots>) -> Reply<SnapshotNames> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?.name;
    let deleted = call.body()?;
    let names = deleted.parse()?;
    catalog.metadata.delete_snapshots(&bucket, names).await?;
    tracing::info!(bucket, names = ?deleted.names, "deleted snapshots");
    Ok(deleted)
}
