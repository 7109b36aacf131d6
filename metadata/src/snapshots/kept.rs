//! The table `kept_versions`: removed versions that keep their slices while history may refer to them.
//!
//! A writer never decides whether history needs a version: it leaves a row that is due. A removed version gets no new
//! row in `history`, so the worker can release it once it finds none. The worker's check and the pruning of `history`
//! both hold the bucket's [`HistoryRow`].

use async_trait::async_trait;
use uuid::Uuid;

use super::histories::HistoryRow;
use crate::commands::Apply;
use crate::commands::release::{self, Place};
use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Column, ListSql, Statement, Tx, list, values};
use crate::versions::drop_bytes::ROWS_AT_ONCE;

const UID: &[Column] = &[Column::Bytes("uid")];

/// Versions that one step checks.
const AT_ONCE: usize = 100;

/// The version id under which reports list a version that only history holds.
macro_rules! in_history {
    () => {
        "'in-history'"
    };
}
pub(crate) use in_history;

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

/// Keeps a fallback that the same transaction removes afterwards, if history refers to it. Returns whether it does.
pub(crate) async fn keep_fallback(tx: &mut Tx<'_>, uid: &Uuid) -> Result<bool> {
    let sql = keep_from!(
        "fallbacks WHERE uid = $1 AND EXISTS (SELECT 1 FROM history WHERE history.uid = $1)"
    );
    Ok(tx.execute(sql, values![uid]).await? > 0)
}

/// Has these versions checked again, if they are kept.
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

/// Checks the next versions of a bucket that are due: releases those that history does not refer to, and counts the others.
pub(crate) struct CheckKept(pub(crate) BucketId);

#[async_trait]
impl Apply for CheckKept {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        static COUNT: ListSql = ListSql::new(
            UID,
            "UPDATE kept_versions SET is_due = 0, is_counted = 1 WHERE uid {IN_LIST}",
        );
        static DELETE: ListSql = ListSql::new(UID, "DELETE FROM kept_versions WHERE uid {IN_LIST}");
        let history = HistoryRow::lock(tx, self.0).await?;
        let rows = tx
            .fetch(
                "SELECT uid, size, is_counted, CAST(CASE WHEN (SELECT 1 FROM history WHERE history.uid = kept.uid LIMIT 1) \
                 IS NULL THEN 0 ELSE 1 END AS BIGINT) FROM kept_versions AS kept \
                 WHERE bucket_id = $1 AND is_due = 1 ORDER BY uid LIMIT $2 FOR UPDATE",
                values![self.0.0, AT_ONCE],
            )
            .await?;
        let (mut needed, mut released, mut versions, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
        for row in &rows {
            let is_needed = row.truth(3)?;
            let change = i64::from(is_needed) - i64::from(row.truth(2)?);
            (versions, bytes) = (versions + change, bytes + change * row.signed(1)?);
            if is_needed {
                &mut needed
            } else {
                &mut released
            }
            .push(row.uuid(0)?);
        }
        run_on(tx, &COUNT, &needed).await?;
        run_on(tx, &DELETE, &released).await?;
        self.release(tx, &released).await?;
        let Some(mut history) = history else {
            return Ok(());
        };
        let was_full = history.is_full();
        history.kept.versions = history.kept.versions.saturating_add_signed(versions);
        history.kept.bytes = history.kept.bytes.saturating_add_signed(bytes);
        if was_full != history.is_full() || (versions < 0 && history.kept.versions == 0) {
            history.review_due_ms = Some(0);
        }
        history.save(tx).await
    }
}

impl CheckKept {
    /// Hands the versions' slices to the release queue, and does its first step.
    async fn release(&self, tx: &mut Tx<'_>, uids: &[Uuid]) -> Result<()> {
        if uids.is_empty() {
            return Ok(());
        }
        let upload = release::queue_empty(tx, Place::AtKey(self.0, &[])).await?;
        let parts = uids.iter().zip(1..);
        let parts: Vec<_> = parts
            .map(|(uid, number)| release::queued_part(&upload, number, uid, tx.now_ms()))
            .collect();
        tx.fetch_in_turn(&parts).await?;
        release::release(tx, &upload, ROWS_AT_ONCE).await.map(drop)
    }
}
