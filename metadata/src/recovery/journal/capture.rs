//! Captures the rows that a commit group (the commands that share one SQLite transaction) changes.
//! Temporary triggers on every table of the writer's connection pass each changed row to a function
//! that encodes it for the journal.
//!
//! An SQLite rollback does not undo the captured changes, so the writer discards them itself
//! whenever it rolls back to a savepoint. The partial changes of a failed statement are discarded
//! that way too, because its command is always rolled back. No command continues after a failed
//! statement, because the same commands run on PostgreSQL, where a failure aborts the transaction.

use std::fmt::Write as _;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Null;

use super::record::{DELETE, INSERT, UPDATE};
use crate::recovery::image::{Schema, Table, put_value};
use crate::sql::embedded::Embedded;

/// The changes captured on a connection.
pub(crate) struct Capture {
    schema: Schema,
    captured: Arc<Mutex<Captured>>,
}

/// A position in the captured changes. The default is the start.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Savepoint {
    count: u32,
    len: usize,
}

/// The changes of a group.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Captured {
    pub(crate) count: u32,
    pub(crate) changes: Vec<u8>,
}

/// Maximum size of a group's changes. This is far more than 128 of the largest requests produce,
/// and still fits into a record.
const MAX_CHANGES_BYTES: usize = 512 << 20;

impl Capture {
    /// Starts capturing changes on `connection`, whose tables are `schema`.
    pub(crate) fn install(connection: &Embedded, schema: Schema) -> Result<Self, sqlx::Error> {
        let mut sql = "PRAGMA recursive_triggers = ON;".to_owned();
        for (number, table) in schema.tables.iter().enumerate() {
            triggers(&mut sql, number, table);
        }
        let captured = Arc::<Mutex<Captured>>::default();
        let shared = Arc::clone(&captured);
        let note = move |call: &mut Context<'_>| shared.lock().note(call).map(|()| Null);
        connection.with(|connection| {
            connection.create_scalar_function(
                "journal_row",
                -1,
                FunctionFlags::SQLITE_UTF8,
                note,
            )?;
            connection.execute_batch(&sql)
        })?;
        Ok(Self { schema, captured })
    }

    /// Returns the tables whose changes are captured.
    pub(crate) const fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        let captured = self.captured.lock();
        Savepoint {
            count: captured.count,
            len: captured.changes.len(),
        }
    }

    /// Discards the changes captured since `savepoint`.
    pub(crate) fn roll_back_to(&self, savepoint: Savepoint) {
        let mut captured = self.captured.lock();
        captured.count = savepoint.count;
        captured.changes.truncate(savepoint.len);
    }

    /// Takes the changes captured since the last call.
    pub(crate) fn take(&self) -> Result<Captured, sqlx::Error> {
        let captured = std::mem::take(&mut *self.captured.lock());
        if captured.changes.len() > MAX_CHANGES_BYTES {
            return Err(sqlx::Error::Protocol(
                "the commit group is too large for one journal record".to_owned(),
            ));
        }
        Ok(captured)
    }
}

impl Captured {
    /// Handles a call of `journal_row(kind, table, cells...)`.
    fn note(&mut self, call: &Context<'_>) -> rusqlite::Result<()> {
        let (kind, table): (u8, u16) = (call.get(0)?, call.get(1)?);
        self.count += 1;
        self.changes.push(kind);
        self.changes.extend_from_slice(&table.to_le_bytes());
        self.changes
            .extend_from_slice(&(call.len() as u16 - 2).to_le_bytes());
        (2..call.len())
            .try_for_each(|column| put_value(&mut self.changes, call.get_raw(column)))
            .map_err(|malformed| rusqlite::Error::UserFunctionError(malformed.into()))
    }
}

/// Appends the SQL that creates the capturing triggers of the table with index `number`.
fn triggers(sql: &mut String, number: usize, table: &Table) {
    let name = &table.name;
    let record_call = |kind: u8, row_alias: &str, columns: &[String]| {
        let values: String = columns
            .iter()
            .map(|column| format!(", {row_alias}.\"{column}\""))
            .collect();
        format!("SELECT journal_row({kind}, {number}{values});")
    };
    let same_key: Vec<String> = table
        .key
        .iter()
        .map(|column| format!("OLD.\"{column}\" IS NEW.\"{column}\""))
        .collect();
    let same_key = same_key.join(" AND ");
    let (insert, update) = (
        record_call(INSERT, "NEW", &table.columns),
        record_call(UPDATE, "NEW", &table.columns),
    );
    let delete = record_call(DELETE, "OLD", &table.key);
    // Writing to a String does not fail.
    let _infallible = write!(
        sql,
        "CREATE TEMP TRIGGER journal_insert_{number} AFTER INSERT ON main.\"{name}\" \
         BEGIN {insert} END; \
         CREATE TEMP TRIGGER journal_update_{number} AFTER UPDATE ON main.\"{name}\" \
         WHEN {same_key} BEGIN {update} END; \
         CREATE TEMP TRIGGER journal_move_{number} AFTER UPDATE ON main.\"{name}\" \
         WHEN NOT ({same_key}) BEGIN {delete} {insert} END; \
         CREATE TEMP TRIGGER journal_delete_{number} AFTER DELETE ON main.\"{name}\" \
         BEGIN {delete} END;"
    );
}
