//! The default size limit of a bucket's history (the data kept for snapshots and past states),
//! which follows the byte quotas.
//!
//! History counts towards no quota, but a team can enable it with S3 requests. So a bucket's
//! history that has no size limit of its own may be as large as the bucket's byte quota. All such
//! histories of an account together may be as large as the account's byte quota. If either bound is
//! exceeded, the bucket refuses new objects. An explicit size limit replaces both bounds, and only
//! an administrator can set one.
//!
//! Only a bucket with a window, a snapshot or a fork refuses objects, because writes to any other
//! bucket add no history. The audit log's bucket is exempt, as it is from quotas.
//!
//! Requests read only the bucket's flag that says whether its history is full. The history worker
//! compares the flags with this rule at each step, so a command that changes a quota does not have
//! to notify the worker.

use holdfast_identity::AccountId;

use super::histories::HistoryRow;
use crate::buckets::mode::HistoryMode;
use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Tx, values};

/// Whether the row `$row` of `histories` has no size limit of its own.
macro_rules! has_no_size_limit {
    ($row:literal) => {
        concat!(
            "(",
            $row,
            ".settings = '{}' OR ",
            $row,
            r#".settings LIKE '%"max_bytes":null%')"#
        )
    };
}
pub(super) use has_no_size_limit;

/// Whether a quota can make the row `histories` full.
macro_rules! is_subject_to_quota {
    () => {
        concat!(
            "(histories.window_cut IS NOT NULL \
             OR (SELECT 1 FROM snapshots WHERE snapshots.bucket_id = histories.bucket_id AND NOT (",
            $crate::snapshots::safe_points::recover::is_loss_snapshot!(),
            ") LIMIT 1) IS NOT NULL \
             OR (SELECT 1 FROM forks WHERE forks.base_bucket_id = histories.bucket_id LIMIT 1) IS NOT NULL) \
             AND (SELECT 1 FROM bucket_settings AS mark WHERE mark.bucket_id = histories.bucket_id \
             AND mark.name = 'audit_log') IS NULL"
        )
    };
}
pub(super) use is_subject_to_quota;

/// Whether the row `histories` of the row `buckets` is full because of a quota. The accounts'
/// totals are summed at most once per statement, and only if an account has a quota. The first
/// condition is never NULL, so that the lookups of the second run only for an exceeded quota.
macro_rules! exceeds_quota {
    () => {
        concat!(
            "CASE WHEN COALESCE(histories.kept_bytes > buckets.quota_bytes, FALSE) \
             OR EXISTS (SELECT 1 FROM accounts WHERE accounts.quota_bytes IS NOT NULL) \
             AND COALESCE(buckets.owner_id, '100000000001') IN (SELECT accounts.account_id FROM histories AS counted \
             JOIN buckets AS owned ON owned.bucket_id = counted.bucket_id \
             JOIN accounts ON accounts.account_id = COALESCE(owned.owner_id, '100000000001') \
             WHERE counted.kept_bytes > 0 AND accounts.quota_bytes IS NOT NULL AND ",
            $crate::snapshots::quota_limit::has_no_size_limit!("counted"),
            " GROUP BY accounts.account_id, accounts.quota_bytes HAVING SUM(counted.kept_bytes) > accounts.quota_bytes) THEN ",
            $crate::snapshots::quota_limit::is_subject_to_quota!(),
            " ELSE FALSE END"
        )
    };
}
pub(super) use exceeds_quota;

/// Selects the histories without a size limit whose bucket's flag differs from [`required_mode`].
/// The two lowest bits of `history_flags` are the [`HistoryMode`]. The worker runs this each
/// second, so the first condition skips the buckets that no quota concerns.
macro_rules! from_outdated_histories {
    () => {
        concat!(
            "FROM histories JOIN buckets ON buckets.bucket_id = histories.bucket_id \
             WHERE (buckets.quota_bytes IS NOT NULL OR buckets.history_flags % 4 = 3 \
             OR EXISTS (SELECT 1 FROM accounts WHERE accounts.quota_bytes IS NOT NULL)) AND ",
            $crate::snapshots::quota_limit::has_no_size_limit!("histories"),
            " AND (COALESCE(buckets.history_flags, 0) % 4 = 3) <> ",
            $crate::snapshots::quota_limit::exceeds_quota!()
        )
    };
}
pub(super) use from_outdated_histories;

/// Selects each byte quota that limits some history: `account` or `bucket`, its name, the quota and
/// the bytes of history that count against it.
pub(crate) const HISTORY_LEVELS: &str = concat!(
    "SELECT 'account', accounts.name, accounts.quota_bytes, CAST(SUM(kept_bytes) AS BIGINT) FROM histories \
     JOIN buckets ON buckets.bucket_id = histories.bucket_id \
     JOIN accounts ON accounts.account_id = COALESCE(buckets.owner_id, '100000000001') \
     WHERE kept_bytes > 0 AND accounts.quota_bytes > 0 AND ",
    has_no_size_limit!("histories"),
    " GROUP BY accounts.name, accounts.quota_bytes \
     UNION ALL SELECT 'bucket', buckets.name, buckets.quota_bytes, kept_bytes FROM histories \
     JOIN buckets ON buckets.bucket_id = histories.bucket_id WHERE kept_bytes > 0 AND buckets.quota_bytes > 0 AND ",
    has_no_size_limit!("histories"),
    " AND ",
    is_subject_to_quota!(),
    " ORDER BY 1, 2"
);

/// Returns whether a bucket's history would count against the byte quota of `account`, and exceed
/// it together with the histories that the account has.
pub(crate) async fn would_exceed_quota_of(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    account: AccountId,
) -> Result<bool> {
    let sql = concat!(
        "SELECT 1 FROM histories AS added, accounts WHERE added.bucket_id = $1 AND added.kept_bytes > 0 AND ",
        has_no_size_limit!("added"),
        " AND accounts.account_id = $2 AND accounts.quota_bytes < added.kept_bytes + \
         (SELECT COALESCE(SUM(counted.kept_bytes), 0) FROM histories AS counted \
         JOIN buckets AS owned ON owned.bucket_id = counted.bucket_id \
         WHERE COALESCE(owned.owner_id, '100000000001') = $2 AND ",
        has_no_size_limit!("counted"),
        ")"
    );
    let account = account.to_string();
    tx.exists(sql, values![bucket.0, &account]).await
}

/// Returns the mode that follows from the history's own size limit, or else from the quotas.
pub(super) async fn required_mode(tx: &mut Tx<'_>, history: &HistoryRow) -> Result<HistoryMode> {
    let sql = concat!(
        "SELECT 1 FROM histories JOIN buckets ON buckets.bucket_id = histories.bucket_id \
         WHERE histories.bucket_id = $1 AND ",
        exceeds_quota!()
    );
    if history.settings.max_bytes.is_none() && tx.exists(sql, values![history.bucket.0]).await? {
        return Ok(HistoryMode::Full);
    }
    Ok(history.mode())
}
