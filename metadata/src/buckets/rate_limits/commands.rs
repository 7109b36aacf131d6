//! Rate limits of buckets and access keys. A limit is deleted with its bucket or key, so a later
//! one with the same name does not inherit it.

use holdfast_metadata_macros::command;

use crate::buckets::commands::lock_shared;
use crate::error::{MetadataError, Result};
use crate::model::{NamedRateLimit, RateLimit, RateLimited};
use crate::sql::{Tx, values};

/// Replaces the rate limit of an account, a bucket or an access key. An empty limit removes it.
/// A limit is deleted together with its bucket or key.
///
/// # Errors
/// `NoSuchBucket`, `NotFound` (no such key or account).
#[command]
pub async fn set_rate_limit(tx: &mut Tx<'_>, limit: NamedRateLimit) -> Result<()> {
    let NamedRateLimit {
        of: subject,
        name,
        limit,
    } = &limit;
    if *subject == RateLimited::Account {
        return set_for_account(tx, name, *limit).await;
    }
    lock(tx, *subject, name).await?;
    if limit.is_none() {
        return remove(tx, *subject, name).await;
    }
    tx.execute(
        "INSERT INTO rate_limits (kind, name, requests_per_second, bytes_per_second) \
         VALUES ($1, $2, $3, $4) ON CONFLICT (kind, name) DO UPDATE \
         SET requests_per_second = excluded.requests_per_second, \
         bytes_per_second = excluded.bytes_per_second",
        values![
            subject.as_str(),
            name,
            limit.requests_per_second,
            limit.bytes_per_second
        ],
    )
    .await?;
    Ok(())
}

/// Sets an account's limit, which is stored in the account's own row instead of in `rate_limits`.
async fn set_for_account(tx: &mut Tx<'_>, id: &str, limit: RateLimit) -> Result<()> {
    let sql =
        "UPDATE accounts SET requests_per_second = $2, bytes_per_second = $3 WHERE account_id = $1";
    let (requests, bytes) = (limit.requests_per_second, limit.bytes_per_second);
    match tx.execute(sql, values![id, requests, bytes]).await? {
        0 => Err(MetadataError::NotFound("account")),
        _ => Ok(()),
    }
}

/// Locks the bucket or access key against deletion, which would leave the limit behind.
async fn lock(tx: &mut Tx<'_>, subject: RateLimited, name: &str) -> Result<()> {
    if subject == RateLimited::Bucket {
        return lock_shared(tx, name).await.map(drop);
    }
    let key = tx
        .fetch_one(
            "SELECT created_ms FROM access_keys WHERE access_key = $1 FOR UPDATE",
            values![name],
        )
        .await?;
    key.map(drop).ok_or(MetadataError::NotFound("access key"))
}

/// Removes the limit, if there is one.
pub(crate) async fn remove(tx: &mut Tx<'_>, subject: RateLimited, name: &str) -> Result<()> {
    tx.execute(
        "DELETE FROM rate_limits WHERE kind = $1 AND name = $2",
        values![subject.as_str(), name],
    )
    .await?;
    Ok(())
}
