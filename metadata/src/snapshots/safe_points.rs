//! Safe points. A bucket's *safe point* in a region is its newest past state of which that region
//! has all the objects that the policies send there.
//!
//! A *cut* is a numbered, consistent state of a bucket. The *undo log* (the table `history`) saves
//! each key's old state, so that past cuts stay readable. If a region is lost, objects are
//! recovered from the points of the others.
//!
//! A point is a cut without a snapshot name. The table `safe_points` has a row for each bucket and
//! region, with at most two cuts: the current point, and the *next* point, whose objects are still
//! being copied. The next point keeps its objects until all have arrived, even if clients delete
//! them meanwhile. So the point advances even if every object is deleted before it is copied.
//!
//! - Rows change under the lock of their bucket's [`HistoryRow`], and exist only while the bucket's
//!   writes keep the undo log.
//! - [`align`] adds and removes rows according to the policies, [`advance`] moves the points
//!   forward, and [`recover`] uses them after a loss.
//! - Points never block a command. A command that history would block calls
//!   [`drop_unless_user_history`] to drop them.
//!
//! While a region is offline, the database keeps up to two rows for each changed key.

pub(crate) mod advance;
pub(crate) mod align;
pub(crate) mod awaited;
mod methods;
pub(crate) mod recover;
pub(crate) mod survivors;

use std::collections::BTreeSet;

use holdfast_metadata_macros::command;
use holdfast_types::Region;

use self::advance::Progress;
use self::recover::LostObjectCuts;
use super::cuts::{Cut, is_recovery_cut};
use super::histories::{self, HistoryRow, request_review};
use super::named::{self, NewSnapshotRow};
use super::{HistoryError, KeptVersions, SnapshotName};
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, BucketId};
use crate::regions::queries::region;
use crate::sql::{Row, Tx, values};

/// The regions that have drives, as the worker sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegionAvailability {
    /// All regions that have drives.
    pub regions: BTreeSet<Region>,
    /// The regions that can't be read, or are declared down.
    pub offline: BTreeSet<Region>,
}

/// The state of a bucket's safe point in a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SafePoint {
    /// The bucket.
    pub bucket: String,
    /// The bucket's id.
    pub bucket_id: BucketId,
    /// The bucket's policy.
    pub policy: String,
    /// The region.
    pub region: Region,
    /// The point contains every write acknowledged before this time. `None` while there is no
    /// point.
    pub as_of_ms: Option<u64>,
    /// When the next point was begun, if one is pending.
    pub next_since_ms: Option<u64>,
    /// The first key of the next point that the region lacks.
    pub waits_for: Option<Vec<u8>>,
    /// Whether the policies' selection of objects has changed, or become empty, since the point was
    /// checked.
    pub is_outdated: bool,
    /// When the point was dropped for lack of space, if it was.
    pub dropped_ms: Option<u64>,
    /// The removed versions that only the bucket's points hold, in all regions together.
    pub kept: KeptVersions,
    /// Number of undo log rows since the point, up to [`SafePoint::MAX_CHANGES_COUNTED`].
    pub changes: u64,
    /// How many of the point's objects were lost with a region.
    pub lost: u64,
}

impl SafePoint {
    /// Upper limit on the count in `changes`.
    pub const MAX_CHANGES_COUNTED: u64 = 1000;
}

/// Up to `$limit` rows of the undo log since the point of the row `safe_points`.
macro_rules! changes_since {
    ($limit:literal) => {
        concat!(
            "(SELECT COALESCE(changed_ms, 0) AS changed_ms FROM history WHERE history.bucket_id = safe_points.bucket_id \
             AND history.cut >= safe_points.cut ORDER BY history.cut, history.key LIMIT ", $limit, ") AS since"
        )
    };
}

/// The time up to which the point of the row `safe_points` has all writes. It is the stored
/// `as_of_ms`, raised to the bucket's first change since the point, or to the present if there was
/// none. An idle bucket's point therefore does not age. `$1` is the current time, and `$2` the
/// allowed clock skew.
macro_rules! as_of_ms {
    ($limit:literal) => {
        concat!(
            "(SELECT CASE WHEN COUNT(*) = 0 THEN $1 - $2 WHEN COUNT(*) = ", $limit,
            " OR MIN(changed_ms) NOT BETWEEN safe_points.as_of_ms + $2 AND $1 THEN safe_points.as_of_ms \
             ELSE MIN(changed_ms) - $2 END FROM ",
            $crate::snapshots::safe_points::changes_since!($limit), ")"
        )
    };
}
pub(crate) use {as_of_ms, changes_since};

