//! How far regions are behind, computed from the copies that they are owed.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::MetadataError;
use crate::queries::buckets;
use crate::queries::regions::region;
use crate::regions::{Backfill, Lag, Lags, MissedObjective, Unsearched};
use crate::sql::{Row, Tx, values};
use crate::tables::copies::Policies;
use crate::tables::intact::is_damaged_copy;
use crate::tables::objectives;

/// What all regions are owed. It reads all that is owed: for operators and meters, not for requests.
pub(crate) async fn lags(tx: &mut Tx<'_>) -> Result<Lags, MetadataError> {
    // Asked before the rows are: what was acknowledged by then is among them. Two processes may date the same
    // moment a little apart.
    let now_ms = tx.database_now_ms().await?;
    let as_of_ms = now_ms.saturating_sub(tx.dates_apart_ms());
    // Before the debts: a search that ends between the two must show in one of them.
    let unsearched = unsearched(tx).await?;
    let owed = owed(tx, as_of_ms).await?;
    Ok(Lags {
        as_of_ms,
        missed: missed(tx, &owed, as_of_ms).await?,
        owed,
        unsearched,
        lost_versions: lost_versions(tx).await?,
    })
}

pub(crate) async fn lost_versions(tx: &mut Tx<'_>) -> Result<u64, MetadataError> {
    let sql = "SELECT COUNT(DISTINCT versions.uid) FROM lost_blobs \
               JOIN slices ON slices.blob_id = lost_blobs.blob_id \
               JOIN versions ON versions.uid = slices.owner";
    let row = tx.fetch_one(sql, values![]).await?;
    row.map_or(Ok(0), |row| row.number(0))
}

/// The backlog also has the copies that are damaged beyond their parity, as missing since they were written.
async fn owed(tx: &mut Tx<'_>, now_ms: u64) -> Result<Vec<Lag>, MetadataError> {
    let rows = tx
        .fetch(
            concat!("SELECT owed.region, buckets.name, owed.blobs, owed.bytes, owed.older, owed.oldest_ms, \
             owed.due_ms, owed.older_bytes, search.found_bytes, search.began_ms, search.is_done, \
             search.versions, usage.versions \
             FROM (SELECT region, bucket_id, COUNT(*) AS blobs, CAST(SUM(len) AS BIGINT) AS bytes, \
             CAST(SUM(CASE WHEN turn = 2 THEN 1 ELSE 0 END) AS BIGINT) AS older, \
             CAST(SUM(CASE WHEN turn = 2 THEN len ELSE 0 END) AS BIGINT) AS older_bytes, \
             MIN(CASE WHEN turn < 2 THEN since_ms END) AS oldest_ms, MIN(due_ms) AS due_ms \
             FROM (SELECT region, bucket_id, turn, len, since_ms, due_ms FROM owed_copies UNION ALL \
             SELECT hurt.region, versions.bucket_id, 1, blobs.len, blobs.since_ms, CAST(NULL AS BIGINT) \
             FROM (SELECT DISTINCT blob_id, region FROM debts) AS hurt \
             JOIN blobs ON blobs.blob_id = hurt.blob_id JOIN slices ON slices.blob_id = hurt.blob_id \
             JOIN versions ON versions.uid = slices.owner WHERE ",
             is_damaged_copy!("hurt.blob_id", "hurt.region"),
             " GROUP BY hurt.blob_id, hurt.region, versions.bucket_id, blobs.len, blobs.since_ms) AS backlog \
             GROUP BY region, bucket_id) AS owed \
             JOIN buckets ON buckets.bucket_id = owed.bucket_id \
             LEFT JOIN region_searches AS search \
             ON search.region = owed.region AND search.bucket_id = owed.bucket_id \
             LEFT JOIN usage ON usage.bucket_id = owed.bucket_id AND usage.versions > 0 \
             ORDER BY owed.region, buckets.name"),
            values![],
        )
        .await?;
    let lag = |row: Row| {
        Ok(Lag {
            region: region(&row, 0)?,
            bucket: row.text(1)?,
            blobs: row.number(2)?,
            bytes: row.number(3)?,
            older: row.number(4)?,
            oldest_ms: row.optional_number(5)?,
            overdue_since_ms: row.optional_number(6)?.filter(|due| *due < now_ms),
            backfill: backfill(&row.without(7), now_ms)?,
        })
    };
    rows.into_iter().map(lag).collect()
}

