//! Loads the rows of an image (a complete copy of the metadata) into PostgreSQL by COPY, without
//! triggers, and builds each table's indexes after its rows.

use sqlx::{AssertSqlSafe, PgConnection};

use super::cell::Cell;
use super::quoted_names;
use super::tables::{Schema, Table};

/// Transaction ids mean nothing on another server. Loading them as 0 saves an update of every row.
const TRANSACTION_IDS: [(&str, &str); 2] =
    [("changes", "transaction_id"), ("heads", "last_transaction")];

/// For each index of a table, the statement that drops it and the one that builds it again.
const INDEXES: &str = "SELECT \
    CASE WHEN conname IS NULL THEN format('DROP INDEX %s', CAST(indexrelid AS regclass)) \
    ELSE format('ALTER TABLE %I DROP CONSTRAINT %I', $1, conname) END, \
    CASE WHEN conname IS NULL THEN pg_get_indexdef(indexrelid) \
    ELSE format('ALTER TABLE %I ADD CONSTRAINT %I %s', $1, conname, pg_get_constraintdef(pg_constraint.oid)) END \
    FROM pg_index LEFT JOIN pg_constraint ON conrelid = indrelid AND conindid = indexrelid \
    WHERE indrelid = to_regclass(quote_ident($1)) ORDER BY indexrelid";

/// One load, within one transaction.
#[derive(Default)]
pub(super) struct BulkLoad {
    /// The tables whose indexes were dropped.
    tables: Vec<String>,
    /// The statements that rebuild the indexes of the last table in `tables`.
    index_builds: Vec<String>,
    /// The statements that enable the triggers again.
    enable_triggers: Vec<String>,
}

impl BulkLoad {
    pub(super) async fn begin(
        &mut self,
        connection: &mut PgConnection,
        schema: &Schema,
    ) -> Result<(), sqlx::Error> {
        // A table with pending deferred triggers can't be altered, here or in a later schema step.
        let mut statements =
            vec!["SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL statement_timeout = 0".to_owned()];
        for Table { name, .. } in &schema.tables {
            statements.push(format!("ALTER TABLE \"{name}\" DISABLE TRIGGER USER"));
            self.enable_triggers
                .push(format!("ALTER TABLE \"{name}\" ENABLE TRIGGER USER"));
        }
        run(connection, &statements).await
    }

    pub(super) async fn insert(
        &mut self,
        connection: &mut PgConnection,
        table: &Table,
        rows: &[Vec<Cell>],
    ) -> Result<(), sqlx::Error> {
        if !self.tables.contains(&table.name) {
            self.tables.push(table.name.clone());
            let indexes: Vec<(String, String)> = sqlx::query_as(INDEXES)
                .bind(&table.name)
                .fetch_all(&mut *connection)
                .await?;
            let (drops, index_builds): (Vec<_>, Vec<_>) = indexes.into_iter().unzip();
            // Build the previous table's indexes now instead of at the end, so that the fraction of
            // the image read so far is a good measure of the load's progress.
            run(
                connection,
                &std::mem::replace(&mut self.index_builds, index_builds),
            )
            .await?;
            run(connection, &drops).await?;
        }
        let sql = format!(
            "COPY \"{}\" ({}) FROM STDIN (FORMAT binary)",
            table.name,
            quoted_names(&table.columns)
        );
        let mut copy = connection.copy_in_raw(&sql).await?;
        copy.send(encode(table, rows)).await?;
        copy.finish().await.map(drop)
    }

    pub(super) async fn finish(mut self, connection: &mut PgConnection) -> Result<(), sqlx::Error> {
        run(connection, &self.index_builds).await?;
        // Replace the token that invalidates the gateways' cached settings, as the disabled
        // triggers would have done.
        let generation = "UPDATE meta SET value = replace(CAST(gen_random_uuid() AS TEXT), '-', '') WHERE name = 'context_generation'";
        self.enable_triggers.push(generation.to_owned());
        run(connection, &self.enable_triggers).await
    }
}

async fn run(connection: &mut PgConnection, statements: &[String]) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(statements.join(";")))
        .execute(connection)
        .await
        .map(drop)
}

/// The binary format of COPY.
fn encode(table: &Table, rows: &[Vec<Cell>]) -> Vec<u8> {
    let transaction_id = TRANSACTION_IDS
        .iter()
        .find(|it| it.0 == table.name)
        .and_then(|it| table.column_index(it.1));
    let mut out = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0".to_vec();
    for row in rows {
        out.extend_from_slice(&(row.len() as u16).to_be_bytes());
        for (position, cell) in row.iter().enumerate() {
            let value: &[u8] = match cell {
                Cell::Null => {
                    out.extend_from_slice(&(-1_i32).to_be_bytes());
                    continue;
                }
                Cell::Integer(_) if Some(position) == transaction_id => &[0; 8],
                Cell::Integer(number) => &number.to_be_bytes(),
                Cell::Text(text) => text.as_bytes(),
                Cell::Bytes(bytes) => bytes,
            };
            out.extend_from_slice(&(value.len() as u32).to_be_bytes());
            out.extend_from_slice(value);
        }
    }
    out.extend_from_slice(&(-1_i16).to_be_bytes());
    out
}
