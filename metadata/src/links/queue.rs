//! The queue of keys that await replication to another bucket, and the records of the versions that
//! were sent.
//!
//! - A *route* replicates one bucket to one destination. To *visit* a key is to send the versions
//!   that the destination lacks.
//! - A *receipt* records the state of a version that the destination has acknowledged.
//! - A *comparison* queues all keys of a route, to check them against the destination.
//! - A *mirror* is a route of a bucket that is being imported from another S3 service (the source).
//!   It sends local changes back to that source.
//! - A queue row's *stamp* is a counter that rises each time its key is queued.
//!
//! One transaction reads the change log, queues the changed keys, and advances the position in the
//! log. A key has one row in the queue however often it changes. So a destination that is offline
//! does not keep the log from being trimmed, and costs at most one row per key.

use std::collections::{BTreeMap, HashMap};

use holdfast_metadata_macros::{command, query};
use holdfast_runtime::Backoff;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use super::extra_keys::LISTING_PREFIX;
use super::routes;
use super::{Comparison, QueuedKey, Receipt, Route, RoutePlan};
use crate::cleanup;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::events::change_log::advance_consumer;
use crate::events::queries::change_consumer;
use crate::events::{self, ChangeConsumer};
use crate::model::{BucketId, Change, ChangeCursor, Version};
use crate::objects::lookup::versions;
use crate::sql::{Column, ListSql, Row, Tx, list, values};

/// The name under which all routes together read the change log. It can't collide with the name of
/// a webhook's consumer.
pub(crate) const CONSUMER: &str = "links/";
const BATCH_ROWS: usize = 500;
/// Number of consecutive failures after which a key is reported as failed. It is still retried, at
/// growing intervals.
const MAX_ATTEMPTS: u32 = 3;
const MAX_RETRY_PAUSE_MS: u64 = 3_600_000;
const RETRY: Backoff = Backoff::from_millis(500, MAX_RETRY_PAUSE_MS);
/// Keys that differ from the destination are rechecked at least this far apart from each other, so
/// that millions of them do not delay new writes.
const RECHECK_SPACING_MS: u64 = 1000;
/// A comparison raises a key's stamp by this amount, and a change raises it by 1. The end of a
/// visit can thus tell which of the two happened meanwhile.
const COMPARISON_STEP: u64 = 1 << 32;

/// Returns the routes' consumer of the change log, or `None` if changes may have been missed.
async fn consumer_without_gap(tx: &mut Tx<'_>) -> Result<Option<ChangeConsumer>> {
    let consumer = change_consumer(tx, CONSUMER).await?;
    Ok(consumer.filter(|it| it.skipped_ms.is_none()))
}

pub(super) async fn has_missed_changes(tx: &mut Tx<'_>) -> Result<bool> {
    Ok(consumer_without_gap(tx).await?.is_none())
}

pub(crate) async fn has_changes(tx: &mut Tx<'_>) -> Result<bool> {
    match consumer_without_gap(tx).await? {
        Some(consumer) => Ok(!cleanup::queries::changes(tx, consumer.cursor, 1)
            .await?
            .is_empty()),
        None => Ok(true),
    }
}

/// Queues the keys of the next changes. Returns whether more may follow.
#[command(keeps_settings)]
pub(super) async fn enqueue_next_changes(tx: &mut Tx<'_>) -> Result<bool> {
    let Some(consumer) = consumer_without_gap(tx).await? else {
        return resynchronize(tx).await.map(|()| true);
    };
    let changes = cleanup::queries::changes(tx, consumer.cursor, BATCH_ROWS).await?;
    enqueue_changes(tx, &changes, |_| true).await?;
    if let Some(last) = changes.last() {
        advance_consumer(tx, &consumer.name, last.cursor).await?;
    }
    Ok(changes.len() == BATCH_ROWS)
}

/// Called before the change log is trimmed up to `last`. Queues the unread changes up to there, at
/// most `limit`, for the mirrors.
///
/// Other routes recover from a gap in the log with a comparison, but a mirror can't. A comparison
/// does not show whether a key was deleted here or written directly to the source.
pub(crate) async fn enqueue_mirror_changes(
    tx: &mut Tx<'_>,
    last: ChangeCursor,
    limit: usize,
) -> Result<()> {
    let consumer = change_consumer(tx, CONSUMER).await?;
    let Some(consumer) = consumer.filter(|it| it.cursor < last) else {
        return Ok(());
    };
    let mut changes = cleanup::queries::changes(tx, consumer.cursor, limit).await?;
    changes.retain(|it| it.cursor <= last);
    enqueue_changes(tx, &changes, RoutePlan::is_mirror).await
}

