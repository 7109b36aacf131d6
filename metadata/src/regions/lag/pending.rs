//! Counts the pending copies of each region and bucket, at a bounded cost.
//!
//! Each queue is read from its front, so its oldest entry is always found and no queue is missed. A
//! short queue is counted exactly. The length of a long queue is estimated from a sample of the
//! table's pages.

use std::collections::BTreeMap;

use holdfast_types::Region;

use crate::error::Result;
use crate::regions::queries::region;
use crate::sql::{Dialect, Reads, Row, Statement, Tx, values};

/// The values of `owed_copies.turn`, the priority column. The last is for the backfill of existing
/// objects.
const PRIORITIES: [u64; 3] = [0, 1, 2];

/// Minimum number of entries read from each queue, regardless of the number of queues.
const MIN_ROWS_PER_QUEUE: u64 = 100;

/// About how many rows of `owed_copies` fit on a page.
const ROWS_PER_PAGE: u64 = 64;

/// A number of pending copies.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Amount {
    pub(super) blobs: u64,
    pub(super) bytes: u64,
    pub(super) since_ms: Option<u64>,
    pub(super) due_ms: Option<u64>,
    pub(super) is_estimate: bool,
}

/// A region's pending copies for one bucket.
pub(super) struct Pending {
    pub(super) region: Region,
    pub(super) bucket: String,
    bucket_id: i64,
    /// One amount per priority (`turn`).
    pub(super) queues: [Amount; 3],
    /// The backfill scan's `found_bytes`, `began_ms`, `is_done` and `versions`, followed by the
    /// bucket's version count.
    pub(super) backfill_row: Row,
}

/// Counts all queues, which share a budget of `max_rows` rows. Must run in a database snapshot.
pub(super) async fn all(tx: &mut Tx<'_>, max_rows: u64) -> Result<Vec<Pending>> {
    let mut backlogs = buckets(tx).await?;
    if backlogs.is_empty() {
        return Ok(backlogs);
    }
    let limit = (max_rows / backlogs.len() as u64).max(MIN_ROWS_PER_QUEUE.min(max_rows));
    let mut reads = Reads::new();
    let handles: Vec<_> = backlogs
        .iter()
        .map(|pending| {
            PRIORITIES.map(|priority| reads.add(sum_queue_front(pending, priority, limit + 1)))
        })
        .collect();
    let mut rows = tx.fetch_batch(&reads).await?;
    for (pending, handles) in backlogs.iter_mut().zip(handles) {
        for (queue, handle) in pending.queues.iter_mut().zip(handles) {
            if let Some(row) = rows.row(handle) {
                *queue = read_amount(&row)?;
                queue.is_estimate = queue.blobs > limit;
            }
        }
    }
    let has_estimates = backlogs
        .iter()
        .flat_map(|it| it.queues)
        .any(|it| it.is_estimate);
    if has_estimates && tx.dialect() == Dialect::Postgres {
        estimate(tx, max_rows, &mut backlogs).await?;
    }
    Ok(backlogs)
}

/// Finds the regions and buckets with pending copies by skipping through the index.
async fn buckets(tx: &mut Tx<'_>) -> Result<Vec<Pending>> {
    let sql = "WITH RECURSIVE behind (region) AS (SELECT MIN(region) FROM owed_copies UNION ALL \
        SELECT (SELECT MIN(later.region) FROM owed_copies AS later WHERE later.region > behind.region) \
        FROM behind WHERE behind.region IS NOT NULL), \
        queue (region, bucket_id) AS (SELECT region, CAST(-1 AS BIGINT) FROM behind WHERE region IS NOT NULL \
        UNION ALL SELECT queue.region, (SELECT MIN(later.bucket_id) FROM owed_copies AS later \
        WHERE later.region = queue.region AND later.bucket_id > queue.bucket_id) \
        FROM queue WHERE queue.bucket_id IS NOT NULL) \
        SELECT queue.region, buckets.name, queue.bucket_id, search.found_bytes, search.began_ms, search.is_done, \
        search.versions, usage.versions FROM queue JOIN buckets ON buckets.bucket_id = queue.bucket_id \
        LEFT JOIN region_searches AS search ON search.region = queue.region AND search.bucket_id = queue.bucket_id \
        LEFT JOIN usage ON usage.bucket_id = queue.bucket_id AND usage.versions > 0";
    let read = |row: Row| {
        Ok(Pending {
            region: region(&row, 0)?,
            bucket: row.text(1)?,
            bucket_id: row.signed(2)?,
            queues: Default::default(),
            backfill_row: row.without(3),
        })
    };
    let rows = tx.fetch(sql, values![]).await?;
    rows.into_iter().map(read).collect()
}

fn sum_queue_front(pending: &Pending, priority: u64, limit: u64) -> Statement<'_> {
    Statement::new(
        "SELECT COUNT(*), CAST(COALESCE(SUM(len), 0) AS BIGINT), MIN(since_ms), MIN(due_ms) \
         FROM (SELECT len, since_ms, due_ms FROM owed_copies WHERE region = $1 AND bucket_id = $2 AND turn = $3 \
         ORDER BY since_ms LIMIT $4) AS front",
        values![pending.region.as_str(), pending.bucket_id, priority, limit],
    )
}

/// Raises the amounts of the queues that were not read to their end, from a sample of about `limit`
/// rows.
async fn estimate(tx: &mut Tx<'_>, limit: u64, backlogs: &mut [Pending]) -> Result<()> {
    let sql =
        "SELECT pg_relation_size('owed_copies') / CAST(current_setting('block_size') AS BIGINT)";
    let pages = tx.number_or_zero(sql, values![]).await?;
    let sampling_divisor = (pages * ROWS_PER_PAGE).div_ceil(limit.max(1)).max(1);
    // The fixed seed keeps the figures stable while the table is unchanged.
    let sql = "SELECT region, bucket_id, turn, COUNT(*) * $1, CAST(SUM(len) * $1 AS BIGINT), MIN(since_ms), MIN(due_ms) \
               FROM owed_copies TABLESAMPLE SYSTEM (100.0 / $1) REPEATABLE (0) GROUP BY region, bucket_id, turn";
    let mut sampled = BTreeMap::new();
    for row in tx.fetch(sql, values![sampling_divisor]).await? {
        let queue = (region(&row, 0)?, row.signed(1)?, row.number(2)?);
        sampled.insert(queue, read_amount(&row.without(3))?);
    }
    for pending in backlogs {
        for (queue, priority) in pending.queues.iter_mut().zip(PRIORITIES) {
            let sample = sampled.get(&(pending.region.clone(), pending.bucket_id, priority));
            if let Some(sample) = sample.filter(|_| queue.is_estimate) {
                queue.blobs = queue.blobs.max(sample.blobs);
                queue.bytes = queue.bytes.max(sample.bytes);
                queue.due_ms = earlier(queue.due_ms, sample.due_ms);
            }
        }
    }
    Ok(())
}

fn read_amount(row: &Row) -> Result<Amount> {
    Ok(Amount {
        blobs: row.number(0)?,
        bytes: row.number(1)?,
        since_ms: row.optional_number(2)?,
        due_ms: row.optional_number(3)?,
        is_estimate: false,
    })
}

pub(super) fn earlier(one_ms: Option<u64>, other_ms: Option<u64>) -> Option<u64> {
    one_ms.into_iter().chain(other_ms).min()
}
