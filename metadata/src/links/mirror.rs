//! Records for an import's mirror which objects of the source this store has seen.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. A *mirror* is the route that sends an importing bucket's changes back to the
//! import's source. To avoid destroying a write that went directly to the source, the mirror
//! overwrites only an object that this store has seen. Rows called *receipts* record which objects
//! those are.

use holdfast_metadata_macros::command;
use uuid::Uuid;

use super::{Receipt, queue, routes};
use crate::error::Result;
use crate::model::{Bucket, BucketId, LockState};
use crate::objects::foreign::Foreign;
use crate::objects::foreign::insert::Content;
use crate::sql::Tx;

async fn route_of(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<Uuid>> {
    let routes = routes::routes(tx, Some(bucket)).await?;
    Ok(routes.iter().find(|it| it.plan.is_mirror()).map(|it| it.id))
}

async fn store(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    key: &[u8],
    uid: &Uuid,
    receipt: &Receipt,
) -> Result<()> {
    if bucket.mode.has_routes
        && let Some(route) = route_of(tx, bucket.id).await?
    {
        queue::store_receipt(tx, &route, key, uid, receipt).await?;
    }
    Ok(())
}

/// Records that a version was restored from an older state. The mirror then reports a conflict
/// instead of sending it, because it could overwrite a newer object at the source.
pub(crate) async fn note_restored(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    key: &[u8],
    uid: &Uuid,
) -> Result<()> {
    store(tx, bucket, key, uid, &Receipt::skipped()).await
}

/// Records that a version of the source has become current in this store. `lock` is the version's
/// lock at the source.
pub(crate) async fn note_imported(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    key: &[u8],
    version: &Foreign,
    content: &Content,
    lock: LockState,
) -> Result<()> {
    let seen = Receipt {
        id: (!version.version_id.is_null()).then(|| version.version_id.0.clone()),
        etag: version.etag.clone(),
        tags: content.attributes.tags.clone(),
        lock,
        modified_seconds: Some(version.last_modified_ms / 1000),
        ..Receipt::default()
    };
    store(tx, bucket, key, &Receipt::SEEN, &seen).await
}

/// Lets the bucket's mirror replace the source's object with this ETag, because a client has read
/// it.
#[command(keeps_settings)]
pub async fn note_seen(tx: &mut Tx<'_>, bucket: BucketId, key: &str, etag: &str) -> Result<()> {
    let Some(route) = route_of(tx, bucket).await? else {
        return Ok(());
    };
    let read = Receipt {
        etag: etag.to_owned(),
        ..Receipt::default()
    };
    queue::store_receipt(tx, &route, key.as_bytes(), &Receipt::READ, &read).await
}

/// Queues a key for a comparison by the bucket's mirror, if it has one.
#[command(keeps_settings)]
pub async fn compare_mirrored_key(tx: &mut Tx<'_>, bucket: BucketId, key: &str) -> Result<()> {
    match route_of(tx, bucket).await? {
        Some(route) => queue::compare_keys(tx, &route, vec![key.into()]).await,
        None => Ok(()),
    }
}
