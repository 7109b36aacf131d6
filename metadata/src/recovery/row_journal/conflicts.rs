//! Resolves violations of unique indexes among the rows replayed from PostgreSQL's journal: the row
//! that was journalled last stays. The rows are in a temporary SQLite file (see `staging`).
//!
//! Conflicts arise if the journal has missed a deletion. It then has both the deleted row and the
//! row that replaced it, and a restore would fail to insert both.

use std::collections::HashSet;

use rusqlite::Connection;

use super::JournalError;
use super::file::{decode_cells, encode_cells};
use crate::recovery::image::{Cell, Header, Table, checksum};

/// A unique index: its table, its columns and, for a partial index, the column values of its
/// condition.
struct UniqueIndex(
    &'static str,
    &'static [&'static str],
    &'static [(&'static str, i64)],
);

/// All unique indexes that don't include their table's primary key.
#[rustfmt::skip]
const UNIQUE_INDEXES: &[UniqueIndex] = &[
    UniqueIndex("accounts", &["canonical_id"], &[]),
    UniqueIndex("accounts", &["folded_name"], &[]),
    UniqueIndex("buckets", &["name"], &[]),
    UniqueIndex("drives", &["drive_id"], &[]),
    UniqueIndex("group_writes", &["group_id", "key"], &[]),
    UniqueIndex("iam_entities", &["account_id", "kind", "folded_name"], &[]),
    UniqueIndex("iam_entities", &["arn"], &[]),
    UniqueIndex("parts", &["uid"], &[]),
    UniqueIndex("reencode_jobs", &["bucket_id"], &[("is_open", 1)]),
    UniqueIndex("versions", &["bucket_id", "is_current", "is_marker", "key"], &[("is_current", 1), ("is_marker", 0)]),
    UniqueIndex("versions", &["bucket_id", "key", "sequence"], &[]),
    UniqueIndex("versions", &["bucket_id", "key", "version_id"], &[]),
    UniqueIndex("webhooks", &["name"], &[]),
];

/// Number of hashes (32 MiB) that are sorted before they are inserted, so that the inserts pass
/// through the temporary file in order.
const HASH_BATCH: usize = 4 << 20;
/// Maximum number of conflicts that get a message of their own. The others are only counted.
const MAX_MESSAGES: usize = 100;

/// Resolves all conflicts, and returns messages about the rows that were removed or changed.
pub(super) fn resolve(staging: &Connection, header: &Header) -> Result<Vec<String>, JournalError> {
    let mut messages = Vec::new();
    for (table_index, table) in (0_u32..).zip(&header.schema.tables) {
        if UNIQUE_INDEXES.iter().any(|it| it.0 == table.name) {
            let rows = StagedTable {
                staging,
                table_index,
                table,
            };
            rows.resolve(header.taken_ms, &mut messages)?;
        }
    }
    if messages.len() > MAX_MESSAGES {
        let omitted_count = messages.split_off(MAX_MESSAGES).len();
        messages.push(format!("and {omitted_count} more conflicting rows"));
    }
    Ok(messages)
}

struct StagedTable<'a> {
    staging: &'a Connection,
    table_index: u32,
    table: &'a Table,
}

/// A staged row: its position in the journal (segment timestamp and change number), its key and its
/// cells.
type StagedRow = (i64, i64, Vec<u8>, Vec<Cell>);

