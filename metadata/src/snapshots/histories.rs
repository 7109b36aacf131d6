//! A bucket's row in `histories`, which serves as the lock on its cuts, and the commands that
//! configure history.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. A
//! history *window* keeps a cut for each recent second with writes. A *safe point* is the newest
//! cut of a bucket whose objects have all reached a region. The *review* is the history worker's
//! periodic pass over a bucket, which drops unneeded cuts.
//!
//! Lock order: the bucket's lock, then this row. Object writes never lock this row.

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use holdfast_model::history::settings::check_lock_end;

use super::{
    History, HistoryError, HistorySettings, KeptVersions, cuts, feed, forks, named, safe_points,
};
use crate::buckets;
use crate::buckets::mode::{BucketMode, Capability, HistoryMode};
use crate::engine::apply::{Apply, json};
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::model::{Bucket, BucketId};
use crate::sql::{Row, Tx, values};

/// A row of `histories`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HistoryRow {
    pub(super) bucket: BucketId,
    pub(super) settings: HistorySettings,
    /// The number of the newest cut.
    pub(super) last_cut: u64,
    /// The newest cut that is readable, because its writers have ended.
    pub(super) confirmed_cut: u64,
    pub(super) confirmed_ms: u64,
    /// The oldest cut of the history window, if there is a window.
    pub(super) window_cut: Option<u64>,
    pub(super) schedule_due_ms: Option<u64>,
    pub(super) review_due_ms: Option<u64>,
    /// The deleted or overwritten versions whose data is kept only for snapshots, forks or the
    /// window.
    pub(super) kept: KeptVersions,
    /// The versions whose data is kept only for safe points. They count towards no size limit.
    pub(super) kept_for_points: KeptVersions,
}

macro_rules! select_row {
    ($lock:literal) => {
        concat!(
            "SELECT bucket_id, settings, last_cut, confirmed_cut, confirmed_ms, window_cut, schedule_due_ms, \
             review_due_ms, kept_versions, kept_bytes, COALESCE(point_versions, 0), COALESCE(point_bytes, 0) \
             FROM histories WHERE bucket_id = $1",
            $lock
        )
    };
}

/// Whether the bucket of the row `histories` has changed since its newest cut.
macro_rules! has_uncut_changes {
    () => {
        "(SELECT 1 FROM history WHERE history.bucket_id = histories.bucket_id \
         AND history.cut = histories.last_cut ORDER BY history.cut, history.key LIMIT 1) IS NOT NULL"
    };
}
pub(super) use has_uncut_changes;

/// The default settings, as they are stored.
macro_rules! default_settings {
    () => {
        r#"{"window_seconds":null,"window_locked_until_ms":null,"schedules":[],"max_bytes":null,"feed_seconds":null}"#
    };
}

/// Whether the bucket `$bucket` has history settings, snapshots or forks. Safe points don't count,
/// because they block no command.
macro_rules! has_users_history {
    ($bucket:literal) => {
        concat!(
            "(SELECT 1 FROM histories AS used WHERE used.bucket_id = ", $bucket, " AND (used.settings NOT IN ('{}', '",
            $crate::snapshots::histories::default_settings!(),
            "') OR (SELECT 1 FROM snapshots WHERE snapshots.bucket_id = used.bucket_id LIMIT 1) IS NOT NULL \
             OR (SELECT 1 FROM forks WHERE base_bucket_id = used.bucket_id LIMIT 1) IS NOT NULL)) IS NOT NULL"
        )
    };
}
pub(crate) use {default_settings, has_users_history};

/// See [`has_users_history!`].
pub(crate) async fn has_user_history(tx: &mut Tx<'_>, bucket: BucketId) -> Result<bool> {
    let sql = concat!("SELECT 1 WHERE ", has_users_history!("$1"));
    tx.exists(sql, values![bucket.0]).await
}

