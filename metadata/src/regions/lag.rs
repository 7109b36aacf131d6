//! Computes the replication lag of regions from their pending and damaged copies.
//!
//! The lag has three sources: copies that are queued (*owed*), copies that have lost more fragments
//! than their parity covers, and buckets that are *unsearched*: their scan for existing objects
//! (the *backfill*) has not finished. An *objective* is the time within which a write should reach
//! a region.

pub(crate) mod damaged;
mod pending;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::query;
use holdfast_types::Region;

use self::damaged::Damage;
use self::pending::{Pending, earlier};
use crate::buckets;
use crate::error::Result;
use crate::regions::copying::table::Policies;
use crate::regions::queries::region;
use crate::regions::{
    Backfill, Lag, Lags, MAX_LOST_COUNTED, MissedObjective, PendingBackfill, objectives,
};
use crate::sql::{Dialect, Row, Tx, values};

/// Examining a damaged blob costs about as much as counting this many pending copies.
const DAMAGE_COST: u64 = 10;

/// Returns a time that has passed for every process, allowing for the skew between their
/// timestamps.
pub(crate) async fn as_of_ms(tx: &mut Tx<'_>) -> Result<u64> {
    let now_ms = tx.database_now_ms().await?;
    Ok(now_ms.saturating_sub(tx.max_clock_skew_ms()))
}

/// Computes the backlog of all regions from about `limit` rows. Must run in a database snapshot
/// that began after `as_of_ms`.
pub(crate) async fn lags(tx: &mut Tx<'_>, as_of_ms: u64, limit: u64) -> Result<Lags> {
    let mut unsearched = unsearched(tx).await?;
    let damage = damaged::all(tx, limit / DAMAGE_COST).await?;
    let backlog_rows = backlog(pending::all(tx, limit).await?, &damage, as_of_ms)?;
    if !damage.incomplete.is_empty() {
        unsearched.extend(all_buckets_as_unscanned(tx, &damage.incomplete).await?);
    }
    Ok(Lags {
        as_of_ms,
        missed: missed(tx, &backlog_rows, as_of_ms).await?,
        owed: backlog_rows,
        damaged: damage.buckets,
        unsearched,
        lost_versions: count_lost_versions(tx).await?,
    })
}

/// Counts the versions that lost some of their bytes when a region was given up.
///
/// Counts each version at its first lost slice, so that the count can stop at its limit.
#[query]
pub async fn count_lost_versions(tx: &mut Tx<'_>) -> Result<u64> {
    /// Counts the versions with a lost blob, up to `$1`.
    macro_rules! count {
        ($slices_of_blob:literal) => {
            concat!(
                "SELECT COUNT(*) FROM (SELECT 1 FROM lost_blobs CROSS JOIN ",
                $slices_of_blob,
                " WHERE slices.blob_id = lost_blobs.blob_id \
                 AND (SELECT 1 FROM versions WHERE versions.uid = slices.owner) IS NOT NULL \
                 AND (SELECT 1 FROM slices AS earlier WHERE earlier.owner = slices.owner AND earlier.start < slices.start \
                 AND (SELECT 1 FROM lost_blobs AS also WHERE also.blob_id = earlier.blob_id) IS NOT NULL \
                 ORDER BY earlier.start DESC LIMIT 1) IS NULL LIMIT $1) AS lost"
            )
        };
    }
    // Both forms force the order of the join. Without statistics, either planner would begin with
    // all slices.
    let sql = match tx.dialect() {
        Dialect::Sqlite => count!("slices"),
        Dialect::Postgres => count!(
            "LATERAL (SELECT * FROM slices WHERE slices.blob_id = lost_blobs.blob_id OFFSET 0) AS slices"
        ),
    };
    tx.number_or_zero(sql, values![MAX_LOST_COUNTED]).await
}

