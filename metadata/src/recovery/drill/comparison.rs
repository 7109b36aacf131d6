//! Compares one range of rows in the live database with the same range as replayed from the
//! journal, for a [drill](super). A temporary SQLite file holds a checksum of each row from both
//! sides. All methods block on that file.

use std::collections::BTreeMap;

use rusqlite::Connection;

use super::{Cursor, DrillError, DrillPass, DrillSpace, ReplayedChange};
use crate::recovery::image::{Cell, Schema, checksum};
use crate::recovery::row_journal::JournalError;
use crate::recovery::row_journal::catalog::key_of;
use crate::recovery::row_journal::file::encode_cells;
use crate::recovery::row_journal::staging::{self, Change, sort_key};
use crate::schema::journal_triggers::WATCHED_COLUMNS;

/// Bytes that a row takes in addition to its key.
const ROW_BYTES: u64 = 56;
/// PostgreSQL orders the keys of these small tables by its locale, while the drill compares keys as
/// bytes. A range must therefore not end inside one of them.
const LOCALE_ORDERED: [&str; 3] = ["meta", "rate_limits", "settings"];
const ONLY_IN_DATABASE: &str = "only in the database";

pub(super) struct Comparison {
    /// The temporary database. Its table `entries` has a row for each compared row. The column
    /// `place` is the table's index, `cells` is the checksum from the journal, and `live` is the
    /// checksum from the database.
    staging: Connection,
    schema: Schema,
    is_embedded: bool,
    /// The range begins after this row.
    after: Cursor,
    /// The range's last row so far. `None` once the range reaches the end of the database.
    end: Option<Cursor>,
    range_bytes: u64,
    limit_bytes: u64,
    read_bytes: u64,
    compared_up_to: (u32, Vec<u8>),
    equal_rows: u64,
    changed_rows: u64,
    /// Counts by table and kind.
    differences: BTreeMap<(usize, &'static str), u64>,
}

impl Comparison {
    pub(super) fn create(
        space: &DrillSpace,
        schema: Schema,
        is_embedded: bool,
        after: Cursor,
    ) -> Result<Self, JournalError> {
        let staging = staging::create(space.file.as_deref())?;
        staging.execute_batch(
            "ALTER TABLE entries ADD live BLOB; ALTER TABLE entries ADD is_recent INTEGER DEFAULT 0; \
             CREATE INDEX tombstones ON entries (stamp) WHERE cells IS NULL AND live IS NULL",
        )?;
        Ok(Self {
            staging,
            schema,
            is_embedded,
            end: Some(after.clone()),
            after,
            range_bytes: space.range_bytes,
            limit_bytes: space.limit_bytes,
            read_bytes: 0,
            compared_up_to: (0, Vec::new()),
            equal_rows: 0,
            changed_rows: 0,
            differences: BTreeMap::new(),
        })
    }

    pub(super) fn last_read(&self) -> Cursor {
        self.end.clone().unwrap_or_default()
    }

    /// Adds rows of the database. Returns whether the range is complete.
    pub(super) fn add_page(
        &mut self,
        rows: &[(usize, Vec<Cell>)],
        is_last: bool,
    ) -> Result<bool, JournalError> {
        let mut insert = self.staging.prepare_cached(
            "INSERT INTO entries (place, key, stamp, number, live) VALUES (?1, ?2, 0, 0, ?3)",
        )?;
        for (table_index, row) in rows {
            let table = &self.schema.tables[*table_index];
            let cursor = Cursor {
                table: table.name.clone(),
                key: key_of(table, row)?,
            };
            let key = sort_key(&cursor.key);
            self.read_bytes += key.len() as u64 + ROW_BYTES;
            insert.execute((*table_index as u32, key, self.checksum(*table_index, row)))?;
            self.end = Some(cursor);
        }
        self.end.take_if(|_| is_last);
        let is_full = self.read_bytes >= self.range_bytes;
        Ok(self
            .end
            .as_ref()
            .is_none_or(|it| is_full && !LOCALE_ORDERED.contains(&it.table.as_str())))
    }

