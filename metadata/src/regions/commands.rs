//! Commands that add and remove regions, and that queue and cancel their pending copies. See
//! [`crate::regions`].
//!
//! A *backfill* scans a bucket for existing objects that a newly added destination region lacks. A
//! *copy on demand* is a region's cached copy of a blob. It can be evicted, unlike the *full copy*
//! that a policy requires.

use holdfast_metadata_macros::command;
use holdfast_types::{BlobId, Region};

use super::backfill;
use crate::buckets;
use crate::cluster::drives::queries as duty_queries;
use crate::cluster::settings;
use crate::error::{MetadataError, Result};
use crate::model::BucketId;
use crate::objects::locks;
use crate::placement::{blob_list, blobs};
use crate::regions::copying::table::CopyPlan;
use crate::regions::copying::{self, attempts};
use crate::regions::{CommitRequirement, CopyPriority, demand};
use crate::snapshots::safe_points;
use crate::sql::{Tx, values};

/// Adds a region. No process without support for regions may be running, and none can start
/// afterwards.
///
/// # Errors
/// `Exists`.
#[command]
pub async fn add_region(tx: &mut Tx<'_>, region: Region) -> Result<()> {
    let now_ms = tx.now_ms();
    let added = tx
        .execute(
            "INSERT INTO regions (name, added_ms) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
            values![region.as_str(), now_ms],
        )
        .await?;
    if added == 0 {
        return Err(MetadataError::Exists("region"));
    }
    Ok(())
}

/// Removes an empty region, and returns whether it existed.
///
/// The caller must ensure that it stores no data.
#[command]
pub async fn remove_region(tx: &mut Tx<'_>, region: Region) -> Result<bool> {
    let name = region.as_str();
    for sql in [
        "DELETE FROM owed_copies WHERE region = $1",
        "DELETE FROM region_searches WHERE region = $1",
        "DELETE FROM missed_objectives WHERE region = $1",
        "DELETE FROM bandwidth_limits WHERE from_region = $1 OR to_region = $1",
    ]
    .into_iter()
    .chain(demand::table::FORGET_REGION)
    .chain(safe_points::FORGET_REGION)
    {
        tx.execute(sql, values![name]).await?;
    }
    let removed = tx
        .execute("DELETE FROM regions WHERE name = $1", values![name])
        .await?;
    Ok(removed > 0)
}

/// Queues copies that a request is waiting for, before the bytes are committed as a version.
#[command]
pub async fn queue_awaited_copies(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    requirements: &[CommitRequirement],
) -> Result<()> {
    let to_copy = |requirement: &CommitRequirement| {
        let plan = CopyPlan {
            bucket,
            policy: requirement.policy.clone(),
            to: requirement.destinations.clone(),
            class: None,
        };
        (plan, requirement.bytes)
    };
    let copies: Vec<_> = requirements.iter().map(to_copy).collect();
    copying::table::queue_all(tx, &copies, CopyPriority::Awaited).await
}

/// Cancels a blob's pending copy to this region if the region no longer needs the blob, already has
/// it, or no region has it. The command checks these conditions itself. If the region has a copy on
/// demand and a bucket needs the blob there, that copy becomes a full copy. A copy on demand that
/// has not been made yet is cancelled.
#[command]
pub async fn cancel_pending_copy(tx: &mut Tx<'_>, blob: BlobId) -> Result<()> {
    let (blob, region) = (&blob, &tx.region.clone());
    let listed = blob_list(&[*blob])?;
    let mut statements = vec![locks::exclusive_blob(blob), blobs::locked_state(blob)];
    statements.push(attempts::promote(tx, &listed, region));
    statements.extend(demand::table::cancel(blob, region));
    tx.run_sequentially(&statements).await?;
    copying::table::cancel_if_unneeded(tx, blob, region).await
}

/// Cancels one page of pending copies to a region that the policy no longer names. Returns the
/// cursor for the next page.
#[command]
pub(super) async fn cancel_unwanted_page(
    tx: &mut Tx<'_>,
    policy: &str,
    region: &Region,
    after: Option<BlobId>,
) -> Result<Option<BlobId>> {
    tx.run_sequentially(&[locks::Lock::policy(policy).share()])
        .await?;
    copying::table::cancel_unwanted_copies(tx, region, after, BATCH_SIZE).await
}

/// Number of rows that one transaction examines.
const BATCH_SIZE: usize = 500;

/// Records which buckets need a backfill to this region. Call it again after some seconds,
/// because a backfill begins only at the second call.
#[command]
pub async fn register_backfills(tx: &mut Tx<'_>) -> Result<()> {
    let region = tx.region.clone();
    restart_backfills_after_upgrade(tx).await?;
    backfill::register_scans(tx, &region).await
}

async fn restart_backfills_after_upgrade(tx: &mut Tx<'_>) -> Result<()> {
    // Before 0.5.0 an object with a storage class was not sent to the regions of its bucket's
    // policy.
    if claim_one_time_task(tx, "searched_for_classes").await? {
        backfill::restart_all(tx).await?;
    }
    // Up to 0.22.0 a bucket's storage classes were not recorded.
    if claim_one_time_task(tx, "searched_for_copied_classes").await? {
        backfill::restart_without_safe_points(tx).await?;
    }
    Ok(())
}

/// Returns true only the first time that it is called with `setting` in this store. It stores the
/// setting to remember that.
async fn claim_one_time_task(tx: &mut Tx<'_>, setting: &str) -> Result<bool> {
    if settings::queries::setting(tx, setting).await?.is_some() {
        return Ok(false);
    }
    let sql = "INSERT INTO settings (name, value) VALUES ($1, 'yes') ON CONFLICT (name) DO NOTHING";
    Ok(tx.execute(sql, values![setting]).await? > 0)
}

/// Continues a backfill: scans `limit` more versions of a bucket, and queues copies of the
/// bytes that this region lacks. Returns the bucket, or `None` if no backfill is pending now.
#[command]
pub async fn continue_backfill(tx: &mut Tx<'_>, limit: usize) -> Result<Option<BucketId>> {
    let region = tx.region.clone();
    let oldest = duty_queries::running(tx).await?.oldest;
    let Some(scan) = backfill::next(tx, &region, oldest).await? else {
        return Ok(None);
    };
    let bucket = buckets::queries::of_id(tx, scan.bucket).await?;
    backfill::scan_page(tx, &region, &scan, bucket.as_ref(), limit).await?;
    Ok(Some(scan.bucket))
}
