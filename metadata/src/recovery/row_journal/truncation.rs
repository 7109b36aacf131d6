//! Detects truncated tables for PostgreSQL's journal. A TRUNCATE bypasses the row triggers that
//! fill the journal's queue, so the journal must start again with a new chain of files. A queue
//! overflow also ends a chain, but only a truncation removes rows from the database.

use std::collections::BTreeSet;
use std::pin::pin;

use super::state::Snapshot;
use super::{QUEUE_LIMIT_ROWS, SegmentId};
use crate::engine::Reader;
use crate::error::{MetadataError, Result};
use crate::recovery::restore_points::Truncation;
use crate::sql::values;

const PAGE_ROWS: u64 = 50_000;

/// The row that a truncation leaves in the queue.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TruncationRow {
    pub(super) change_number: u64,
    table: String,
    pub(super) began_ms: u64,
}

impl TruncationRow {
    /// Converts the row into a truncation whose restore point ends with the segment `last`.
    pub(super) fn after(self, last: SegmentId) -> Truncation {
        Truncation {
            table: self.table,
            began_ms: self.began_ms,
            // Other regions' last segments have the same stamp but other random ids. The highest id
            // includes them all.
            last: SegmentId {
                random: u64::MAX,
                ..last
            },
        }
    }
}

/// Returns the truncations that the snapshot `last` does not cover. A queue overflow leaves the
/// same kind of row, but only directly after a change whose number is a multiple of 1,000 and above
/// the queue's limit.
pub(super) async fn since(reader: &mut Reader, last: &Snapshot) -> Result<BTreeSet<TruncationRow>> {
    let sql = "SELECT transaction_id, change_number, table_name, began_ms, place, CAST(CAST(is_blank \
        AND (transaction_id >= $3 OR transaction_id = ANY (CAST($4 AS BIGINT[]))) \
        AND transaction_id < CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS TEXT) AS BIGINT) \
        AND (SELECT change_number % 1000 = 0 AND change_number > $5 AND table_name = page.table_name FROM journal_queue \
        WHERE transaction_id = page.transaction_id AND change_number < page.change_number \
        ORDER BY change_number DESC LIMIT 1) IS NOT TRUE AS INTEGER) AS BIGINT) \
        FROM (SELECT transaction_id, change_number, table_name, began_ms, old_row IS NULL AND new_row IS NULL AS is_blank, \
        row_number() OVER (ORDER BY transaction_id, change_number) AS place FROM journal_queue \
        WHERE (transaction_id, change_number) > ($1, $2) ORDER BY 1, 2 LIMIT $6) AS page WHERE is_blank OR place = $6";
    let (mut next, mut truncations) = (Some((0_u64, 0_u64)), BTreeSet::new());
    while let Some(after) = next.take() {
        let values = values![
            after.0,
            after.1,
            last.next_transaction,
            &last.running,
            QUEUE_LIMIT_ROWS,
            PAGE_ROWS
        ];
        let bounds = reader.bounds();
        let rows = bounds.keep(reader.tx().fetch(sql, values).as_mut()).await?;
        for row in rows {
            if row.truth(5)? {
                truncations.insert(TruncationRow {
                    change_number: row.number(1)?,
                    table: row.text(2)?,
                    began_ms: row.number(3)?,
                });
            }
            if row.number(4)? == PAGE_ROWS {
                next = Some((row.number(0)?, row.number(1)?));
            }
        }
    }
    Ok(truncations)
}

/// Fails if a table was truncated since the snapshot. Such a table looks empty even to an older
/// snapshot, so copying it into the journal would corrupt the last state before the truncation.
/// `relfilenode` is read as of the snapshot, while `pg_relation_filenode` returns the current
/// value.
pub(super) async fn refuse_since_snapshot(reader: &mut Reader) -> Result<()> {
    let sql = "SELECT 1 FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid WHERE tgname = 'journal_truncate' \
               AND pg_table_is_visible(tgrelid) AND relfilenode <> pg_relation_filenode(tgrelid)";
    let (bounds, mut tx) = (reader.bounds(), reader.tx());
    let is_rewritten = pin!(async { tx.exists(sql, values![]).await });
    match bounds.keep(is_rewritten).await? {
        true => Err(MetadataError::Unavailable(
            "a table was truncated or rewritten while it was copied".to_owned(),
        )),
        false => Ok(()),
    }
}
