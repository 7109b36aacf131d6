//! The table `kept_versions`: deleted or overwritten object versions whose data is kept because a
//! past state of the bucket may still need it.
//!
//! The table `history` is the undo log behind snapshots and *safe points* (a bucket's last fully
//! replicated state in a region). A *slice* is a version's or part's reference to a byte range of a
//! blob. *Releasing* a version drops its slices, so that its blobs can be deleted.
//!
//! A write that removes a version does not check whether history needs it. It only inserts a row
//! here, marked `is_due` for a check by the background worker. A removed version gets no new rows
//! in `history`, so the worker can release it once none are left. The worker's check and the
//! deletion of rows from `history` both hold the lock on the bucket's [`HistoryRow`].
//!
//! The bucket has two totals of kept bytes, and `is_counted` says which includes a version: 0 for
//! neither yet, 1 for the user's history, and 2 for versions that only safe points need.

use holdfast_macros::boxed;
use uuid::Uuid;

use super::cuts::is_users_cut;
use super::histories::HistoryRow;
use super::last_state;
use super::prune::is_needed;
use super::safe_points::recover::is_loss_snapshot;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::model::BucketId;
use crate::objects::versions::drop_bytes::ROWS_AT_ONCE;
use crate::sql::{Column, ListSql, Statement, Tx, list, values};
use crate::uploads::release::{self, KeyOrigin};

pub(super) const UID: &[Column] = &[Column::Bytes("uid")];

/// Number of versions that one step checks.
const VERSIONS_PER_STEP: usize = 100;

/// The version id under which reports list a version that only history holds.
macro_rules! in_history {
    () => {
        "'in-history'"
    };
}
pub(crate) use in_history;

/// Whether the row `kept` exists only for safe points. Reports of endangered objects omit it,
/// because the object was deleted.
macro_rules! is_for_points {
    () => {
        "(kept.is_counted = 2 OR kept.is_counted = 0 \
         AND (SELECT 1 FROM safe_points WHERE safe_points.bucket_id = kept.bucket_id LIMIT 1) IS NOT NULL)"
    };
}
pub(crate) use is_for_points;

/// Copies rows of `$table` into `kept_versions`, due for a check and not yet counted in any total.
macro_rules! keep_from {
    ($table:literal) => {
        concat!(
            "INSERT INTO kept_versions (uid, bucket_id, key, sequence, size, last_modified_ms, attributes, is_due, \
             is_counted) SELECT uid, bucket_id, key, sequence, size, last_modified_ms, attributes, 1, 0 FROM ",
            $table
        )
    };
}

/// Keeps a version that the same transaction removes afterwards.
pub(crate) fn keep_version(uid: &Uuid) -> Statement<'_> {
    Statement::new(
        keep_from!("versions WHERE uid = $1 AND is_marker = 0"),
        values![uid],
    )
}

/// Keeps a fallback (an overwritten version that was retained for a lagging region) that the same
/// transaction removes afterwards, if history refers to it. Returns whether it does.
pub(crate) async fn keep_fallback(tx: &mut Tx<'_>, uid: &Uuid) -> Result<bool> {
    let sql = keep_from!(
        "fallbacks WHERE uid = $1 AND EXISTS (SELECT 1 FROM history WHERE history.uid = $1)"
    );
    Ok(tx.execute(sql, values![uid]).await? > 0)
}

/// Marks these versions for another check, if they are kept.
pub(super) async fn mark_due(tx: &mut Tx<'_>, uids: &[Uuid]) -> Result<()> {
    static MARK: ListSql = ListSql::new(
        UID,
        "UPDATE kept_versions SET is_due = 1 WHERE uid {IN_LIST}",
    );
    run_on(tx, &MARK, uids).await
}

async fn run_on(tx: &mut Tx<'_>, sql: &'static ListSql, uids: &[Uuid]) -> Result<()> {
    if !uids.is_empty() {
        let uids = list(uids.iter().map(|uid| [hex::encode(uid.as_bytes())]))?;
        tx.execute(sql.text(tx.dialect()), values![&uids]).await?;
    }
    Ok(())
}

