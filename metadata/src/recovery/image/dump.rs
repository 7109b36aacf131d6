//! Writes an *image*: all rows of all tables of one database snapshot, in chunks. Backups are
//! images, and so is the copy of the database from which the journal on the drives starts.
//!
//! It uses the database's own snapshot, so writes continue meanwhile.

use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_types::ClusterId;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Column as _, PgConnection, Row as _, SqliteConnection, TypeInfo as _};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::cell::{Cell, of_sqlite};
use super::frames::{Header, ImageError, ImageWriter, Source};
use super::tables::{Schema, schema_of_postgres, schema_of_sqlite};
use crate::engine::Snapshot;
use crate::engine::postgres::PooledConnection;
use crate::recovery::journal::Position;

/// The header fields that come from the caller and not from the database.
pub(crate) struct HeaderInfo {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) backup: Option<Uuid>,
    pub(crate) taken_ms: u64,
    pub(crate) term: u64,
}

/// Sends the image of `snapshot` in chunks, and returns its header. Stops if the receiver is
/// dropped.
pub(crate) async fn dump(
    snapshot: &mut Snapshot,
    info: &HeaderInfo,
    chunks: &mpsc::Sender<Bytes>,
) -> Result<Header, ImageError> {
    match snapshot {
        Snapshot::Sqlite(connection) => dump_sqlite(connection, info, chunks).await,
        Snapshot::Postgres(connection) => dump_postgres(connection, info, chunks).await,
    }
}

/// How many rows `snapshot` has in all its tables.
pub(crate) async fn count_rows(snapshot: &mut Snapshot) -> Result<u64, sqlx::Error> {
    let mut sum: i64 = 0;
    match snapshot {
        Snapshot::Sqlite(connection) => {
            for table in schema_of_sqlite(connection).await?.tables {
                let sql = AssertSqlSafe(format!("SELECT COUNT(*) FROM \"{}\"", table.name));
                sum += sqlx::query_scalar::<_, i64>(sql)
                    .fetch_one(&mut **connection)
                    .await?;
            }
        }
        Snapshot::Postgres(connection) => {
            disable_timeouts(connection).await?;
            for table in schema_of_postgres(connection).await?.tables {
                let sql = AssertSqlSafe(format!("SELECT COUNT(*) FROM \"{}\"", table.name));
                sum += sqlx::query_scalar::<_, i64>(sql)
                    .fetch_one(&mut **connection)
                    .await?;
            }
        }
    }
    Ok(sum.unsigned_abs())
}

/// Disables the timeouts for the current transaction. By default, connections have the 30 s
/// timeouts meant for requests.
async fn disable_timeouts(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(
        "SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0",
    )
    .execute(connection)
    .await
    .map(drop)
}

fn header(info: &HeaderInfo, source: Source, schema: &Schema, position: Position) -> Header {
    Header {
        cluster: info.cluster,
        backup: info.backup,
        taken_ms: info.taken_ms,
        source,
        epoch: position.epoch,
        term: info.term,
        group: position.group,
        mark: position.mark,
        schema: schema.clone(),
    }
}

fn select(table: &super::tables::Table) -> String {
    format!(
        "SELECT {} FROM \"{}\" ORDER BY {}",
        super::quoted_names(&table.columns),
        table.name,
        super::quoted_names(&table.key)
    )
}

async fn send(writer: &mut ImageWriter, chunks: &mpsc::Sender<Bytes>) -> Result<(), ImageError> {
    match writer.chunk() {
        Some(chunk) => send_bytes(chunk, chunks).await,
        None => Ok(()),
    }
}

async fn send_bytes(chunk: Vec<u8>, chunks: &mpsc::Sender<Bytes>) -> Result<(), ImageError> {
    chunks.send(chunk.into()).await.map_err(|_| {
        ImageError::Io(std::io::Error::other(
            "the reader of the metadata image has stopped",
        ))
    })
}

