//! Queries on copies on demand, for the copy worker and the operator. See
//! [`crate::regions::demand`].
//!
//! A *copy on demand* is a region's cached copy of a blob. It can be evicted, unlike the *full
//! copy* that a policy requires. A *placement* records which drives hold a blob's fragments in one
//! region.

use std::collections::BTreeMap;

use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, Region};

use crate::error::Result;
use crate::model::Policy;
use crate::placement::placements::{self, PackedBlob};
use crate::regions::copying::table::Policies;
use crate::regions::demand::table::is_on_demand;
use crate::regions::demand::{ColdCopy, DemandUsage};
use crate::regions::fallbacks::is_in_use;
use crate::regions::pins::{PINNED_MS, RELEASED_MS, is_pinned};
use crate::regions::queries::region as read_region;
use crate::sql::{Reads, Statement, Tx, values};

/// Whether the row `holder` of `placements` allows dropping a copy on demand of its blob: it is a
/// full copy without recorded damage, in a region that is not declared down.
macro_rules! allows_drop {
    () => {
        concat!(
            "NOT ",
            is_on_demand!("holder.blob_id", "holder.region"),
            " AND holder.region NOT IN (SELECT name FROM regions_down) \
             AND NOT EXISTS (SELECT 1 FROM debts WHERE debts.blob_id = holder.blob_id \
             AND debts.region = holder.region)"
        )
    };
}

/// Whether the region `$1` has a pending copy of a blob, on demand or for a bucket.
macro_rules! is_queued {
    ($blob:literal) => {
        concat!(
            "EXISTS (SELECT 1 FROM owed_copies WHERE owed_copies.blob_id = ",
            $blob,
            " AND owed_copies.region = $1)"
        )
    };
}

/// Returns the budget and its use for each region and policy that has a rule or copies. Counting
/// the pending copies is cheap, because the copy worker limits their number.
#[query]
pub async fn demand_usage(tx: &mut Tx<'_>) -> Result<Vec<DemandUsage>> {
    let mut reads = Reads::new();
    let policies = reads.add(Policies::all_even_without_regions());
    let totals = reads.add(Statement::new(
        "SELECT region, policy, blobs, bytes, dropped, (SELECT COUNT(*) FROM owed_copies AS owed \
         WHERE owed.region = totals.region AND owed.bucket_id = 0 AND owed.policy = totals.policy), \
         CAST(CASE WHEN EXISTS (SELECT 1 FROM buckets LEFT JOIN region_searches AS search \
         ON search.region = totals.region AND search.bucket_id = buckets.bucket_id \
         WHERE buckets.policy = totals.policy AND COALESCE(search.is_done, 0) = 0) \
         THEN 1 ELSE 0 END AS BIGINT), (SELECT MIN(read_ms) FROM demand_copies AS copies \
         WHERE copies.region = totals.region AND is_ended = 0 AND copies.policy = totals.policy) FROM demand_totals AS totals",
        values![],
    ));
    let mut rows = tx.fetch_batch(&reads).await?;
    let policies = rows.take(policies);
    let policies = policies.iter().map(|row| row.json(0));
    let policies: Vec<Policy> = policies.collect::<Result<_, _>>()?;
    let mut usages = BTreeMap::new();
    for policy in &policies {
        for rule in &policy.on_demand {
            let unused = DemandUsage {
                region: rule.region.clone(),
                policy: policy.name.clone(),
                rule: Some(rule.clone()),
                blobs: 0,
                bytes: 0,
                pending: 0,
                dropped: 0,
                awaits_backfill: false,
                has_released: false,
            };
            usages.insert((rule.region.clone(), policy.name.clone()), unused);
        }
    }
    for row in rows.take(totals) {
        let (region, name) = (read_region(&row, 0)?, row.text(1)?);
        let policy = policies.iter().find(|policy| policy.name == name);
        let usage = DemandUsage {
            rule: policy.and_then(|it| it.demand_in(&region)).cloned(),
            blobs: row.number(2)?,
            bytes: row.number(3)?,
            dropped: row.number(4)?,
            pending: row.number(5)?,
            awaits_backfill: row.truth(6)? && policy.is_some_and(|it| it.names(&region)),
            has_released: row.optional_number(7)? == Some(RELEASED_MS),
            region: region.clone(),
            policy: name.clone(),
        };
        if usage.rule.is_some() || usage.blobs > 0 {
            usages.insert((region, name), usage);
        }
    }
    Ok(usages.into_values().collect())
}

