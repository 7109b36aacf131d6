//! The second half of a comparison, which lists the destination to find the keys that only it has.

use async_trait::async_trait;
use uuid::Uuid;

use super::{RoutePlan, queue};
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::sql::{Column, ListSql, Tx, list, values};

/// The prefix of the listing's cursor in `compare_after`. This byte sorts after every key.
pub(super) const LISTING: &[u8] = &[0xff];

pub(crate) async fn cursor(tx: &mut Tx<'_>, route: &Uuid) -> Result<Option<Vec<u8>>> {
    let sql = "SELECT compare_after FROM link_routes WHERE route_id = $1 AND bucket_id IS NOT NULL AND compare_after >= $2";
    let row = tx.fetch_one(sql, values![route, LISTING]).await?;
    row.map(|row| Ok(row.bytes(0)?.split_off(LISTING.len())))
        .transpose()
}

/// Queues those keys of a page that the first half did not visit, unless the comparison has restarted.
pub(crate) struct QueueExtraKeys {
    pub(crate) route: Uuid,
    pub(crate) cursor: Vec<u8>,
    pub(crate) keys: Vec<String>,
    pub(crate) next: Option<Vec<u8>>,
}

#[async_trait]
impl Apply for QueueExtraKeys {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        static UNKNOWN: ListSql = ListSql::new(
            &[Column::Bytes("wanted")],
            "SELECT wanted FROM listed \
             WHERE (SELECT 1 FROM heads WHERE bucket_id = $2 AND key = wanted AND last_modified_ms >= $3) IS NULL",
        );
        let stored = |cursor: &Vec<u8>| [LISTING, cursor].concat();
        let next = self.next.as_ref().map(stored).unwrap_or_default();
        let sql = "UPDATE link_routes SET compare_after = NULLIF($3, $4) WHERE route_id = $1 AND compare_after = $2 \
                   AND bucket_id IS NOT NULL RETURNING bucket_id, plan";
        let route = tx
            .fetch_one(
                sql,
                values![&self.route, &stored(&self.cursor), &next, &b""[..]],
            )
            .await?;
        let Some(route) = route.filter(|_| !self.keys.is_empty()) else {
            return Ok(());
        };
        let keys = list(self.keys.iter().map(|key| [hex::encode(key)]))?;
        let from_ms = route.json::<RoutePlan>(1)?.earliest_ms().unwrap_or(0);
        let rows = tx
            .fetch(
                UNKNOWN.text(tx.dialect()),
                values![&keys, route.signed(0)?, from_ms],
            )
            .await?;
        let unknown = rows.iter().map(|row| row.bytes(0)).collect::<Result<_>>()?;
        queue::compare_keys(tx, &self.route, unknown).await
    }
}