async fn enqueue_changes(
    tx: &mut Tx<'_>,
    changes: &[Change],
    is_affected: fn(&RoutePlan) -> bool,
) -> Result<()> {
    // Read the routes after the changes. Otherwise a route that was created in between would be
    // missing, and would never get the changes that were made after its creation.
    let routes = routes::routes(tx, None).await?;
    let now_ms = tx.now_ms();
    for route in routes.iter().filter(|it| is_affected(&it.plan)) {
        let keys = changes
            .iter()
            .rev()
            .filter(|it| it.bucket == route.bucket && route.plan.covers(&it.key))
            .filter(|it| Some(it.sequence) > route.plan.after_sequence)
            .map(|it| (it.key.clone(), Some(it.at_ms.min(now_ms))))
            .collect();
        enqueue(tx, &route.id, keys, 0).await?;
    }
    Ok(())
}

/// Recovers after the log was trimmed before its changes were read, by starting a comparison on
/// every route.
async fn resynchronize(tx: &mut Tx<'_>) -> Result<()> {
    events::commands::register(tx, CONSUMER).await?;
    tx.execute(
        "UPDATE change_consumers SET skipped_ms = NULL WHERE name = $1",
        values![CONSUMER],
    )
    .await?;
    for route in routes::routes(tx, None).await? {
        if !mutant::active(Mutant::LinkIgnoresGap) {
            routes::compare_route(tx, route.id, Comparison::Own).await?;
        }
    }
    Ok(())
}

pub(super) async fn compare_keys(tx: &mut Tx<'_>, route: &Uuid, keys: Vec<Vec<u8>>) -> Result<()> {
    let keys = keys.into_iter().map(|key| (key, None)).collect();
    enqueue(tx, route, keys, Comparison::Own as u64).await
}

/// Queues keys. Each comes with the time of its change, or with `None` if it is queued for a
/// comparison.
async fn enqueue(
    tx: &mut Tx<'_>,
    route: &Uuid,
    keys: BTreeMap<Vec<u8>, Option<u64>>,
    comparison: u64,
) -> Result<()> {
    static SQL: ListSql = ListSql::new(
        &[
            Column::Bytes("wanted"),
            Column::Number("at_ms"),
            Column::Number("compares"),
        ],
        "INSERT INTO link_queue (route_id, key, stamp, changed_ms, comparison, due_ms, attempts) \
         SELECT $2, wanted, $3, at_ms, compares, $3, 0 FROM listed WHERE true \
         ON CONFLICT (route_id, key) DO UPDATE SET stamp = link_queue.stamp + $4, \
         error = CASE WHEN link_queue.attempts > 0 THEN link_queue.error END, \
         changed_ms = COALESCE(link_queue.changed_ms, excluded.changed_ms), \
         comparison = link_queue.comparison | excluded.comparison, \
         due_ms = CASE WHEN link_queue.due_ms < $3 THEN link_queue.due_ms ELSE $3 END",
    );
    if keys.is_empty() {
        return Ok(());
    }
    let keys = list(
        keys.iter()
            .map(|(key, at_ms)| (hex::encode(key), at_ms, comparison)),
    )?;
    let now_ms = tx.now_ms();
    let step = if comparison == 0 { 1 } else { COMPARISON_STEP };
    tx.execute(SQL.text(tx.dialect()), values![&keys, route, now_ms, step])
        .await
        .map(drop)
}

