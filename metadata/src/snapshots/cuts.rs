//! The table `cuts`. A cut is a consistent state of a bucket. This module creates cuts, resolves a
//! point to its cut, and drops unneeded cuts. Creating a cut takes three steps:
//!
//! 1. [`insert`] commits the cut. Writes that read the newest cut from then on are ordered after
//!    it.
//! 2. The caller waits for the running [`writers`], which may have read an older cut and are then
//!    ordered before it.
//! 3. [`ConfirmCuts`] makes the cut readable.
//!
//! A *point* is a client's reference to a past state: a snapshot's name, a time or a safe point. A
//! *safe point* is the newest cut of a bucket whose objects have all reached a region. A history
//! *window* keeps a cut for each recent second with writes.

use holdfast_macros::boxed;
use holdfast_model::history::point::time_text;

use super::histories::HistoryRow;
use super::{HistoryError, Point, safe_points};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, BucketId};
use crate::objects::locks;
use crate::sql::{Dialect, Reads, Statement, Tx, values};

/// Minimum age of a time at which a bucket can be read. A cut with an earlier time may still be
/// committing, so a read of a more recent time might not be repeatable.
const MIN_READ_AGE_MS: u64 = 10_000;

/// A cut of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) bucket: BucketId,
    pub(crate) number: u64,
}

/// Whether a fork, a running restore or a pending copy needs the row `$cuts`.
macro_rules! is_used_by_job {
    ($cuts:literal) => {
        concat!(
            "((SELECT 1 FROM forks WHERE base_bucket_id = ",
            $cuts,
            ".bucket_id AND base_cut = ",
            $cuts,
            ".cut LIMIT 1) IS NOT NULL \
             OR (SELECT 1 FROM restores WHERE restores.bucket_id = ",
            $cuts,
            ".bucket_id AND is_running = 1 \
             AND ",
            $cuts,
            ".cut IN (restores.cut, undo_cut)) IS NOT NULL \
             OR (SELECT 1 FROM snapshot_copies AS copies WHERE copies.bucket_id = ",
            $cuts,
            ".bucket_id \
             AND complete_ms IS NULL AND since_cut = ",
            $cuts,
            ".cut LIMIT 1) IS NOT NULL)"
        )
    };
}

/// Whether a user's snapshot, the window or a job needs the row `$cuts`. Other cuts are safe
/// points, or about to be dropped.
macro_rules! is_users_cut {
    ($cuts:literal) => {
        concat!(
            "((SELECT 1 FROM histories WHERE histories.bucket_id = ",
            $cuts,
            ".bucket_id AND window_cut <= ",
            $cuts,
            ".cut) IS NOT NULL \
             OR (SELECT 1 FROM snapshots WHERE snapshots.bucket_id = ",
            $cuts,
            ".bucket_id \
             AND snapshots.cut = ",
            $cuts,
            ".cut AND NOT (",
            $crate::snapshots::safe_points::recover::is_loss_snapshot!(),
            ") LIMIT 1) IS NOT NULL OR ",
            $crate::snapshots::cuts::is_used_by_job!($cuts),
            ")"
        )
    };
}

/// Whether the row `$cuts` is needed for recovering from the loss of a region. That is true of a
/// safe point, and of a cut that is being checked to become one. It is also true of a *loss
/// snapshot*, a safe point that was saved when an operator gave up a region. The later cuts that
/// existed at that time match too, because they may have newer objects that survived.
macro_rules! is_recovery_cut {
    ($cuts:literal) => {
        concat!(
            "((SELECT 1 FROM safe_points WHERE safe_points.bucket_id = ",
            $cuts,
            ".bucket_id \
             AND ",
            $cuts,
            ".cut IN (safe_points.cut, next_cut) LIMIT 1) IS NOT NULL \
             OR (SELECT 1 FROM snapshots WHERE snapshots.bucket_id = ",
            $cuts,
            ".bucket_id AND (snapshots.cut = ",
            $cuts,
            ".cut OR snapshots.cut < ",
            $cuts,
            ".cut AND snapshots.created_ms >= ",
            $cuts,
            ".confirmed_ms) AND ",
            $crate::snapshots::safe_points::recover::is_loss_snapshot!(),
            " LIMIT 1) IS NOT NULL)"
        )
    };
}

