//! Removes the undo log rows that no cut needs, and predicts how much space deleting snapshots
//! would free.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. The
//! table `history` is an undo log: it saves a key's old state at the key's first change after a
//! cut.
//!
//! A key's state at a cut is its first row at or after that cut. So a row is needed while some cut
//! is later than the key's previous row and not later than the row itself. Dropping a cut therefore
//! affects only the rows from that cut up to the next cut. The table `dropped_cuts` lists the
//! ranges that are still to be checked.

use holdfast_macros::boxed;

use super::cuts::{is_recovery_cut, is_used_by_job, is_users_cut, next_cut};
use super::histories::HistoryRow;
use super::{DiffCursor, KeptVersions, SnapshotName, kept, named};
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::model::{Bucket, BucketId};
use crate::sql::{Column, ListSql, Tx, list, values};

/// Maximum numbers of rows and of dropped cuts that one step checks.
const ROWS_AT_ONCE: usize = 250;
const CUTS_AT_ONCE: usize = 20;

/// Whether the row `$row` of `history` is needed by a cut that meets the condition `$also`.
macro_rules! is_needed {
    ($row:literal, $also:expr) => {
        concat!(
            "(SELECT 1 FROM cuts WHERE cuts.bucket_id = ", $row, ".bucket_id AND cuts.cut <= ", $row, ".cut \
             AND cuts.cut > COALESCE((SELECT earlier.cut FROM history AS earlier WHERE earlier.bucket_id = ", $row,
            ".bucket_id AND earlier.key = ", $row, ".key AND earlier.cut < ", $row,
            ".cut ORDER BY earlier.key DESC, earlier.cut DESC LIMIT 1), 0)", $also, " LIMIT 1) IS NOT NULL"
        )
    };
}

/// A subquery: up to `$6` rows of the bucket `$2` after the cut `$3` and key `$4`, and before the
/// cut `$5`.
macro_rules! rows_after {
    () => {
        "(SELECT bucket_id, key, cut, uid FROM history WHERE bucket_id = $2 AND (cut, key) > ($3, $4) AND cut < $5 \
         ORDER BY cut, key LIMIT $6)"
    };
}
pub(super) use {is_needed, rows_after};

/// Returns the oldest dropped cuts of a bucket.
pub(crate) async fn dropped(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Vec<u64>> {
    let sql = "SELECT cut FROM dropped_cuts WHERE bucket_id = $1 ORDER BY cut LIMIT $2";
    let rows = tx.fetch(sql, values![bucket.0, CUTS_AT_ONCE]).await?;
    rows.iter().map(|row| row.number(0)).collect()
}

/// Prunes the next rows of dropped cuts. The caller has waited for the writers that may have read
/// these cuts.
pub(crate) struct Prune {
    pub(crate) bucket: BucketId,
    pub(crate) cuts: Vec<u64>,
}

#[boxed]
impl Apply for Prune {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let history = HistoryRow::lock(tx, self.bucket).await?;
        let mut remaining = ROWS_AT_ONCE;
        for cut in &self.cuts {
            remaining -= self.prune(tx, *cut, remaining).await?;
            if remaining == 0 {
                return Ok(());
            }
        }
        // The bucket's history may be unused now, unless it has a time window. Have the background
        // worker check that, and switch history off.
        match history.filter(|it| it.window_cut.is_none()) {
            Some(mut history) => history.save_for_review(tx).await,
            None => Ok(()),
        }
    }
}

