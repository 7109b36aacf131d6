//! The *review*, a background worker's periodic pass over a bucket with history. It deletes the
//! snapshots and cuts that have expired, checks the history's size limit, and switches an unused
//! history off.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. A
//! *schedule* takes snapshots periodically. A history *window* keeps a cut for each recent second
//! with writes. *Pruning* deletes the undo log rows of dropped cuts.

use holdfast_metadata_macros::command;

use super::cuts::{self, Cut};
use super::histories::HistoryRow;
use super::quota_limit::{from_outdated_histories, required_mode};
use super::{HistorySettings, Schedule, feed, named, safe_points};
use crate::buckets;
use crate::buckets::mode::HistoryMode;
use crate::buckets::queries::of_id;
use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Tx, values};

/// Maximum number of snapshots or cuts that one review removes per kind.
const MAX_REMOVED_PER_REVIEW: usize = 100;

/// How often a bucket with a window, a feed or a schedule is reviewed.
const PERIOD_MS: u64 = 10_000;

/// Background work of one bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Review,
    Prune,
    CheckKeptVersions,
    Restore,
    Fork,
    Copy,
    /// A quota has made the history full, or no longer does.
    UpdateFlags,
}

/// Returns up to 20 buckets for each kind of pending work.
pub(crate) async fn pending(tx: &mut Tx<'_>) -> Result<Vec<(Work, BucketId)>> {
    const KINDS: [Work; 7] = [
        Work::Review,
        Work::Prune,
        Work::CheckKeptVersions,
        Work::Restore,
        Work::Fork,
        Work::Copy,
        Work::UpdateFlags,
    ];
    // Pruning and the checks of kept versions find their buckets by a skip scan of an index, so
    // idle buckets cost nothing. They take buckets in random order, so that busy buckets can't
    // starve others. Restores, forks and copies take a few buckets in a fixed order, and further
    // buckets wait until those are done.
    let sql = concat!(
        "WITH RECURSIVE pruned (bucket_id) AS (SELECT MIN(bucket_id) FROM dropped_cuts UNION ALL \
        SELECT (SELECT MIN(later.bucket_id) FROM dropped_cuts AS later WHERE later.bucket_id > pruned.bucket_id) \
        FROM pruned WHERE bucket_id IS NOT NULL), \
        checked (bucket_id) AS (SELECT MIN(bucket_id) FROM kept_versions WHERE is_due = 1 UNION ALL \
        SELECT (SELECT MIN(later.bucket_id) FROM kept_versions AS later WHERE is_due = 1 AND later.bucket_id > checked.bucket_id) \
        FROM checked WHERE bucket_id IS NOT NULL) \
        SELECT CAST(kind AS BIGINT), bucket_id FROM (\
        SELECT * FROM (SELECT 0 AS kind, bucket_id FROM histories WHERE review_due_ms <= $1 OR review_due_ms > $1 + $2 \
        ORDER BY review_due_ms, RANDOM() LIMIT 20) AS reviews \
        UNION ALL SELECT * FROM (SELECT 6, histories.bucket_id ",
        from_outdated_histories!(),
        " ORDER BY RANDOM() LIMIT 20) AS outdated \
        UNION ALL SELECT * FROM (SELECT 1, bucket_id FROM pruned WHERE bucket_id IS NOT NULL ORDER BY RANDOM() LIMIT 20) AS prunings \
        UNION ALL SELECT * FROM (SELECT 2, bucket_id FROM checked WHERE bucket_id IS NOT NULL ORDER BY RANDOM() LIMIT 20) AS checks \
        UNION ALL SELECT * FROM (SELECT 3, bucket_id FROM restores WHERE is_running = 1 LIMIT 20) AS running \
        UNION ALL SELECT * FROM (SELECT 4, bucket_id FROM forks WHERE state <> 'attached' LIMIT 20) AS changing \
        UNION ALL SELECT * FROM (SELECT 5, bucket_id FROM snapshot_copies AS copies WHERE complete_ms IS NULL \
        AND due_ms NOT BETWEEN $1 AND $1 + $2 AND cut = (SELECT MIN(cut) FROM snapshot_copies AS oldest \
        WHERE oldest.bucket_id = copies.bucket_id AND oldest.region = copies.region AND oldest.complete_ms IS NULL) \
        ORDER BY due_ms LIMIT 20) AS copying) AS pending GROUP BY kind, bucket_id ORDER BY kind, bucket_id"
    );
    let now_ms = tx.now_ms();
    let rows = tx.fetch(sql, values![now_ms, 120_000_u64]).await?;
    rows.iter()
        .map(|row| Ok((KINDS[row.small::<usize>(0)?], BucketId(row.signed(1)?))))
        .collect()
}