fn backfill(row: &Row, now_ms: u64) -> Result<Option<Backfill>, MetadataError> {
    let (owed_bytes @ 1.., Some(began_ms)) = (row.number(0)?, row.optional_number(2)?) else {
        return Ok(None);
    };
    let found_bytes = row.number(1)?.max(owed_bytes);
    let (searched, versions) = (row.number(4)?, row.optional_number(5)?.unwrap_or(0));
    let total_bytes = match row.truth(3)? {
        true => found_bytes,
        // The rest of the bucket is taken to be like what was searched.
        false => scaled(found_bytes, versions.max(searched), searched).unwrap_or(found_bytes),
    };
    let copied_bytes = found_bytes - owed_bytes;
    let left_ms = scaled(
        now_ms.saturating_sub(began_ms),
        total_bytes - copied_bytes,
        copied_bytes,
    );
    Ok(Some(Backfill {
        copied_bytes,
        total_bytes,
        left_seconds: left_ms.map(|ms| ms.div_ceil(1000)),
    }))
}

/// `value * numerator / denominator`.
fn scaled(value: u64, numerator: u64, denominator: u64) -> Option<u64> {
    let product = u128::from(value) * u128::from(numerator);
    product.checked_div(denominator.into())?.try_into().ok()
}

/// The recorded totals, with the minutes of the copies that are overdue now.
async fn missed(
    tx: &mut Tx<'_>,
    owed: &[Lag],
    now_ms: u64,
) -> Result<Vec<MissedObjective>, MetadataError> {
    let rows = tx
        .fetch(
            "SELECT missed.region, buckets.name, missed.minutes, missed.last_minute \
             FROM missed_objectives AS missed JOIN buckets ON buckets.bucket_id = missed.bucket_id",
            values![],
        )
        .await?;
    let mut totals = BTreeMap::new();
    for row in &rows {
        totals.insert(
            (region(row, 0)?, row.text(1)?),
            (row.number(2)?, row.number(3)?),
        );
    }
    for lag in owed {
        if let Some(due_ms) = lag.overdue_since_ms {
            let of = (lag.region.clone(), lag.bucket.clone());
            let (minutes, last_minute) = totals.entry(of).or_default();
            *minutes += objectives::unrecorded(due_ms, *last_minute, now_ms);
        }
    }
    let missed = |((region, bucket), (minutes, _))| MissedObjective {
        region,
        bucket,
        minutes,
    };
    Ok(totals.into_iter().map(missed).collect())
}

/// Buckets that were not yet searched to their end for the regions that policies or their own rules name.
async fn unsearched(tx: &mut Tx<'_>) -> Result<Vec<Unsearched>, MetadataError> {
    let (policies, with_rules) = (
        Policies::fetch(tx).await?,
        buckets::with_replication(tx).await?,
    );
    let by_policies = policies.regions();
    let mut by_rules = BTreeSet::new();
    for bucket in with_rules.iter().filter(|_| tx.has_regions()) {
        by_rules.extend(
            bucket
                .replication
                .rules
                .iter()
                .map(|rule| (&rule.region, &bucket.name)),
        );
    }
    let mut regions = by_policies.clone();
    regions.extend(by_rules.iter().map(|(region, _)| *region));
    let mut unsearched = Vec::new();
    for region in regions {
        let rows = tx
            .fetch(
                "SELECT buckets.name, COALESCE(search.versions, 0) FROM buckets \
                 LEFT JOIN region_searches AS search \
                 ON search.region = $1 AND search.bucket_id = buckets.bucket_id \
                 WHERE COALESCE(search.is_done, 0) = 0 ORDER BY buckets.name",
                values![region.as_str()],
            )
            .await?;
        for row in rows {
            let (bucket, versions) = (row.text(0)?, row.number(1)?);
            if by_policies.contains(region) || by_rules.contains(&(region, &bucket)) {
                unsearched.push(Unsearched {
                    region: region.clone(),
                    bucket,
                    versions,
                });
            }
        }
    }
    Ok(unsearched)
}