impl HistoryRow {
    pub(super) async fn read(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<Self>> {
        let row = tx.fetch_one(select_row!(""), values![bucket.0]).await?;
        row.as_ref().map(Self::of).transpose()
    }

    pub(super) async fn lock(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<Self>> {
        let row = tx
            .fetch_one(select_row!(" FOR UPDATE"), values![bucket.0])
            .await?;
        row.as_ref().map(Self::of).transpose()
    }

    fn of(row: &Row) -> Result<Self> {
        Ok(Self {
            bucket: BucketId(row.signed(0)?),
            settings: row.json(1)?,
            last_cut: row.number(2)?,
            confirmed_cut: row.number(3)?,
            confirmed_ms: row.number(4)?,
            window_cut: row.optional_number(5)?,
            schedule_due_ms: row.optional_number(6)?,
            review_due_ms: row.optional_number(7)?,
            kept: KeptVersions {
                versions: row.number(8)?,
                bytes: row.number(9)?,
            },
            kept_for_points: KeptVersions {
                versions: row.number(10)?,
                bytes: row.number(11)?,
            },
        })
    }

    /// Writes the row, which must be locked.
    pub(super) async fn save(&self, tx: &mut Tx<'_>) -> Result<()> {
        tx.execute(
            "UPDATE histories SET settings = $2, last_cut = $3, confirmed_cut = $4, confirmed_ms = $5, window_cut = $6, \
             schedule_due_ms = $7, review_due_ms = $8, kept_versions = $9, kept_bytes = $10, point_versions = $11, \
             point_bytes = $12 WHERE bucket_id = $1",
            values![
                self.bucket.0,
                &json(&self.settings)?,
                self.last_cut,
                self.confirmed_cut,
                self.confirmed_ms,
                self.window_cut,
                self.schedule_due_ms,
                self.review_due_ms,
                self.kept.versions,
                self.kept.bytes,
                self.kept_for_points.versions,
                self.kept_for_points.bytes
            ],
        )
        .await
        .map(drop)
    }

    /// Saves the row and schedules an immediate review by the worker.
    pub(super) async fn save_for_review(&mut self, tx: &mut Tx<'_>) -> Result<()> {
        self.review_due_ms = Some(0);
        self.save(tx).await
    }

    /// Returns the mode that follows from the history's own size limit.
    /// `quota_limit::required_mode` also considers the quotas.
    pub(super) fn mode(&self) -> HistoryMode {
        match self.settings.max_bytes {
            Some(limit) if self.kept.bytes >= limit => HistoryMode::Full,
            _ => HistoryMode::On,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.mode() == HistoryMode::Full
    }
}

/// Schedules a review of a bucket, because one of its cuts may no longer be needed.
pub(super) async fn request_review(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    let sql = "UPDATE histories SET review_due_ms = 0 WHERE bucket_id = $1";
    tx.execute(sql, values![bucket.0]).await.map(drop)
}

/// Switches history on, and returns the bucket with its locked row.
pub(super) async fn enable_history(tx: &mut Tx<'_>, name: &str) -> Result<(Bucket, HistoryRow)> {
    let mut bucket = buckets::commands::lock_exclusive(tx, name).await?;
    bucket.check_allows(Capability::History)?;
    let history = bucket.mode.history.max(HistoryMode::On);
    bucket.mode = bucket.set_mode(tx, |it| it.history = history).await?;
    // Schedule a review, which switches history off again if no cut is taken by then.
    let review_due_ms = tx.now_ms() + 60_000;
    // Users may have saved a reference such as `cut.7`, so a new history continues the cut numbers
    // of the previous one.
    tx.execute(
        "INSERT INTO histories (bucket_id, settings, last_cut, confirmed_cut, confirmed_ms, review_due_ms, \
         kept_versions, kept_bytes) SELECT $1, '{}', cut, cut, 0, $2, 0, 0 \
         FROM (SELECT COALESCE(MAX(CAST(value AS BIGINT)), 0) AS cut FROM bucket_settings \
         WHERE bucket_id = $1 AND name = 'last_cut') AS previous \
         WHERE TRUE ON CONFLICT (bucket_id) DO NOTHING",
        values![bucket.id.0, review_due_ms],
    )
    .await?;
    let row = HistoryRow::lock(tx, bucket.id).await?;
    Ok((bucket, row.ok_or(MetadataError::SourceChanged)?))
}

/// Turns on the undo log, in which a bucket's writes save the old state of each key.
pub(crate) struct EnableHistory(pub(crate) String);

#[boxed]
impl Apply for EnableHistory {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        enable_history(tx, &self.0).await.map(drop)
    }
}

/// Replaces a bucket's settings. Returns the cut that starts a new window, which is still to be
/// confirmed.
pub(crate) struct SetHistory {
    pub(crate) bucket: String,
    pub(crate) settings: HistorySettings,
    pub(crate) expected: Option<HistorySettings>,
}

#[boxed]
impl Apply for SetHistory {
    type Outcome = Option<cuts::Cut>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Option<cuts::Cut>> {
        let (bucket, mut row) = enable_history(tx, &self.bucket).await?;
        if self.expected.as_ref().is_some_and(|it| *it != row.settings) {
            return Err(MetadataError::history_settings_changed());
        }
        self.check_lock(tx, &row.settings)?;
        self.settings.validate()?;
        for schedule in &self.settings.schedules {
            named::check_regions(tx, &bucket, &schedule.regions)?;
        }
        let had_size_limit = row.settings.max_bytes.is_some();
        row.settings = self.settings.clone();
        row.schedule_due_ms = (!row.settings.schedules.is_empty()).then_some(0);
        let mut window_start_cut = None;
        if row.settings.window_seconds.is_none() {
            let old_start = row.window_cut.take();
            safe_points::recount_outside_window(tx, &row, old_start).await?;
        } else if row.window_cut.is_none() {
            window_start_cut = Some(cuts::insert(tx, &mut row).await?);
            row.window_cut = Some(row.last_cut);
        }
        feed::follow_settings(tx, &row).await?;
        // Without a size limit, the quotas decide whether the history is full, and the worker sets
        // that flag. A team must not be able to clear the flag by setting its window again.
        if had_size_limit || row.settings.max_bytes.is_some() {
            bucket.set_mode(tx, |it| it.history = row.mode()).await?;
        }
        row.save_for_review(tx).await?;
        Ok(window_start_cut)
    }
}

impl SetHistory {
    fn check_lock(&self, tx: &Tx<'_>, old: &HistorySettings) -> Result<(), HistoryError> {
        let new = &self.settings;
        if let Some(until_ms) = old
            .window_locked_until_ms
            .filter(|it| *it > tx.trusted_ms())
            && (new.window_seconds < old.window_seconds
                || new.window_locked_until_ms < Some(until_ms))
        {
            let what = format!("the history window of bucket {}", self.bucket);
            return Err(HistoryError::Locked { what, until_ms });
        }
        match new.window_locked_until_ms {
            Some(until_ms) if Some(until_ms) != old.window_locked_until_ms => {
                check_lock_end(until_ms, tx.now_ms())
            }
            _ => Ok(()),
        }
    }
}

/// Fails if the bucket has snapshots, a window or forks, and otherwise ends its history. The caller
/// holds the bucket's lock exclusively and is deleting the bucket.
pub(crate) async fn end_with_bucket(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    let row = HistoryRow::lock(tx, bucket).await?;
    // The bucket may have the report of a restore even if its history has ended since.
    let sql = "DELETE FROM restores WHERE bucket_id = $1";
    tx.execute(sql, values![bucket.0]).await?;
    let Some(mut row) = row else {
        return Ok(());
    };
    safe_points::end_with_bucket(tx, bucket).await?;
    let obstacle = if named::count(tx, bucket).await? > 0 {
        "has snapshots: see `holdfast admin snapshot list`"
    } else if row.window_cut.is_some() {
        "has a history window: see `holdfast admin history show`"
    } else if forks::any_based_on(tx, bucket).await? {
        "has forks, which inherit its objects: see `holdfast admin fork list`"
    } else {
        (row.settings, row.schedule_due_ms) = (HistorySettings::default(), None);
        feed::follow_settings(tx, &row).await?;
        return row.save_for_review(tx).await;
    };
    Err(MetadataError::Conflict(format!(
        "the bucket can't be deleted because it {obstacle}"
    )))
}

/// The state of a bucket's history, which is the default if it has none.
#[query]
pub async fn history(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<History> {
    let found = states(tx, Some(bucket.name.as_str()), "", 1).await?.pop();
    Ok(found.unwrap_or_else(|| History {
        bucket: bucket.name.clone(),
        ..History::default()
    }))
}

/// The buckets with history whose names follow `after`.
#[query]
pub async fn histories(tx: &mut Tx<'_>, after: &str, limit: usize) -> Result<Vec<History>> {
    states(tx, None, after, limit.min(MAX_ROWS)).await
}

/// Returns the history states of the buckets whose names follow `after`, or only of the bucket
/// `only`. Omits buckets that have only safe points.
async fn states(
    tx: &mut Tx<'_>,
    only: Option<&str>,
    after: &str,
    limit: usize,
) -> Result<Vec<History>> {
    let sql = concat!(
        "SELECT buckets.name, settings, histories.confirmed_ms, kept_versions, kept_bytes, history_flags, \
         (SELECT cuts.confirmed_ms FROM cuts WHERE cuts.bucket_id = histories.bucket_id AND cuts.cut = window_cut), \
         (SELECT COUNT(*) FROM snapshots WHERE snapshots.bucket_id = histories.bucket_id), \
         CAST(CASE WHEN window_cut IS NOT NULL AND (confirmed_cut < last_cut OR ",
        has_uncut_changes!(),
        ") THEN 1 ELSE 0 END AS BIGINT), CAST(CASE WHEN review_due_ms = 0 \
         OR (SELECT 1 FROM dropped_cuts WHERE dropped_cuts.bucket_id = histories.bucket_id LIMIT 1) IS NOT NULL \
         OR (SELECT 1 FROM kept_versions AS kept WHERE kept.bucket_id = histories.bucket_id AND is_due = 1 \
         ORDER BY kept.uid LIMIT 1) IS NOT NULL THEN 1 ELSE 0 END AS BIGINT) \
         FROM histories JOIN buckets ON buckets.bucket_id = histories.bucket_id \
         WHERE buckets.name > $1 AND buckets.name BETWEEN $2 AND $3 AND (kept_versions > 0 \
         OR (SELECT 1 FROM safe_points WHERE safe_points.bucket_id = histories.bucket_id LIMIT 1) IS NULL OR ",
        has_users_history!("histories.bucket_id"),
        ") ORDER BY buckets.name LIMIT $4"
    );
    let (first, last) = (only.unwrap_or(""), only.unwrap_or("~"));
    let (rows, now_ms) = (
        tx.fetch(sql, values![after, first, last, limit]).await?,
        tx.trusted_ms(),
    );
    let state = |row: &Row| {
        let settings: HistorySettings = row.json(1)?;
        let horizon_ms = settings
            .window_seconds
            .map(|it| now_ms.saturating_sub(it * 1000));
        let first_ms = row
            .optional_number(6)?
            .zip(horizon_ms)
            .map(|(a, b)| a.max(b));
        Ok(History {
            bucket: row.text(0)?,
            settings,
            window_from_ms: first_ms.map(|ms| ms.next_multiple_of(1000)),
            last_cut_ms: Some(row.number(2)?).filter(|it| *it > 0),
            has_uncut_changes: row.truth(8)?,
            snapshots: row.number(7)?,
            kept: KeptVersions {
                versions: row.number(3)?,
                bytes: row.number(4)?,
            },
            is_full: BucketMode::from_bits(row.optional_number(5)?).is_history_full(),
            is_pruning: row.truth(9)?,
        })
    };
    rows.iter().map(state).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_macro_matches_the_serialized_defaults() {
        let stored = json(&HistorySettings::default()).unwrap();
        assert_eq!(stored, default_settings!());
    }
}