    /// Adds entries of the journal. Returns whether the file is still within its limit.
    pub(super) fn replay(&mut self, entries: &[ReplayedChange]) -> Result<bool, JournalError> {
        let staging = &self.staging;
        let mut find = staging.prepare_cached(
            "SELECT 1 FROM entries WHERE place = ?1 AND key = ?2 AND cells IS NOT NULL",
        )?;
        let mut set_recent = staging
            .prepare_cached("UPDATE entries SET is_recent = 1 WHERE place = ?1 AND key = ?2")?;
        for ReplayedChange {
            change,
            is_recent,
            must_exist,
        } in entries
        {
            if !self.covers(change) {
                continue;
            }
            let (table_index, key) = (change.table_index, sort_key(&change.key));
            if let Some(expected) = *must_exist
                && find.exists((table_index as u32, &key))? != expected
            {
                *self
                    .differences
                    .entry((table_index, "with a change that can't be replayed"))
                    .or_default() += 1;
            }
            staging::put(
                staging,
                change,
                change.row.as_ref().map(|it| self.checksum(table_index, it)),
            )?;
            if *is_recent {
                set_recent.execute((table_index as u32, &key))?;
            }
        }
        // Drop the tombstones of rows that the database does not have either. A tombstone only
        // guards against an entry with a lower stamp (the number that orders the journal's
        // changes), and entries arrive in stamp order. Without this, every row that ever passed
        // through a queue table would take space.
        let stamp = entries.last().map_or(0, |it| it.change.stamp.cast_signed());
        staging.execute(
            "DELETE FROM entries WHERE cells IS NULL AND live IS NULL AND stamp < ?1",
            [stamp],
        )?;
        let sql = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
        let bytes: i64 = staging.query_row(sql, [], |row| row.get(0))?;
        Ok(bytes.unsigned_abs() <= self.limit_bytes)
    }

    /// Compares up to `limit` further rows, and returns their number.
    pub(super) fn compare(&mut self, limit: usize) -> Result<usize, JournalError> {
        let mut select = self.staging.prepare_cached(
            "SELECT place, key, is_recent, live IS NOT NULL, cells IS NOT NULL, live IS cells FROM entries \
             WHERE (place, key) > (?1, ?2) ORDER BY place, key LIMIT ?3",
        )?;
        let (table_index, key) = self.compared_up_to.clone();
        let (mut rows, mut count) = (select.query((table_index, key, limit as u32))?, 0);
        while let Some(row) = rows.next()? {
            let (table_index, key, is_recent, is_live, is_journalled, is_equal): (
                u32,
                Vec<u8>,
                bool,
                bool,
                bool,
                bool,
            ) = row.try_into()?;
            (self.compared_up_to, count) = ((table_index, key), count + 1);
            if is_equal {
                self.equal_rows += u64::from(is_live);
            } else if is_recent {
                self.changed_rows += 1;
            } else {
                let kind = match (is_live, is_journalled) {
                    (true, true) => "with other values",
                    (true, false) => ONLY_IN_DATABASE,
                    (false, _) => "only in the journal",
                };
                *self
                    .differences
                    .entry((table_index as usize, kind))
                    .or_default() += 1;
            }
        }
        Ok(count)
    }

    pub(super) fn result(&self) -> Result<DrillPass, DrillError> {
        if self.differences.is_empty() {
            return Ok(DrillPass {
                at_ms: 0,
                rows: self.equal_rows,
                changed_rows: self.changed_rows,
                from_table: Some(self.after.table.clone()).filter(|it| !it.is_empty()),
                end: self.end.clone(),
            });
        }
        let lines = self
            .differences
            .iter()
            .map(|(&(table_index, kind), &count)| {
                let rows = if count == 1 { "row" } else { "rows" };
                format!(
                    "{count} {rows} of {} {kind}",
                    self.schema.tables[table_index].name
                )
            });
        let cause = format!(
            "the journal differs from the database: {}",
            Vec::from_iter(lines).join(", ")
        );
        match self.differences.keys().all(|it| it.1 == ONLY_IN_DATABASE) {
            true => Err(DrillError::Failed(cause)),
            false => Err(DrillError::LostRows(cause)),
        }
    }

    fn covers(&self, change: &Change) -> bool {
        let row = (&self.schema.tables[change.table_index].name, &change.key);
        row > (&self.after.table, &self.after.key)
            && self
                .end
                .as_ref()
                .is_none_or(|it| row <= (&it.table, &it.key))
    }

    /// Returns the checksum of a row. Some tables are updated constantly by heartbeats. For these,
    /// PostgreSQL's journal records an update only if one particular column changes
    /// (`WATCHED_COLUMNS`), so only that column is compared.
    fn checksum(&self, table_index: usize, row: &[Cell]) -> Vec<u8> {
        let table = &self.schema.tables[table_index];
        let watched = WATCHED_COLUMNS
            .iter()
            .find(|it| !self.is_embedded && it.0 == table.name);
        let cells = watched
            .and_then(|it| table.column_index(it.1))
            .map_or(row, |at| &row[at..=at]);
        checksum(&[&encode_cells(cells)]).to_le_bytes().to_vec()
    }
}
