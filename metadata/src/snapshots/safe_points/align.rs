//! Creates and removes safe points, so that a bucket has one in each region that its policy, its
//! rules or its objects' storage classes name.
//!
//! A *safe point* is the newest state of a bucket whose objects have all reached a region.
//!
//! While any region is offline, a point that is no longer wanted is kept without advancing. Its row
//! has an empty `selection`. The reason is that an operator must remove a lost region's replication
//! rules before giving the region up (`region forget`), and needs the points afterwards to recover
//! objects.

use std::collections::BTreeMap;

use holdfast_macros::boxed;
use holdfast_types::Region;

use super::RegionAvailability;
use crate::buckets;
use crate::buckets::commands::bucket_columns;
use crate::engine::apply::{Apply, json};
use crate::error::Result;
use crate::model::{Bucket, BucketId};
use crate::regions::classes;
use crate::regions::copying::table::Policies;
use crate::regions::queries::region;
use crate::snapshots::histories::{self, HistoryRow, request_review};
use crate::sql::{Tx, values};

/// The column `selection` of each of a bucket's rows in `safe_points`, by region. It describes
/// which objects the region gets, so that a change of the policies is noticed.
type Selections = BTreeMap<Region, String>;

/// Returns the rows that a bucket should have, given its `existing` rows.
fn wanted_selections(
    bucket: &Bucket,
    classes: &[String],
    policies: &Policies,
    availability: &RegionAvailability,
    existing: &Selections,
) -> Result<Selections> {
    let mut wanted_selections = Selections::new();
    if bucket.replication.has_no_safe_points
        || bucket.mode.is_importing()
        || bucket.mode.is_cache()
        || bucket.mode.is_deleting()
    {
        return Ok(wanted_selections);
    }
    if !availability.offline.is_empty() {
        wanted_selections.extend(
            existing
                .keys()
                .map(|region| (region.clone(), String::new())),
        );
    }
    for region in availability
        .regions
        .iter()
        .filter(|_| availability.regions.len() > 1)
    {
        if policies.replicates(bucket, classes, region) {
            let rules = bucket
                .replication
                .rules
                .iter()
                .filter(|it| it.region == *region);
            let rules = Vec::from_iter(rules.map(|it| (&it.filter, it.from_ms)));
            // Include the filters of all policies that name the region, because an object can
            // choose any policy as its storage class.
            let filters = policies
                .with_region(region)
                .map(|it| (&it.name, &it.filters));
            let filters = BTreeMap::from_iter(filters);
            let selection = match filters.get(&bucket.policy) {
                Some(bucket_filters) if bucket_filters.is_empty() => json(&"all")?,
                _ => json(&(&bucket.policy, filters, rules))?,
            };
            wanted_selections.insert(region.clone(), selection);
        }
    }
    Ok(wanted_selections)
}

async fn stored_selections(
    tx: &mut Tx<'_>,
    first: i64,
    last: i64,
) -> Result<BTreeMap<BucketId, Selections>> {
    let sql =
        "SELECT bucket_id, region, selection FROM safe_points WHERE bucket_id BETWEEN $1 AND $2";
    let mut stored_selections = BTreeMap::<_, Selections>::new();
    for row in tx.fetch(sql, values![first, last]).await? {
        let bucket_selections = stored_selections
            .entry(BucketId(row.signed(0)?))
            .or_default();
        bucket_selections.insert(region(&row, 1)?, row.text(2)?);
    }
    Ok(stored_selections)
}

/// Returns a command for each bucket whose rows need to change.
pub(crate) async fn plan(
    tx: &mut Tx<'_>,
    availability: &RegionAvailability,
) -> Result<Vec<AlignSafePoints>> {
    let (policies, mut classes) = (Policies::fetch(tx).await?, classes::all(tx).await?);
    let (mut stored_selections, mut commands) =
        (stored_selections(tx, 0, i64::MAX).await?, Vec::new());
    let sql = concat!(
        "SELECT ",
        bucket_columns!(),
        " FROM buckets ORDER BY bucket_id"
    );
    // One damaged row must not stop the others.
    for bucket in tx
        .fetch(sql, values![])
        .await?
        .iter()
        .flat_map(buckets::commands::read)
    {
        let existing = stored_selections.remove(&bucket.id).unwrap_or_default();
        let classes = classes.remove(&bucket.id).unwrap_or_default();
        if wanted_selections(&bucket, &classes, &policies, availability, &existing)? != existing {
            commands.push(AlignSafePoints {
                bucket: bucket.id,
                starts_history: !bucket.mode.has_history(),
                availability: availability.clone(),
            });
        }
    }
    Ok(commands)
}

/// Adds, changes and removes the rows of one bucket.
pub(crate) struct AlignSafePoints {
    bucket: BucketId,
    /// Whether the command turns history on. Only then does it block the bucket's writes.
    starts_history: bool,
    availability: RegionAvailability,
}

#[boxed]
impl Apply for AlignSafePoints {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let id = self.bucket;
        let bucket = match self.starts_history {
            true => buckets::commands::lock_exclusive_by_id(tx, id).await?,
            false => buckets::commands::lock_by_id(tx, id).await?,
        };
        let Some(bucket) = bucket.filter(|it| self.starts_history || it.mode.has_history()) else {
            return Ok(());
        };
        HistoryRow::lock(tx, id).await?;
        let existing = stored_selections(tx, id.0, id.0)
            .await?
            .remove(&id)
            .unwrap_or_default();
        let (policies, classes) = (
            Policies::fetch(tx).await?,
            classes::of_bucket(tx, id).await?,
        );
        let wanted_selections =
            wanted_selections(&bucket, &classes, &policies, &self.availability, &existing)?;
        if self.starts_history && !wanted_selections.is_empty() {
            histories::enable_history(tx, &bucket.name).await?;
        }
        for region in existing
            .keys()
            .filter(|it| !wanted_selections.contains_key(it))
        {
            let sql = "DELETE FROM safe_points WHERE bucket_id = $1 AND region = $2";
            tx.execute(sql, values![id.0, region.as_str()]).await?;
        }
        for (region, selection) in &wanted_selections {
            tx.execute(
                "INSERT INTO safe_points (bucket_id, region, selection, as_of_ms, is_outdated, begun_ms) \
                 VALUES ($1, $2, $3, 0, 0, 0) ON CONFLICT (bucket_id, region) DO UPDATE SET selection = $3, \
                 is_outdated = 1, progress = NULL WHERE safe_points.selection <> $3",
                values![id.0, region.as_str(), selection],
            )
            .await?;
        }
        request_review(tx, id).await
    }
}