/// The statements that remove all rows of the region `$1`.
pub(crate) const FORGET_REGION: [&str; 2] = [
    "UPDATE histories SET review_due_ms = 0 WHERE bucket_id IN (SELECT bucket_id FROM safe_points WHERE region = $1)",
    "DELETE FROM safe_points WHERE region = $1",
];

/// Returns all points, ordered by bucket and region. `now_ms` must have been read before the
/// statement began.
pub(crate) async fn all(tx: &mut Tx<'_>, now_ms: u64) -> Result<Vec<SafePoint>> {
    let sql = concat!(
        "SELECT buckets.name, buckets.bucket_id, buckets.policy, region, CASE WHEN cut IS NOT NULL THEN ",
        as_of_ms!("$3"),
        " END, CASE WHEN next_cut IS NOT NULL THEN begun_ms END, progress, is_outdated, dropped_ms, \
         COALESCE(point_versions, 0), COALESCE(point_bytes, 0), (SELECT COUNT(*) FROM ",
        changes_since!("$3"),
        "), cut FROM safe_points JOIN buckets ON buckets.bucket_id = safe_points.bucket_id \
         JOIN histories ON histories.bucket_id = safe_points.bucket_id ORDER BY buckets.name, region"
    );
    let max_skew_ms = tx.max_clock_skew_ms();
    let rows = tx
        .fetch(
            sql,
            values![now_ms, max_skew_ms, SafePoint::MAX_CHANGES_COUNTED],
        )
        .await?;
    let losses = LostObjectCuts::read(tx, !rows.is_empty()).await?;
    rows.iter().map(|row| read(row, &losses)).collect()
}

fn read(row: &Row, losses: &LostObjectCuts) -> Result<SafePoint> {
    Ok(SafePoint {
        bucket: row.text(0)?,
        bucket_id: BucketId(row.signed(1)?),
        policy: row.text(2)?,
        region: region(row, 3)?,
        as_of_ms: row.optional_number(4)?,
        next_since_ms: row.optional_number(5)?,
        waits_for: row
            .optional_json::<Progress>(6)?
            .and_then(|it| it.waits_for),
        is_outdated: row.truth(7)?,
        dropped_ms: row.optional_number(8)?,
        kept: KeptVersions {
            versions: row.number(9)?,
            bytes: row.number(10)?,
        },
        changes: row.number(11)?,
        lost: losses.in_cut(
            BucketId(row.signed(1)?),
            row.optional_number(12)?.unwrap_or(0),
        ),
    })
}

/// Returns the cut of a bucket's point in a region.
pub(super) async fn cut_in(tx: &mut Tx<'_>, bucket: &Bucket, region: &Region) -> Result<u64> {
    let sql =
        "SELECT cut FROM safe_points WHERE bucket_id = $1 AND region = $2 AND cut IS NOT NULL";
    match tx
        .fetch_one(sql, values![bucket.id.0, region.as_str()])
        .await?
    {
        Some(row) => recover::check_not_lost(tx, bucket, row.number(0)?)
            .await
            .and(row.number(0)),
        None => Err(MetadataError::conflict(format!(
            "bucket {} has no safe point in region {region}: see `holdfast admin replication status`",
            bucket.name
        ))),
    }
}

/// If the cut is a safe point, schedules a recount of the removed versions that it keeps. A bucket
/// has one total for versions that the user's snapshots and forks need, and one for those that only
/// safe points need. Adding or deleting a snapshot or fork of this cut moves versions between the
/// two. The caller holds the lock on the bucket's [`HistoryRow`].
pub(super) async fn recount(tx: &mut Tx<'_>, cut: Cut) -> Result<()> {
    let sql = concat!(
        "INSERT INTO dropped_cuts (bucket_id, cut, until_cut, after_cut, after_key) \
         SELECT $1, $2, (SELECT last_cut + 1 FROM histories WHERE bucket_id = $1), $2, $3 \
         FROM cuts WHERE bucket_id = $1 AND cut = $2 AND ",
        is_recovery_cut!("cuts"),
        " ON CONFLICT (bucket_id, cut) DO UPDATE SET until_cut = excluded.until_cut, after_cut = $2, after_key = $3"
    );
    let values = values![cut.bucket.0, cut.number, &b""[..]];
    tx.execute(sql, values).await.map(drop)
}