/// Selects a blob's length if a copy on demand can be queued: a version uses the blob, and the
/// region has neither a placement nor a pending copy.
pub(crate) fn len_if_absent<'v>(blob: &'v BlobId, region: &'v Region) -> Statement<'v> {
    Statement::new(
        concat!(
            "SELECT len FROM blobs WHERE blob_id = $2 AND state = 'live' AND ",
            is_in_use!("$2"),
            " AND NOT EXISTS (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = $2) \
             AND NOT EXISTS (SELECT 1 FROM placements WHERE placements.blob_id = $2 AND placements.region = $1) \
             AND NOT EXISTS (SELECT 1 FROM demand_copies WHERE demand_copies.blob_id = $2 \
             AND demand_copies.region = $1) AND NOT ",
            is_queued!("$2")
        ),
        values![region.as_str(), blob],
    )
}

/// Returns the length of each blob, or `None` for a blob that needs no copy because it is
/// already here, queued, deleted or lost.
#[query]
pub async fn absent_blobs(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<Vec<Option<u64>>> {
    let region = &tx.region.clone();
    if blobs.is_empty() {
        return Ok(Vec::new());
    }
    let mut reads = Reads::new();
    let lens = blobs.iter().map(|it| reads.add(len_if_absent(it, region)));
    let lens: Vec<_> = lens.collect();
    let mut rows = tx.fetch_batch(&reads).await?;
    lens.into_iter()
        .map(|len| rows.row(len).map(|row| row.number(0)).transpose())
        .collect()
}

/// Returns a policy's least recently read unpinned copies, each with the placements of its full
/// copies. The caller translates their drive numbers and fills in `full_copies`.
pub(crate) async fn coldest(
    tx: &mut Tx<'_>,
    region: &Region,
    policy: &str,
    limit: usize,
) -> Result<Vec<(ColdCopy, Vec<PackedBlob>)>> {
    let sql = concat!(
        "SELECT cold.blob_id, cold.len, cold.read_ms, holder.region, holder.generation, holder.layout, \
         holder.drives FROM (SELECT blob_id, len, read_ms FROM demand_copies \
         WHERE region = $1 AND is_ended = 0 AND policy = $2 AND read_ms < $4 AND NOT ",
        is_pinned!("demand_copies.blob_id", "$1"),
        " ORDER BY read_ms, blob_id LIMIT $3) AS cold \
         LEFT JOIN placements AS holder ON holder.blob_id = cold.blob_id AND ",
        allows_drop!(),
        " AND NOT ",
        is_queued!("cold.blob_id"),
        " ORDER BY cold.read_ms, cold.blob_id"
    );
    let rows = tx
        .fetch(sql, values![region.as_str(), policy, limit, PINNED_MS])
        .await?;
    let mut page: Vec<(ColdCopy, Vec<PackedBlob>)> = Vec::new();
    for row in rows {
        let (blob, len) = (row.blob(0)?, row.number(1)?);
        if page.last().is_none_or(|(copy, _)| copy.blob != blob) {
            let copy = ColdCopy {
                blob,
                len,
                read_ms: row.number(2)?,
                full_copies: Vec::new(),
            };
            page.push((copy, Vec::new()));
        }
        // No placement, or a damaged row: neither allows a drop.
        if let Some((_, placements)) = page.last_mut()
            && row.optional_text(3)?.is_some()
            && let Ok(holder) = read_region(&row, 3)
            && let Ok(placement) = placements::read(&row, 4, &holder)
        {
            placements.push((blob, len, placement));
        }
    }
    Ok(page)
}

/// Selects the placements of a copy on demand of `policy`, if the full copy in region `holder`
/// allows dropping it. The columns are generation, layout, drives, last generation, blob length and
/// whether any fragment awaits repair.
pub(crate) fn droppable<'v>(
    blob: &'v BlobId,
    region: &'v Region,
    policy: &'v str,
    holder: &'v Region,
) -> Statement<'v> {
    Statement::new(
        concat!(
            "SELECT own.generation, own.layout, own.drives, own.last_generation, marked.len, \
             CAST(CASE WHEN EXISTS (SELECT 1 FROM debts WHERE debts.blob_id = $2 AND debts.region = $1) \
             THEN 1 ELSE 0 END AS BIGINT) FROM demand_copies AS marked \
             JOIN placements AS own ON own.blob_id = marked.blob_id AND own.region = marked.region \
             WHERE marked.blob_id = $2 AND marked.region = $1 AND marked.policy = $3 AND marked.is_ended = 0 \
             AND EXISTS (SELECT 1 FROM placements AS holder WHERE holder.blob_id = $2 AND holder.region = $4 AND ",
            allows_drop!(),
            ") AND NOT ",
            is_queued!("$2"),
            " AND NOT ",
            is_pinned!("$2", "$1")
        ),
        values![region.as_str(), blob, policy, holder.as_str()],
    )
}
