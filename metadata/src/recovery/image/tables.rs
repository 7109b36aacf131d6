//! The list of tables, with their columns in order and their key columns. It is read from the
//! database itself, so a new table cannot be missed.
//!
//! Images (complete copies of the metadata) and the journals use it. They leave out the *derived*
//! tables, such as the placement index, which can be rebuilt from the others.

use serde::{Deserialize, Serialize};
use sqlx::{PgConnection, Row as _, SqliteConnection};

use crate::schema::own_tables;

/// A table of the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    /// Its name.
    pub(crate) name: String,
    /// Its columns in order.
    pub(crate) columns: Vec<String>,
    /// The columns of its primary key, in the key's order.
    pub(crate) key: Vec<String>,
    /// The identity (auto-increment) column, if there is one.
    pub(crate) identity: Option<String>,
}

/// The schema's version and all its tables except the derived ones, in name order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Schema {
    /// The schema's version.
    pub(crate) version: u64,
    /// The tables.
    pub(crate) tables: Vec<Table>,
}

impl Schema {
    /// The names of its tables, and of those that images leave out.
    pub(crate) fn with_derived(&self) -> Vec<&str> {
        let mut names: Vec<&str> = own_tables::derived_as_of(self.version);
        names.extend(self.tables.iter().map(|table| table.name.as_str()));
        names
    }
}

impl Table {
    /// Returns the index of `column`.
    pub(crate) fn column_index(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|name| name == column)
    }

    /// Returns the indexes of the key's columns, in the key's order.
    pub(crate) fn key_indexes(&self) -> Vec<usize> {
        self.key
            .iter()
            .filter_map(|column| self.column_index(column))
            .collect()
    }
}

fn version_of(text: Option<String>) -> Result<u64, sqlx::Error> {
    text.and_then(|text| text.parse().ok())
        .ok_or_else(|| sqlx::Error::Protocol("it has no schema version".to_owned()))
}

/// The tables of an SQLite database.
pub(crate) async fn schema_of_sqlite(
    connection: &mut SqliteConnection,
) -> Result<Schema, sqlx::Error> {
    let version = sqlx::query_scalar("SELECT value FROM meta WHERE name = 'schema_version'")
        .fetch_optional(&mut *connection)
        .await?;
    let names: Vec<(String, String)> = sqlx::query_as(
        "SELECT name, sql FROM main.sqlite_master \
         WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name",
    )
    .fetch_all(&mut *connection)
    .await?;
    let mut tables = Vec::with_capacity(names.len());
    for (name, sql) in names {
        if own_tables::DERIVED.contains(&name.as_str()) {
            continue;
        }
        let rows = sqlx::query("SELECT name, pk FROM pragma_table_info($1) ORDER BY cid")
            .bind(&name)
            .fetch_all(&mut *connection)
            .await?;
        let mut columns = Vec::with_capacity(rows.len());
        let mut key: Vec<(i64, String)> = Vec::new();
        for row in rows {
            let column: String = row.try_get(0)?;
            let position: i64 = row.try_get(1)?;
            if position > 0 {
                key.push((position, column.clone()));
            }
            columns.push(column);
        }
        key.sort();
        let key: Vec<String> = key.into_iter().map(|(_, column)| column).collect();
        let identity = sql
            .contains("AUTOINCREMENT")
            .then(|| key.first().cloned())
            .flatten();
        tables.push(Table {
            name,
            columns,
            key,
            identity,
        });
    }
    Ok(Schema {
        version: version_of(version)?,
        tables,
    })
}

/// Holdfast's tables in the connection's schema of a PostgreSQL database.
pub(crate) async fn schema_of_postgres(
    connection: &mut PgConnection,
) -> Result<Schema, sqlx::Error> {
    let version = sqlx::query_scalar("SELECT value FROM meta WHERE name = 'schema_version'")
        .fetch_optional(&mut *connection)
        .await?;
    let version = version_of(version)?;
    let recorded: Option<String> = sqlx::query_scalar("SELECT value FROM meta WHERE name = $1")
        .bind(own_tables::TABLES_ROW)
        .fetch_optional(&mut *connection)
        .await?;
    let own = own_tables::of_database(version, recorded.as_deref()).ok_or_else(|| {
        sqlx::Error::Protocol(format!(
            "the tables of schema version {version} are unknown to this binary: use a newer one"
        ))
    })?;
    // With the views of `information_schema`, the time grows with the square of the number of
    // tables.
    let rows = sqlx::query(
        "SELECT CAST(t.relname AS TEXT), CAST(c.attname AS TEXT), c.attidentity <> '', \
         CAST((SELECT array_position(k.conkey, c.attnum) FROM pg_constraint k \
          WHERE k.conrelid = t.oid AND k.contype = 'p') AS BIGINT) \
         FROM pg_class t JOIN pg_attribute c ON c.attrelid = t.oid \
         WHERE t.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema()) \
         AND t.relkind IN ('r', 'p') AND c.attnum > 0 AND NOT c.attisdropped \
         ORDER BY CAST(t.relname AS TEXT) COLLATE \"C\", c.attnum",
    )
    .fetch_all(&mut *connection)
    .await?;
    let mut tables: Vec<Table> = Vec::new();
    let mut keys: Vec<Vec<(i64, String)>> = Vec::new();
    for row in rows {
        let name: String = row.try_get(0)?;
        if !own.contains(name.as_str()) || own_tables::DERIVED.contains(&name.as_str()) {
            continue;
        }
        let column: String = row.try_get(1)?;
        if tables.last().is_none_or(|table| table.name != name) {
            tables.push(Table {
                name,
                columns: Vec::new(),
                key: Vec::new(),
                identity: None,
            });
            keys.push(Vec::new());
        }
        let (Some(table), Some(key)) = (tables.last_mut(), keys.last_mut()) else {
            continue;
        };
        if row.try_get(2)? {
            table.identity = Some(column.clone());
        }
        if let Some(position) = row.try_get::<Option<i64>, _>(3)? {
            key.push((position, column.clone()));
        }
        table.columns.push(column);
    }
    for (table, mut key) in tables.iter_mut().zip(keys) {
        key.sort();
        table.key = key.into_iter().map(|(_, column)| column).collect();
    }
    Ok(Schema { version, tables })
}