/// The next cut after the row `cuts`, or `$2` if there is none. If `$skips` is true, cuts that only
/// safe points need are skipped.
macro_rules! next_cut {
    ($skips:literal) => {
        concat!(
            "COALESCE((SELECT later.cut FROM cuts AS later WHERE later.bucket_id = cuts.bucket_id AND later.cut > cuts.cut \
             AND NOT (", $skips, " AND ", $crate::snapshots::cuts::is_recovery_cut!("later"), " AND NOT ",
            $crate::snapshots::cuts::is_users_cut!("later"), ") ORDER BY later.cut LIMIT 1), $2)"
        )
    };
}
pub(crate) use {is_recovery_cut, is_used_by_job, is_users_cut, next_cut};

/// Adds a cut. The caller must have locked `history`, and must save it afterwards.
pub(super) async fn insert(tx: &mut Tx<'_>, history: &mut HistoryRow) -> Result<Cut> {
    history.last_cut += 1;
    let (bucket, number) = (history.bucket, history.last_cut);
    let sql = "INSERT INTO cuts (bucket_id, cut) VALUES ($1, $2)";
    tx.execute(sql, values![bucket.0, number]).await?;
    Ok(Cut { bucket, number })
}

/// Returns the transactions that hold the lock of one of these buckets. Always empty on SQLite,
/// where no transaction spans commands.
pub(crate) async fn writers(tx: &mut Tx<'_>, buckets: &[BucketId]) -> Result<Vec<String>> {
    if tx.dialect() == Dialect::Sqlite {
        return Ok(Vec::new());
    }
    let ids: Vec<String> = buckets.iter().map(|it| it.0.to_string()).collect();
    let ids = ids.join(",");
    let rows = tx.fetch_statement(&locks::holders_of_buckets(&ids)).await?;
    rows.iter().map(|row| row.text(0)).collect()
}

/// Confirms cuts whose writers have ended, together with all earlier cuts of their buckets. The
/// cuts are sorted by bucket.
pub(crate) struct ConfirmCuts(pub(crate) Vec<Cut>);

#[boxed]
impl Apply for ConfirmCuts {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        // The time must not be before that of any write in the cut, by any process's clock.
        let now_ms = tx.now_ms() + tx.max_clock_skew_ms();
        let mut writes = Vec::new();
        for cut in &self.0 {
            writes.push(Statement::new(
                "UPDATE histories SET confirmed_cut = $2, confirmed_ms = CASE WHEN confirmed_ms > $3 THEN confirmed_ms \
                 ELSE $3 END WHERE bucket_id = $1 AND confirmed_cut < $2 AND last_cut >= $2",
                values![cut.bucket.0, cut.number, now_ms],
            ));
            writes.push(Statement::new(
                "UPDATE cuts SET confirmed_ms = (SELECT confirmed_ms FROM histories WHERE bucket_id = $1) \
                 WHERE bucket_id = $1 AND confirmed_ms IS NULL AND cut <= (SELECT confirmed_cut FROM histories WHERE bucket_id = $1)",
                values![cut.bucket.0],
            ));
        }
        tx.run_sequentially(&writes).await
    }
}

/// Returns the confirmed cut that a point refers to.
pub(super) async fn resolve(tx: &mut Tx<'_>, bucket: &Bucket, point: &Point) -> Result<u64> {
    let name = match point {
        Point::Moment(seconds) => return at_moment(tx, bucket, seconds.saturating_mul(1000)).await,
        Point::SafeIn(region) => return safe_points::cut_in(tx, bucket, region).await,
        Point::Cut(number) => return in_window(tx, bucket, *number).await,
        Point::Snapshot(name) => name,
    };
    let sql = "SELECT cut FROM snapshots WHERE bucket_id = $1 AND name = $2 \
               AND cut <= (SELECT confirmed_cut FROM histories WHERE bucket_id = $1)";
    let row = tx
        .fetch_one(sql, values![bucket.id.0, name.as_str()])
        .await?;
    let missing = || HistoryError::NoSuchSnapshot {
        bucket: bucket.name.clone(),
        name: name.to_string(),
    };
    row.ok_or_else(missing)?.number(0)
}

