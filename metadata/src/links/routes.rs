//! The table `link_routes`. A bucket's routes change under its exclusive lock.
//!
//! A *route* replicates one bucket to one other bucket. The destination may be at a *link*, which
//! is another S3 service that is registered with this store. A route's `RoutePlan` holds its
//! destination and its rules. A *mirror* is a route without replication rules: while a bucket is
//! imported from another service, its mirror sends local changes back to that service.

use holdfast_metadata_macros::{command, query};
use uuid::Uuid;

use super::queue::CONSUMER;
use super::{Comparison, Route, RoutePlan, registry, starts};
use crate::buckets::mode::Capability;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, BucketId, Versioning};
use crate::sql::{Row, Tx, values};
use crate::{events, grants};

/// How long the record of a conflict (two concurrent writes to a key in different stores) is kept.
const CONFLICT_AGE_MS: u64 = 90 * 24 * 3_600_000;

/// All routes, or those of one bucket.
#[query]
pub async fn routes(tx: &mut Tx<'_>, only: Option<BucketId>) -> Result<Vec<Route>> {
    let sql = "SELECT route_id, routes.bucket_id, name, plan, compare_after, compared_ms, error, \
               (SELECT MIN(due_ms) FROM link_queue WHERE link_queue.route_id = routes.route_id), first_compared_ms \
               FROM link_routes AS routes JOIN buckets ON buckets.bucket_id = routes.bucket_id \
               WHERE routes.bucket_id BETWEEN $1 AND $2 ORDER BY routes.bucket_id, route_id";
    let (first, last) = only.map_or((0, i64::MAX), |it| (it.0, it.0));
    let read = |row: &Row| {
        Ok(Route {
            id: row.uuid(0)?,
            bucket: BucketId(row.signed(1)?),
            name: row.text(2)?,
            plan: row.json(3)?,
            is_comparing: row.optional_bytes(4)?.is_some(),
            compared_ms: row.number(5)?,
            first_compared_ms: row.optional_number(8)?,
            error: row.optional_text(6)?,
            due_ms: row.optional_number(7)?,
        })
    };
    tx.fetch(sql, values![first, last])
        .await?
        .iter()
        .map(read)
        .collect()
}

/// Replaces the bucket's routes that `is_affected` selects with `plans`. If an old route and a plan
/// have the same destination, the route keeps its queue of unsent keys.
pub(crate) async fn replace(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    plans: &[RoutePlan],
    is_affected: fn(&RoutePlan) -> bool,
) -> Result<()> {
    if plans.is_empty() && !bucket.mode.has_routes {
        return Ok(());
    }
    let (mut old, unaffected): (Vec<_>, Vec<_>) = routes(tx, Some(bucket.id))
        .await?
        .into_iter()
        .partition(|it| is_affected(&it.plan));
    let mut has_routes = !unaffected.is_empty();
    for plan in plans {
        if unaffected
            .iter()
            .any(|it| it.plan.destination == plan.destination)
        {
            let (name, destination) = (&bucket.name, &plan.destination);
            return Err(MetadataError::conflict(format!(
                "the import of bucket {name} still mirrors to {destination}"
            )));
        }
        let old_index = old
            .iter()
            .position(|it| it.plan.destination == plan.destination);
        let (mut new_plan, start_ms) = (
            plan.clone(),
            tx.now_ms().saturating_sub(tx.max_clock_skew_ms()),
        );
        starts::inherit(
            &mut new_plan.rules,
            old_index.map_or(&[], |old_index| &old[old_index].plan.rules),
            start_ms,
        );
        // Rules that were never enabled need no route.
        if plan.is_mirror() || !new_plan.rules.is_empty() {
            check_route_allowed(tx, bucket, plan).await?;
            upsert_route(
                tx,
                bucket.id,
                new_plan,
                old_index.map(|old_index| old.remove(old_index)),
            )
            .await?;
            has_routes = true;
        }
    }
    for route in &old {
        tx.execute(
            "UPDATE link_routes SET bucket_id = NULL, link = NULL WHERE route_id = $1",
            values![&route.id],
        )
        .await?;
    }
    bucket.set_mode(tx, |it| it.has_routes = has_routes).await?;
    Ok(())
}

async fn check_route_allowed(tx: &mut Tx<'_>, bucket: &Bucket, plan: &RoutePlan) -> Result<()> {
    grants::check_route(tx, bucket, plan).await?;
    if let Some(link) = &plan.destination.link {
        registry::hold(tx, link).await?;
    }
    refuse_if_confined(bucket)?;
    if plan.is_mirror() {
        return Ok(());
    }
    if bucket.versioning != Versioning::Enabled {
        return Err(MetadataError::conflict(
            "replication to another bucket needs versioning: enable it first",
        ));
    }
    bucket.check_allows(Capability::SendReplicas)
}

pub(crate) fn refuse_if_confined(bucket: &Bucket) -> Result<()> {
    if !bucket.regions.is_empty() {
        return Err(MetadataError::conflict(
            "a bucket that is confined to regions can't replicate to another bucket",
        ));
    }
    Ok(())
}