/// Like [`recount`], for the cuts that have left the window, which began at `old_start`. A safe
/// point among them is not dropped, so no pruning would recount its versions.
pub(super) async fn recount_outside_window(
    tx: &mut Tx<'_>,
    history: &HistoryRow,
    old_start: Option<u64>,
) -> Result<()> {
    let until = history.window_cut.unwrap_or(history.last_cut + 1);
    let Some(first) = old_start.filter(|it| *it < until && history.kept.versions > 0) else {
        return Ok(());
    };
    let sql = concat!(
        "INSERT INTO dropped_cuts (bucket_id, cut, until_cut, after_cut, after_key) \
         SELECT $1, $2, $3, $2, $4 FROM histories WHERE bucket_id = $1 \
         AND (EXISTS (SELECT 1 FROM safe_points WHERE bucket_id = $1) \
         OR EXISTS (SELECT 1 FROM snapshots WHERE bucket_id = $1 AND ",
        recover::is_loss_snapshot!(),
        ")) ON CONFLICT (bucket_id, cut) DO UPDATE SET after_cut = $2, after_key = $4, \
         until_cut = CASE WHEN $3 > dropped_cuts.until_cut THEN $3 ELSE dropped_cuts.until_cut END"
    );
    let values = values![history.bucket.0, first, until, &b""[..]];
    tx.execute(sql, values).await.map(drop)
}

/// Makes a snapshot of a bucket's current point in a region.
///
/// # Errors
/// `NoSuchBucket`, `History`; `Conflict` if there is no point.
#[command(keeps_settings)]
pub async fn name_safe_point(
    tx: &mut Tx<'_>,
    bucket: &str,
    region: Region,
    name: SnapshotName,
) -> Result<()> {
    named::check_name(&name)?;
    let (bucket, _) = named::lock_bucket(tx, bucket).await?;
    named::check_count(tx, &bucket).await?;
    let number = cut_in(tx, &bucket, &region).await?;
    let cut = Cut {
        bucket: bucket.id,
        number,
    };
    if !name_cut(tx, cut, &name).await? {
        let (bucket, name) = (bucket.name, name.to_string());
        return Err(HistoryError::SnapshotExists { bucket, name }.into());
    }
    Ok(())
}

/// Makes the cut a named snapshot. Returns `false` if the name is taken. The caller holds the
/// bucket's [`HistoryRow`].
async fn name_cut(tx: &mut Tx<'_>, cut: Cut, name: &SnapshotName) -> Result<bool> {
    let named = NewSnapshotRow {
        name,
        locked_until_ms: None,
        every_seconds: None,
        regions: &[],
    };
    recount(tx, cut).await?;
    named.insert(tx, cut).await
}

/// Drops a bucket's points. The background worker frees their space later.
pub(crate) async fn drop_all(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    request_review(tx, bucket).await?;
    let sql = "DELETE FROM safe_points WHERE bucket_id = $1";
    tx.execute(sql, values![bucket.0]).await.map(drop)
}

/// Drops a bucket's points if it has no other history. Returns false if it has other history. The
/// caller holds the bucket's lock exclusively.
pub(crate) async fn drop_unless_user_history(tx: &mut Tx<'_>, bucket: BucketId) -> Result<bool> {
    if HistoryRow::lock(tx, bucket).await?.is_none() {
        return Ok(true);
    }
    if histories::has_user_history(tx, bucket).await? {
        return Ok(false);
    }
    drop_all(tx, bucket).await.map(|()| true)
}

/// Drops the points of a bucket that is being deleted. Also deletes the snapshots that were saved
/// automatically at the loss of a region, unless an operator has locked them since.
pub(super) async fn end_with_bucket(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    drop_all(tx, bucket).await?;
    let sql = concat!(
        "SELECT name, cut FROM snapshots WHERE bucket_id = $1 AND COALESCE(locked_until_ms, 0) <= $2 AND ",
        recover::is_loss_snapshot!()
    );
    let now_ms = tx.trusted_ms();
    for row in tx.fetch(sql, values![bucket.0, now_ms]).await? {
        let number = row.number(1)?;
        named::delete(tx, Cut { bucket, number }, row.str(0)?).await?;
    }
    Ok(())
}

/// Drops the current and the next point for lack of space or, if `is_dropped` is false, allows a
/// new point.
///
/// # Errors
/// If the database fails.
#[command]
pub async fn set_safe_point_dropped(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    region: &Region,
    is_dropped: bool,
) -> Result<()> {
    request_review(tx, bucket).await?;
    let dropped_ms = is_dropped.then(|| tx.now_ms());
    let sql = "UPDATE safe_points SET cut = NULL, next_cut = NULL, progress = NULL, dropped_ms = $3 \
               WHERE bucket_id = $1 AND region = $2";
    let values = values![bucket.0, region.as_str(), dropped_ms];
    tx.execute(sql, values).await.map(drop)
}
