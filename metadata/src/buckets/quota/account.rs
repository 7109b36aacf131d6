//! An account's quota, which covers all its buckets.
//!
//! An account has no totals of its own, so writers don't contend on a shared row. Instead the
//! totals of its buckets are summed. The statement that reads a bucket for a write also returns the
//! remaining quota, so a write that fits needs no further query.

use holdfast_identity::AccountId;
use holdfast_metadata_macros::{command, query};

use crate::error::{MetadataError, Result};
use crate::model::{AccountUsage, Quota, RemainingQuota, Usage};
use crate::sql::{Row, Tx, values};

/// An SQL expression: the sum of `$amount` in `$table` over the buckets of the row `accounts`.
macro_rules! account_sum {
    ($amount:literal, $table:literal) => {
        concat!(
            "COALESCE((SELECT SUM(",
            $amount,
            ") FROM ",
            $table,
            " AS counted WHERE counted.bucket_id IN \
             (SELECT owned.bucket_id FROM buckets AS owned \
             WHERE COALESCE(owned.owner_id, '100000000001') = accounts.account_id)), 0)"
        )
    };
}
pub(crate) use account_sum;

/// An SQL expression: the total `$amount` of the row `accounts`, including deltas that are not yet
/// folded in.
macro_rules! account_total {
    ($amount:literal) => {
        concat!(
            "CAST(",
            $crate::buckets::quota::account::account_sum!($amount, "usage"),
            " + ",
            $crate::buckets::quota::account::account_sum!($amount, "usage_deltas"),
            " AS BIGINT)"
        )
    };
}
pub(crate) use account_total;

/// An SQL expression: how much of `$limit` the owner of the row `buckets` has left. If that limit
/// is not set, it is NULL and nothing is summed. `ABS` keeps a total that has drifted below zero
/// from overflowing the difference.
macro_rules! account_remaining {
    ($limit:literal, $amount:literal) => {
        concat!(
            "(SELECT accounts.", $limit, " - ABS(", $crate::buckets::quota::account::account_total!($amount),
            ") FROM accounts WHERE accounts.account_id = COALESCE(buckets.owner_id, '100000000001') \
             AND accounts.", $limit, " IS NOT NULL)"
        )
    };
}
pub(crate) use account_remaining;

/// The two columns that [`read_remaining_quota`] reads.
macro_rules! remaining_quota_columns {
    () => {
        concat!(
            $crate::buckets::quota::account::account_remaining!(
                "quota_bytes",
                "bytes + part_bytes"
            ),
            ", ",
            $crate::buckets::quota::account::account_remaining!("quota_objects", "versions")
        )
    };
}
pub(crate) use remaining_quota_columns;

/// Reads [`remaining_quota_columns!`], which start at `first`.
pub(crate) fn read_remaining_quota(row: &Row, first: usize) -> Result<RemainingQuota> {
    let remaining = |column| {
        let remaining = row.optional_signed(column)?;
        Ok::<_, MetadataError>(remaining.map(|remaining| remaining.max(0).unsigned_abs()))
    };
    Ok(RemainingQuota {
        bytes: remaining(first)?,
        objects: remaining(first + 1)?,
    })
}

/// Fails if adding `added` would exceed the account's quota. Reads the totals again, because this
/// transaction may have freed something since it read the bucket, such as the parts of an upload.
pub(crate) async fn check(tx: &mut Tx<'_>, account: AccountId, added: Usage) -> Result<()> {
    let AccountUsage { quota, used } = account_usage(tx, account).await?;
    match quota.exceeded_by("account", used, added) {
        Some(over) => Err(MetadataError::OverQuota(over)),
        None => Ok(()),
    }
}

/// Returns an account's quota and usage.
///
/// # Errors
/// `NotFound`.
#[query]
pub async fn account_usage(tx: &mut Tx<'_>, account: AccountId) -> Result<AccountUsage> {
    let sql = concat!(
        "SELECT quota_bytes, quota_objects, ",
        account_total!("bytes + part_bytes"),
        ", ",
        account_total!("versions"),
        " FROM accounts WHERE account_id = $1"
    );
    let id = account.to_string();
    let row = tx.fetch_one(sql, values![&id]).await?;
    let row = row.ok_or(MetadataError::NotFound("account"))?;
    let total = |column| Ok::<_, MetadataError>(row.signed(column)?.max(0).unsigned_abs());
    Ok(AccountUsage {
        quota: Quota {
            bytes: row.optional_number(0)?,
            objects: row.optional_number(1)?,
        },
        used: Usage {
            bytes: total(2)?,
            versions: total(3)?,
        },
    })
}

/// Replaces the quota of an account, which holds for all its buckets together.
///
/// Existing data is not affected.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn set_account_quota(tx: &mut Tx<'_>, account: AccountId, quota: Quota) -> Result<()> {
    let id = account.to_string();
    let sql = "UPDATE accounts SET quota_bytes = $2, quota_objects = $3 WHERE account_id = $1";
    match tx
        .execute(sql, values![&id, quota.bytes, quota.objects])
        .await?
    {
        0 => Err(MetadataError::NotFound("account")),
        _ => Ok(()),
    }
}
