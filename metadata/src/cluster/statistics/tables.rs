//! PostgreSQL's statistics of Holdfast's tables.

use crate::cluster::vitals::TableStatistics;
use crate::error::Result;
use crate::schema::{NEWEST, own_tables};
use crate::sql::{Row, Tx, values};

pub(crate) async fn statistics(tx: &mut Tx<'_>) -> Result<Vec<TableStatistics>> {
    let tables = Vec::from_iter(own_tables::as_of(NEWEST)).join(" ");
    let sql = "SELECT name, pg_total_relation_size(id), GREATEST(pg_stat_get_live_tuples(id), 0), \
        GREATEST(pg_stat_get_dead_tuples(id), 0) \
        FROM unnest(string_to_array($1, ' ')) AS name, to_regclass(name) AS id WHERE id IS NOT NULL";
    let read = |row: &Row| {
        Ok(TableStatistics {
            name: row.text(0)?,
            bytes: row.number(1)?,
            rows: row.number(2)?,
            dead_rows: row.number(3)?,
        })
    };
    let rows = tx.fetch(sql, values![&tables]).await?;
    rows.iter().map(read).collect()
}