// The two databases differ in their connection and row types. A macro is shorter than the trait
// bounds would be.
macro_rules! dump_rows {
    ($connection:ident, $schema:ident, $writer:ident, $chunks:ident, $cell:path) => {
        for (number, table) in $schema.tables.iter().enumerate() {
            let sql = AssertSqlSafe(select(table));
            let mut rows = sqlx::query(sql).persistent(false).fetch(&mut **$connection);
            while let Some(row) = rows.try_next().await? {
                let cells = (0..table.columns.len())
                    .map(|column| $cell(&row, column))
                    .collect::<Result<Vec<Cell>, _>>()?;
                $writer.row(number, &cells);
                send(&mut $writer, $chunks).await?;
            }
        }
    };
}

async fn dump_sqlite(
    connection: &mut sqlx::Transaction<'static, sqlx::Sqlite>,
    info: &HeaderInfo,
    chunks: &mpsc::Sender<Bytes>,
) -> Result<Header, ImageError> {
    let position = Position::of_sqlite(connection).await?;
    let schema = schema_of_sqlite(connection).await?;
    let header = header(info, Source::Sqlite, &schema, position);
    let mut writer = ImageWriter::new(&header);
    dump_rows!(connection, schema, writer, chunks, of_sqlite);
    let counters = counters_of_sqlite(connection, &schema).await?;
    send_bytes(writer.end(counters), chunks).await?;
    Ok(header)
}

async fn counters_of_sqlite(
    connection: &mut SqliteConnection,
    schema: &Schema,
) -> Result<Vec<(String, i64)>, sqlx::Error> {
    if schema.tables.iter().all(|table| table.identity.is_none()) {
        return Ok(Vec::new());
    }
    let mut counters: Vec<(String, i64)> =
        sqlx::query_as("SELECT name, seq FROM main.sqlite_sequence ORDER BY name")
            .fetch_all(connection)
            .await?;
    counters.retain(|(name, _)| schema.tables.iter().any(|table| table.name == *name));
    Ok(counters)
}

async fn dump_postgres(
    connection: &mut PooledConnection,
    info: &HeaderInfo,
    chunks: &mpsc::Sender<Bytes>,
) -> Result<Header, ImageError> {
    disable_timeouts(connection).await?;
    let position = Position::of_postgres(connection).await?;
    let schema = schema_of_postgres(connection).await?;
    let header = header(info, Source::Postgresql, &schema, position);
    let mut writer = ImageWriter::new(&header);
    dump_rows!(connection, schema, writer, chunks, of_postgres);
    let counters = counters_of_postgres(connection, &schema).await?;
    send_bytes(writer.end(counters), chunks).await?;
    Ok(header)
}

async fn counters_of_postgres(
    connection: &mut PgConnection,
    schema: &Schema,
) -> Result<Vec<(String, i64)>, sqlx::Error> {
    let mut counters = Vec::new();
    for table in &schema.tables {
        let Some(column) = &table.identity else {
            continue;
        };
        let last: Option<i64> = sqlx::query_scalar(
            "SELECT pg_sequence_last_value(CAST(pg_get_serial_sequence($1, $2) AS regclass))",
        )
        .bind(format!("\"{}\"", table.name))
        .bind(column)
        .fetch_one(&mut *connection)
        .await?;
        if let Some(last) = last {
            counters.push((table.name.clone(), last));
        }
    }
    Ok(counters)
}

pub(crate) fn of_postgres(row: &PgRow, column: usize) -> Result<Cell, sqlx::Error> {
    let kind = row.column(column).type_info().name().to_owned();
    let cell = match kind.as_str() {
        "INT8" => row.try_get::<Option<i64>, _>(column)?.map(Cell::Integer),
        "TEXT" => row.try_get::<Option<String>, _>(column)?.map(Cell::Text),
        "BYTEA" => row.try_get::<Option<Vec<u8>>, _>(column)?.map(Cell::Bytes),
        other => {
            return Err(sqlx::Error::Decode(
                format!("column {column} has the unsupported type {other}").into(),
            ));
        }
    };
    Ok(cell.unwrap_or(Cell::Null))
}