impl Prune {
    /// Prunes up to `limit` rows of one dropped cut, and returns the number of rows checked.
    async fn prune(&self, tx: &mut Tx<'_>, cut: u64, limit: usize) -> Result<usize> {
        static DELETE: ListSql = ListSql::new(
            &[
                Column::Number("bucket_id"),
                Column::Bytes("key"),
                Column::Number("cut"),
            ],
            "DELETE FROM history WHERE {ROW_IN_LIST history}",
        );
        let bucket = self.bucket.0;
        let sql = "SELECT after_cut, after_key, until_cut FROM dropped_cuts WHERE bucket_id = $1 AND cut = $2";
        let Some(range) = tx.fetch_one(sql, values![bucket, cut]).await? else {
            return Ok(0);
        };
        let sql = concat!(
            "SELECT key, cut, uid, CAST(CASE WHEN NOT ",
            is_needed!("page", ""),
            " THEN 0 WHEN (SELECT is_counted FROM kept_versions AS kept WHERE kept.uid = page.uid) = CASE WHEN ",
            is_needed!("page", concat!(" AND ", is_users_cut!("cuts"))),
            " THEN 2 ELSE 1 END THEN 2 ELSE $1 END AS BIGINT) FROM ",
            rows_after!(),
            " AS page ORDER BY cut, key"
        );
        let (after_cut, after_key, until) = (range.number(0)?, range.bytes(1)?, range.number(2)?);
        let rows = tx
            .fetch(
                sql,
                values![true, bucket, after_cut, &after_key, until, limit],
            )
            .await?;
        let (mut unneeded, mut uids) = (Vec::new(), Vec::new());
        for row in &rows {
            // 0: unneeded; 1: needed; 2: needed, but its version's size must move between the
            // bucket's total for snapshots and its total for safe points (see `kept.rs`).
            let need = row.number(3)?;
            if need == 0 {
                unneeded.push((bucket, hex::encode(row.bytes(0)?), row.number(1)?));
            }
            if need != 1 {
                uids.extend(row.optional_uuid(2)?);
            }
        }
        if !unneeded.is_empty() {
            tx.execute(DELETE.text(tx.dialect()), values![&list(unneeded)?])
                .await?;
        }
        kept::mark_due(tx, &uids).await?;
        if let Some(last) = rows.last().filter(|_| rows.len() == limit) {
            let sql = "UPDATE dropped_cuts SET after_cut = $3, after_key = $4 WHERE bucket_id = $1 AND cut = $2";
            tx.execute(sql, values![bucket, cut, last.number(1)?, &last.bytes(0)?])
                .await?;
        } else {
            for sql in [
                "DELETE FROM cut_ranges WHERE bucket_id = $1 AND cut = $2",
                "DELETE FROM dropped_cuts WHERE bucket_id = $1 AND cut = $2",
            ] {
                tx.execute(sql, values![bucket, cut]).await?;
            }
        }
        Ok(rows.len())
    }
}

/// Returns the cuts that deleting these snapshots would drop, each with the next cut.
pub(crate) async fn cuts_of(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    names: &[SnapshotName],
) -> Result<Vec<(u64, u64)>> {
    static CUTS: ListSql = ListSql::new(
        &[Column::Text("name")],
        concat!(
            "SELECT cut, ",
            next_cut!("TRUE"),
            " FROM cuts WHERE bucket_id = $3 AND cut < $4 \
             AND cut IN (SELECT cut FROM snapshots WHERE bucket_id = $3 AND name {IN_LIST}) \
             AND cut NOT IN (SELECT cut FROM snapshots WHERE bucket_id = $3 AND NOT name {IN_LIST}) AND NOT ",
            is_used_by_job!("cuts"),
            " ORDER BY cut"
        ),
    );
    for name in names {
        named::find_unlocked(tx, bucket, name).await?;
    }
    let Some(history) = HistoryRow::read(tx, bucket.id).await? else {
        return Ok(Vec::new());
    };
    let (names, end) = (list(names.iter().map(|it| [it]))?, history.last_cut + 1);
    let values = values![&names, end, bucket.id.0, history.window_cut.unwrap_or(end)];
    let rows = tx.fetch(CUTS.text(tx.dialect()), values).await?;
    rows.iter()
        .map(|row| Ok((row.number(0)?, row.number(1)?)))
        .collect()
}

/// Scans one page of rows before the cut `until`, and sums the removed versions that only the cuts
/// in `dropping` need. A version is counted at its last row.
pub(crate) async fn freed(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    dropping: &[(u64, u64)],
    after: &DiffCursor,
    until: u64,
) -> Result<(KeptVersions, Option<DiffCursor>)> {
    const PAGE: usize = 2000;
    static FREED: ListSql = ListSql::new(
        &[Column::Number("dropped")],
        concat!(
            "SELECT key, cut, (SELECT size FROM kept_versions AS kept WHERE kept.uid = page.uid \
             AND (SELECT 1 FROM history AS other WHERE other.uid = page.uid AND (other.cut > page.cut OR ",
            is_needed!(
                "other",
                concat!(
                    " AND NOT cuts.cut {IN_LIST} AND (NOT ",
                    is_recovery_cut!("cuts"),
                    " OR ",
                    is_users_cut!("cuts"),
                    ")"
                )
            ),
            ") LIMIT 1) IS NULL) FROM ",
            rows_after!(),
            " AS page ORDER BY cut, key"
        ),
    );
    let cuts = list(dropping.iter().map(|it| [it.0]))?;
    let values = values![&cuts, bucket.0, after.cut, &after.key, until, PAGE];
    let (rows, mut freed) = (
        tx.fetch(FREED.text(tx.dialect()), values).await?,
        KeptVersions::default(),
    );
    for row in &rows {
        if let Some(size) = row.optional_number(2)? {
            freed = KeptVersions {
                versions: freed.versions + 1,
                bytes: freed.bytes + size,
            };
        }
    }
    let next = match rows.last().filter(|_| rows.len() == PAGE) {
        Some(last) => Some(DiffCursor {
            cut: last.number(1)?,
            key: last.bytes(0)?,
        }),
        None => None,
    };
    Ok((freed, next))
}