impl StagedTable<'_> {
    /// Goes through the candidates from newest to oldest. A row that conflicts with a newer one
    /// becomes a noncurrent version if possible, and is otherwise removed.
    fn resolve(&self, taken_ms: u64, messages: &mut Vec<String>) -> Result<(), JournalError> {
        let mut used_keys: HashSet<Vec<u8>> = HashSet::new();
        for (_, _, key, row) in self.conflict_candidates()?.into_iter().rev() {
            let is_conflict_free =
                |row: &Vec<Cell>| !self.index_keys(row).iter().any(|it| used_keys.contains(it));
            if is_conflict_free(&row) {
                used_keys.extend(self.index_keys(&row));
                continue;
            }
            let noncurrent_row = self.as_noncurrent(&row, taken_ms).filter(is_conflict_free);
            used_keys.extend(noncurrent_row.iter().flat_map(|it| self.index_keys(it)));
            let sql = "UPDATE entries SET cells = ?3 WHERE place = ?1 AND key = ?2";
            self.staging.execute(
                sql,
                (
                    self.table_index,
                    key,
                    noncurrent_row.as_deref().map(encode_cells),
                ),
            )?;
            let outcome = if noncurrent_row.is_some() {
                "made noncurrent"
            } else {
                "left out"
            };
            messages.push(format!(
                "a row of table {}{} conflicts with a newer one, and was {outcome}",
                self.table.name,
                self.label(&row)
            ));
        }
        Ok(())
    }

    /// Returns the rows that share the hash of an index key with another row, oldest first.
    fn conflict_candidates(&self) -> Result<Vec<StagedRow>, JournalError> {
        let hashes = |row: &StagedRow| {
            self.index_keys(&row.3)
                .into_iter()
                .map(|it| checksum(&[&it]).cast_signed())
        };
        self.staging
            .execute_batch("CREATE TABLE IF NOT EXISTS hashes (hash INTEGER PRIMARY KEY)")?;
        let mut insert = self
            .staging
            .prepare("INSERT OR IGNORE INTO hashes VALUES (?1)")?;
        let (mut batch, mut repeated, mut candidates) = (Vec::new(), HashSet::new(), Vec::new());
        let mut flush = |batch: &mut Vec<i64>| {
            batch.sort_unstable();
            for hash in batch.drain(..) {
                if insert.execute([hash])? == 0 {
                    repeated.insert(hash);
                }
            }
            Ok(())
        };
        self.scan(&mut |row| {
            batch.extend(hashes(&row));
            if batch.len() < HASH_BATCH {
                Ok(())
            } else {
                flush(&mut batch)
            }
        })?;
        flush(&mut batch)?;
        if !repeated.is_empty() {
            self.scan(&mut |row| {
                if hashes(&row).any(|it| repeated.contains(&it)) {
                    candidates.push(row);
                }
                Ok(())
            })?;
        }
        candidates.sort_unstable();
        Ok(candidates)
    }

    fn scan(
        &self,
        visit: &mut dyn FnMut(StagedRow) -> rusqlite::Result<()>,
    ) -> Result<(), JournalError> {
        let sql =
            "SELECT stamp, number, key, cells FROM entries WHERE place = ?1 AND cells IS NOT NULL";
        let mut select = self.staging.prepare(sql)?;
        let mut rows = select.query([self.table_index])?;
        while let Some(row) = rows.next()? {
            let (stamp, number, key, cells): (i64, i64, Vec<u8>, Vec<u8>) = row.try_into()?;
            visit((stamp, number, key, decode_cells(&cells)?))?;
        }
        Ok(())
    }

    /// Returns the row's key in each index that covers it, followed by the number of that index. A
    /// key with a NULL is omitted, because it can't conflict.
    fn index_keys(&self, row: &[Cell]) -> Vec<Vec<u8>> {
        let cell = |column: &str| {
            row.get(self.table.column_index(column)?)
                .filter(|it| **it != Cell::Null)
                .cloned()
        };
        let key = |(number, UniqueIndex(table, columns, condition)): (u8, &UniqueIndex)| {
            if *table != self.table.name
                || condition
                    .iter()
                    .any(|it| cell(it.0) != Some(Cell::Integer(it.1)))
            {
                return None;
            }
            let cells: Option<Vec<Cell>> = columns.iter().map(|it| cell(it)).collect();
            let mut key = encode_cells(&cells?);
            key.push(number);
            Some(key)
        };
        (0..).zip(UNIQUE_INDEXES).filter_map(key).collect()
    }

    /// Converts a version's row to a noncurrent version, because a versioned bucket keeps replaced
    /// versions.
    fn as_noncurrent(&self, row: &[Cell], since_ms: u64) -> Option<Vec<Cell>> {
        let mut row = row.to_vec();
        row[self.table.column_index("is_current")?] = Cell::Integer(0);
        row[self.table.column_index("noncurrent_since_ms")?] =
            Cell::Integer(since_ms.cast_signed());
        Some(row)
    }

    fn label(&self, row: &[Cell]) -> String {
        let name_column = self
            .table
            .column_index("key")
            .or(self.table.column_index("name"));
        match name_column.map(|it| &row[it]) {
            Some(Cell::Text(name)) => format!(" for {name:?}"),
            Some(Cell::Bytes(key)) => format!(" for {:?}", String::from_utf8_lossy(key)),
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use sqlx::Connection as _;

    use super::*;
    use crate::schema::{NEWEST, migrate_sqlite_to, own_tables};

    #[tokio::test]
    async fn unique_indexes_constant_matches_the_schema() {
        let mut connection = sqlx::SqliteConnection::connect("sqlite::memory:")
            .await
            .unwrap();
        migrate_sqlite_to(&mut connection, NEWEST).await.unwrap();
        let sql = "SELECT t.name, (SELECT group_concat(name) FROM pragma_index_info(i.name)), i.partial \
            FROM sqlite_master t, pragma_index_list(t.name) i WHERE t.type = 'table' AND i.\"unique\" AND EXISTS \
            (SELECT name FROM pragma_table_info(t.name) WHERE pk EXCEPT SELECT name FROM pragma_index_info(i.name)) \
            ORDER BY 1, 2";
        let mut found: Vec<(String, String, bool)> = sqlx::query_as(sql)
            .fetch_all(&mut connection)
            .await
            .unwrap();
        found.retain(|it| !own_tables::DERIVED.contains(&it.0.as_str()));
        let listed = UNIQUE_INDEXES
            .iter()
            .map(|it| (it.0.to_owned(), it.1.join(","), !it.2.is_empty()));
        assert_eq!(found, Vec::from_iter(listed));
    }
}