/// Returns the oldest cut of the bucket's window. Fails if the bucket has no window.
pub(super) async fn window_start(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<u64> {
    let history = HistoryRow::read(tx, bucket.id).await?;
    (history.and_then(|it| it.window_cut)).ok_or_else(|| no_window(bucket))
}

fn no_window(bucket: &Bucket) -> MetadataError {
    let name = &bucket.name;
    MetadataError::History(HistoryError::OutsideWindow(format!(
        "bucket {name} has no history window, so only its snapshots can be read. To keep deleted and overwritten \
         files from now on: `holdfast history keep s3://{name} 7d`"
    )))
}

/// Returns `cut` if it is a confirmed cut of the bucket's window.
async fn in_window(tx: &mut Tx<'_>, bucket: &Bucket, cut: u64) -> Result<u64> {
    let sql = "SELECT 1 FROM cuts WHERE bucket_id = $1 AND cut = $2 AND confirmed_ms IS NOT NULL";
    if cut >= window_start(tx, bucket).await? && tx.exists(sql, values![bucket.id.0, cut]).await? {
        return Ok(cut);
    }
    let message = format!(
        "cut.{cut} is not in the history window of bucket {}: list the history again",
        bucket.name
    );
    Err(HistoryError::OutsideWindow(message).into())
}

/// Returns the cut that was current at `at_ms`. Fails if that time is outside the bucket's window.
async fn at_moment(tx: &mut Tx<'_>, bucket: &Bucket, at_ms: u64) -> Result<u64> {
    let (name, at) = (&bucket.name, time_text(at_ms));
    let outside = |message| Err(HistoryError::OutsideWindow(message).into());
    let history = HistoryRow::read(tx, bucket.id).await?;
    let Some((seconds, first)) =
        history.and_then(|it| it.settings.window_seconds.zip(it.window_cut))
    else {
        return Err(no_window(bucket));
    };
    if at_ms.saturating_add(MIN_READ_AGE_MS) > tx.now_ms() {
        return outside(format!(
            "{at} is not yet 10 seconds in the past. Times are in UTC"
        ));
    }
    let is_in_window = at_ms + seconds * 1000 >= tx.trusted_ms();
    match newest_by(tx, bucket.id, at_ms)
        .await?
        .filter(|cut| is_in_window && *cut >= first)
    {
        Some(cut) => Ok(cut),
        None => outside(format!(
            "{at} is before the history window of bucket {name}: `holdfast admin history show {name}` says when it begins"
        )),
    }
}

/// Returns the newest cut that was confirmed at or before `at_ms`.
pub(super) async fn newest_by(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    at_ms: u64,
) -> Result<Option<u64>> {
    let sql = "SELECT cut FROM cuts WHERE bucket_id = $1 AND confirmed_ms <= $2 \
               ORDER BY confirmed_ms DESC, cut DESC LIMIT 1";
    let row = tx.fetch_one(sql, values![bucket.0, at_ms]).await?;
    row.map(|row| row.number(0)).transpose()
}

/// Drops up to `limit` cuts before the window that nothing needs, and returns how many.
pub(super) async fn drop_unneeded(
    tx: &mut Tx<'_>,
    history: &HistoryRow,
    limit: usize,
) -> Result<usize> {
    let (bucket, end) = (history.bucket.0, history.last_cut + 1);
    let sql = concat!(
        "SELECT cut, ",
        next_cut!("$5 = 1"),
        " FROM cuts WHERE bucket_id = $1 AND cut < $3 AND NOT ",
        is_users_cut!("cuts"),
        " AND NOT ",
        is_recovery_cut!("cuts"),
        " ORDER BY cut LIMIT $4"
    );
    // Each dropped cut schedules a check of the undo log (the saved old states of keys) up to the
    // next cut. If any versions count towards the size limit or a quota, that check extends past
    // cuts that only safe points need. It then also finds the versions that only a safe point needs
    // from now on, which must stop counting.
    let has_counted = u64::from(history.kept.versions > 0);
    let rows = tx
        .fetch(
            sql,
            values![
                bucket,
                end,
                history.window_cut.unwrap_or(end),
                limit,
                has_counted
            ],
        )
        .await?;
    let mut batch = Reads::new();
    for row in &rows {
        let (cut, until) = (row.number(0)?, row.number(1)?);
        batch.extend([
            Statement::new("DELETE FROM cuts WHERE bucket_id = $1 AND cut = $2", values![bucket, cut]),
            Statement::new(
                "INSERT INTO dropped_cuts (bucket_id, cut, until_cut, after_cut, after_key) VALUES ($1, $2, $3, $2, $4) \
                 ON CONFLICT (bucket_id, cut) DO UPDATE SET after_cut = $2, after_key = $4, \
                 until_cut = CASE WHEN $3 > dropped_cuts.until_cut THEN $3 ELSE dropped_cuts.until_cut END",
                values![bucket, cut, until, &b""[..]],
            ),
        ]);
    }
    if !rows.is_empty() {
        tx.fetch_batch(&batch).await?;
    }
    Ok(rows.len())
}
