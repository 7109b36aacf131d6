//! Generates the statements of PostgreSQL's journal from the schema, and decodes the rows that they
//! return.

use std::collections::BTreeMap;

use sqlx::{AssertSqlSafe, PgConnection, Postgres, QueryBuilder};

use super::UNJOURNALLED_TABLE;
use crate::recovery::image::{
    Cell, CellReader, Malformed, Schema, Table, quoted_names, schema_of_postgres,
};

const BYTEA: i32 = 17;
const BIGINT: i32 = 20;
const TEXT: i32 = 25;

/// The tables of one schema version.
pub(super) struct Catalog {
    pub(super) schema: Schema,
    pub(super) defaults: BTreeMap<String, Cell>,
}

impl Catalog {
    pub(super) async fn read(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let schema = schema_of_postgres(connection).await?;
        let tables: Vec<String> = schema.tables.iter().map(|it| it.name.clone()).collect();
        let columns: Vec<(String, String)> = sqlx::query_as(
            "SELECT name || '.' || attname, \
             format('CAST(%s AS %s)', pg_get_expr(adbin, adrelid), format_type(atttypid, NULL)) \
             FROM unnest($1) AS name JOIN pg_attrdef ON adrelid = to_regclass(quote_ident(name)) \
             JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum",
        )
        .bind(tables)
        .fetch_all(&mut *connection)
        .await?;
        let (names, expressions): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        let values = evaluate(connection, &expressions).await?;
        let defaults = names.into_iter().zip(values).collect();
        Ok(Self { schema, defaults })
    }

    /// Returns the last values of the identity columns.
    pub(super) async fn counters(
        &self,
        connection: &mut PgConnection,
    ) -> Result<Vec<(String, i64)>, sqlx::Error> {
        let (mut names, mut expressions) = (Vec::new(), Vec::new());
        for Table { name, identity, .. } in &self.schema.tables {
            if let Some(column) = identity {
                names.push(name.clone());
                expressions.push(format!("pg_sequence_last_value(CAST(pg_get_serial_sequence('{name}', '{column}') AS regclass))"));
            }
        }
        let values = evaluate(connection, &expressions).await?;
        let used = names.into_iter().zip(values).filter_map(|it| match it {
            (name, Cell::Integer(last)) => Some((name, last)),
            _ => None,
        });
        Ok(used.collect())
    }

    /// Returns the next rows of the journal's incremental copy of all tables, with their table
    /// names. One statement covers all tables, because most are nearly empty and a round trip to
    /// PostgreSQL's leader may be slow. The rows arrive in table order, because PostgreSQL runs
    /// subqueries with a LIMIT one after the other, never in parallel.
    pub(super) async fn page(
        &self,
        connection: &mut PgConnection,
        from_table: &str,
        after: &[Cell],
        limit: usize,
    ) -> Result<Vec<(String, Vec<u8>)>, sqlx::Error> {
        let mut query =
            QueryBuilder::<Postgres>::new("SELECT CAST('' AS TEXT), CAST('' AS BYTEA) WHERE false");
        for Table {
            name, columns, key, ..
        } in &self.schema.tables
        {
            if name.as_str() < from_table || name == UNJOURNALLED_TABLE {
                continue;
            }
            let (columns, key) = (quoted_names(columns), quoted_names(key));
            query.push(format!(" UNION ALL (SELECT CAST('{name}' AS TEXT), record_send(ROW({columns})) FROM \"{name}\""));
            if name == from_table {
                query.push(format!(" WHERE ({key}) > ("));
                let mut values = query.separated(", ");
                for cell in after {
                    match cell {
                        Cell::Null => values.push("NULL"),
                        Cell::Integer(number) => values.push_bind(*number),
                        Cell::Text(text) => values.push_bind(text.clone()),
                        Cell::Bytes(bytes) => values.push_bind(bytes.clone()),
                    };
                }
                query.push(")");
            }
            query.push(format!(" ORDER BY {key} LIMIT {limit})"));
        }
        query.push(format!(" LIMIT {limit}"));
        query
            .build_query_as()
            .persistent(false)
            .fetch_all(connection)
            .await
    }
}

/// Finds a table and its position in `schema`, whose tables are sorted by name.
pub(super) fn table_of<'s>(
    schema: &'s Schema,
    name: &[u8],
) -> Result<(usize, &'s Table), Malformed> {
    let found = schema
        .tables
        .binary_search_by(|it| it.name.as_bytes().cmp(name));
    let at = found.map_err(|_| Malformed("a row belongs to an unknown table"))?;
    Ok((at, &schema.tables[at]))
}

pub(crate) fn key_of(table: &Table, row: &[Cell]) -> Result<Vec<Cell>, Malformed> {
    let cells = table
        .key
        .iter()
        .map(|column| row.get(table.column_index(column)?).cloned());
    cells
        .collect::<Option<_>>()
        .ok_or(Malformed("a row lacks a column of its key"))
}

async fn evaluate(
    connection: &mut PgConnection,
    expressions: &[String],
) -> Result<Vec<Cell>, sqlx::Error> {
    let sql = format!("SELECT record_send(ROW({}))", expressions.join(", "));
    let record: Vec<u8> = sqlx::query_scalar(AssertSqlSafe(sql))
        .fetch_one(connection)
        .await?;
    decode_record(&record).map_err(|error| sqlx::Error::Decode(error.into()))
}

/// Decodes the output of `record_send`: the number of columns, then the type, length and value of
/// each. All numbers are big-endian.
pub(super) fn decode_record(record: &[u8]) -> Result<Vec<Cell>, Malformed> {
    let mut reader = CellReader(record);
    let int = |reader: &mut CellReader<'_>| reader.u32().map(|it| it.swap_bytes().cast_signed());
    let mut cells = Vec::new();
    for _ in 0..int(&mut reader)? {
        cells.push(
            match (int(&mut reader)?, usize::try_from(int(&mut reader)?)) {
                (_, Err(_)) => Cell::Null,
                (BIGINT, Ok(8)) => Cell::Integer(reader.u64()?.swap_bytes().cast_signed()),
                (BYTEA, Ok(len)) => Cell::Bytes(reader.take(len)?.to_vec()),
                (TEXT, Ok(len)) => {
                    let text = String::from_utf8(reader.take(len)?.to_vec());
                    Cell::Text(text.map_err(|_| Malformed("a text value is not UTF-8"))?)
                }
                _ => return Err(Malformed("a column has an unsupported type")),
            },
        );
    }
    Ok(cells)
}
