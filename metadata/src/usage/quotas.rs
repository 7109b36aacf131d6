//! How full the quotas are, for metrics and for the problems that `holdfast admin status` reports.

use holdfast_metadata_macros::query;

use crate::buckets::quota::account::account_total;
use crate::error::Result;
use crate::snapshots::quota_limit::HISTORY_LEVELS;
use crate::sql::{Tx, values};

/// One limit of a quota, and how much of it is used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaLevel {
    /// `bucket` or `account`.
    pub of: String,
    /// The name of the bucket or the account.
    pub name: String,
    /// `bytes`, `objects`, or `history` for the bytes of history that the byte quota limits.
    pub unit: &'static str,
    /// The bytes or objects that count against the limit.
    pub used: u64,
    /// Never 0.
    pub limit: u64,
}

impl QuotaLevel {
    /// Returns the used share, rounded down.
    pub fn percent(&self) -> u128 {
        u128::from(self.used) * 100 / u128::from(self.limit)
    }
}

/// Returns up to `limit` quota levels, the fullest first. A quota of 0 is left out, because it is
/// meant to refuse all writes.
#[query]
pub async fn quota_levels(tx: &mut Tx<'_>, limit: usize) -> Result<Vec<QuotaLevel>> {
    let sql = concat!(
        "SELECT 'account', name, quota_bytes, ",
        account_total!("bytes + part_bytes"),
        ", quota_objects, ",
        account_total!("versions"),
        " FROM accounts WHERE quota_bytes > 0 OR quota_objects > 0 \
         UNION ALL SELECT 'bucket', name, quota_bytes, CAST(COALESCE(SUM(bytes + part_bytes), 0) AS BIGINT), \
         quota_objects, CAST(COALESCE(SUM(versions), 0) AS BIGINT) FROM buckets \
         LEFT JOIN (SELECT bucket_id, versions, bytes, part_bytes FROM usage \
         UNION ALL SELECT bucket_id, versions, bytes, part_bytes FROM usage_deltas) AS counted \
         ON counted.bucket_id = buckets.bucket_id WHERE quota_bytes > 0 OR quota_objects > 0 \
         GROUP BY name, quota_bytes, quota_objects ORDER BY 1, 2"
    );
    let mut levels = Vec::new();
    for row in tx.fetch(sql, values![]).await? {
        for (unit, column) in [("bytes", 2), ("objects", 4)] {
            if let Some(limit @ 1..) = row.optional_number(column)? {
                levels.push(QuotaLevel {
                    of: row.text(0)?,
                    name: row.text(1)?,
                    unit,
                    used: row.signed(column + 1)?.max(0).unsigned_abs(),
                    limit,
                });
            }
        }
    }
    for row in tx.fetch(HISTORY_LEVELS, values![]).await? {
        levels.push(QuotaLevel {
            of: row.text(0)?,
            name: row.text(1)?,
            unit: "history",
            used: row.number(3)?,
            limit: row.number(2)?,
        });
    }
    levels.sort_by_key(|it| std::cmp::Reverse(it.percent()));
    levels.truncate(limit);
    Ok(levels)
}
