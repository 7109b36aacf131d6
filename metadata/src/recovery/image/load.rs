//! Loads an image (a complete copy of the metadata) into a database whose tables exist. Their
//! previous rows are deleted.
//!
//! The load is one transaction, so a failed load changes nothing.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use sqlx::sqlite::SqliteArguments;
use sqlx::{Arguments as _, AssertSqlSafe, PgConnection, SqliteConnection};
use tokio::sync::mpsc;

use super::bulk::BulkLoad;
use super::cell::Cell;
use super::frames::{Frame, Header, ImageError, ImageInfo, ImageReader};
use super::tables::{Schema, Table, schema_of_postgres, schema_of_sqlite};
use crate::schema::own_tables;

/// The database into which an image is loaded.
pub(crate) enum Target<'c> {
    /// The embedded database.
    Sqlite(&'c mut SqliteConnection),
    /// The cluster's database.
    Postgres(&'c mut PgConnection),
}

/// Number of frames that are buffered between reading and loading.
const BUFFERED_FRAMES: usize = 4;

/// Loads `image` into `target`, within the connection's current transaction.
pub(crate) async fn load(image: ImageReader, target: Target<'_>) -> Result<ImageInfo, ImageError> {
    load_counting(image, target, &AtomicU64::new(0)).await
}

/// Like `load`, and keeps the number of rows loaded so far in `loaded`.
pub(crate) async fn load_counting(
    image: ImageReader,
    mut target: Target<'_>,
    loaded: &AtomicU64,
) -> Result<ImageInfo, ImageError> {
    let header = image.header().clone();
    let our_schema = match &mut target {
        Target::Sqlite(connection) => schema_of_sqlite(connection).await?,
        Target::Postgres(connection) => schema_of_postgres(connection).await?,
    };
    check_schema(&header, &our_schema)?;
    let mut bulk = BulkLoad::default();
    if let Target::Postgres(connection) = &mut target {
        bulk.begin(connection, &our_schema).await?;
    }
    for table in &our_schema.tables {
        target
            .run(format!("DELETE FROM \"{}\"", table.name))
            .await?;
    }
    let (sender, mut frames) = mpsc::channel(BUFFERED_FRAMES);
    let reading = tokio::task::spawn_blocking(move || read(image, &sender));
    let mut generation = None;
    while let Some(frame) = frames.recv().await {
        match frame? {
            Frame::Rows { table, mut rows } => {
                let table = &header.schema.tables[table];
                loaded.fetch_add(rows.len() as u64, Ordering::Relaxed);
                if table.name == "meta"
                    && let Some(at) = rows.iter().position(|row| is_generation(row))
                {
                    generation = Some((table, rows.remove(at)));
                }
                if our_schema.tables.iter().any(|own| own.name == table.name) {
                    target.insert(&mut bulk, table, &rows).await?;
                }
            }
            Frame::Counters(counters) => target.set_counters(&our_schema, &counters).await?,
            Frame::End => {}
        }
    }
    // Insert the `context_generation` row last. Otherwise SQLite's triggers would overwrite it, and
    // a recovered database would differ from its original.
    if let Some((table, row)) = generation {
        target.insert(&mut bulk, table, &[row]).await?;
    }
    if let Target::Postgres(connection) = &mut target {
        bulk.finish(connection).await?;
    }
    target.reset_derived(our_schema.version).await?;
    reading
        .await
        .map_err(|error| ImageError::Io(std::io::Error::other(error)))
}

/// Whether a row of `meta` is `context_generation`, a token that database triggers replace whenever
/// a cached setting changes.
fn is_generation(row: &[Cell]) -> bool {
    matches!(row.first(), Some(Cell::Text(name)) if name == "context_generation")
}

fn read(mut image: ImageReader, frames: &mpsc::Sender<Result<Frame, ImageError>>) -> ImageInfo {
    loop {
        let frame = match image.next() {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) => return image.info(),
            Err(error) => Err(error),
        };
        let failed = frame.is_err();
        if frames.blocking_send(frame).is_err() || failed {
            return image.info();
        }
    }
}

/// Checks that the image's tables match ours, column by column. An older image may lack a whole
/// table. Images of release 0.4.0 also contain the tables of other applications, and derived tables
/// (those that can be rebuilt from the others). Both are skipped.
fn check_schema(header: &Header, our_schema: &Schema) -> Result<(), ImageError> {
    let schema_error = |problem: String| Err(ImageError::OtherSchema(problem));
    let (image_schema, version) = (&header.schema, our_schema.version);
    if image_schema.version > version {
        return schema_error(format!(
            "version {}, but this program supports up to {version}: use a newer release",
            image_schema.version
        ));
    }
    for table in &image_schema.tables {
        match our_schema
            .tables
            .iter()
            .find(|known| known.name == table.name)
        {
            Some(known) if known.columns == table.columns => {}
            Some(_) => return schema_error(format!("table {} has different columns", table.name)),
            None if own_tables::DERIVED.contains(&table.name.as_str()) => {}
            None if own_tables::as_of(image_schema.version).contains(table.name.as_str()) => {
                return schema_error(format!("table {} no longer exists", table.name));
            }
            None => tracing::warn!(
                "the table {} of the backup belongs to another application and is not restored",
                table.name
            ),
        }
    }
    let missing = |table: &&Table| {
        !image_schema
            .tables
            .iter()
            .any(|known| known.name == table.name)
    };
    match our_schema.tables.iter().find(missing) {
        Some(table) if image_schema.version == version => {
            schema_error(format!("it has no table {}", table.name))
        }
        _ => Ok(()),
    }
}

