//! A bucket's usage totals and its quota.
//!
//! Writes append deltas that a worker later folds into the totals, so no two requests update the
//! same row. A write that increases usage adds up the folded total, all committed deltas and its
//! own growth. It is refused if the sum exceeds the quota. A write that adds nothing is never
//! refused.
//!
//! A write cannot see uncommitted deltas. On PostgreSQL, N concurrent transactions may therefore
//! exceed the quota by the growth of N - 1 of them. SQLite runs one command at a time and never
//! exceeds it. [`check`] also counts the open transactions of its own process.

pub(crate) mod account;
pub(crate) mod fold;
mod reservations;

use holdfast_metadata_macros::{command, query};

pub(crate) use self::reservations::{Ledger, Reservations};
use self::reservations::{QuotaDemand, sum};
use super::queries;
use crate::error::{MetadataError, Result};
use crate::identity::AUDIT_LOG_SETTING;
use crate::model::{Bucket, BucketId, Quota, RemainingQuota, Usage};
use crate::objects::locks::Lock;
use crate::sql::{Statement, Tx, values};

/// The amounts that a write adds to the totals of its bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Growth {
    pub(crate) versions: i64,
    pub(crate) bytes: i64,
    /// Bytes of parts of open uploads.
    pub(crate) part_bytes: i64,
}

impl Growth {
    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            versions: self.versions + other.versions,
            bytes: self.bytes + other.bytes,
            part_bytes: self.part_bytes + other.part_bytes,
        }
    }
}

/// Adds to the totals, unless that would exceed the quota.
pub(crate) async fn count(tx: &mut Tx<'_>, bucket: &Bucket, growth: Growth) -> Result<()> {
    check(tx, bucket, growth).await?;
    if let Some(write) = write(bucket, growth) {
        tx.execute_all(&[write]).await?;
    }
    Ok(())
}

/// Returns the statement that inserts the delta, or `None` if nothing changes. Call [`check`]
/// first.
pub(crate) fn write(bucket: &Bucket, growth: Growth) -> Option<Statement<'static>> {
    let insertion = "INSERT INTO usage_deltas (bucket_id, versions, bytes, part_bytes) \
                     VALUES ($1, $2, $3, $4)";
    let summed = "INSERT INTO usage_deltas (bucket_id, versions, bytes, part_bytes) \
                  SELECT bucket_id, SUM(versions), SUM(bytes), SUM(part_bytes) \
                  FROM unnest($1, $2, $3, $4) AS member (bucket_id, versions, bytes, part_bytes) GROUP BY bucket_id";
    let Growth {
        versions,
        bytes,
        part_bytes,
    } = growth;
    let values = values![bucket.id.0, versions, bytes, part_bytes];
    (growth != Growth::default()).then(|| Statement::new(insertion, values).in_sets(summed))
}

/// Fails if the growth would exceed the quota of the bucket or of its account.
pub(crate) async fn check(tx: &mut Tx<'_>, bucket: &Bucket, growth: Growth) -> Result<()> {
    let added = Usage {
        versions: growth.versions.max(0).unsigned_abs(),
        bytes: (growth.bytes + growth.part_bytes).max(0).unsigned_abs(),
    };
    if is_unlimited(bucket) || added == Usage::default() {
        return Ok(());
    }
    let single_write = QuotaDemand::single_write(added);
    let Some(reservations) = tx.reservations.clone() else {
        return check_unless_exempt(tx, bucket, single_write).await;
    };
    let reservation = reservations.reserve(bucket, added, tx.member().is_some());
    if tx.member().is_some() {
        return check_unless_exempt(tx, bucket, reservations.needed(&reservation).0).await;
    }
    // Reservations are the uncommitted writes of this process's other transactions, and those may
    // still roll back. So a write that would fit without them is not refused. It waits until one is
    // released, and checks again.
    loop {
        let (needed, released) = reservations.needed(&reservation);
        match check_unless_exempt(tx, bucket, needed).await {
            Err(MetadataError::OverQuota(_)) if needed != single_write => {}
            result => return result,
        }
        check_unless_exempt(tx, bucket, single_write).await?;
        if !reservation.may_wait {
            return Ok(());
        }
        released.await;
    }
}

/// Whether neither the bucket nor its account has a quota.
pub(crate) fn is_unlimited(bucket: &Bucket) -> bool {
    bucket.quota.is_none() && bucket.account_remaining == RemainingQuota::default()
}

/// Fails if `needed` exceeds the bucket's or the account's quota. The audit log's bucket is exempt,
/// because filling the account or lowering a quota must not stop the log.
async fn check_unless_exempt(tx: &mut Tx<'_>, bucket: &Bucket, needed: QuotaDemand) -> Result<()> {
    match check_quotas(tx, bucket, needed).await {
        Err(over @ MetadataError::OverQuota(_)) => {
            let audit_log_setting =
                queries::bucket_setting(tx, bucket.id, AUDIT_LOG_SETTING).await?;
            audit_log_setting.map(drop).ok_or(over)
        }
        result => result,
    }
}

async fn check_quotas(tx: &mut Tx<'_>, bucket: &Bucket, needed: QuotaDemand) -> Result<()> {
    if !bucket.quota.is_none() {
        let used = bucket_quota_usage(tx, bucket.id).await?;
        if let Some(over) = bucket.quota.exceeded_by("bucket", used, needed.in_bucket) {
            return Err(MetadataError::OverQuota(over));
        }
    }
    // `account_remaining` is the account's remaining quota when the bucket's row was read. A transaction
    // that has committed since is missing from that value, and has released its reservation. So add
    // what was released meanwhile. If the write then doesn't fit, read the totals again.
    let released = tx.reservations.as_ref().map(|it| it.released_since_start());
    if bucket
        .account_remaining
        .fits(sum(needed.in_account, released.unwrap_or_default()))
    {
        return Ok(());
    }
    account::check(tx, bucket.owner, needed.in_account).await
}

/// Returns the usage that counts against a bucket's quota: the number of versions, and the
/// bytes of the versions and of the parts of open uploads.
#[query]
pub async fn bucket_quota_usage(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Usage> {
    let row = tx
        .fetch_one(
            "SELECT CAST(COALESCE(SUM(versions), 0) AS BIGINT), \
             CAST(COALESCE(SUM(bytes + part_bytes), 0) AS BIGINT) FROM \
             (SELECT versions, bytes, part_bytes FROM usage WHERE bucket_id = $1 UNION ALL \
             SELECT versions, bytes, part_bytes FROM usage_deltas WHERE bucket_id = $1) AS counted",
            values![bucket.0],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no totals".to_owned()))?;
    // Totals that have drifted below zero must not fail a write.
    let number = |column| Ok::<_, MetadataError>(row.signed(column)?.max(0).unsigned_abs());
    Ok(Usage {
        versions: number(0)?,
        bytes: number(1)?,
    })
}

/// Sets a bucket's quota. The default `Quota` removes it. Existing objects are kept.
///
/// # Errors
/// `NoSuchBucket`.
#[command]
pub async fn set_quota(tx: &mut Tx<'_>, bucket: &str, quota: Quota) -> Result<()> {
    tx.run_sequentially(&[Lock::bucket(bucket).exclusive()])
        .await?;
    let changed = tx
        .execute(
            "UPDATE buckets SET quota_bytes = $2, quota_objects = $3 WHERE name = $1",
            values![bucket, quota.bytes, quota.objects],
        )
        .await?;
    match changed {
        0 => Err(MetadataError::NoSuchBucket),
        _ => Ok(()),
    }
}
