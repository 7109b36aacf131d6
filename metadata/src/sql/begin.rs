//! How a transaction begins on PostgreSQL: with the first message that it sends, not by one of its own.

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
    /// These words are sent with the first statement.
    Due(&'static str),
    /// They were sent, and the server has not answered.
    Unanswered,
    /// It has begun, or whoever made the [`Tx`] sees to it.
    Done,
}

impl Tx<'_> {
    /// Begins a transaction with `sql` as soon as it has a statement to send. The connection must have been
    /// [prepared](super::prepared).
    pub(crate) const fn begin_with(&mut self, sql: &'static str) {
        self.begin = Begin::Due(sql);
    }

    /// Whether the connection broke before the server had answered anything, as one does that was idle
    /// for long: nothing has happened.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.begin == Begin::Unanswered
    }

    /// Begins the transaction by a message of its own, if it has not begun, or sends its buffered writes.
    pub(super) async fn begin(&mut self) -> Result<(), sqlx::Error> {
        if let Begin::Due(sql) = self.begin {
            self.begin = Begin::Unanswered;
            self.control(sql).await?;
            self.begin = Begin::Done;
        }
        self.flush().await
    }

    /// Runs statements one after the other ([`Tx::fetch_batch`] returns their rows). PostgreSQL gets them as one
    /// message, which begins the transaction too: one round trip. Each sees what was committed when it
    /// began, so also what the one before it has waited for: first come the locks, then what is read
    /// under them.
    ///
    /// All but the [frequent ones](super::prepared) are planned each time, so they are for what is found by a key.
    pub(crate) async fn fetch_in_turn(&mut self, statements: &[Statement<'_>]) -> Result<()> {
        self.rows_in_turn(statements).await.map(drop)
    }

    pub(super) fn rows_in_turn<'t>(
        &'t mut self,
        statements: &'t [Statement<'t>],
    ) -> BoxFuture<'t, Result<Vec<Vec<Row>>>> {
        Box::pin(self.fetch_in_turn_now(statements))
    }

    async fn fetch_in_turn_now(&mut self, statements: &[Statement<'_>]) -> Result<Vec<Vec<Row>>> {
        if statements.is_empty() {
            return Ok(Vec::new());
        }
        if let Connection::Sqlite(_) | Connection::Shared(_) = self.connection {
            let mut answers = Vec::with_capacity(statements.len());
            for statement in statements {
                answers.push(if statement.is_lock {
                    Vec::new()
                } else {
                    self.fetch_now(statement.sql, &statement.values).await?
                });
            }
            return Ok(answers);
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
            let mut answers = member.read(statements).await?;
            if let Some(check) = check {
                check.decide(answers.pop().unwrap_or_default().first())?;
            }
            return Ok(answers);
        }
        // Only the first message is known to go to a prepared connection.
        let form = begin.map_or(Form::Text, |_| Form::Prepared);
        let sql = statement::in_turn(begin, statements, form);
        // A hook recognises statements by their text.
        let shown = match self.hook {
            Some(_) => statement::in_turn(begin, statements, Form::Text),
            None => String::new(),
        };
        if begin.is_some() {
            self.begin = Begin::Unanswered;
        }
        self.before(&shown).await?;
        let Connection::Postgres(connection) = &mut self.connection else {
            return Ok(Vec::new());
        };
        let mut answers = Vec::new();
        let sent = send(connection, sql, &mut answers).await;
        if !sent.as_ref().is_err_and(is_broken) {
            self.begin = Begin::Done;
        }
        sent?;
        answers.drain(..begin.map_or(0, |sql| sql.split(';').count()));
        if let Some(check) = check {
            check.decide(answers.pop().unwrap_or_default().first())?;
        }
        let rows = answers.iter().map(|rows| rows.len() as u64).sum();
        self.rows_visited += rows;
        self.after(&shown, rows).await?;
        Ok(answers)
    }
}

/// Sends a message of several statements, and appends the rows of each that succeeds to `answers`.
pub(super) async fn send(
    connection: &mut PgConnection,
    sql: String,
    answers: &mut Vec<Vec<Row>>,
) -> Result<(), sqlx::Error> {
    let mut rows = Vec::new();
    let mut stream = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_many(connection);
    while let Some(answer) = stream.try_next().await? {
        match answer {
            Either::Right(row) => rows.push(row.into()),
            Either::Left(_) => answers.push(std::mem::take(&mut rows)),
        }
    }
    Ok(())
}

/// Whether an error is the connection's end and not a statement's: the server tells those that it ends
/// (57P01 and the like) when they next ask.
fn is_broken(error: &sqlx::Error) -> bool {
    match error.as_database_error() {
        Some(error) => error.code().is_some_and(|code| code.starts_with("57P")),
        None => true,
    }
}