/// Column names for a statement.
pub(crate) fn quoted_names(columns: &[String]) -> String {
    let quoted: Vec<String> = columns.iter().map(|name| format!("\"{name}\"")).collect();
    quoted.join(", ")
}

impl Target<'_> {
    /// Empties the derived tables, which images leave out because they can be rebuilt, and
    /// schedules a background rebuild of the placement index.
    async fn reset_derived(&mut self, version: u64) -> Result<(), sqlx::Error> {
        let tables = own_tables::derived_as_of(version);
        if tables.is_empty() {
            return Ok(());
        }
        let delete_all = match self {
            Self::Sqlite(_) => "DELETE FROM",
            Self::Postgres(_) => "TRUNCATE",
        };
        for table in tables {
            self.run(format!("{delete_all} {table}")).await?;
        }
        let state = "INSERT INTO placement_index (one, updates, backfill_after) \
                     VALUES (1, 0, (SELECT substr(blob_id, 1, 0) FROM placements LIMIT 1))";
        self.run(state.to_owned()).await
    }

    pub(crate) async fn run(&mut self, sql: String) -> Result<(), sqlx::Error> {
        let sql = AssertSqlSafe(sql);
        match self {
            Self::Sqlite(connection) => sqlx::raw_sql(sql)
                .execute(&mut **connection)
                .await
                .map(drop),
            Self::Postgres(connection) => sqlx::raw_sql(sql)
                .execute(&mut **connection)
                .await
                .map(drop),
        }
    }

    async fn insert(
        &mut self,
        bulk: &mut BulkLoad,
        table: &Table,
        rows: &[Vec<Cell>],
    ) -> Result<(), sqlx::Error> {
        match self {
            Self::Sqlite(connection) => {
                for row in rows {
                    insert_sqlite(connection, table, row).await?;
                }
                Ok(())
            }
            Self::Postgres(connection) => bulk.insert(connection, table, rows).await,
        }
    }

    async fn set_counters(
        &mut self,
        schema: &Schema,
        counters: &[(String, i64)],
    ) -> Result<(), sqlx::Error> {
        for (name, last) in counters {
            let Some(column) = schema
                .tables
                .iter()
                .find(|table| table.name == *name)
                .and_then(|table| table.identity.as_ref())
            else {
                continue;
            };
            match self {
                Self::Sqlite(connection) => {
                    sqlx::query("DELETE FROM sqlite_sequence WHERE name = $1")
                        .bind(name)
                        .execute(&mut **connection)
                        .await?;
                    sqlx::query("INSERT INTO sqlite_sequence (name, seq) VALUES ($1, $2)")
                        .bind(name)
                        .bind(last)
                        .execute(&mut **connection)
                        .await?;
                }
                Self::Postgres(connection) => {
                    sqlx::query(
                        "SELECT setval(CAST(pg_get_serial_sequence($1, $2) AS regclass), $3)",
                    )
                    .bind(format!("\"{name}\""))
                    .bind(column)
                    .bind(last)
                    .execute(&mut **connection)
                    .await?;
                }
            }
        }
        Ok(())
    }
}

/// Inserts one row unchanged.
pub(crate) async fn insert_sqlite(
    connection: &mut SqliteConnection,
    table: &Table,
    row: &[Cell],
) -> Result<(), sqlx::Error> {
    let mut sql = format!(
        "INSERT INTO \"{}\" ({}) VALUES (",
        table.name,
        quoted_names(&table.columns)
    );
    for position in 1..=row.len() {
        let comma = if position == 1 { "" } else { ", " };
        // Writing to a String does not fail.
        let _infallible = write!(sql, "{comma}${position}");
    }
    sql.push(')');
    sqlx::query_with(AssertSqlSafe(sql), arguments(row)?)
        .execute(connection)
        .await
        .map(drop)
}

/// The values of a row, for a statement of SQLite.
pub(crate) fn arguments<'c>(
    cells: impl IntoIterator<Item = &'c Cell>,
) -> Result<SqliteArguments, sqlx::Error> {
    let mut arguments = SqliteArguments::default();
    for cell in cells {
        match cell {
            Cell::Null => arguments.add(None::<i64>),
            Cell::Integer(number) => arguments.add(*number),
            Cell::Text(text) => arguments.add(text.clone()),
            Cell::Bytes(bytes) => arguments.add(bytes.clone()),
        }
        .map_err(sqlx::Error::Encode)?;
    }
    Ok(arguments)
}
