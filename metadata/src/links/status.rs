//! Reports the replication status of routes and of single versions.
//!
//! A *route* replicates one bucket to one destination. A *receipt* records the state of a version
//! that the destination has acknowledged. A key that keeps failing is *set aside* and retried
//! rarely.

use holdfast_metadata_macros::query;
use uuid::Uuid;

use super::queue::{self, CONSUMER};
use super::{Conflict, Pair, Receipt, RouteStatus, Subject, differences, routes};
use crate::error::{MetadataError, Result};
use crate::model::{BucketId, MAX_COUNTED_ROWS, Version};
use crate::objects::lookup::versions;
use crate::regions::Replication;
use crate::sql::{Row, Tx, values};

/// Returns all enabled routes, or those of one bucket, each with its backlog. The transaction must
/// see one snapshot.
#[query(snapshot)]
pub async fn route_statuses(tx: &mut Tx<'_>, only: Option<BucketId>) -> Result<Vec<RouteStatus>> {
    let mut routes = routes::routes(tx, only).await?;
    routes.retain(|it| !it.plan.is_disabled());
    if routes.is_empty() {
        return Ok(Vec::new());
    }
    let sql = "SELECT bucket_id, COUNT(DISTINCT key), MIN(at_ms), COUNT(*) FROM (SELECT bucket_id, key, at_ms FROM changes \
               WHERE (transaction_id, change_number) > (SELECT transaction_id, change_number FROM change_consumers WHERE name = $1) \
               ORDER BY transaction_id, change_number LIMIT $2) AS unread GROUP BY bucket_id";
    let unread_changes = tx.fetch(sql, values![CONSUMER, MAX_COUNTED_ROWS]).await?;
    let is_truncated = unread_changes
        .iter()
        .map(|row| row.number(3))
        .sum::<Result<u64>>()?
        == MAX_COUNTED_ROWS;
    let is_backlog_unknown = is_truncated || queue::has_missed_changes(tx).await?;
    let mut statuses = Vec::new();
    for mut route in routes {
        let sql = "SELECT (SELECT COUNT(*) FROM (SELECT 1 FROM link_queue WHERE route_id = $1 LIMIT $2) AS pending), \
                   (SELECT COUNT(*) FROM (SELECT 1 FROM link_queue WHERE route_id = $1 AND error IS NOT NULL LIMIT $2) AS failed), \
                   (SELECT MIN(changed_ms) FROM link_queue WHERE route_id = $1 AND changed_ms IS NOT NULL)";
        let row = tx
            .fetch_one(sql, values![&route.id, MAX_COUNTED_ROWS])
            .await?
            .ok_or(MetadataError::NotFound("route"))?;
        let (mut pending, mut oldest_ms) =
            (row.number(0)?, row.optional_number(2)?.unwrap_or(u64::MAX));
        if let Some(bucket_changes) = unread_changes
            .iter()
            .find(|it| it.signed(0).is_ok_and(|id| id == route.bucket.0))
        {
            pending += bucket_changes.number(1)?;
            oldest_ms = oldest_ms.min(bucket_changes.number(2)?);
        }
        route.is_comparing |= is_backlog_unknown;
        statuses.push(RouteStatus {
            differences: differences::open_differences(tx, route.pair()).await?,
            route,
            pending,
            failed: row.number(1)?,
            lag_ms: tx.now_ms().saturating_sub(oldest_ms),
        });
    }
    Ok(statuses)
}

/// Selects one row for each route of bucket $1. The columns are the route's destination and rules,
/// its receipt for version $3, the last error of key $2, and the route's id.
const ROUTES_OF_VERSION: &str = "SELECT plan, (SELECT receipt FROM link_receipts WHERE route_id = routes.route_id AND key = $2 AND uid = $3), \
     (SELECT error FROM link_queue WHERE route_id = routes.route_id AND key = $2), route_id \
     FROM link_routes AS routes WHERE bucket_id = $1";

/// Whether a rule still has to send the version.
pub(crate) async fn is_unsent(tx: &mut Tx<'_>, uid: &Uuid) -> Result<bool> {
    let Some(version) = versions::of_uid(tx, uid).await? else {
        return Ok(false);
    };
    for row in tx
        .fetch(
            ROUTES_OF_VERSION,
            values![version.bucket.0, &version.key, uid],
        )
        .await?
    {
        if row.optional_text(1)?.is_none() && version.link_rule(&row.json(0)?).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A version's state on each route that sends it.
#[query(lookup)]
pub async fn route_states_of(tx: &mut Tx<'_>, version: &Version) -> Result<Vec<Replication>> {
    let mut states = Vec::new();
    for row in tx
        .fetch(
            ROUTES_OF_VERSION,
            values![version.bucket.0, &version.key, &version.uid],
        )
        .await?
    {
        let plan: super::RoutePlan = row.json(0)?;
        let is_mirrored = plan.is_mirror() && version.is_current && !version.is_imported();
        if is_mirrored || version.link_rule(&plan).is_some() {
            states.push(
                match (row.optional_json::<Receipt>(1)?, row.optional_text(2)?) {
                    (Some(receipt), _) if receipt.is_skipped => Replication::Failed,
                    (Some(receipt), _) if receipt.is_up_to_date(version) => Replication::Completed,
                    (_, Some(_)) => Replication::Failed,
                    (_, None) if differs(tx, row.uuid(3)?, version).await? => Replication::Failed,
                    (_, None) => Replication::Pending,
                },
            );
        }
    }
    Ok(states)
}

/// Returns whether the version's key is recorded as differing from the destination. The queue's
/// error does not always show that, because a key leaves the queue once an operator has accepted
/// the difference.
async fn differs(tx: &mut Tx<'_>, route: Uuid, version: &Version) -> Result<bool> {
    let pair = Pair {
        bucket: version.bucket,
        route: Some(route),
    };
    let key = Subject::Key(String::from_utf8_lossy(&version.key).into_owned());
    Ok(differences::difference(tx, pair, &key).await?.is_some())
}

/// The first keys that a route has set aside, each with its last error.
#[query]
pub async fn failed_keys(
    tx: &mut Tx<'_>,
    route: Uuid,
    limit: usize,
) -> Result<Vec<(Vec<u8>, String)>> {
    let sql = "SELECT key, error FROM link_queue WHERE route_id = $1 AND error IS NOT NULL ORDER BY key LIMIT $2";
    let rows = tx.fetch(sql, values![&route, limit]).await?;
    rows.iter()
        .map(|row| Ok((row.bytes(0)?, row.text(1)?)))
        .collect()
}

/// Returns the conflicts (concurrent writes to one key in two stores) that this store detected,
/// oldest first.
#[query]
pub async fn conflicts(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: Uuid,
    limit: usize,
) -> Result<Vec<Conflict>> {
    let sql = "SELECT uid, key, loser, winner, at_ms FROM link_conflicts WHERE bucket_id = $1 AND uid > $2 ORDER BY uid LIMIT $3";
    let read = |row: &Row| {
        Ok(Conflict {
            id: row.uuid(0)?,
            key: row.bytes(1)?,
            loser: row.text(2)?,
            winner: row.text(3)?,
            at_ms: row.number(4)?,
        })
    };
    tx.fetch(sql, values![bucket.0, &after, limit])
        .await?
        .iter()
        .map(read)
        .collect()
}
