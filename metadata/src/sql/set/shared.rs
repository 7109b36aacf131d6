//! Lookups of concurrent requests that share one statement, outside any transaction.
//!
//! A query runs on [`Connection::Shared`](crate::sql::Connection), which hands each statement to
//! the engine. The engine gathers those with the same text, and sends them with [`fetch_all`].

use std::collections::BTreeMap;

use futures::future::BoxFuture;

use super::member::OwnedValue;
use super::text;
use crate::error::Result;
use crate::sql::checked::RowsWithGeneration;
use crate::sql::{Statement, Tx, Value};

/// Sends a read, possibly merged with others. A read never joins a statement that was sent before
/// the call.
pub(crate) trait ReadSharing: Sync {
    fn fetch(&self, read: SharedRead) -> BoxFuture<'_, Result<RowsWithGeneration>>;
}

/// A `SELECT` that owns its values.
pub(crate) struct SharedRead {
    pub(crate) sql: &'static str,
    set_sql: Option<&'static str>,
    values: Vec<OwnedValue>,
}

impl SharedRead {
    pub(in crate::sql) fn new(sql: &'static str, values: &[Value<'_>]) -> Self {
        Self {
            sql,
            set_sql: text::of_read(&Statement::new(sql, &[])),
            values: values.iter().map(OwnedValue::of).collect(),
        }
    }

    pub(crate) const fn is_mergeable(&self) -> bool {
        self.set_sql.is_some()
    }
}

/// Sends reads with the same text as one prepared statement. Those with the same values share their
/// rows.
///
/// PostgreSQL can't see the length of the arrays in this statement, so it soon stops planning each
/// execution and reuses one generic plan. After a table has grown severalfold, it plans some dozen
/// executions again before it returns to a generic plan.
pub(crate) async fn fetch_all(
    tx: &mut Tx<'_>,
    reads: &[&SharedRead],
) -> Result<Vec<RowsWithGeneration>> {
    let mut distinct = BTreeMap::<&[OwnedValue], Vec<usize>>::new();
    for (member, read) in reads.iter().enumerate() {
        distinct.entry(&read.values).or_default().push(member);
    }
    let column =
        |position: usize| Vec::from_iter(distinct.keys().map(|it| it[position].borrowed()));
    let columns = Vec::from_iter((0..reads[0].values.len()).map(column));
    if distinct.len() == 1 {
        let found = tx.fetch_checkable(reads[0].sql, &columns.concat()).await?;
        return Ok(vec![found; reads.len()]);
    }
    let sql = reads[0].set_sql.expect("only mergeable reads share a set");
    let arrays = Vec::from_iter(columns.iter().map(|it| Value::Array(it)));
    let mut found = tx.fetch_checkable(sql, &arrays).await?;
    let (rows, members) = (
        std::mem::take(&mut found.rows),
        Vec::from_iter(distinct.values()),
    );
    let mut results = vec![found; reads.len()];
    for row in rows {
        for &member in members[row.small::<usize>(0)? - 1] {
            results[member].rows.push(row.clone().without(1));
        }
    }
    Ok(results)
}