/// Queues the next keys of a route's comparison. Returns whether more may follow.
#[command(keeps_settings)]
pub async fn queue_compared_keys(tx: &mut Tx<'_>, route: Uuid) -> Result<bool> {
    let sql = "SELECT bucket_id, compare_after, plan, comparison FROM link_routes \
               WHERE route_id = $1 AND bucket_id IS NOT NULL AND compare_after IS NOT NULL FOR UPDATE";
    let Some(row) = tx.fetch_one(sql, values![&route]).await? else {
        return Ok(false);
    };
    let plan: RoutePlan = row.json(2)?;
    let sql = "SELECT key, last_modified_ms FROM heads WHERE bucket_id = $1 AND key > $2 ORDER BY key LIMIT $3";
    let rows = tx
        .fetch(sql, values![row.signed(0)?, &row.bytes(1)?, BATCH_ROWS])
        .await?;
    let comparison = row.number(3)?;
    let from_ms = plan
        .earliest_ms()
        .filter(|_| comparison != Comparison::WithReplicas as u64);
    let mut keys = BTreeMap::new();
    for row in &rows {
        let key = row.bytes(0)?;
        if plan.covers(&key) && from_ms <= Some(row.number(1)?) {
            keys.insert(key, None);
        }
    }
    enqueue(tx, &route, keys, comparison).await?;
    let Some(last) = rows.get(BATCH_ROWS - 1) else {
        tx.execute(
            "UPDATE link_routes SET compare_after = $2, comparison = 0 WHERE route_id = $1 AND compare_after < $2",
            values![&route, LISTING_PREFIX],
        )
        .await?;
        return Ok(false);
    };
    let sql = "UPDATE link_routes SET compare_after = $2 WHERE route_id = $1";
    tx.execute(sql, values![&route, &last.bytes(0)?]).await?;
    Ok(true)
}

/// Returns the keys that have waited longest, or no keys if the route's rules have changed.
#[query]
pub async fn due_keys(tx: &mut Tx<'_>, route: &Route, limit: usize) -> Result<Vec<QueuedKey>> {
    let sql = "SELECT key, changed_ms, comparison, stamp, attempts FROM link_queue \
               WHERE route_id = $1 AND due_ms <= $2 ORDER BY due_ms LIMIT $3";
    let now_ms = tx.now_ms();
    let rows = tx.fetch(sql, values![&route.id, now_ms, limit]).await?;
    if !routes::routes(tx, Some(route.bucket))
        .await?
        .iter()
        .any(|it| it.id == route.id && it.plan == route.plan)
    {
        return Ok(Vec::new());
    }
    let read = |row: &Row| {
        Ok(QueuedKey {
            route: route.id,
            key: row.bytes(0)?,
            changed_ms: row.optional_number(1)?,
            is_compared: row.number(2)? != 0,
            sends_replicas: row.number(2)? == Comparison::WithReplicas as u64,
            stamp: row.number(3)?,
            attempts: row.small(4)?,
        })
    };
    rows.iter().map(read).collect()
}

/// A key's versions, the oldest first, and the route's receipts by uid. Fails with `SourceChanged`
/// if the route was removed.
#[query]
pub async fn queued_key_state(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    queued: &QueuedKey,
) -> Result<(Vec<Version>, HashMap<Uuid, Receipt>)> {
    // Read the versions first, because a version can be committed together with its receipt.
    let versions = versions::all_newer(tx, bucket, &queued.key, 0).await?;
    // Check that the route still exists after reading the versions. No version that was written
    // after the route's removal can then be among them.
    let sql = "SELECT 1 FROM link_routes WHERE route_id = $1 AND bucket_id IS NOT NULL";
    tx.fetch_one(sql, values![&queued.route])
        .await?
        .ok_or(MetadataError::SourceChanged)?;
    let sql = "SELECT uid, receipt FROM link_receipts WHERE route_id = $1 AND key = $2";
    let rows = tx.fetch(sql, values![&queued.route, &queued.key]).await?;
    let receipts = rows
        .iter()
        .map(|row| Ok((row.uuid(0)?, row.json(1)?)))
        .collect::<Result<_>>()?;
    Ok((versions, receipts))
}

pub(super) async fn store_receipt(
    tx: &mut Tx<'_>,
    route: &Uuid,
    key: &[u8],
    uid: &Uuid,
    receipt: &Receipt,
) -> Result<()> {
    let sql = "INSERT INTO link_receipts (route_id, key, uid, receipt) SELECT route_id, $2, $3, $4 FROM link_routes \
               WHERE route_id = $1 AND bucket_id IS NOT NULL ON CONFLICT (route_id, key, uid) DO UPDATE SET receipt = $4";
    tx.execute(sql, values![route, key, uid, &json(receipt)?])
        .await
        .map(drop)
}