/// Builds the backlog. Copies that are damaged beyond their parity count as missing since they were
/// written.
fn backlog(pending: Vec<Pending>, damage: &Damage, now_ms: u64) -> Result<Vec<Lag>> {
    let mut lags = BTreeMap::new();
    for pending in pending {
        let [awaited, written, older] = pending.queues;
        let queues = || pending.queues.iter();
        let due_ms = queues().filter_map(|queue| queue.due_ms).min();
        let lag = Lag {
            region: pending.region.clone(),
            bucket: pending.bucket.clone(),
            blobs: queues().map(|queue| queue.blobs).sum(),
            bytes: queues().map(|queue| queue.bytes).sum(),
            older: older.blobs,
            oldest_ms: earlier(awaited.since_ms, written.since_ms),
            overdue_since_ms: due_ms.filter(|due| *due < now_ms),
            backfill: backfill(older.bytes, &pending.backfill_row, now_ms)?,
            is_estimate: queues().any(|queue| queue.is_estimate),
        };
        lags.insert((pending.region, pending.bucket), lag);
    }
    for ((region, bucket, _), (len, since_ms)) in &damage.copies {
        let region_bucket = (region.clone(), bucket.clone());
        let lag = lags.entry(region_bucket).or_insert_with(|| Lag {
            region: region.clone(),
            bucket: bucket.clone(),
            blobs: 0,
            bytes: 0,
            older: 0,
            oldest_ms: None,
            overdue_since_ms: None,
            backfill: None,
            is_estimate: false,
        });
        lag.blobs += 1;
        lag.bytes += len;
        lag.oldest_ms = earlier(lag.oldest_ms, Some(*since_ms));
    }
    for lag in lags.values_mut() {
        lag.is_estimate |= damage.incomplete.contains(&lag.region);
    }
    Ok(lags.into_values().collect())
}

/// Reports every bucket as unsearched in `regions`, whose damage was not fully examined. Any bucket
/// may lack copies there.
async fn all_buckets_as_unscanned(
    tx: &mut Tx<'_>,
    regions: &BTreeSet<Region>,
) -> Result<Vec<PendingBackfill>> {
    let sql = "SELECT name FROM buckets ORDER BY name";
    let (rows, mut backfills) = (tx.fetch(sql, values![]).await?, Vec::new());
    for region in regions {
        for row in &rows {
            backfills.push(PendingBackfill {
                region: region.clone(),
                bucket: row.text(0)?,
                versions: 0,
                is_damaged: true,
            });
        }
    }
    Ok(backfills)
}

/// Estimates the progress of a backfill. `backfill_row` is [`Pending::backfill_row`].
fn backfill(pending_bytes: u64, backfill_row: &Row, now_ms: u64) -> Result<Option<Backfill>> {
    let (1.., Some(began_ms)) = (pending_bytes, backfill_row.optional_number(1)?) else {
        return Ok(None);
    };
    let found_bytes = backfill_row.number(0)?.max(pending_bytes);
    let (searched, versions) = (
        backfill_row.number(3)?,
        backfill_row.optional_number(4)?.unwrap_or(0),
    );
    let total_bytes = match backfill_row.truth(2)? {
        true => found_bytes,
        // Extrapolate from the scanned part to the rest of the bucket.
        false => scaled(found_bytes, versions.max(searched), searched).unwrap_or(found_bytes),
    };
    let copied_bytes = found_bytes - pending_bytes;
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

/// Returns the recorded minutes of missed objectives, plus those of the copies that are overdue
/// now.
async fn missed(
    tx: &mut Tx<'_>,
    backlog_rows: &[Lag],
    now_ms: u64,
) -> Result<Vec<MissedObjective>> {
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
    for lag in backlog_rows {
        if let Some(due_ms) = lag.overdue_since_ms {
            let queue = (lag.region.clone(), lag.bucket.clone());
            let (minutes, last_minute) = totals.entry(queue).or_default();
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

/// Returns the buckets with an unfinished backfill scan for a region that a policy or their own
/// rules name.
async fn unsearched(tx: &mut Tx<'_>) -> Result<Vec<PendingBackfill>> {
    let (policies, buckets_with_rules) = (
        Policies::fetch(tx).await?,
        buckets::queries::buckets_with_replication(tx).await?,
    );
    let policy_regions = policies.regions();
    let mut rule_destinations = BTreeSet::new();
    for bucket in buckets_with_rules.iter().filter(|_| tx.has_regions()) {
        rule_destinations.extend(
            bucket
                .replication
                .rules
                .iter()
                .map(|rule| (&rule.region, &bucket.name)),
        );
    }
    let mut regions = policy_regions.clone();
    regions.extend(rule_destinations.iter().map(|(region, _)| *region));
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
            if policy_regions.contains(region) || rule_destinations.contains(&(region, &bucket)) {
                unsearched.push(PendingBackfill {
                    region: region.clone(),
                    bucket,
                    versions,
                    is_damaged: false,
                });
            }
        }
    }
    Ok(unsearched)
}