/// Applies retention. Returns whether the bucket's flags are out of date, so that [`update_flags`]
/// must follow.
#[command(keeps_settings)]
pub(super) async fn review_history(tx: &mut Tx<'_>, bucket: BucketId) -> Result<bool> {
    let Some(mut history) = HistoryRow::lock(tx, bucket).await? else {
        return Ok(false);
    };
    let mut has_more = false;
    for schedule in &history.settings.schedules {
        has_more |= expire(tx, &history, schedule).await? == MAX_REMOVED_PER_REVIEW;
    }
    if let Some(seconds) = history.settings.window_seconds {
        let horizon_ms = tx.trusted_ms().saturating_sub(seconds * 1000);
        let old_start = history.window_cut;
        history.window_cut = old_start.max(cuts::newest_by(tx, bucket, horizon_ms).await?);
        safe_points::recount_outside_window(tx, &history, old_start).await?;
        // `drop_unneeded` reads the window's start from the table.
        history.save(tx).await?;
    }
    has_more |=
        cuts::drop_unneeded(tx, &history, MAX_REMOVED_PER_REVIEW).await? == MAX_REMOVED_PER_REVIEW;
    has_more |= feed::expire(tx, &history).await?;
    let mode = of_id(tx, bucket).await?.map(|it| it.mode);
    // `pending` checks the quotas for all buckets at once. Checking them here would sum all
    // histories for each bucket.
    let has_size_limit = history.settings.max_bytes.is_some();
    let is_outdated = mode
        .is_some_and(|it| has_size_limit && it.is_history_full() != history.is_full())
        || is_unused(tx, &history).await?;
    let needs_periodic_review = history.settings != HistorySettings::default();
    history.review_due_ms = match has_more {
        true => Some(0),
        // A bucket with outdated flags is reviewed again, in case `update_flags` fails.
        false => (needs_periodic_review || is_outdated).then(|| tx.now_ms() + PERIOD_MS),
    };
    history.save(tx).await?;
    Ok(is_outdated)
}

/// Deletes the snapshots that a schedule no longer keeps, and returns their number.
///
/// For each region it keeps the newest complete snapshot, which a recovery needs. It also keeps the
/// snapshot that is being copied, which might otherwise never complete over a slow link.
async fn expire(tx: &mut Tx<'_>, history: &HistoryRow, schedule: &Schedule) -> Result<usize> {
    let (bucket, now_ms) = (history.bucket, tx.trusted_ms());
    let rows = tx
        .fetch(
            "SELECT name, cut FROM snapshots WHERE bucket_id = $1 AND every_seconds = $2 AND COALESCE(locked_until_ms, 0) <= $4 \
             AND cut <= (SELECT cut FROM snapshots WHERE bucket_id = $1 AND every_seconds = $2 AND cut <= $6 \
             ORDER BY cut DESC LIMIT 1 OFFSET $3) \
             AND cut NOT IN (SELECT MAX(cut) FROM snapshot_copies WHERE bucket_id = $1 AND complete_ms IS NOT NULL GROUP BY region) \
             AND cut NOT IN (SELECT MIN(cut) FROM snapshot_copies WHERE bucket_id = $1 AND complete_ms IS NULL GROUP BY region) \
             ORDER BY cut LIMIT $5",
            values![bucket.0, schedule.every_seconds, schedule.keep, now_ms, MAX_REMOVED_PER_REVIEW, history.confirmed_cut],
        )
        .await?;
    for row in &rows {
        named::delete(
            tx,
            Cut {
                bucket,
                number: row.number(1)?,
            },
            row.str(0)?,
        )
        .await?;
    }
    Ok(rows.len())
}

/// Whether the bucket has no history settings, no cuts, no kept versions, no safe points (the cuts
/// that track replication to regions) and nothing left to prune.
async fn is_unused(tx: &mut Tx<'_>, history: &HistoryRow) -> Result<bool> {
    let sql = "SELECT 1 WHERE EXISTS (SELECT 1 FROM cuts WHERE bucket_id = $1) \
               OR EXISTS (SELECT 1 FROM dropped_cuts WHERE bucket_id = $1) \
               OR EXISTS (SELECT 1 FROM safe_points WHERE bucket_id = $1)";
    Ok(history.settings == HistorySettings::default()
        && history.kept.versions + history.kept_for_points.versions == 0
        && !tx.exists(sql, values![history.bucket.0]).await?)
}

/// Updates the bucket's flags from the state of its history, and ends an unused history.
pub(crate) async fn update_flags(tx: &mut Tx<'_>, id: BucketId) -> Result<()> {
    let bucket = buckets::commands::lock_exclusive_by_id(tx, id).await?;
    let Some(history) = HistoryRow::lock(tx, id).await? else {
        return Ok(());
    };
    let mut mode = required_mode(tx, &history).await?;
    if is_unused(tx, &history).await? {
        mode = HistoryMode::Off;
        // Keep only the number of the last cut, so that `enable_history` can continue the
        // numbering.
        if bucket.is_some() {
            let last_cut = history.last_cut.to_string();
            buckets::settings::store(tx, id, "last_cut", Some(&last_cut)).await?;
        }
        for sql in [
            "DELETE FROM histories WHERE bucket_id = $1",
            "DELETE FROM cut_ranges WHERE bucket_id = $1",
        ] {
            tx.execute(sql, values![id.0]).await?;
        }
    }
    let Some(bucket) = bucket else {
        return Ok(());
    };
    bucket.set_mode(tx, |it| it.history = mode).await.map(drop)
}
