//! Validates a request's cached context by reading the context generation with the request's first
//! statement.
//!
//! A request's *context* is the caller with its policies, and the bucket with its settings. The
//! *generation* is a token in the database that is replaced whenever any of that data changes. An
//! `Assumption` is the cached context on which a request relies.
//!
//! A query is wrapped in an outer query that adds the generation to its rows. A message of several
//! statements gets an extra statement at its end, after its locks. Any other statement is preceded
//! by a separate query. Contexts are cached only with PostgreSQL.

use std::sync::Arc;

use sqlx::AssertSqlSafe;
use tokio::time::Instant;

use super::set::shared::SharedRead;
use super::{Connection, Row, Statement, Tx, Value, postgres_arguments};
use crate::error::{MetadataError, Result};
use crate::identity::context::cache::Assumption;
use crate::identity::{GENERATION_SQL, Generation};

/// What a [`Tx`] is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// All its statements are `SELECT`s that change nothing, so they can be subqueries.
    Query,
    /// Its statements may change rows.
    Command,
}

/// The rows of a query, and the generation that the same statement found.
#[derive(Clone)]
pub(crate) struct RowsWithGeneration {
    pub(super) rows: Vec<Row>,
    generation: Option<Row>,
}

/// A check that is about to be sent.
pub(super) struct Check {
    assumption: Arc<Assumption>,
    purpose: Purpose,
    sent: Instant,
}

impl Check {
    /// The statement whose row [`Check::decide`] takes.
    pub(super) fn statement() -> Statement<'static> {
        Statement::new(GENERATION_SQL, &[])
    }

    /// Fails with `StaleContext` unless the first column of `row` is the assumed generation.
    pub(super) fn decide(self, row: Option<&Row>) -> Result<()> {
        let missing = || MetadataError::Corrupt("the context generation is missing".to_owned());
        let found = Generation::read(row.ok_or_else(missing)?, 0)?;
        self.assumption.check(found, self.sent)
    }
}

impl Tx<'_> {
    /// Makes the transaction's statements fail with `StaleContext` unless `assumption` holds.
    pub(crate) fn assume(&mut self, assumption: Option<&Arc<Assumption>>, purpose: Purpose) {
        self.assumption = assumption.map(|assumption| (Arc::clone(assumption), purpose));
    }

    /// Returns the check that must accompany the next statement, if any.
    pub(super) fn due_check(&self) -> Result<Option<Check>> {
        let Some((assumption, purpose)) = &self.assumption else {
            return Ok(None);
        };
        Ok(assumption.needs_check()?.then(|| Check {
            assumption: Arc::clone(assumption),
            purpose: *purpose,
            sent: Instant::now(),
        }))
    }

    /// Sends the check in a separate round trip, if one is due.
    pub(crate) async fn confirm_context(&mut self) -> Result<()> {
        match self.due_check()? {
            Some(check) => check.decide(self.fetch_unchecked(GENERATION_SQL, &[]).await?.first()),
            None => Ok(()),
        }
    }

    /// Runs a statement that returns rows, with the check if one is due.
    pub(super) async fn fetch_checked(
        &mut self,
        sql: &'static str,
        values: &[Value<'_>],
    ) -> Result<Vec<Row>> {
        match self.due_check()? {
            None => {}
            Some(check) if check.purpose == Purpose::Query => {
                let found = Box::pin(self.fetch_checkable(sql, values)).await?;
                check.decide(found.generation.as_ref())?;
                return Ok(found.rows);
            }
            Some(_) => Box::pin(self.confirm_context()).await?,
        }
        self.fetch_unchecked(sql, values).await
    }

    /// Runs a query, and reads the generation in the same statement.
    pub(super) async fn fetch_checkable(
        &mut self,
        sql: &'static str,
        values: &[Value<'_>],
    ) -> Result<RowsWithGeneration> {
        if let Connection::Shared(sharing) = self.connection {
            return sharing.fetch(SharedRead::new(sql, values)).await;
        }
        let sql = with_generation(sql);
        self.before(&sql).await?;
        let Connection::Postgres(connection) = &mut self.connection else {
            return Err(MetadataError::StaleContext);
        };
        let query = sqlx::query_with(AssertSqlSafe(sql.clone()), postgres_arguments(values)?);
        let rows = query.fetch_all(&mut **connection).await?;
        let mut rows: Vec<Row> = rows.into_iter().map(Row::from).collect();
        let generation = rows.first().cloned();
        if let [only] = rows.as_slice()
            && only.optional_number(IS_FOUND)?.is_none()
        {
            rows.clear();
        }
        self.rows_visited += rows.len() as u64;
        self.after(&sql, rows.len() as u64).await?;
        let rows = rows.into_iter().map(|row| row.without(ADDED_COLUMNS));
        Ok(RowsWithGeneration {
            rows: rows.collect(),
            generation,
        })
    }
}

/// The column of [`with_generation`] that is NULL if the query found no row.
const IS_FOUND: usize = 1;

/// Number of columns that [`with_generation`] puts before those of the query.
const ADDED_COLUMNS: usize = 2;

/// Wraps `query` so that each row starts with the generation. An empty result becomes one row with
/// only the generation.
///
/// `OFFSET 0` makes PostgreSQL plan the inner query as if it ran alone. An unconditional left join
/// from a single row reads the other side once and preserves its order.
fn with_generation(query: &str) -> String {
    format!(
        "SELECT ({GENERATION_SQL}), found.* FROM (VALUES (1)) AS one LEFT JOIN \
         (SELECT CAST(1 AS BIGINT), query.* FROM ({query}) AS query OFFSET 0) AS found ON true"
    )
}
