//! Which rows a group changes: temporary triggers on every table of the writer's own connection
//! hand each row, as it is from then on, to a function that encodes it for the journal.
//!
//! SQLite does not take these notes back with a rollback: the writer does, at each savepoint that it returns to. No
//! command goes on after a failed statement, since on PostgreSQL that ends the transaction.

use std::fmt::Write as _;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Null;

use super::record::{DELETE, INSERT, UPDATE};
use crate::image::{Schema, Table, put_value};
use crate::sql::embedded::Embedded;

/// The changes that were noted on a connection.
pub(crate) struct Capture {
    schema: Schema,
    noted: Arc<Mutex<Captured>>,
}

/// How much was noted at some point; by default nothing.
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

/// The most that a group may change in bytes: far above what 128 of the largest requests do, and
/// what a record can hold.
const MAX_CHANGES_BYTES: usize = 512 << 20;

impl Capture {
    /// Begins to note changes on `connection`, whose tables are `schema`.
    pub(crate) fn install(connection: &Embedded, schema: Schema) -> Result<Self, sqlx::Error> {
        let mut sql = "PRAGMA recursive_triggers = ON;".to_owned();
        for (number, table) in schema.tables.iter().enumerate() {
            triggers(&mut sql, number, table);
        }
        let noted = Arc::<Mutex<Captured>>::default();
        let shared = Arc::clone(&noted);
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
        Ok(Self { schema, noted })
    }

    /// The tables that changes are noted of.
    pub(crate) const fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        let noted = self.noted.lock();
        Savepoint {
            count: noted.count,
            len: noted.changes.len(),
        }
    }

    /// Forgets what was noted since `savepoint`.
    pub(crate) fn roll_back_to(&self, savepoint: Savepoint) {
        let mut noted = self.noted.lock();
        noted.count = savepoint.count;
        noted.changes.truncate(savepoint.len);
    }

    /// What was noted since the last call.
    pub(crate) fn take(&self) -> Result<Captured, sqlx::Error> {
        let captured = std::mem::take(&mut *self.noted.lock());
        if captured.changes.len() > MAX_CHANGES_BYTES {
            return Err(sqlx::Error::Protocol(
                "the commit group is too large for one journal record".to_owned(),
            ));
        }
        Ok(captured)
    }
}

impl Captured {
    /// Takes a call of `journal_row(kind, table, cells...)`.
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

fn triggers(sql: &mut String, number: usize, table: &Table) {
    let name = &table.name;
    let note = |kind: u8, which: &str, columns: &[String]| {
        let values: String = columns
            .iter()
            .map(|column| format!(", {which}.\"{column}\""))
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
        note(INSERT, "NEW", &table.columns),
        note(UPDATE, "NEW", &table.columns),
    );
    let delete = note(DELETE, "OLD", &table.key);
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