/// Checks the next versions of a bucket that are due: releases those that history does not refer
/// to, and counts the others.
pub(crate) struct CheckKeptVersions(pub(crate) BucketId);

#[boxed]
impl Apply for CheckKeptVersions {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        static COUNT: ListSql = ListSql::new(
            UID,
            "UPDATE kept_versions SET is_due = 0, is_counted = 1 WHERE uid {IN_LIST}",
        );
        static COUNT_FOR_POINTS: ListSql = ListSql::new(
            UID,
            "UPDATE kept_versions SET is_due = 0, is_counted = 2 WHERE uid {IN_LIST}",
        );
        static DELETE: ListSql = ListSql::new(UID, "DELETE FROM kept_versions WHERE uid {IN_LIST}");
        let history = HistoryRow::lock(tx, self.0).await?;
        // The last column is the next value of `is_counted`: 0 for no total, 1 for the total of the
        // user's history, 2 for the total of safe points.
        let sql = concat!(
            "SELECT uid, size, is_counted, CAST(CASE WHEN (SELECT 1 FROM history WHERE history.uid = kept.uid LIMIT 1) \
             IS NULL THEN 0 WHEN (SELECT 1 FROM safe_points WHERE bucket_id = $1 LIMIT 1) IS NULL \
             AND (SELECT 1 FROM snapshots WHERE bucket_id = $1 AND ",
            is_loss_snapshot!(),
            " LIMIT 1) IS NULL THEN 1 WHEN (SELECT 1 FROM history AS held WHERE held.uid = kept.uid AND ",
            is_needed!("held", concat!(" AND ", is_users_cut!("cuts"))),
            " LIMIT 1) IS NULL THEN 2 ELSE 1 END AS BIGINT) FROM kept_versions AS kept \
             WHERE bucket_id = $1 AND is_due = 1 ORDER BY uid LIMIT $2 FOR UPDATE"
        );
        let rows = tx.fetch(sql, values![self.0.0, VERSIONS_PER_STEP]).await?;
        // Both arrays are indexed by `is_counted`. `changes` has each total's change in versions
        // and bytes.
        let (mut uids, mut changes): ([Vec<Uuid>; 3], [(i64, i64); 3]) = Default::default();
        for row in &rows {
            let (before, after) = (row.small::<usize>(2)?.min(2), row.small::<usize>(3)?);
            for (total, sign) in [(before, -1), (after, 1)] {
                changes[total].0 += sign;
                changes[total].1 += sign * row.signed(1)?;
            }
            uids[after].push(row.uuid(0)?);
        }
        last_state::copy_to_predecessors(tx, &uids[0]).await?;
        for (sql, uids) in [&DELETE, &COUNT, &COUNT_FOR_POINTS].into_iter().zip(&uids) {
            run_on(tx, sql, uids).await?;
        }
        self.release(tx, &uids[0]).await?;
        let Some(mut history) = history else {
            return Ok(());
        };
        let was_full = history.is_full();
        let totals = [&mut history.kept, &mut history.kept_for_points];
        let mut has_emptied = false;
        for (total, (versions, bytes)) in totals.into_iter().zip(&changes[1..]) {
            total.versions = total.versions.saturating_add_signed(*versions);
            total.bytes = total.bytes.saturating_add_signed(*bytes);
            has_emptied |= *versions < 0 && total.versions == 0;
        }
        if was_full != history.is_full() || has_emptied {
            history.review_due_ms = Some(0);
        }
        history.save(tx).await
    }
}

impl CheckKeptVersions {
    /// Adds the versions' slices to the release queue, from which they are deleted in batches, and
    /// deletes the first batch.
    async fn release(&self, tx: &mut Tx<'_>, uids: &[Uuid]) -> Result<()> {
        if uids.is_empty() {
            return Ok(());
        }
        let upload = release::queue_empty(tx, KeyOrigin::AtKey(self.0, &[])).await?;
        let parts = uids.iter().zip(1..);
        let parts: Vec<_> = parts
            .map(|(uid, number)| release::queued_part(&upload, number, uid, tx.now_ms()))
            .collect();
        tx.run_sequentially(&parts).await?;
        release::release(tx, &upload, ROWS_AT_ONCE).await.map(drop)
    }
}
