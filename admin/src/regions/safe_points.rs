//! Handlers that make a named snapshot of a safe point, and recover objects from it after the loss
//! of a region.
//!
//! A *safe point* is a bucket's newest automatic snapshot whose objects are all stored in a given
//! region.

use holdfast_admin_api::api;
use holdfast_admin_api::regions::parse_region;
use holdfast_admin_api::regions::safe_points::{RecoveredView, ReturnedObjectView};
use holdfast_admin_api::snapshots::named::SnapshotView;
use holdfast_admin_api::snapshots::restores::SkippedKeyView;
use holdfast_metadata::snapshots::{
    DiffCursor, LaterProtection, Recovery, RestoredObject, SnapshotName,
};

use crate::catalog::Catalog;
use crate::http::route::{Call, Reply, handlers};
use crate::snapshots::{find_bucket, named};

handlers!(Catalog: name, recover);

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
    call.audit_body();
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
        protection: protection(request.old_access),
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

pub(super) fn returned_view(bucket: &str, object: &RestoredObject) -> ReturnedObjectView {
    ReturnedObjectView {
        bucket: bucket.to_owned(),
        key: text(&object.key),
        written_ms: object.written_ms,
    }
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

/// Converts the request's `old_access` flag. If it is set, a recovered object gets back its old
/// access settings, even if its key was protected more strictly later.
pub(super) const fn protection(old_access: bool) -> LaterProtection {
    match old_access {
        true => LaterProtection::Drop,
        false => LaterProtection::Keep,
    }
}
