//! Begins PostgreSQL transactions lazily. `BEGIN` is sent with the first statements instead of in
//! its own round trip.

use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use sqlx::{AssertSqlSafe, Either, PgConnection};

use super::checked::Check;
use super::statement::Form;
use super::{Connection, Row, Statement, Tx, statement};
use crate::error::Result;

/// Whether a transaction has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Begin {
    /// This SQL will be sent with the first statement.
    Due(&'static str),
    /// The SQL was sent, and the server has not responded.
    Unanswered,
    /// The transaction has begun, or the creator of the [`Tx`] manages it.
    Done,
}

impl Tx<'_> {
    /// Begins a transaction with `sql` as soon as it has a statement to send. The connection must
    /// have been [prepared](super::prepared).
    pub(crate) const fn begin_with(&mut self, sql: &'static str) {
        self.begin = Begin::Due(sql);
    }

    /// Whether the connection broke before the server's first response, as a long-idle connection
    /// may. The transaction has then had no effect.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.begin == Begin::Unanswered
    }

    /// Begins the transaction in a separate message if it has not begun. Otherwise sends any
    /// buffered writes.
    pub(super) async fn begin(&mut self) -> Result<(), sqlx::Error> {
        if let Begin::Due(sql) = self.begin {
            self.begin = Begin::Unanswered;
            self.control(sql).await?;
            self.begin = Begin::Done;
        }
        self.flush().await
    }

    /// Runs statements in sequence. Use [`Tx::fetch_batch`] to get their rows. PostgreSQL receives
    /// them in one message, which also begins the transaction, so they take one round trip. Each
    /// statement sees the data committed before it began, including commits that the previous
    /// statement waited for. Put locks first, and then the reads that they protect.
    ///
    /// Except for the [frequent statements](super::prepared), each is planned every time, so use
    /// this for lookups by key.
    pub(crate) async fn run_sequentially(&mut self, statements: &[Statement<'_>]) -> Result<()> {
        self.fetch_sequentially(statements).await.map(drop)
    }

    pub(super) fn fetch_sequentially<'t>(
        &'t mut self,
        statements: &'t [Statement<'t>],
    ) -> BoxFuture<'t, Result<Vec<Vec<Row>>>> {
        Box::pin(self.fetch_sequentially_unboxed(statements))
    }

    async fn fetch_sequentially_unboxed(
        &mut self,
        statements: &[Statement<'_>],
    ) -> Result<Vec<Vec<Row>>> {
        if statements.is_empty() {
            return Ok(Vec::new());
        }
        if let Connection::Sqlite(_) | Connection::Shared(_) = self.connection {
            let mut results = Vec::with_capacity(statements.len());
            for statement in statements {
                results.push(if statement.is_lock {
                    Vec::new()
                } else {
                    self.fetch_checked(statement.sql, &statement.values).await?
                });
            }
            return Ok(results);
        }
        self.flush().await?;
        let begin = match self.begin {
            Begin::Due(sql) => Some(sql),
            Begin::Unanswered | Begin::Done => None,
        };
        let check = self.due_check()?;
        let statements: &[Statement<'_>] = match check {
            Some(_) => &[statements, &[Check::statement()]].concat(),
            None => statements,
        };
        if let Connection::Member(member) = self.connection {
            let mut results = member.read(statements).await?;
            if let Some(check) = check {
                check.decide(results.pop().unwrap_or_default().first())?;
            }
            return Ok(results);
        }
        // Statements are prepared only on the leader's pooled connections. A pending `BEGIN` shows
        // that this is such a connection, so only that message refers to them by name.
        let form = begin.map_or(Form::Text, |_| Form::Prepared);
        let sql = statement::in_turn(begin, statements, form);
        // A test hook recognises statements by their text, so it gets the form without `EXECUTE`.
        let hook_text = match self.hook {
            Some(_) => statement::in_turn(begin, statements, Form::Text),
            None => String::new(),
        };
        if begin.is_some() {
            self.begin = Begin::Unanswered;
        }
        self.before(&hook_text).await?;
        let Connection::Postgres(connection) = &mut self.connection else {
            return Ok(Vec::new());
        };
        let mut results = Vec::new();
        let sent = send(connection, sql, &mut results).await;
        if !sent.as_ref().is_err_and(is_broken) {
            self.begin = Begin::Done;
        }
        sent?;
        results.drain(..begin.map_or(0, |sql| sql.split(';').count()));
        if let Some(check) = check {
            check.decide(results.pop().unwrap_or_default().first())?;
        }
        let rows = results.iter().map(|rows| rows.len() as u64).sum();
        self.rows_visited += rows;
        self.after(&hook_text, rows).await?;
        Ok(results)
    }
}

/// Sends a message of several statements, and appends the rows of each that succeeds to `results`.
pub(super) async fn send(
    connection: &mut PgConnection,
    sql: String,
    results: &mut Vec<Vec<Row>>,
) -> Result<(), sqlx::Error> {
    let mut rows = Vec::new();
    let mut stream = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_many(connection);
    while let Some(item) = stream.try_next().await? {
        match item {
            Either::Right(row) => rows.push(row.into()),
            Either::Left(_) => results.push(std::mem::take(&mut rows)),
        }
    }
    Ok(())
}

/// Whether an error means that the connection has ended, rather than that a statement failed. The
/// server reports a terminated session (57P01 and similar) on its next request.
fn is_broken(error: &sqlx::Error) -> bool {
    match error.as_database_error() {
        Some(error) => error.code().is_some_and(|code| code.starts_with("57P")),
        None => true,
    }
}
