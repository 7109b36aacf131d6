//! The commands that begin new cuts of buckets: for a snapshot that a user requests, and for
//! windows and schedules. A cut that is begun here is not readable yet. The caller must wait for
//! the bucket's running writes, and then *confirm* the cut. See `cuts.rs` for those steps.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. A
//! history *window* keeps a cut for each recent second with writes. A *schedule* takes snapshots
//! periodically. All three need the bucket's *history* to be on, so that its writes keep an undo
//! log. The bucket's [`HistoryRow`] holds its history settings, and is the lock on its cuts.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;

use holdfast_model::history::settings::check_lock_end;

use super::cuts::{self, Cut};
use super::histories::{HistoryRow, has_uncut_changes};
use super::named::{self, NewSnapshotRow};
use super::{HistoryError, NewSnapshot, Schedule};
use crate::buckets;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, BucketId};
use crate::sql::{Tx, values};

/// Minimum time between two cuts of a window.
const WINDOW_STEP_MS: u64 = 800;

/// Maximum time until a bucket's schedules are checked again, even if the next snapshot is due much
/// later. A stored due time that is over twice this far ahead must come from a clock that was
/// wrong, so `due` treats it as due now. A wrong clock therefore can't postpone snapshots for long.
const SCHEDULE_CHECK_MS: u64 = 60_000;

/// Begins the snapshot's cuts and returns them in bucket order. Fails with `SourceChanged` if
/// history is off in one of the buckets. The caller then switches it on and retries.
#[boxed]
impl Apply for NewSnapshot {
    type Outcome = Vec<Cut>;
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Vec<Cut>> {
        named::check_name(&self.name)?;
        if let Some(until_ms) = self.locked_until_ms {
            check_lock_end(until_ms, tx.now_ms())?;
        }
        let mut target_buckets = Vec::new();
        for name in &self.buckets {
            target_buckets.push(buckets::queries::bucket(tx, name).await?);
        }
        target_buckets.sort_by_key(|it| it.id);
        target_buckets.dedup_by_key(|it| it.id);
        let mut begun = Vec::new();
        for bucket in target_buckets {
            tx.pin.check_bucket(bucket.id, bucket.owner)?;
            named::check_regions(tx, &bucket, &self.regions)?;
            let history = HistoryRow::lock(tx, bucket.id).await?;
            let mut history = history.ok_or(MetadataError::SourceChanged)?;
            // A `HistoryRow` does not prove that history is on. Starting an import into a
            // replicated bucket switches its history off, but the row stays until the background
            // worker has cleaned up.
            if !require_bucket(tx, bucket.id).await?.mode.has_history() {
                return Err(MetadataError::SourceChanged);
            }
            named::check_count(tx, &bucket).await?;
            let cut = cuts::insert(tx, &mut history).await?;
            let (name, locked_until_ms, regions) =
                (&self.name, self.locked_until_ms, &self.regions);
            if !(NewSnapshotRow {
                name,
                locked_until_ms,
                every_seconds: None,
                regions,
            })
            .insert(tx, cut)
            .await?
            {
                return Err(HistoryError::SnapshotExists {
                    bucket: bucket.name,
                    name: name.to_string(),
                }
                .into());
            }
            history.save(tx).await?;
            begun.push(cut);
        }
        Ok(begun)
    }
}

