//! Records the largest size of each bucket on each day. An idle store writes once a day.

use holdfast_macros::boxed;
use holdfast_metadata_macros::{command, query};
use holdfast_model::usage::{DAY_MS, KEPT_DAYS, start_of_day};
use holdfast_types::Region;

use crate::error::Result;
use crate::handle::Metadata;
use crate::model::Policy;
use crate::sql::Column::{Number, Text};
use crate::sql::{ListSql, Tx, list, values};

/// The account's id, the bucket, the account's name, the stored bytes and the raw bytes.
type BucketSize = (String, String, String, u64, u64);

/// Skips a bucket that has moved since its size was read, so that its former account does not pay too.
static RECORD: ListSql = ListSql::new(
    &[
        Text("account_id"),
        Text("bucket"),
        Text("account_name"),
        Number("stored_bytes"),
        Number("raw_bytes"),
    ],
    "INSERT INTO usage_space (start_ms, account_id, bucket, account_name, stored_bytes, raw_bytes) \
     SELECT $2, account_id, bucket, account_name, stored_bytes, raw_bytes FROM listed WHERE NOT EXISTS \
     (SELECT 1 FROM buckets WHERE name = listed.bucket AND COALESCE(owner_id, '100000000001') <> listed.account_id) \
     ON CONFLICT (start_ms, account_id, bucket) DO UPDATE SET stored_bytes = excluded.stored_bytes, \
     raw_bytes = excluded.raw_bytes WHERE usage_space.stored_bytes < excluded.stored_bytes",
);

impl Metadata {
    /// Records the buckets that have grown today. Days on which nothing was recorded, as when the
    /// store was stopped, first get today's sizes. Returns whether more such days may remain.
    ///
    /// `home` is the region in which the data is assumed to have been written.
    #[boxed]
    pub async fn record_space(&self, home: &Region) -> Result<bool> {
        let today_ms = start_of_day(self.trusted_ms());
        let oldest_ms = today_ms.saturating_sub(KEPT_DAYS * DAY_MS);
        let last_ms = self.last_day_with_space(today_ms).await?;
        let first_ms = last_ms.map_or(today_ms, |it| (it + DAY_MS).clamp(oldest_ms, today_ms));
        for day_ms in (first_ms..=today_ms).step_by(DAY_MS as usize) {
            let grown = self.grown_buckets(day_ms, home).await?;
            if !grown.is_empty() {
                self.add_space(day_ms, &list(grown)?).await?;
                return Ok(day_ms < today_ms);
            }
        }
        Ok(false)
    }
}

#[query]
async fn last_day_with_space(tx: &mut Tx<'_>, today_ms: u64) -> Result<Option<u64>> {
    let sql =
        "SELECT start_ms FROM usage_space WHERE start_ms <= $1 ORDER BY start_ms DESC LIMIT 1";
    let row = tx.fetch_one(sql, values![today_ms]).await?;
    row.map(|row| row.number(0)).transpose()
}

/// Returns the buckets that existed on a day, and have no row for it or are now larger.
#[query]
async fn grown_buckets(tx: &mut Tx<'_>, day_ms: u64, home: &Region) -> Result<Vec<BucketSize>> {
    let sql = "SELECT owner, bucket, COALESCE((SELECT name FROM accounts WHERE account_id = owner), ''), bytes, versions, \
               (SELECT detail FROM policies WHERE name = policy) FROM \
               (SELECT COALESCE(owner_id, '100000000001') AS owner, name AS bucket, policy, \
               CAST(COALESCE(SUM(bytes), 0) AS BIGINT) AS bytes, CAST(COALESCE(SUM(versions), 0) AS BIGINT) AS versions \
               FROM buckets LEFT JOIN (SELECT bucket_id, versions, bytes + part_bytes AS bytes FROM usage \
               UNION ALL SELECT bucket_id, versions, bytes + part_bytes FROM usage_deltas \
               UNION ALL SELECT bucket_id, kept_versions, kept_bytes FROM histories) AS counted \
               ON counted.bucket_id = buckets.bucket_id WHERE created_ms < $2 GROUP BY 1, 2, 3) AS sizes \
               WHERE bytes > COALESCE((SELECT stored_bytes FROM usage_space AS known \
               WHERE start_ms = $1 AND account_id = owner AND known.bucket = sizes.bucket), -1)";
    let mut grown = Vec::new();
    for row in tx.fetch(sql, values![day_ms, day_ms + DAY_MS]).await? {
        let (bytes, versions) = (row.number(3)?, row.signed(4)?.max(1).unsigned_abs());
        let policy: Option<Policy> = row.optional_json(5)?;
        let raw_bytes = policy.map_or(bytes, |it| raw_bytes(it, home, bytes, versions));
        grown.push((row.text(0)?, row.text(1)?, row.text(2)?, bytes, raw_bytes));
    }
    Ok(grown)
}

/// Records a day's bucket sizes. `sizes` is a JSON list of [`BucketSize`].
#[command(keeps_settings)]
async fn add_space(tx: &mut Tx<'_>, day_ms: u64, sizes: &str) -> Result<()> {
    let sql = RECORD.text(tx.dialect());
    tx.execute(sql, values![sizes, day_ms]).await.map(drop)
}

/// Estimates the bytes on the drives of all regions, as if every object had the average size.
fn raw_bytes(policy: Policy, home: &Region, bytes: u64, versions: u64) -> u64 {
    let policy = policy.for_key(b"");
    let others = policy.regions.iter().map(|it| &it.region);
    let regions = others.filter(|it| *it != home).chain([home]);
    regions
        .map(|region| policy.scheme_in(region, bytes / versions).layout)
        .map(|layout| bytes.div_ceil(layout.k().into()) * u64::from(layout.width()))
        .sum()
}