/// Inserts or updates a route. `existing` is the existing route to the same destination.
async fn upsert_route(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    plan: RoutePlan,
    existing: Option<Route>,
) -> Result<()> {
    let now_ms = tx.now_ms();
    if existing.as_ref().is_some_and(|it| it.plan == plan) {
        return Ok(());
    }
    let id = existing.as_ref().map_or_else(Uuid::now_v7, |it| it.id);
    let sql = "INSERT INTO link_routes (route_id, bucket_id, link, plan, compared_ms, comparison) VALUES ($1, $2, $3, $4, $5, 0) \
               ON CONFLICT (route_id) DO UPDATE SET plan = $4";
    tx.execute(
        sql,
        values![
            &id,
            bucket.0,
            plan.destination.link.as_deref(),
            &json(&plan)?,
            now_ms
        ],
    )
    .await?;
    events::commands::register(tx, CONSUMER).await?;
    // Start a comparison, to queue the existing versions that the new or changed rules cover. The
    // change log only supplies later writes.
    if !plan.is_mirror() && existing.is_none_or(|it| it.plan.rules != plan.rules) {
        compare_route(tx, id, Comparison::Own).await?;
    }
    Ok(())
}

/// Fails if the bucket has a route that `is_affected` selects. `change` describes the refused
/// change for the error message.
pub(crate) async fn refuse_if_any(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    change: &str,
    is_affected: fn(&RoutePlan) -> bool,
) -> Result<()> {
    if bucket.mode.has_routes
        && let Some(route) = routes(tx, Some(bucket.id))
            .await?
            .iter()
            .find(|it| is_affected(&it.plan))
    {
        let (name, destination) = (&bucket.name, &route.plan.destination);
        return Err(MetadataError::conflict(format!(
            "bucket {name} can't {change} while it replicates to {destination}"
        )));
    }
    Ok(())
}

/// Starts a comparison, which queues all of the bucket's keys to be checked against the
/// destination. If a comparison is running, it starts again from the first key.
#[command(keeps_settings)]
pub async fn compare_route(tx: &mut Tx<'_>, route: Uuid, kind: Comparison) -> Result<()> {
    let sql = "UPDATE link_routes SET compare_after = $2, compared_ms = $3, comparison = comparison | $4, \
               first_compared_ms = COALESCE(first_compared_ms, $3) WHERE route_id = $1";
    tx.execute(sql, values![&route, &b""[..], tx.now_ms(), kind as u64])
        .await?;
    Ok(())
}

/// Schedules an immediate retry for up to 10,000 queued keys that are not due yet, such as keys
/// that keep failing.
#[command(keeps_settings)]
pub async fn retry_route(tx: &mut Tx<'_>, route: Uuid) -> Result<()> {
    let sql = "UPDATE link_queue SET due_ms = $2, error = CASE WHEN attempts > 0 THEN error END WHERE route_id = $1 AND key IN \
               (SELECT key FROM link_queue WHERE route_id = $1 AND due_ms > $2 LIMIT 10000)";
    tx.execute(sql, values![&route, tx.now_ms()]).await?;
    Ok(())
}

/// Records the error with which a destination refuses all writes. `None` clears it.
#[command(keeps_settings)]
pub async fn set_route_error(tx: &mut Tx<'_>, route: Uuid, error: Option<String>) -> Result<()> {
    let sql = "UPDATE link_routes SET error = $2 WHERE route_id = $1";
    tx.execute(sql, values![&route, error.as_deref()]).await?;
    Ok(())
}

pub(crate) async fn needs_pruning(tx: &mut Tx<'_>) -> Result<bool> {
    let sql = "SELECT 1 FROM link_routes WHERE bucket_id IS NULL UNION ALL SELECT 1 FROM link_conflicts WHERE at_ms < $1 LIMIT 1";
    let oldest_ms = tx.trusted_ms().saturating_sub(CONFLICT_AGE_MS);
    tx.exists(sql, values![oldest_ms]).await
}

/// Deletes one batch of expired conflict records, and one batch of the rows of a removed route.
#[command(keeps_settings)]
pub(super) async fn prune_route_rows(tx: &mut Tx<'_>) -> Result<()> {
    let sql = "DELETE FROM link_conflicts WHERE (bucket_id, uid) IN \
               (SELECT bucket_id, uid FROM link_conflicts WHERE at_ms < $1 ORDER BY at_ms LIMIT 500)";
    let oldest_ms = tx.trusted_ms().saturating_sub(CONFLICT_AGE_MS);
    tx.execute(sql, values![oldest_ms]).await?;
    let sql = "SELECT route_id FROM link_routes WHERE bucket_id IS NULL LIMIT 1";
    let Some(row) = tx.fetch_one(sql, values![]).await? else {
        return Ok(());
    };
    let id = row.uuid(0)?;
    for sql in [
        "DELETE FROM link_queue WHERE route_id = $1 AND key IN \
         (SELECT key FROM link_queue WHERE route_id = $1 ORDER BY key LIMIT 500)",
        "DELETE FROM link_receipts WHERE route_id = $1 AND (key, uid) IN \
         (SELECT key, uid FROM link_receipts WHERE route_id = $1 ORDER BY key, uid LIMIT 500)",
        "DELETE FROM link_differences WHERE route_id = $1 AND (bucket_id, subject) IN \
         (SELECT bucket_id, subject FROM link_differences WHERE route_id = $1 ORDER BY bucket_id, subject LIMIT 500)",
        "DELETE FROM link_routes WHERE route_id = $1",
    ] {
        if tx.execute(sql, values![&id]).await? > 0 {
            break;
        }
    }
    let sql =
        "DELETE FROM change_consumers WHERE name = $1 AND NOT EXISTS (SELECT 1 FROM link_routes)";
    tx.execute(sql, values![CONSUMER]).await.map(drop)
}
