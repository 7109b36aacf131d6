//! Records for an import's mirror which objects of the source this store has seen.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. A *mirror* is the route that sends an importing bucket's changes back to the
//! import's source. It may overwrite only an object that this store has seen, and stores that
//! knowledge as *receipts*.

use async_trait::async_trait;
use uuid::Uuid;

use super::{Receipt, queue, routes};
use crate::engine::apply::Apply;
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

/// Records that a version is older than the one that it replaced, so that sending it is a conflict.
pub(crate) async fn note_restored(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    key: &[u8],
    uid: &Uuid,
) -> Result<()> {
    store(tx, bucket, key, uid, &Receipt::skipped()).await
}

/// Records that a version of the source, which has `lock` there, has become current here.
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

/// A change to a mirror's state. It has no effect on a bucket without a mirror.
pub(crate) enum MirrorChange {
    /// A client has read the source's object with this ETag.
    Read(BucketId, Vec<u8>, String),
    Compare(BucketId, Vec<u8>),
}

#[async_trait]
impl Apply for MirrorChange {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let (Self::Read(bucket, key, _) | Self::Compare(bucket, key)) = self;
        let Some(route) = route_of(tx, *bucket).await? else {
            return Ok(());
        };
        match self {
            Self::Read(.., etag) => {
                let read = Receipt {
                    etag: etag.clone(),
                    ..Receipt::default()
                };
                queue::store_receipt(tx, &route, key, &Receipt::READ, &read).await
            }
            Self::Compare(..) => queue::compare_keys(tx, &route, vec![key.clone()]).await,
        }
    }
}