/// Reads the bucket again, and fails if it was deleted or is being deleted. Call this after locking
/// its [`HistoryRow`], because the bucket may have been deleted during the wait for that lock.
/// Deleting a bucket takes the same lock, so the bucket then exists until the transaction ends.
pub(super) async fn require_bucket(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Bucket> {
    let found = buckets::queries::of_id(tx, bucket)
        .await?
        .filter(|it| !it.mode.is_deleting());
    found.ok_or(MetadataError::NoSuchBucket)
}

/// Whether the row `histories` needs a cut for its window at the time `$1`: the bucket has changed
/// since its last cut, and that cut was confirmed more than `$2` milliseconds ago.
macro_rules! is_window_due {
    () => {
        concat!(
            "(window_cut IS NOT NULL AND confirmed_ms NOT BETWEEN $1 - $2 AND $1 + $2 AND ",
            has_uncut_changes!(),
            ")"
        )
    };
}

/// Returns up to 50 buckets, sorted by id, that need a cut or have an unconfirmed cut. Also returns
/// whether any bucket has a window or a schedule.
pub(crate) async fn due(tx: &mut Tx<'_>) -> Result<(Vec<BucketId>, bool)> {
    let sql = concat!(
        "SELECT * FROM (SELECT bucket_id FROM histories WHERE confirmed_cut < last_cut \
         OR schedule_due_ms NOT BETWEEN $1 + 1 AND $1 + $3 OR ",
        is_window_due!(),
        " ORDER BY confirmed_ms LIMIT 50) AS due UNION ALL SELECT * FROM (SELECT CAST(NULL AS BIGINT) FROM histories \
         WHERE window_cut IS NOT NULL OR schedule_due_ms IS NOT NULL LIMIT 1) AS timed"
    );
    let now_ms = tx.now_ms();
    let rows = tx
        .fetch(sql, values![now_ms, WINDOW_STEP_MS, 2 * SCHEDULE_CHECK_MS])
        .await?;
    let mut buckets = Vec::new();
    for row in &rows {
        buckets.extend(row.optional_signed(0)?.map(BucketId));
    }
    buckets.sort();
    let has_window_or_schedule = rows.len() > buckets.len();
    Ok((buckets, has_window_or_schedule))
}

/// Begins the cuts that the windows and schedules of these buckets need. Returns the newest cut of
/// each bucket if it is unconfirmed, for the caller to confirm. That includes a cut that another
/// process began but never confirmed, for example because it crashed.
#[command(keeps_settings)]
pub(super) async fn begin_due_cuts(tx: &mut Tx<'_>, buckets: &[BucketId]) -> Result<Vec<Cut>> {
    let mut unconfirmed = Vec::new();
    for &bucket in buckets {
        let Some(mut history) = HistoryRow::lock(tx, bucket).await? else {
            continue;
        };
        begin_due(tx, &mut history).await?;
        history.save(tx).await?;
        if history.confirmed_cut < history.last_cut {
            unconfirmed.push(Cut {
                bucket,
                number: history.last_cut,
            });
        }
    }
    Ok(unconfirmed)
}

/// Begins a cut for each of the bucket's schedules that is due. If there is none, begins one for
/// the window if that is due. Also sets the time of the next check of the schedules.
async fn begin_due(tx: &mut Tx<'_>, history: &mut HistoryRow) -> Result<()> {
    let (now_ms, mut has_new_cut) = (tx.now_ms(), false);
    let schedules = history.settings.schedules.clone();
    for schedule in &schedules {
        if !has_current_snapshot(tx, history.bucket, schedule).await? {
            let named = NewSnapshotRow {
                name: &schedule.name_at(now_ms),
                locked_until_ms: schedule.lock_seconds.map(|it| now_ms + it * 1000),
                every_seconds: Some(schedule.every_seconds),
                regions: &schedule.regions,
            };
            let cut = cuts::insert(tx, history).await?;
            named.insert(tx, cut).await?;
            (has_new_cut, history.review_due_ms) = (true, Some(0));
        }
    }
    let next_ms = schedules.iter().map(|it| it.interval_ms(now_ms).1).min();
    history.schedule_due_ms = next_ms.map(|it| it.min(now_ms + SCHEDULE_CHECK_MS));
    let sql = concat!(
        "SELECT 1 FROM histories WHERE bucket_id = $3 AND ",
        is_window_due!()
    );
    if !has_new_cut
        && tx
            .exists(sql, values![now_ms, WINDOW_STEP_MS, history.bucket.0])
            .await?
    {
        cuts::insert(tx, history).await?;
    }
    Ok(())
}

/// Whether the schedule already has a snapshot for its current interval.
async fn has_current_snapshot(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    schedule: &Schedule,
) -> Result<bool> {
    let sql = "SELECT created_ms FROM snapshots WHERE bucket_id = $1 AND every_seconds = $2 ORDER BY cut DESC LIMIT 1";
    let row = tx
        .fetch_one(sql, values![bucket.0, schedule.every_seconds])
        .await?;
    let (start_ms, end_ms) = schedule.interval_ms(tx.now_ms());
    Ok(row
        .map(|row| row.number(0))
        .transpose()?
        .is_some_and(|it| (start_ms..end_ms).contains(&it)))
}
