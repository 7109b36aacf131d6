//! Counts the minutes in which a bucket missed its recovery point objective in a region.
//!
//! A minute is missed if a copy was overdue at any moment in it. No sampling is involved. A pending
//! copy's row holds its deadline, and the transaction that removes the row first adds the minutes
//! up to now. Minutes in which no process ran therefore count too. A total is written at most once
//! a minute.

use holdfast_types::BlobId;

use crate::sql::{Statement, values};

const MINUTE_MS: u64 = 60_000;

/// Updates the totals for each region and bucket in which this blob is overdue. Must run before the
/// blob's pending copies are deleted.
///
/// Other copies of the bucket may have been overdue for longer, so the minutes are counted from the
/// earliest deadline. Only the oldest 1,000 copies are examined, so that a backlog does not slow
/// the statement down.
pub(crate) fn record_missed(blob: &BlobId, now_ms: u64) -> Statement<'_> {
    Statement::new(
        "INSERT INTO missed_objectives AS total (region, bucket_id, minutes, last_minute) \
         SELECT late.region, late.bucket_id, $3 + 1 - (SELECT MIN(oldest.due_ms) \
         FROM (SELECT late.due_ms AS due_ms UNION ALL SELECT front.due_ms FROM (SELECT queued.due_ms \
         FROM owed_copies AS queued WHERE queued.region = late.region \
         AND queued.bucket_id = late.bucket_id AND queued.turn = 1 \
         ORDER BY queued.since_ms LIMIT 1000) AS front) AS oldest) / $4, $3 \
         FROM owed_copies AS late JOIN buckets ON buckets.bucket_id = late.bucket_id \
         WHERE late.blob_id = $1 AND late.due_ms < $2 \
         AND NOT EXISTS (SELECT 1 FROM missed_objectives AS counted WHERE counted.region = late.region \
         AND counted.bucket_id = late.bucket_id AND counted.last_minute >= $3) ORDER BY 1, 2 \
         ON CONFLICT (region, bucket_id) DO UPDATE SET last_minute = $3, minutes = total.minutes + \
         CASE WHEN excluded.minutes < $3 - total.last_minute THEN excluded.minutes \
         ELSE $3 - total.last_minute END WHERE total.last_minute < $3",
        values![blob, now_ms, now_ms / MINUTE_MS, MINUTE_MS],
    )
}

/// Returns how many minutes a copy that is overdue since `due_ms` has missed so far, without those
/// that the stored total already counts. That total includes all minutes up to `last_minute`.
pub(crate) fn unrecorded(due_ms: u64, last_minute: u64, now_ms: u64) -> u64 {
    let first = (due_ms / MINUTE_MS).max(last_minute + 1);
    (now_ms / MINUTE_MS + 1).saturating_sub(first)
}