/// Returns when to visit a key with a recorded difference again: in an hour at the earliest, and
/// after all other queued keys.
async fn next_recheck_ms(tx: &mut Tx<'_>, route: &Uuid) -> Result<u64> {
    let sql = "SELECT due_ms FROM link_queue WHERE route_id = $1 ORDER BY due_ms DESC LIMIT 1";
    let last_ms = tx.number_or_zero(sql, values![route]).await?;
    Ok((last_ms + RECHECK_SPACING_MS).max(tx.now_ms() + MAX_RETRY_PAUSE_MS))
}

/// Stores or removes receipts by uid, in one transaction.
#[command(keeps_settings)]
pub async fn set_receipts(
    tx: &mut Tx<'_>,
    queued: &QueuedKey,
    receipts: Vec<(Uuid, Option<Receipt>)>,
) -> Result<()> {
    let (route, key) = (&queued.route, &queued.key);
    let remove = "DELETE FROM link_receipts WHERE route_id = $1 AND key = $2 AND uid = $3";
    for (uid, receipt) in &receipts {
        match receipt {
            Some(receipt) => store_receipt(tx, route, key, uid, receipt).await?,
            None => drop(tx.execute(remove, values![route, key, uid]).await?),
        }
    }
    Ok(())
}

/// Postpones a key that differs from the destination, with `reason` as its error. This does not
/// count as a failed attempt. If the key was queued again meanwhile, it is due at once instead.
#[command(keeps_settings)]
pub async fn set_key_aside(tx: &mut Tx<'_>, queued: &QueuedKey, reason: String) -> Result<()> {
    let (route, key, stamp) = (&queued.route, &queued.key, queued.stamp);
    let sql = "UPDATE link_queue SET attempts = 0, error = CASE WHEN stamp = $3 THEN $4 END, \
               due_ms = CASE WHEN stamp = $3 THEN $5 ELSE $6 END, \
               comparison = CASE WHEN stamp < $7 THEN 0 ELSE comparison END WHERE route_id = $1 AND key = $2";
    let (recheck_ms, now_ms) = (next_recheck_ms(tx, route).await?, tx.now_ms());
    let stamp_after_comparison = stamp + COMPARISON_STEP;
    let values = values![
        route,
        key,
        stamp,
        &reason,
        recheck_ms,
        now_ms,
        stamp_after_comparison
    ];
    tx.execute(sql, values).await?;
    Ok(())
}

/// Takes a key off the queue after a visit, unless it was queued again meanwhile. `as_of_ms` is
/// when the visit read the key, so all earlier changes have been sent.
#[command(keeps_settings)]
pub async fn finish_key(tx: &mut Tx<'_>, queued: &QueuedKey, as_of_ms: u64) -> Result<()> {
    let (route, key, now_ms) = (&queued.route, &queued.key, tx.now_ms());
    let stamp = queued.stamp + u64::from(mutant::active(Mutant::LinkDropsChange));
    let sql = "DELETE FROM link_queue WHERE route_id = $1 AND key = $2 AND stamp <= $3";
    if tx.execute(sql, values![route, key, stamp]).await? == 0 {
        // The key changed while it was being sent, and goes to the end of the queue.
        let sql = "UPDATE link_queue SET due_ms = $3, attempts = 0, error = NULL, \
                   comparison = CASE WHEN stamp < $5 THEN 0 ELSE comparison END, \
                   changed_ms = CASE WHEN changed_ms < $4 THEN $4 ELSE changed_ms END WHERE route_id = $1 AND key = $2";
        let stamp_after_comparison = queued.stamp + COMPARISON_STEP;
        tx.execute(
            sql,
            values![route, key, now_ms, as_of_ms, stamp_after_comparison],
        )
        .await?;
    }
    Ok(())
}

/// Postpones a key after a failed attempt. After `MAX_ATTEMPTS` consecutive failures, also stores
/// `error`, which reports the key as failed.
#[command(keeps_settings)]
pub async fn fail_key(tx: &mut Tx<'_>, queued: &QueuedKey, error: String) -> Result<()> {
    let (route, key, attempts) = (&queued.route, &queued.key, queued.attempts + 1);
    let due_ms = tx.now_ms() + RETRY.pause(attempts).as_millis() as u64;
    let error = (attempts >= MAX_ATTEMPTS).then_some(error.as_str());
    let sql = "UPDATE link_queue SET attempts = $3, due_ms = $4, error = $5 WHERE route_id = $1 AND key = $2";
    tx.execute(sql, values![route, key, attempts, due_ms, error])
        .await?;
    Ok(())
}
