//! Changes a bucket's replication rules and its waived regions: the regions that are down and that
//! its writes do not wait for.
//!
//! Both are in the bucket's row. They change under its exclusive lock, so each write sees a
//! consistent state.

mod methods;

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_types::Region;

use super::backfill;
use crate::buckets;
use crate::buckets::settings::SetBucketSetting;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::links::{RoutePlan, routes};
use crate::model::Bucket;
use crate::regions::destinations::{BucketReplication, ReplicationRule};
use crate::regions::{Outage, RegionState};
use crate::snapshots::safe_points;
use crate::sql::{Tx, values};

/// Replaces a bucket's replication rules, together with the S3 configuration document that they
/// were parsed from.
pub(crate) struct SetReplicationRules {
    pub(crate) document: SetBucketSetting,
    pub(crate) rules: Vec<ReplicationRule>,
    pub(crate) routes: Vec<RoutePlan>,
}

#[boxed]
impl Apply for SetReplicationRules {
    type Outcome = ();
    const SHAPES_NEW_BYTES: bool = true;

    fn stores(&self) -> bool {
        self.document.stores()
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let mut bucket = buckets::commands::lock_exclusive(tx, &self.document.bucket).await?;
        self.document.apply(tx).await?;
        routes::replace(tx, &bucket, &self.routes, |it| !it.is_mirror()).await?;
        let before = std::mem::replace(&mut bucket.replication.rules, self.rules.clone());
        for rule in &mut bucket.replication.rules {
            // Move the rule's start back a little. The next write may get its timestamp from a
            // process whose clock is slightly behind, and the rule must cover that write.
            rule.from_ms = rule
                .from_ms
                .map(|ms| ms.saturating_sub(tx.max_clock_skew_ms()));
            // A rule that is submitted again keeps its start time.
            for old in &before {
                if old.region == rule.region && old.filter == rule.filter && old.from_ms.is_some() {
                    rule.from_ms = rule.from_ms.min(old.from_ms);
                }
            }
        }
        if bucket.replication.rules == before {
            return Ok(());
        }
        store(tx, &bucket).await?;
        backfill::restart_for_bucket(tx, &bucket.name).await
    }
}

/// Sets whether a bucket's writes wait for a region that is down.
pub(crate) async fn set_outage(
    tx: &mut Tx<'_>,
    bucket: String,
    region: Region,
    outage: Outage,
) -> Result<()> {
    let mut bucket = buckets::commands::lock_exclusive(tx, &bucket).await?;
    bucket.replication.waived.retain(|it| *it != region);
    if outage == Outage::Continue {
        let down = lock_region_down_row(tx, &region).await?;
        down.ok_or(MetadataError::SourceChanged)?;
        bucket.replication.waived.push(region.clone());
    }
    store(tx, &bucket).await
}

/// Enables or disables safe points for a bucket. A *safe point* is a snapshot of the bucket of
/// which a region has every object. Disabling deletes the existing ones.
///
/// # Errors
/// `NoSuchBucket`.
#[command]
pub async fn set_safe_points(tx: &mut Tx<'_>, bucket: &str, are_on: bool) -> Result<()> {
    let mut bucket = buckets::commands::lock_exclusive(tx, bucket).await?;
    bucket.replication.has_no_safe_points = !are_on;
    if !are_on {
        safe_points::drop_all(tx, bucket.id).await?;
    }
    store(tx, &bucket).await
}

/// Declares a region down or up. Declaring it up fails with `SourceChanged` while a bucket still
/// waives it.
#[command(shapes_new_bytes)]
pub(crate) async fn set_region_state(
    tx: &mut Tx<'_>,
    region: &Region,
    state: RegionState,
) -> Result<()> {
    let now_ms = tx.now_ms();
    if state == RegionState::Down {
        tx.execute(
            "INSERT INTO regions_down (name, since_ms) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
            values![region.as_str(), now_ms],
        )
        .await?;
        return Ok(());
    }
    tx.execute(
        "DELETE FROM regions_down WHERE name = $1",
        values![region.as_str()],
    )
    .await?;
    let buckets = crate::buckets::queries::buckets_with_replication(tx).await?;
    if buckets
        .iter()
        .any(|it| it.replication.waived.contains(region))
    {
        return Err(MetadataError::SourceChanged);
    }
    Ok(())
}

/// Returns since when a region is down, and locks the row so that it stays down until the
/// transaction ends.
async fn lock_region_down_row(tx: &mut Tx<'_>, region: &Region) -> Result<Option<u64>> {
    let sql = "SELECT since_ms FROM regions_down WHERE name = $1 FOR UPDATE";
    let row = tx.fetch_one(sql, values![region.as_str()]).await?;
    row.map(|row| row.number(0)).transpose()
}

async fn store(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<()> {
    let replication = Some(&bucket.replication).filter(|it| **it != BucketReplication::default());
    let replication = replication.map(crate::engine::apply::json).transpose()?;
    tx.execute(
        "UPDATE buckets SET replication = $2 WHERE bucket_id = $1",
        values![bucket.id.0, replication.as_deref()],
    )
    .await?;
    Ok(())
}
