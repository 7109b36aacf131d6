//! Finds a blob's owners: the versions (including those kept for snapshots), parts and staged
//! writes that refer to it. Also reads the attributes that determine each owner's layout.
//!
//! A *staged* write belongs to an atomic group that is not committed yet. An owner's storage class
//! is *hot* if it is meant for frequent reads, and a shared blob gets the layout of its hottest
//! owner.

use holdfast_types::BlobId;

use crate::error::Result;
use crate::model::{Attributes, BucketLock};
use crate::objects::groups::GroupWrite;
use crate::placement::reencode::{BlobOwner, BlobOwners};
use crate::snapshots::histories::has_users_history;
use crate::sql::{Reads, Row, Statement, Tx, values};

/// Returns the owners of each blob, in one round trip.
pub(crate) async fn of_blobs(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<Vec<BlobOwners>> {
    let mut reads = Reads::new();
    let owners: Vec<_> = blobs.iter().map(|blob| reads.add(of_blob(blob))).collect();
    let mut rows = tx.fetch_batch(&reads).await?;
    owners
        .into_iter()
        .map(|handle| read(&rows.take(handle)))
        .collect()
}

/// Selects a blob's owners. Two kinds of owner yield a row without a bucket: an overwritten version
/// that is kept for a lagging region, and a removed version that awaits clean-up.
fn of_blob(blob: &BlobId) -> Statement<'_> {
    Statement::new(
        concat!(
            "SELECT buckets.policy, COALESCE(versions.key, kept.key, staged.key, uploads.key), \
         COALESCE(versions.attributes, kept.attributes, uploads.attributes), staged.detail, \
         CAST(CASE WHEN buckets.history_flags IS NOT NULL AND ",
            has_users_history!("buckets.bucket_id"),
            " THEN 1 ELSE 0 END AS BIGINT), buckets.object_lock \
         FROM (SELECT DISTINCT owner FROM slices WHERE blob_id = $1 LIMIT $2) AS refs \
         LEFT JOIN versions ON versions.uid = refs.owner \
         LEFT JOIN kept_versions AS kept ON kept.uid = refs.owner \
         LEFT JOIN parts ON parts.uid = refs.owner \
         LEFT JOIN uploads ON uploads.upload_id = parts.upload_id AND uploads.state = 'open' \
         LEFT JOIN group_writes AS staged ON staged.uid = refs.owner AND staged.group_id = uploads.upload_id \
         LEFT JOIN buckets ON buckets.bucket_id = COALESCE(versions.bucket_id, kept.bucket_id, uploads.bucket_id) \
         ORDER BY refs.owner"
        ),
        values![blob, BlobOwners::LIMIT + 1],
    )
}

fn read(rows: &[Row]) -> Result<BlobOwners> {
    let (mut known, mut is_protected) = (Vec::new(), false);
    for row in rows {
        let Some(bucket_policy) = row.optional_text(0)? else {
            continue;
        };
        // Damaged attributes count as `STANDARD`, which keeps the blob hot.
        let attributes: Attributes = match row.optional_json::<GroupWrite>(3) {
            Ok(Some(staged)) => staged.attributes,
            _ => row.json(2).unwrap_or_default(),
        };
        is_protected |=
            row.truth(4)? || BucketLock::read(row.optional_text(5)?.as_deref()) != BucketLock::Off;
        known.push(BlobOwner {
            key: row.bytes(1)?,
            storage_class: attributes.storage_class,
            bucket_policy,
        });
    }
    Ok(BlobOwners {
        known,
        is_truncated: rows.len() > BlobOwners::LIMIT,
        is_protected,
    })
}
