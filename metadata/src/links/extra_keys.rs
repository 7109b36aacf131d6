//! The second half of a comparison, which lists the destination to find the keys that only it has.
//!
//! A *comparison* checks all keys of a *route* (a bucket and its replication destination). Its
//! first half queues the local keys.

use holdfast_metadata_macros::{command, query};
use uuid::Uuid;

use super::{RoutePlan, queue};
use crate::error::Result;
use crate::sql::{Column, ListSql, Tx, list, values};

/// The column `compare_after` holds the comparison's cursor. In the first half it is a local key.
/// In the second half it is this byte, which sorts after every key, followed by the cursor of the
/// destination's listing.
pub(super) const LISTING_PREFIX: &[u8] = &[0xff];

/// Returns the cursor at which a comparison continues to list the destination, once all local
/// keys are queued. The cursor is empty at first.
#[query]
pub async fn destination_cursor(tx: &mut Tx<'_>, route: Uuid) -> Result<Option<Vec<u8>>> {
    let sql = "SELECT compare_after FROM link_routes WHERE route_id = $1 AND bucket_id IS NOT NULL AND compare_after >= $2";
    let row = tx.fetch_one(sql, values![&route, LISTING_PREFIX]).await?;
    row.map(|row| Ok(row.bytes(0)?.split_off(LISTING_PREFIX.len())))
        .transpose()
}

/// Processes one page of the destination's listing, which began at `cursor`. Queues those of its
/// `keys` that this bucket has not written or deleted since the route's rules took effect, and
/// saves the cursor `next`. Without `next`, the comparison ends. Does nothing if the comparison has
/// restarted meanwhile.
#[command(keeps_settings)]
pub async fn queue_extra_keys(
    tx: &mut Tx<'_>,
    route: Uuid,
    cursor: Vec<u8>,
    keys: Vec<String>,
    next: Option<Vec<u8>>,
) -> Result<()> {
    static UNKNOWN: ListSql = ListSql::new(
        &[Column::Bytes("wanted")],
        "SELECT wanted FROM listed \
         WHERE (SELECT 1 FROM heads WHERE bucket_id = $2 AND key = wanted AND last_modified_ms >= $3) IS NULL",
    );
    let stored = |cursor: &Vec<u8>| [LISTING_PREFIX, cursor].concat();
    let next = next.as_ref().map(stored).unwrap_or_default();
    let sql = "UPDATE link_routes SET compare_after = NULLIF($3, $4) WHERE route_id = $1 AND compare_after = $2 \
               AND bucket_id IS NOT NULL RETURNING bucket_id, plan";
    let row = tx
        .fetch_one(sql, values![&route, &stored(&cursor), &next, &b""[..]])
        .await?;
    let Some(row) = row.filter(|_| !keys.is_empty()) else {
        return Ok(());
    };
    let keys = list(keys.iter().map(|key| [hex::encode(key)]))?;
    let from_ms = row.json::<RoutePlan>(1)?.earliest_ms().unwrap_or(0);
    let rows = tx
        .fetch(
            UNKNOWN.text(tx.dialect()),
            values![&keys, row.signed(0)?, from_ms],
        )
        .await?;
    let unknown = rows.iter().map(|row| row.bytes(0)).collect::<Result<_>>()?;
    queue::compare_keys(tx, &route, unknown).await
}
