//! Replays one journal record on an SQLite database. The record holds the row changes of one commit
//! group (the commands that SQLite commits together). The database must be exactly at the end of
//! the previous group.
//!
//! Each change must apply cleanly: an insert must find no existing row, and an update or delete
//! must find one. A record that does not apply belongs to a different history, and is refused.

use sqlx::{AssertSqlSafe, SqliteConnection};

use super::record::{Change, Record};
use crate::recovery::image::{Cell, Schema, Table, arguments, insert_sqlite};

/// Why a record can't be replayed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RedoError {
    /// The record does not apply to the database's current state.
    #[error("commit group {group} does not apply to the database: {what}")]
    DoesNotApply { group: u64, what: String },
    /// The database returned an error.
    #[error("the database failed: {0}")]
    Database(#[from] sqlx::Error),
}

/// Replays `record`, whose tables are `record_schema`, within the current transaction of
/// `connection`.
pub(crate) async fn redo(
    connection: &mut SqliteConnection,
    record_schema: &Schema,
    record: &Record,
) -> Result<(), RedoError> {
    let does_not_apply = |problem: String| RedoError::DoesNotApply {
        group: record.position.group,
        what: problem,
    };
    let changes = record
        .changes()
        .map_err(|malformed| does_not_apply(malformed.to_string()))?;
    for change in changes {
        let (table_index, cell_count) = match &change {
            Change::Insert { table, row } | Change::Update { table, row } => (*table, row.len()),
            Change::Delete { table, key } => (*table, key.len()),
        };
        let table = record_schema
            .tables
            .get(table_index)
            .ok_or_else(|| does_not_apply("it has no such table".to_owned()))?;
        let expected = match &change {
            Change::Delete { .. } => table.key.len(),
            _ => table.columns.len(),
        };
        if cell_count != expected {
            return Err(does_not_apply(format!(
                "table {} has different columns",
                table.name
            )));
        }
        let changed = match &change {
            Change::Insert { row, .. } => {
                insert_sqlite(connection, table, row).await.map(|()| 1)?
            }
            Change::Update { row, .. } => update(connection, table, row).await?,
            Change::Delete { key, .. } => delete(connection, table, key).await?,
        };
        if changed != 1 {
            return Err(does_not_apply(format!(
                "a change matches {changed} rows of table {} instead of one",
                table.name
            )));
        }
    }
    Ok(())
}

fn where_key(table: &Table, first: usize) -> String {
    let conditions: Vec<String> = (first..)
        .zip(&table.key)
        .map(|(position, column)| format!("\"{column}\" IS ${position}"))
        .collect();
    conditions.join(" AND ")
}

async fn update(
    connection: &mut SqliteConnection,
    table: &Table,
    row: &[Cell],
) -> Result<u64, sqlx::Error> {
    let sets: Vec<String> = (1..)
        .zip(&table.columns)
        .map(|(position, column)| format!("\"{column}\" = ${position}"))
        .collect();
    let sql = format!(
        "UPDATE \"{}\" SET {} WHERE {}",
        table.name,
        sets.join(", "),
        where_key(table, row.len() + 1)
    );
    let key = table.key_indexes();
    let cells = row.iter().chain(key.iter().map(|position| &row[*position]));
    let done = sqlx::query_with(AssertSqlSafe(sql), arguments(cells)?)
        .execute(connection)
        .await?;
    Ok(done.rows_affected())
}

async fn delete(
    connection: &mut SqliteConnection,
    table: &Table,
    key: &[Cell],
) -> Result<u64, sqlx::Error> {
    let sql = format!(
        "DELETE FROM \"{}\" WHERE {}",
        table.name,
        where_key(table, 1)
    );
    let done = sqlx::query_with(AssertSqlSafe(sql), arguments(key)?)
        .execute(connection)
        .await?;
    Ok(done.rows_affected())
}
