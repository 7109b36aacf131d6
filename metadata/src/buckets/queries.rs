//! Queries for buckets and their settings.

use holdfast_identity::AccountId;
use holdfast_metadata_macros::query;

use crate::buckets::commands::{bucket_columns, by_id, by_name, read};
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::model::{Bucket, BucketId};
use crate::sql::{Tx, values};

/// Returns the bucket with this name.
pub(crate) async fn bucket(tx: &mut Tx<'_>, name: &str) -> Result<Bucket> {
    let row = tx.fetch_statement(&by_name(name)).await?.pop();
    read(&row.ok_or(MetadataError::NoSuchBucket)?)
}

/// Returns the buckets whose names begin with `prefix` and follow `after`, in byte order.
#[query]
pub async fn buckets(
    tx: &mut Tx<'_>,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<Bucket>> {
    bucket_page(tx, None, prefix, after, limit).await
}

/// Like `buckets`, for the buckets of one account.
#[query]
pub async fn buckets_of(
    tx: &mut Tx<'_>,
    owner: AccountId,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<Bucket>> {
    bucket_page(tx, Some(owner), prefix, after, limit).await
}

async fn bucket_page(
    tx: &mut Tx<'_>,
    owner: Option<AccountId>,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<Bucket>> {
    let (owner, first) = (owner.map(|id| id.to_string()), AccountId::FIRST.to_string());
    // Names can't contain U+0000, so `> after` and `>= prefix` are enough to find the first name.
    let rows = tx
        .fetch(
            concat!(
                "SELECT ",
                bucket_columns!(),
                " FROM buckets WHERE name >= $1 AND name > $2 \
                 AND COALESCE(COALESCE(owner_id, $5) = $4, true) ORDER BY name LIMIT $3"
            ),
            values![
                prefix,
                after.unwrap_or_default(),
                limit.min(MAX_ROWS),
                owner.as_deref(),
                &first
            ],
        )
        .await?;
    let mut buckets = Vec::with_capacity(rows.len());
    for row in &rows {
        let bucket = read(row)?;
        if !bucket.name.starts_with(prefix) {
            break;
        }
        buckets.push(bucket);
    }
    Ok(buckets)
}

/// Returns the value of a bucket's setting, as the S3 layer wrote it.
#[query]
pub async fn bucket_setting(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    name: &str,
) -> Result<Option<String>> {
    let row = tx
        .fetch_one(
            "SELECT value FROM bucket_settings WHERE bucket_id = $1 AND name = $2",
            values![bucket.0, name],
        )
        .await?;
    row.map(|row| row.text(0)).transpose()
}

/// Returns the value of a bucket's setting, looking the bucket up by name.
pub(crate) async fn setting_by_name(
    tx: &mut Tx<'_>,
    bucket: &str,
    name: &str,
) -> Result<Option<String>> {
    let row = tx
        .fetch_one(
            "SELECT own.value FROM buckets LEFT JOIN bucket_settings AS own \
             ON own.bucket_id = buckets.bucket_id AND own.name = $2 WHERE buckets.name = $1",
            values![bucket, name],
        )
        .await?;
    row.ok_or(MetadataError::NoSuchBucket)?.optional_text(0)
}

/// Returns the bucket with this id, unless it was deleted.
pub(crate) async fn of_id(tx: &mut Tx<'_>, id: BucketId) -> Result<Option<Bucket>> {
    let row = tx.fetch_statement(&by_id(id)).await?.pop();
    row.as_ref().map(read).transpose()
}

/// Returns the buckets that have replication settings of their own, such as rules or a region that
/// their writes don't wait for, in name order.
#[query]
pub async fn buckets_with_replication(tx: &mut Tx<'_>) -> Result<Vec<Bucket>> {
    let sql = concat!(
        "SELECT ",
        bucket_columns!(),
        " FROM buckets WHERE replication IS NOT NULL ORDER BY name"
    );
    tx.fetch(sql, values![]).await?.iter().map(read).collect()
}
