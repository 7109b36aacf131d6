//! The handler that previews a bucket's move to another account, and moves it.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::owner::{BucketMove, BucketMoveView};
use holdfast_admin_api::units::bytes;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::BucketLock;
use holdfast_metadata::snapshots::History;

use crate::buckets::usage_view;
use crate::catalog::Catalog;
use crate::http::route::{Call, Reply, handlers};
use crate::iam::{account_limits, bucket_access};

handlers!(Catalog: move_bucket);

async fn move_bucket(catalog: &Catalog, call: &Call<api::MoveBucket>) -> Reply<BucketMoveView> {
    let request: BucketMove = call.body()?;
    let (caller, metadata) = (call.caller()?, &catalog.metadata);
    let context = bucket_access::context(catalog, &call.params.bucket).await?;
    let bucket = &context.bucket;
    let from = account_limits::find(catalog, &bucket.owner.to_string()).await?;
    let to = account_limits::find(catalog, &request.account).await?;
    let (from_id, to_id) = (from.id, to.id);
    let history = metadata.history(bucket).await?;
    let mut view = BucketMoveView {
        bucket: bucket.name.clone(),
        counted: usage_view(metadata.bucket_quota_usage(bucket.id).await?),
        policy: context.policy_text.clone(),
        effects: effects(&context, &history, &to.name),
        from: account_limits::view(catalog, from).await?,
        to: account_limits::view(catalog, to).await?,
        obstacles: Vec::new(),
        moved: !request.dry_run,
    };
    if request.dry_run {
        view.obstacles = metadata.move_obstacles(bucket, to_id).await?;
        return Ok(view);
    }
    metadata.move_bucket(bucket, to_id).await?;
    let by = &caller.identity.access_key_id;
    tracing::info!(bucket = %bucket.name, from = %from_id, to = %to_id, %by, "moved a bucket to another account");
    caller
        .trail
        .detail(format!("moved from account {from_id} to account {to_id}"));
    Ok(view)
}

fn effects(context: &BucketContext, history: &History, to: &str) -> Vec<String> {
    let (bucket, owner) = (&context.bucket, &context.access.owner);
    let from = &owner.name;
    let mut effects = vec![
        format!(
            "account {to} gets the bucket with all its versions, history and settings, and pays for it from today"
        ),
        format!(
            "the keys, users and share links of account {from} lose all access that the bucket policy does not grant them"
        ),
    ];
    if history.kept.bytes > 0 {
        effects.push(format!(
            "account {to} also pays for {} of history, which the sizes above leave out",
            bytes(history.kept.bytes)
        ));
    }
    if !history.settings.schedules.is_empty() {
        effects.push("its snapshot schedules stay in force".to_owned());
    }
    if bucket.object_lock != BucketLock::Off {
        effects.push(format!(
            "its object lock stays in force, so account {to} pays for locked versions that it can't delete"
        ));
    }
    let policy = context.policy_text.as_deref().unwrap_or_default();
    if policy.contains(&owner.id.to_string()) || policy.contains(owner.canonical_id.as_str()) {
        effects.push(format!(
            "the bucket policy names account {from}, and those statements stay in force"
        ));
    }
    if context.access.is_public() {
        effects.push("the bucket stays public".to_owned());
    }
    if bucket.lifecycle_generation != 0 {
        effects.push("its lifecycle rules stay in force, and may delete objects".to_owned());
    }
    effects
}
