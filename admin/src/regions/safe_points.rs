//! Safe points: turned on and off, named, and used after the loss of a region.

use std::collections::BTreeSet;

use holdfast_admin_api::api;
use holdfast_admin_api::regions::parse_region;
use holdfast_admin_api::regions::safe_points::{
    LossPointView, RecoveredView, ReturnedObjectView, SafePointView,
};
use holdfast_admin_api::route::DoneView;
use holdfast_admin_api::snapshots::named::SnapshotView;
use holdfast_admin_api::snapshots::restores::SkippedKeyView;
use holdfast_metadata::Metadata;
use holdfast_metadata::snapshots::{DiffCursor, Recovery, Returned, SafePoint, SnapshotName};
use holdfast_types::Region;

use crate::catalog::Catalog;
use crate::listing::KeyFilter;
use crate::route::{Call, Reply, done, handlers};
use crate::snapshots::history::kept_view;
use crate::snapshots::{find_bucket, named};

handlers!(Catalog: finish_upgrade, set, name, recover);

async fn finish_upgrade(catalog: &Catalog, _: &Call<api::FinishUpgrade>) -> Reply<DoneView> {
    catalog.metadata.finish_upgrade().await?;
    tracing::info!("finished the upgrade");
    done("the upgrade is finished: safe points, pins and faster writes from other regions are on, and releases before 0.22.0 can't start".to_owned())
}

async fn set(catalog: &Catalog, call: &Call<api::SetBucketSafePoints>) -> Reply<DoneView> {
    let (bucket, enabled) = (
        find_bucket(catalog, &call.params.bucket).await?.name,
        call.body()?.enabled,
    );
    catalog.metadata.set_safe_points(&bucket, enabled).await?;
    tracing::info!(bucket, enabled, "set a bucket's safe points");
    done(match enabled {
        true => format!("bucket {bucket} keeps a safe point in each region that it is copied to"),
        false => format!(
            "bucket {bucket} keeps no safe points: if a region is lost, objects that were deleted meanwhile can't be brought back"
        ),
    })
}

async fn name(catalog: &Catalog, call: &Call<api::NameSafePoint>) -> Reply<SnapshotView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let (region, name) = (
        parse_region(&call.params.region)?,
        SnapshotName::parse(&call.params.name)?,
    );
    let metadata = &catalog.metadata;
    metadata
        .name_safe_point(&bucket.name, region.clone(), name.clone())
        .await?;
    tracing::info!(bucket = bucket.name, %region, %name, "made a snapshot of a safe point");
    named::read(catalog, &bucket, &name).await
}

async fn recover(catalog: &Catalog, call: &Call<api::RecoverObjects>) -> Reply<RecoveredView> {
    call.note_body();
    let (bucket, request) = (
        find_bucket(catalog, &call.params.bucket).await?,
        call.body()?,
    );
    let after = call
        .params
        .after
        .as_deref()
        .map(DiffCursor::parse)
        .transpose()?;
    let recovery = Recovery {
        snapshot: SnapshotName::parse(&request.snapshot)?,
        prefix: request.prefix,
        undeletes: request.undelete,
        is_dry_run: request.dry_run,
        principal: Some(call.caller()?.identity.access_key_id.clone()),
    };
    let found = catalog
        .metadata
        .recover_objects(&bucket, &recovery, after.as_ref())
        .await?;
    let failed = found.failed.into_iter().map(|it| SkippedKeyView {
        key: it.key,
        reason: it.reason,
    });
    let returned = found.restored.iter().chain(&found.undeleted);
    let mut view = RecoveredView {
        restored: found.restored.iter().map(|it| text(&it.key)).collect(),
        undeleted: found.undeleted.iter().map(|it| text(&it.key)).collect(),
        left_deleted: found.left_deleted,
        objects: returned.map(|it| returned_view(&bucket.name, it)).collect(),
        failed: failed.collect(),
        next: found.next.map(|it| it.to_string()),
    };
    let mut filter = call.caller()?.key_filter(&catalog.metadata);
    let failed = view.failed.iter_mut().map(|it| &mut it.key);
    for key in view
        .restored
        .iter_mut()
        .chain(&mut view.undeleted)
        .chain(view.objects.iter_mut().map(|it| &mut it.key))
        .chain(failed)
    {
        filter.hide(&bucket.name, [key]).await?;
    }
    Ok(view)
}

pub(super) fn returned_view(bucket: &str, object: &Returned) -> ReturnedObjectView {
    ReturnedObjectView {
        bucket: bucket.to_owned(),
        key: text(&object.key),
        written_ms: object.written_ms,
    }
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

/// The oldest first.
pub(crate) async fn views(
    points: Vec<SafePoint>,
    damaged: &BTreeSet<(Region, String)>,
    filter: &mut KeyFilter<'_>,
) -> Reply<Vec<SafePointView>> {
    let mut views = Vec::new();
    for point in points {
        let mut waits_for = point.waits_for.as_deref().map(text);
        if let Some(key) = &mut waits_for {
            filter.hide(&point.bucket, [key]).await?;
        }
        views.push(SafePointView {
            is_damaged: damaged.contains(&(point.region.clone(), point.bucket.clone())),
            lost: point.lost,
            bucket: point.bucket,
            region: point.region.to_string(),
            as_of_ms: point.as_of_ms,
            waits_for,
            is_outdated: point.is_outdated,
            dropped_ms: point.dropped_ms,
            kept: kept_view(point.kept),
            changes: point.changes,
        });
    }
    views.sort_by_key(|it| it.as_of_ms);
    Ok(views)
}

pub(super) async fn loss_views(metadata: &Metadata) -> Reply<Vec<LossPointView>> {
    let points = metadata.loss_points().await?.into_iter();
    Ok(points
        .map(|it| LossPointView {
            bucket: it.bucket,
            snapshot: it.snapshot,
            taken_ms: it.taken_ms,
            named_ms: it.named_ms,
            lost: it.lost,
            kept_bytes: it.kept_bytes,
            is_used: Some(it.is_used),
        })
        .collect())
}
