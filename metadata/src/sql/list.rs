//! Statements that work on a list of rows, so that a batch costs one statement.
//!
//! The list is passed as JSON in `$1`, and the statement reads it as the table `listed`. Two
//! placeholders filter another table by the list. Unlike joins, they probe an index regardless of
//! the planner's estimate of that table's size:
//!
//! - `column {IN_LIST}`: the value is in the list's first column.
//! - `{ROW_IN_LIST table}`: the row is in the list, whose columns are the table's primary key.

use std::sync::OnceLock;

use serde::Serialize;

use super::{Dialect, Statement, Tx, Value};
use crate::error::{MetadataError, Result};

/// The type and name of a list column.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Column {
    Number(&'static str),
    Text(&'static str),
    /// Bytes, encoded as hexadecimal in the list.
    Bytes(&'static str),
}

/// A statement over a list.
pub(crate) struct ListSql {
    columns: &'static [Column],
    sql: &'static str,
    sqlite: OnceLock<String>,
    postgres: OnceLock<String>,
}

/// Serializes rows, each a tuple, as a list.
pub(crate) fn list<T: Serialize>(rows: impl IntoIterator<Item = T>) -> Result<String> {
    let rows: Vec<T> = rows.into_iter().collect();
    serde_json::to_string(&rows).map_err(|error| MetadataError::Corrupt(error.to_string()))
}

impl ListSql {
    pub(crate) const fn new(columns: &'static [Column], sql: &'static str) -> Self {
        Self {
            columns,
            sql,
            sqlite: OnceLock::new(),
            postgres: OnceLock::new(),
        }
    }

    /// Returns the statement's SQL for a dialect.
    pub(crate) fn text(&self, dialect: Dialect) -> &str {
        let text = match dialect {
            Dialect::Sqlite => &self.sqlite,
            Dialect::Postgres => &self.postgres,
        };
        text.get_or_init(|| self.expand(dialect))
    }

    /// Builds the statement with its values. The list is the first value.
    pub(crate) fn with<'v>(&'static self, tx: &Tx<'_>, values: &[Value<'v>]) -> Statement<'v> {
        Statement::new(self.text(tx.dialect()), values)
    }

    /// Builds the SQL for one dialect: defines the table `listed`, and replaces the two
    /// placeholders.
    fn expand(&self, dialect: Dialect) -> String {
        let columns = self.columns.iter().enumerate();
        let columns: Vec<String> = columns.map(|(at, it)| it.read(at, dialect)).collect();
        let source = dialect.pick("json_each($1)", "jsonb_array_elements(CAST($1 AS JSONB))");
        let first = self.columns[0].name();
        let in_list = match dialect {
            Dialect::Sqlite => format!("IN (SELECT {first} FROM listed)"),
            Dialect::Postgres => format!("= ANY(ARRAY(SELECT {first} FROM listed))"),
        };
        let mut sql = self.sql.replace("{IN_LIST}", &in_list);
        if let Some((before, rest)) = sql.split_once("{ROW_IN_LIST ")
            && let Some((table, after)) = rest.split_once('}')
        {
            sql = format!("{before}{}{after}", self.row_in_list(table, dialect));
        }
        let columns = columns.join(", ");
        format!("WITH listed AS MATERIALIZED (SELECT {columns} FROM {source}) {sql}")
    }

    fn row_in_list(&self, table: &str, dialect: Dialect) -> String {
        let names = |prefix: &str| {
            let names = self.columns.iter();
            let names: Vec<String> = names.map(|it| format!("{prefix}{}", it.name())).collect();
            names.join(", ")
        };
        match dialect {
            Dialect::Sqlite => format!("({0}) IN (SELECT {0} FROM listed)", names("")),
            Dialect::Postgres => format!(
                "ctid = ANY(ARRAY(SELECT (SELECT ctid FROM {table} AS found WHERE ({}) = ({})) FROM listed))",
                names("found."),
                names("listed.")
            ),
        }
    }
}

impl Column {
    const fn name(self) -> &'static str {
        match self {
            Self::Number(name) | Self::Text(name) | Self::Bytes(name) => name,
        }
    }

    fn read(self, at: usize, dialect: Dialect) -> String {
        match (self, dialect) {
            (Self::Number(name), _) => format!("CAST(value ->> {at} AS BIGINT) AS {name}"),
            (Self::Text(name), _) => format!("CAST(value ->> {at} AS TEXT) AS {name}"),
            (Self::Bytes(name), Dialect::Sqlite) => format!("unhex(value ->> {at}) AS {name}"),
            (Self::Bytes(name), Dialect::Postgres) => {
                format!("decode(value ->> {at}, 'hex') AS {name}")
            }
        }
    }
}
