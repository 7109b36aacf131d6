//! Handlers for restores: jobs that return a bucket, or a prefix of it, to its state at a point. A
//! *point* is a snapshot's name, or a time within the history window.
//!
//! Starting a restore needs all rights, because it overwrites objects regardless of the bucket's
//! policy, and makes deleted objects readable again.

use holdfast_admin_api::api;
use holdfast_admin_api::snapshots::restores::{RestoreView, SkippedKeyView};
use holdfast_metadata::model::Origin;
use holdfast_metadata::snapshots::{Point, Restore, RestoreRequest};

use super::find_bucket;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::listing::KeyFilter;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: start, show, cancel);

/// Maximum length of an S3 key, in bytes.
const MAX_PREFIX_LEN: usize = 1024;

fn view(bucket: String, restore: Restore) -> RestoreView {
    let skipped_keys = restore.skipped_keys.into_iter().map(|it| SkippedKeyView {
        key: it.key,
        reason: it.reason,
    });
    RestoreView {
        bucket,
        point: restore.point,
        prefix: restore.prefix,
        is_s3_request: restore.is_s3_request,
        keep_new: restore.keep_new,
        undo_snapshot: restore.undo_snapshot,
        state: restore.state,
        started_ms: restore.started_ms,
        ended_ms: restore.ended_ms,
        changes_total: restore.changes_total,
        changes_done: restore.changes_done,
        restored: restore.restored,
        deleted: restore.deleted,
        skipped: restore.skipped,
        skipped_keys: skipped_keys.collect(),
    }
}

async fn hide_denied_keys(mut view: RestoreView, mut filter: KeyFilter<'_>) -> Reply<RestoreView> {
    for it in &mut view.skipped_keys {
        filter
            .hide(&view.bucket, [&mut it.key, &mut it.reason])
            .await?;
    }
    Ok(view)
}

async fn start(catalog: &Catalog, call: &Call<api::StartRestore>) -> Reply<RestoreView> {
    call.audit_body();
    let bucket = find_bucket(catalog, &call.params.bucket).await?.name;
    let (new, caller) = (call.body()?, call.caller()?);
    if new.prefix.len() > MAX_PREFIX_LEN {
        return Err(AdminError::invalid("a prefix is at most 1,024 bytes"));
    }
    let request = RestoreRequest {
        bucket: bucket.clone(),
        point: Some(Point::parse(&new.point)?),
        prefix: new.prefix,
        keep_new: new.keep_new,
        old_access: new.old_access,
        origin: Origin {
            principal: Some(caller.identity.access_key_id.clone()),
            author: Some(Origin::author_of(Some(&caller.identity))),
            ..Origin::default()
        },
        requester: None,
    };
    let restore = catalog.metadata.start_restore(request).await?;
    let (point, prefix, undo) = (&restore.point, &restore.prefix, &restore.undo_snapshot);
    tracing::info!(bucket, point, prefix, %undo, "started a restore");
    Ok(view(bucket, restore))
}

async fn show(catalog: &Catalog, call: &Call<api::GetRestore>) -> Reply<RestoreView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    match catalog.metadata.newest_restore(bucket.id).await? {
        Some(restore) => {
            hide_denied_keys(
                view(bucket.name, restore),
                call.caller()?.key_filter(&catalog.metadata),
            )
            .await
        }
        None => Err(AdminError::not_found(format!(
            "bucket {} has never been restored",
            bucket.name
        ))),
    }
}

async fn cancel(catalog: &Catalog, call: &Call<api::CancelRestore>) -> Reply<RestoreView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?.name;
    let restore = catalog.metadata.cancel_restore(&bucket, None).await?;
    tracing::info!(bucket, "cancelled a restore");
    hide_denied_keys(
        view(bucket, restore),
        call.caller()?.key_filter(&catalog.metadata),
    )
    .await
}
